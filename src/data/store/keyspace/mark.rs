//! What the keyspace stores for each segment, so that expiry, eviction and snapshots need not read all its entries.

use crate::data::store::entry::{Entry, NEVER};
use crate::data::store::format_needs::FormatNeeds;
use crate::data::store::table::{SEGMENT_ENTRIES_MAX, Segment, SegmentMark};
use smallvec::SmallVec;

const PLACES_PER_BIT: usize = SEGMENT_ENTRIES_MAX.div_ceil(64);

/// Per-segment metadata.
#[derive(Clone)]
pub(in crate::data::store) struct Mark {
    /// Generation of the last snapshot that has written this segment.
    pub(in crate::data::store) generation: u32,
    /// A lower bound on the expiry times in this segment, except those of hidden keys.
    pub(in crate::data::store) earliest_expire_ms: u64,
    /// The same for the fields of the hashes in this segment.
    pub(super) earliest_field_expire_ms: u64,
    /// The same for the idempotence records of the streams in this segment, including hidden keys.
    pub(super) earliest_record_expire_ms: u64,
    /// One bit for each `PLACES_PER_BIT` positions. It is clear only if none of their keys or hash fields expires.
    volatile_places: u64,
    /// An upper bound on the format needs of the values in this segment.
    pub(super) needs: FormatNeeds,
    /// Progress of the running snapshot, if it has not finished this segment.
    pub(in crate::data::store) skip_flags: Option<Box<SkipFlags>>,
}

impl Default for Mark {
    fn default() -> Self {
        Mark {
            generation: 0,
            earliest_expire_ms: NEVER,
            earliest_field_expire_ms: NEVER,
            earliest_record_expire_ms: NEVER,
            needs: FormatNeeds::default(),
            volatile_places: 0,
            skip_flags: None,
        }
    }
}

/// Positions in a segment that the scan must skip, because their entries are already written or newer than
/// the snapshot.
#[derive(Clone)]
pub(in crate::data::store) struct SkipFlags {
    /// The snapshot that these flags belong to. Flags of an earlier snapshot are ignored.
    generation: u32,
    places: SmallVec<u64, { SEGMENT_ENTRIES_MAX.div_ceil(64) }>,
}

impl SegmentMark for Mark {
    #[inline]
    fn entry_moved_to(&mut self, place: usize) {
        if self.volatile_places != 0 {
            self.note_volatile(place);
        }
    }

    fn merge(&mut self, other: Mark) {
        self.earliest_expire_ms = self.earliest_expire_ms.min(other.earliest_expire_ms);
        self.earliest_field_expire_ms = self.earliest_field_expire_ms.min(other.earliest_field_expire_ms);
        self.earliest_record_expire_ms = self.earliest_record_expire_ms.min(other.earliest_record_expire_ms);
        self.volatile_places |= other.volatile_places;
        self.needs = self.needs | other.needs;
    }

    #[inline]
    fn is_flagged(&self, place: usize) -> bool {
        let bits = self.skip_flags.as_ref().and_then(|settled| settled.places.get(place / 64));
        bits.is_some_and(|bits| bits >> (place % 64) & 1 == 1)
    }

    #[inline]
    fn set_flag(&mut self, place: usize, is_set: bool) {
        let Some(settled) = &mut self.skip_flags else { return };
        if settled.places.len() <= place / 64 {
            settled.places.resize(place / 64 + 1, 0);
        }
        let bits = &mut settled.places[place / 64];
        *bits = *bits & !(1 << (place % 64)) | u64::from(is_set) << (place % 64);
    }
}

impl Mark {
    /// Must be called when the key at `place`, or one of its hash fields, gets an expiry time.
    #[inline]
    pub(super) fn note_volatile(&mut self, place: usize) {
        self.volatile_places |= 1 << (place / PLACES_PER_BIT).min(63);
    }

    #[inline]
    pub(super) fn may_be_volatile(&self, place: usize) -> bool {
        self.volatile_places >> (place / PLACES_PER_BIT).min(63) & 1 == 1
    }

    /// The number of positions for which [`Mark::may_be_volatile`] holds.
    pub(super) fn volatile_place_count(&self) -> usize {
        self.volatile_places.count_ones() as usize * PLACES_PER_BIT
    }

    /// The position with this rank among those that [`Mark::volatile_place_count`] counts.
    #[inline]
    pub(super) fn nth_volatile_place(&self, rank: usize) -> usize {
        let bits =
            (0..rank / PLACES_PER_BIT).fold(self.volatile_places, |bits, _| bits & bits.wrapping_sub(1));
        bits.trailing_zeros() as usize * PLACES_PER_BIT + rank % PLACES_PER_BIT
    }

    /// Returns whether this snapshot still has to write the segment, and if so initializes its flags.
    pub(in crate::data::store) fn open(&mut self, generation: u32) -> bool {
        if self.generation == generation {
            return false;
        }
        if self.skip_flags.as_ref().is_none_or(|flags| flags.generation != generation) {
            self.skip_flags = Some(Box::new(SkipFlags { generation, places: SmallVec::new() }));
        }
        true
    }
}

/// Visits the entries that expire or have hash fields that expire. Returns the number of entries read.
pub(super) fn visit_volatile(segment: &mut Segment<Entry, Mark>, mut visit: impl FnMut(&Entry)) -> usize {
    let (mut bits, mut read) = (std::mem::take(&mut segment.mark.volatile_places), 0);
    while bits != 0 {
        let bit = bits.trailing_zeros() as usize;
        bits &= bits - 1;
        for place in bit * PLACES_PER_BIT..if bit == 63 { segment.len() } else { (bit + 1) * PLACES_PER_BIT }
        {
            let Some(entry) = segment.get(place) else { break };
            read += 1;
            if entry.has_expire() || entry.value().earliest_field_expiry().is_some() {
                visit(entry);
                segment.mark.note_volatile(place);
            }
        }
    }
    read
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranks_cover_exactly_the_marked_positions() {
        for volatile_places in [0, 1, 0b111, 0b1010_0110, 1 << 63, u64::MAX - 2, u64::MAX] {
            let mark = Mark { volatile_places, ..Mark::default() };
            let ranked = (0..mark.volatile_place_count()).map(|rank| mark.nth_volatile_place(rank));
            let marked = (0..SEGMENT_ENTRIES_MAX).filter(|&place| mark.may_be_volatile(place));
            assert!(ranked.eq(marked), "{volatile_places:#b}");
        }
    }
}
