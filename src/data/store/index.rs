//! Hash index from hashes to entry positions. Each 2-byte slot holds 7 hash bits and a 9-bit position. Slots
//! are probed in groups of 16, which takes half a cache line and a few dozen branch-free instructions before
//! any entry is read. The index holds no keys, so the caller confirms each match.

use super::defrag::{Cycle, Defrag};
use crate::base::stdx::prefetch::prefetch;

/// Maximum number of positions in one index.
pub(crate) const PLACES_MAX: usize = 448;

const PLACE_BITS: u32 = 9;
/// The highest bits of a hash, which a slot stores.
pub(crate) const TAG_BITS: u32 = u16::BITS - PLACE_BITS;
const PLACE_MASK: u16 = (1 << PLACE_BITS) - 1;
/// The position bits of `EMPTY` and `TOMBSTONE` exceed every valid position.
const EMPTY: u16 = u16::MAX;
const TOMBSTONE: u16 = u16::MAX - 1;

/// Four slots per word, the first in the lowest bits.
type Group = [u64; 4];
const GROUP: usize = 16;
/// Number of groups in an index sized for [`PLACES_MAX`].
const GROUPS_MAX: usize = 48;
/// The value 1 in each slot.
const ONES: u64 = 0x0001_0001_0001_0001;
const TAGS: u64 = ONES * (u16::MAX >> PLACE_BITS) as u64;

/// A probe continues to the next group only if the current one was ever full. Removal from such a group
/// therefore leaves a tombstone, while in other groups the slot becomes empty again. Inserts take the first
/// free slot, so the last slot shows whether a group was ever full.
#[derive(Clone, Default)]
pub(crate) struct Index {
    groups: Box<[Group]>,
    /// Slots that are not empty.
    taken: u16,
}

/// A slot address: group, word in the group, slot in the word.
type Slot = (usize, usize, usize);

#[inline]
fn tag(hash: u64) -> u16 {
    ((hash >> 57) as u16) << PLACE_BITS
}

/// Returns a bitmask of the slots with this tag. Bit `16 * slot + 4 + word` is set for each match.
#[inline]
fn matching(group: &Group, tag: u16) -> u64 {
    let wanted = ONES * u64::from(tag);
    // A different tag leaves a nonzero XOR, so the sum carries into bit 7 of its slot.
    let other = |slots: u64| (((slots ^ wanted) >> PLACE_BITS & TAGS) + TAGS) & (ONES << 7);
    let [a, b, c, d] = *group;
    (other(a) >> 3 | other(b) >> 2 | other(c) >> 1 | other(d)) ^ (ONES * 0xf0)
}

/// Word and slot of the lowest set bit.
#[inline]
fn lowest(bits: u64) -> (usize, usize) {
    let at = bits.trailing_zeros() as usize;
    ((at % 16).wrapping_sub(4) % 4, at / 16 % 4)
}

#[inline]
fn read(group: &Group, (number, slot): (usize, usize)) -> u16 {
    (group[number] >> (16 * slot)) as u16
}

/// Word and slot of the first empty slot or tombstone.
#[inline]
fn first_free(group: &Group) -> Option<(usize, usize)> {
    // Both markers map to zero. Borrows only propagate upwards, so the lowest match is never a false
    // positive.
    let free = group.map(|slots| !(slots | ONES)).map(|left| left.wrapping_sub(ONES) & !left & (ONES << 15));
    let numbers = (0..4).fold(0_u8, |bits, number| bits | u8::from(free[number] != 0) << number);
    let number = numbers.trailing_zeros() as usize;
    Some((number, free.get(number)?.trailing_zeros() as usize / 16))
}

#[inline]
fn was_full(group: &Group) -> bool {
    read(group, (3, 3)) != EMPTY
}

impl Index {
    /// Creates an index for `entries` plus some slack, rounded up to an allocator size class.
    pub(crate) fn with_room(entries: usize) -> Self {
        let bytes = (entries.min(PLACES_MAX) * 3).max(size_of::<Group>());
        let step = (bytes.next_power_of_two() / 8).max(size_of::<Group>());
        let groups = bytes.next_multiple_of(step) / size_of::<Group>();
        Index { groups: vec![[u64::MAX; 4]; groups].into(), taken: 0 }
    }

    /// Builds an index of up to [`PLACES_MAX`] hashes at positions from 0. Equivalent to inserting each, but
    /// counts filled slots instead of probing.
    pub(crate) fn of(hashes: &[u64]) -> Self {
        let mut index = Index::with_room(hashes.len());
        let mut filled = [0_u8; GROUPS_MAX];
        for (place, &hash) in hashes.iter().take(PLACES_MAX).enumerate() {
            let mut number = index.home(hash);
            while usize::from(filled[number]) == GROUP {
                number = index.next(number);
            }
            let slot = usize::from(filled[number]);
            index.write((number, slot / 4, slot % 4), tag(hash) | place as u16);
            filled[number] += 1;
            index.taken += 1;
        }
        index
    }

    /// Whether the index is unallocated.
    #[inline]
    pub(crate) fn is_absent(&self) -> bool {
        self.groups.is_empty()
    }

    /// Whether another entry can be inserted.
    #[inline]
    pub(crate) fn has_room(&self) -> bool {
        (usize::from(self.taken) + 1) * 5 <= self.groups.len() * GROUP * 4
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        size_of_val(&*self.groups)
    }

    #[inline]
    fn home(&self, hash: u64) -> usize {
        (((hash & 0xffff_ffff) * self.groups.len() as u64) >> 32) as usize
    }

    #[inline]
    fn next(&self, group: usize) -> usize {
        if group + 1 < self.groups.len() { group + 1 } else { 0 }
    }

    fn write(&mut self, (group, number, slot): Slot, value: u16) {
        let number = &mut self.groups[group][number];
        *number = *number & !(0xffff << (16 * slot)) | u64::from(value) << (16 * slot);
    }

    #[inline(always)]
    fn seek(&self, hash: u64, mut is_it: impl FnMut(usize) -> bool) -> Option<(usize, Slot)> {
        let (tag, mut number) = (tag(hash), self.home(hash));
        loop {
            let group = self.groups.get(number)?;
            let mut bits = matching(group, tag);
            while bits != 0 {
                let (word, slot) = lowest(bits);
                // Markers hold a position that matches no entry.
                let place = usize::from(read(group, (word, slot)) & PLACE_MASK);
                if is_it(place) {
                    return Some((place, (number, word, slot)));
                }
                bits &= bits - 1;
            }
            if !was_full(group) {
                return None;
            }
            number = self.next(number);
        }
    }

    /// Returns the first candidate position for this hash that `is_it` accepts.
    #[inline]
    pub(crate) fn find(&self, hash: u64, is_it: impl FnMut(usize) -> bool) -> Option<usize> {
        self.seek(hash, is_it).map(|(place, _)| place)
    }

    /// Visits the positions whose tag is in this range, and possibly those of markers, which match no entry.
    #[inline]
    pub(crate) fn visit_tags(&self, tags: std::ops::Range<u64>, mut visit: impl FnMut(usize)) {
        // Adding these carries into bit 7 of each slot whose tag has reached the bound.
        let [to_start, to_end] = [tags.start, tags.end].map(|bound| ONES * ((1 << TAG_BITS) - bound));
        let within = |slots: u64| {
            let tags = slots >> PLACE_BITS & TAGS;
            (tags + to_start) & !(tags + to_end) & (ONES << TAG_BITS)
        };
        for group in &self.groups {
            let [a, b, c, d] = *group;
            let mut bits = within(a) >> 3 | within(b) >> 2 | within(c) >> 1 | within(d);
            while bits != 0 {
                visit(usize::from(read(group, lowest(bits)) & PLACE_MASK));
                bits &= bits - 1;
            }
        }
    }

    /// Prefetches the first group that a probe for this hash reads.
    #[inline]
    pub(crate) fn prefetch(&self, hash: u64) {
        if let Some(group) = self.groups.get(self.home(hash)) {
            prefetch(&group[0]);
        }
    }

    /// Requires free capacity and a position below [`PLACES_MAX`].
    pub(crate) fn insert(&mut self, hash: u64, place: usize) {
        let mut number = self.home(hash);
        loop {
            let group = &self.groups[number];
            if let Some((word, slot)) = first_free(group) {
                self.taken += u16::from(read(group, (word, slot)) == EMPTY);
                return self.write((number, word, slot), tag(hash) | place as u16);
            }
            number = self.next(number);
        }
    }

    /// Removes an entry and returns whether it was present.
    pub(crate) fn remove(&mut self, hash: u64, place: usize) -> bool {
        let Some((_, at)) = self.seek(hash, |other| other == place) else { return false };
        let was_full = was_full(&self.groups[at.0]);
        self.write(at, if was_full { TOMBSTONE } else { EMPTY });
        self.taken -= u16::from(!was_full);
        true
    }

    /// Updates the position of an entry that moved.
    pub(crate) fn change_place(&mut self, hash: u64, from: usize, to: usize) {
        if let Some((_, at)) = self.seek(hash, |other| other == from) {
            self.write(at, tag(hash) | to as u16);
        }
    }
}

impl Defrag for Index {
    fn defrag(&mut self, cycle: &mut Cycle) {
        cycle.slice(&mut self.groups);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::stdx::Rng;

    #[test]
    fn matches_list_model() {
        for (seed, room) in [(1, 9), (2, 40), (3, 230), (4, 448)] {
            let mut rng = Rng::with_seed(seed);
            let (mut index, mut model) = (Index::with_room(room), Vec::<(u64, usize)>::new());
            for step in 0..20_000 {
                let free = (0..PLACES_MAX).find(|place| !model.iter().any(|(_, other)| other == place));
                if model.len() < room && index.has_room() && rng.u32(..100) < 55 {
                    // Few different hashes of high and low bits: runs are long, tags often the same.
                    let hash = rng.u64(..20) << 57 | rng.u64(..30) << 27;
                    index.insert(hash, free.unwrap());
                    model.push((hash, free.unwrap()));
                } else if !model.is_empty() {
                    let (hash, place) = model.swap_remove(rng.usize(..model.len()));
                    assert!(index.remove(hash, place));
                    assert!(!index.remove(hash, place));
                } else if !index.has_room() {
                    index = Index::with_room(room);
                }
                if step % 100 == 0 {
                    for &(hash, place) in &model {
                        assert_eq!(index.find(hash, |at| at == place), Some(place));
                    }
                    assert!(usize::from(index.taken) >= model.len());
                }
            }
        }
    }

    #[test]
    fn bulk_build_equals_inserts() {
        let mut rng = Rng::with_seed(5);
        for count in 0..PLACES_MAX + 3 {
            // Use few home groups, including the last, so that groups overflow and wrap around.
            let hashes: Vec<u64> = (0..count).map(|_| rng.u64(..) | 0xcfff_ffff).collect();
            let mut singly = Index::with_room(count);
            hashes.iter().take(PLACES_MAX).enumerate().for_each(|(place, &hash)| singly.insert(hash, place));
            let together = Index::of(&hashes);
            assert_eq!((together.groups, together.taken), (singly.groups, singly.taken), "of {count}");
        }
    }

    #[test]
    fn sizes_match_allocator_classes() {
        let bytes =
            [9, 13, 30, 100, 224, 308, 410, 448, 5000].map(|room| Index::with_room(room).heap_bytes());
        assert_eq!(bytes, [32, 64, 96, 320, 768, 1024, 1280, 1536, 1536]);
        assert!(Index::default().is_absent() && Index::default().find(7, |_| true).is_none());
    }
}
