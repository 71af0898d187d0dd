//! The table of a keyspace, which in cluster mode is ordered by hash slot.
//!
//! An entry's position is then its slot followed by its seeded hash. A shallow segment covers a range of
//! slots, so a small data set needs no more segments than on a standalone server. A slot that outgrows one
//! segment gets a directory of its own, so a large slot does not enlarge the directory of the others.

use super::directory::{Directory, HashDirectory};
use super::{Keyed, PREFIX_BITS, PREFIX_MASK, Segment, SegmentMark, Table};
use crate::base::model::cluster::{SLOT_COUNT, Slot, SlotSet, key_slot};
use crate::data::store::defrag::{Cycle, Defrag};
use crate::data::store::seed::HashSeed;
use std::ops::Range;

const SLOT_BITS: u32 = SLOT_COUNT.ilog2();
/// Bits of a position that come from the seeded hash.
const HASH_BITS: u32 = PREFIX_BITS - SLOT_BITS;
/// Marks an element of `SlotDirectory::by_slot` as an index into `large_slots`.
const LARGE: u32 = 1 << 31;

/// The positions of a range of slots.
pub(in crate::data::store) fn positions_of(first: Slot, last: Slot) -> Range<u64> {
    u64::from(first) << HASH_BITS..(u64::from(last) + 1) << HASH_BITS
}

pub(in crate::data::store) fn slot_at(position: u64) -> Slot {
    (position >> HASH_BITS) as Slot
}

/// The position in the directory of a large slot.
fn within_slot(position: u64) -> u64 {
    position << SLOT_BITS & PREFIX_MASK
}

struct SlotDirectory {
    /// The segment of each slot, or `LARGE` plus an index into `large_slots`.
    by_slot: Box<[u32]>,
    large_slots: Vec<(Slot, HashDirectory)>,
}

impl SlotDirectory {
    /// Not inlined, to keep the CRC out of the code of standalone lookups.
    #[inline(never)]
    fn position(hash: u64, key: &[u8]) -> u64 {
        u64::from(key_slot(key)) << HASH_BITS | (hash & PREFIX_MASK) >> SLOT_BITS
    }

    #[inline]
    fn segment_at(&self, position: u64) -> usize {
        match self.by_slot[usize::from(slot_at(position))] {
            segment if segment < LARGE => segment as usize,
            large => self.large_slots[(large - LARGE) as usize].1.segment_at(within_slot(position)),
        }
    }

    /// Returns the slot's own directory, which is created on first use.
    fn large_slot(&mut self, slot: Slot) -> &mut HashDirectory {
        let target = &mut self.by_slot[usize::from(slot)];
        if *target < LARGE {
            let directory = HashDirectory::new(*target);
            *target = LARGE + self.large_slots.len() as u32;
            self.large_slots.push((slot, directory));
        }
        &mut self.large_slots[(*target - LARGE) as usize].1
    }

    fn assign(&mut self, start: u64, depth: u32, segment: usize) {
        let first = slot_at(start);
        if depth > SLOT_BITS {
            return self.large_slot(first).assign(within_slot(start), depth - SLOT_BITS, segment);
        }
        for slot in (usize::from(first)..).take(1 << (SLOT_BITS - depth)) {
            let old = std::mem::replace(&mut self.by_slot[slot], segment as u32);
            if let Some(index) = old.checked_sub(LARGE) {
                self.large_slots.swap_remove(index as usize);
                if let Some(&(moved, _)) = self.large_slots.get(index as usize) {
                    self.by_slot[usize::from(moved)] = old;
                }
            }
        }
    }
}

/// Orders keys by slot in cluster mode, and otherwise by seeded hash.
pub(crate) struct KeyDirectory {
    /// Unused if `slots` is set.
    plain: HashDirectory,
    slots: Option<Box<SlotDirectory>>,
}

impl Directory for KeyDirectory {
    #[inline(always)]
    fn position(&self, seed: &HashSeed, key: &[u8]) -> u64 {
        let hash = seed.hash(key);
        match self.slots {
            None => hash & PREFIX_MASK,
            Some(_) => SlotDirectory::position(hash, key),
        }
    }

    #[inline(always)]
    fn segment_at(&self, position: u64) -> usize {
        match &self.slots {
            None => self.plain.segment_at(position),
            Some(slots) => slots.segment_at(position),
        }
    }

    fn prepare_split(&mut self, position: u64, depth: u32, segments: usize) -> bool {
        match &mut self.slots {
            None => self.plain.prepare_split(position, depth, segments),
            Some(_) if depth < SLOT_BITS => true,
            Some(slots) => {
                let directory = slots.large_slot(slot_at(position));
                directory.prepare_split(within_slot(position), depth - SLOT_BITS, segments)
            }
        }
    }

    fn assign(&mut self, start: u64, depth: u32, segment: usize) {
        match &mut self.slots {
            None => self.plain.assign(start, depth, segment),
            Some(slots) => slots.assign(start, depth, segment),
        }
    }

    fn shrink(&mut self) {
        self.plain.shrink();
    }

    fn heap_bytes(&self) -> usize {
        let of_slots = |slots: &SlotDirectory| {
            size_of_val(&*slots.by_slot)
                + slots.large_slots.capacity() * size_of::<(Slot, HashDirectory)>()
                + slots.large_slots.iter().map(|(_, directory)| directory.heap_bytes()).sum::<usize>()
        };
        self.plain.heap_bytes() + self.slots.as_deref().map_or(0, of_slots)
    }
}

impl<T: Keyed, M: SegmentMark> Table<T, M, KeyDirectory> {
    pub(in crate::data::store) fn for_keys(seed: HashSeed, has_slots: bool) -> Self {
        let slots = has_slots.then(|| {
            let by_slot = vec![0; SLOT_COUNT].into();
            Box::new(SlotDirectory { by_slot, large_slots: Vec::new() })
        });
        Table::with_directory(seed, KeyDirectory { plain: HashDirectory::new(0), slots })
    }

    /// The first and last slot that a segment covers.
    pub(in crate::data::store) fn slots_of_segment(&self, segment: usize) -> (Slot, Slot) {
        if self.directory.slots.is_none() {
            return (0, slot_at(PREFIX_MASK));
        }
        let start = self.segments[segment].start;
        (slot_at(start), slot_at(start | PREFIX_MASK >> self.segments[segment].depth))
    }

    /// The segments that may hold entries at these positions, in order.
    pub(in crate::data::store) fn segments_in(
        &self,
        mut positions: Range<u64>,
    ) -> impl Iterator<Item = usize> {
        std::iter::from_fn(move || {
            let (segment, end) = (!positions.is_empty()).then(|| self.segment_and_end(positions.start))?;
            positions.start = end;
            Some(segment)
        })
    }

    /// Removes the entries of these slots from a table that is ordered by slot, and returns them with their
    /// marks as a table that only supports access by segment. Other segments may change their index.
    ///
    /// Only the entries of segments that also cover other slots are read.
    pub(in crate::data::store) fn detach_slots(&mut self, slots: &SlotSet) -> Self {
        let mut detached = Vec::new();
        let mut filtered_until = 0;
        for range in slots.ranges() {
            let Range { mut start, end } = positions_of(*range.start(), *range.end());
            start = start.max(filtered_until);
            while start < end {
                // The largest aligned block that begins at `start` and lies within the range.
                let bits = start.trailing_zeros().min((end - start).ilog2());
                let (segment, segment_end) = self.segment_and_end(start);
                if self.segments[segment].depth >= PREFIX_BITS - bits {
                    self.detach_block(start, PREFIX_BITS - bits, &mut detached);
                    start += 1 << bits;
                } else {
                    let is_dropped = |position| slots.contains(slot_at(position));
                    detached.push(
                        self.segments[segment]
                            .split_off(|key| self.directory.position(&self.seed, key), is_dropped),
                    );
                    (start, filtered_until) = (segment_end, segment_end);
                }
            }
        }
        let len = detached.iter().map(Segment::len).sum();
        self.len -= len;
        Table { segments: detached, len, ..Table::for_keys(self.seed.clone(), false) }
    }

    /// Replaces all segments of an aligned block with one empty segment.
    fn detach_block(&mut self, start: u64, depth: u32, detached: &mut Vec<Segment<T, M>>) {
        let mut indexes: Vec<usize> = self.segments_in(start..start + (1 << (PREFIX_BITS - depth))).collect();
        indexes.sort_unstable();
        let Some((&kept, removed)) = indexes.split_first() else { return };

        detached.push(std::mem::replace(&mut self.segments[kept], Segment::new(start, depth, M::default())));
        self.directory.assign(start, depth, kept);
        // In descending order, the segment that fills a gap is never one that is still to be removed.
        detached.extend(removed.iter().rev().map(|&index| self.remove_segment(index)));
    }
}

impl Defrag for KeyDirectory {
    fn defrag(&mut self, cycle: &mut Cycle) {
        self.plain.defrag(cycle);
        if let Some(slots) = &mut self.slots {
            cycle.each(slots.large_slots.len(), |cycle, index| slots.large_slots[index].1.defrag(cycle));
        }
    }
}
