//! Hash slots: the slot of a key, and sets of slots.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

/// A hash slot, below [`SLOT_COUNT`].
pub type Slot = u16;

pub const SLOT_COUNT: usize = 16_384;
const SLOT_LAST: Slot = (SLOT_COUNT - 1) as Slot;

/// The slot of a key or shard channel. If the key has a non-empty hash tag, only the tag is hashed.
#[inline]
pub fn key_slot(key: &[u8]) -> Slot {
    crc16(hash_tag(key).unwrap_or(key)) & SLOT_LAST
}

/// The bytes between the first `{` and the next `}`, if there are any.
#[inline]
fn hash_tag(key: &[u8]) -> Option<&[u8]> {
    let rest = &key[memchr::memchr(b'{', key)? + 1..];
    Some(&rest[..memchr::memchr(b'}', rest)?]).filter(|tag| !tag.is_empty())
}

/// `CRC_TABLES[n][byte]` is the checksum of `byte` followed by `n` zero bytes.
static CRC_TABLES: [[u16; 256]; 8] = {
    let mut tables = [[0; 256]; 8];
    let mut byte = 0;
    while byte < 256 {
        let (mut crc, mut bit) = ((byte as u16) << 8, 0);
        while bit < 64 {
            crc = if crc & 0x8000 == 0 { crc << 1 } else { crc << 1 ^ 0x1021 };
            bit += 1;
            if bit % 8 == 0 {
                tables[bit / 8 - 1][byte] = crc;
            }
        }
        byte += 1;
    }
    tables
};

/// CRC-16/XMODEM, 8 bytes per step. It runs for every key lookup, and keys are too short for the SIMD set-up
/// of a general CRC library to pay off.
#[inline]
fn crc16(bytes: &[u8]) -> u16 {
    #[inline(always)]
    fn step<const N: usize>(crc: u16, mut block: [u8; N]) -> u16 {
        block[0] ^= (crc >> 8) as u8;
        block[1] ^= crc as u8;
        (0..N).fold(0, |sum, at| sum ^ CRC_TABLES[N - 1 - at][usize::from(block[at])])
    }
    let (blocks, rest) = bytes.as_chunks::<8>();
    let crc = blocks.iter().fold(0, |crc, block| step(crc, *block));
    let (pairs, last) = rest.as_chunks::<2>();
    let crc = pairs.iter().fold(crc, |crc, pair| step(crc, *pair));
    last.iter().fold(crc, |crc, byte| crc << 8 ^ CRC_TABLES[0][usize::from((crc >> 8) as u8 ^ byte)])
}

/// A set of slots, written as `0-5460,6000`. The empty set is the empty string.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SlotSet {
    /// First and last slot of each range. Ranges are sorted and neither overlap nor touch.
    ranges: Vec<(Slot, Slot)>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{part:?} is not a slot range: expected FIRST-LAST or one slot, from 0 to 16383, as in 0-5460,6000")]
pub struct BadSlots {
    part: String,
}

impl SlotSet {
    pub fn all() -> Self {
        SlotSet::range(0, SLOT_LAST)
    }

    /// The valid slots from `first` to `last`, inclusive.
    pub fn range(first: Slot, last: Slot) -> Self {
        SlotSet::from_ranges([(first, last)])
    }

    /// The union of inclusive ranges in any order. Numbers above the last slot are ignored.
    pub fn from_ranges(ranges: impl IntoIterator<Item = (Slot, Slot)>) -> Self {
        let clamped = ranges.into_iter().map(|(first, last)| (first, last.min(SLOT_LAST)));
        let mut ranges: Vec<_> = clamped.filter(|(first, last)| first <= last).collect();
        ranges.sort_unstable();
        ranges.dedup_by(|next, kept| {
            let joins = next.0 <= kept.1 + 1;
            if joins {
                kept.1 = kept.1.max(next.1);
            }
            joins
        });
        ranges.shrink_to_fit();
        SlotSet { ranges }
    }

    /// The contiguous ranges in ascending order.
    pub fn ranges(&self) -> impl ExactSizeIterator<Item = RangeInclusive<Slot>> + '_ {
        self.ranges.iter().map(|&(first, last)| first..=last)
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = Slot> + '_ {
        self.ranges.iter().flat_map(|&(first, last)| first..=last)
    }

    pub fn len(&self) -> usize {
        self.ranges.iter().map(|&(first, last)| usize::from(last - first) + 1).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    #[inline]
    pub fn contains(&self, slot: Slot) -> bool {
        let at = self.ranges.partition_point(|&(_, last)| last < slot);
        self.ranges.get(at).is_some_and(|&(first, _)| first <= slot)
    }

    pub fn union(&self, other: &SlotSet) -> SlotSet {
        SlotSet::from_ranges(self.ranges.iter().chain(&other.ranges).copied())
    }

    pub fn complement(&self) -> SlotSet {
        let mut next = 0;
        let mut ranges = Vec::new();
        for &(first, last) in &self.ranges {
            if next < first {
                ranges.push((next, first - 1));
            }
            next = last + 1;
        }
        ranges.push((next, SLOT_LAST));
        SlotSet::from_ranges(ranges)
    }

    pub fn difference(&self, other: &SlotSet) -> SlotSet {
        self.complement().union(other).complement()
    }

    pub fn intersection(&self, other: &SlotSet) -> SlotSet {
        self.difference(&other.complement())
    }

    pub fn is_subset(&self, other: &SlotSet) -> bool {
        self.difference(other).is_empty()
    }
}

impl FromIterator<Slot> for SlotSet {
    fn from_iter<I: IntoIterator<Item = Slot>>(slots: I) -> Self {
        SlotSet::from_ranges(slots.into_iter().map(|slot| (slot, slot)))
    }
}

impl FromStr for SlotSet {
    type Err = BadSlots;

    fn from_str(text: &str) -> Result<Self, BadSlots> {
        if text.is_empty() {
            return Ok(SlotSet::default());
        }
        let slot = |digits: &str| {
            let is_plain = digits.bytes().all(|byte| byte.is_ascii_digit());
            digits.parse::<Slot>().ok().filter(|&slot| is_plain && slot <= SLOT_LAST)
        };
        let range = |part: &str| {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let range = slot(first.trim()).zip(slot(last.trim())).filter(|(first, last)| first <= last);
            range.ok_or_else(|| BadSlots { part: part.chars().take(32).collect() })
        };
        Ok(SlotSet::from_ranges(text.split(',').map(range).collect::<Result<Vec<_>, _>>()?))
    }
}

impl fmt::Display for SlotSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (first, last)) in self.ranges.iter().enumerate() {
            write!(f, "{}{first}", if index == 0 { "" } else { "," })?;
            if first != last {
                write!(f, "-{last}")?;
            }
        }
        Ok(())
    }
}

impl fmt::Debug for SlotSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{{{self}}}")
    }
}

impl Serialize for SlotSet {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for SlotSet {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    #[test]
    fn only_the_first_non_empty_tag_is_hashed() {
        assert_eq!(key_slot(b"123456789"), 12739);
        assert_eq!(key_slot(b"x{y}{z}"), key_slot(b"y"));
        assert_eq!(key_slot(b"x{{y}}z"), crc16(b"{y") & SLOT_LAST);
        assert_eq!(key_slot(b"x{}{y}"), crc16(b"x{}{y}") & SLOT_LAST);
        assert_eq!(key_slot(b""), 0);
    }

    #[test]
    fn malformed_ranges_are_refused() {
        for text in ["16384", "5-4", "-1", "1-", "1,,2", "a", "+1", "1-2-3", "70000"] {
            assert!(text.parse::<SlotSet>().is_err(), "{text}");
        }
        assert_eq!("16383,0-9,10,3".parse::<SlotSet>().unwrap().to_string(), "0-10,16383");
    }

    fn ranges() -> impl Strategy<Value = Vec<(Slot, Slot)>> {
        let edge = || prop_oneof![0..20u16, 16_370..16_390u16];
        prop::collection::vec((edge(), edge()), 0..5)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn checksum_matches_the_bitwise_definition(bytes in prop::collection::vec(any::<u8>(), 0..40)) {
            let bit = |crc: u16, _| if crc & 0x8000 == 0 { crc << 1 } else { crc << 1 ^ 0x1021 };
            let expected = bytes.iter().fold(0, |crc, &byte| (0..8).fold(crc ^ u16::from(byte) << 8, bit));
            prop_assert_eq!(crc16(&bytes), expected);
        }

        #[test]
        fn set_operations_match_a_model(a in ranges(), b in ranges()) {
            let model = |ranges: &[(Slot, Slot)]| -> BTreeSet<Slot> {
                ranges.iter().flat_map(|&(first, last)| first..=last.min(SLOT_LAST)).collect()
            };
            let (model_a, model_b) = (model(&a), model(&b));
            let (a, b) = (SlotSet::from_ranges(a), SlotSet::from_ranges(b));
            prop_assert_eq!(a.union(&b), model_a.union(&model_b).copied().collect());
            prop_assert_eq!(a.difference(&b), model_a.difference(&model_b).copied().collect());
            prop_assert_eq!(a.intersection(&b), model_a.intersection(&model_b).copied().collect());
            prop_assert_eq!(a.len(), model_a.len());
            prop_assert!((0..30).chain(16_360..16_400).all(|slot| a.contains(slot) == model_a.contains(&slot)));
            prop_assert_eq!(a.to_string().parse(), Ok(a));
        }
    }
}
