//! Shrinks a table by merging two segments that an earlier split produced.

use super::{Directory, Keyed, PREFIX_BITS, Segment, SegmentMark, Spot, Table};
use crate::base::stdx::Rng;

/// Well below the size at which a segment splits, so that a table of steady size does neither.
const MERGED_ENTRIES_MAX: usize = 128;

impl<T: Keyed, M: SegmentMark, D: Directory> Table<T, M, D> {
    /// Whether enough entries were removed that some segments can be merged.
    pub(in crate::data::store) fn is_sparse(&self) -> bool {
        self.segments.len() > 1 && self.len < self.segments.len() * MERGED_ENTRIES_MAX / 2
    }

    /// Merges a segment with its sibling for as long as both are nearly empty. Passes to `on_change` each index whose
    /// segment has changed or no longer exists.
    #[inline]
    pub(in crate::data::store) fn merge_if_sparse(
        &mut self,
        mut segment: usize,
        mut on_change: impl FnMut(usize),
    ) {
        while let Some(sibling) = self.sibling_to_merge(segment) {
            let removed = segment.max(sibling);
            segment = segment.min(sibling);
            self.merge(segment, removed);
            [segment, removed, self.segments.len()].into_iter().for_each(&mut on_change);
        }
    }

    #[inline]
    fn sibling_to_merge(&self, segment: usize) -> Option<usize> {
        let own =
            self.segments.get(segment).filter(|own| own.depth > 0 && own.len() <= MERGED_ENTRIES_MAX)?;
        let sibling = self.directory.segment_at(own.start ^ 1 << (PREFIX_BITS - own.depth));
        let other = &self.segments[sibling];
        (other.depth == own.depth && own.len() + other.len() <= MERGED_ENTRIES_MAX).then_some(sibling)
    }

    #[cold]
    fn merge(&mut self, kept: usize, removed: usize) {
        let mut old = self.remove_segment(removed);
        let merged = &mut self.segments[kept];
        (merged.start, merged.depth) = (merged.start.min(old.start), merged.depth - 1);
        merged.mark.merge(old.mark);
        std::mem::take(&mut *old.entries)
            .take_apart(|entry| merged.mark.entry_moved_to(merged.entries.push(entry)));
        merged.build_index(|key| self.directory.position(&self.seed, key));
        self.directory.assign(merged.start, merged.depth, kept);
        if self.segments.len().is_power_of_two() {
            self.segments.shrink_to_fit();
            self.directory.shrink();
        }
    }

    /// The last segment takes the free index. The caller must assign the positions of the removed one.
    pub(super) fn remove_segment(&mut self, index: usize) -> Segment<T, M> {
        let removed = self.segments.swap_remove(index);
        if let Some(moved) = self.segments.get(index) {
            self.directory.assign(moved.start, moved.depth, index);
        }
        removed
    }
}

impl<T: Keyed> Table<T> {
    /// Like [`Table::remove`], for callers that keep no segment indexes.
    pub(in crate::data::store) fn remove_and_shrink(&mut self, key: &[u8]) -> Option<T> {
        self.remove_at_and_shrink(self.locate(key))
    }

    pub(in crate::data::store) fn pop_random(&mut self, rng: &mut Rng) -> Option<T> {
        let spot = self.random_spot(rng)?;
        self.remove_at_and_shrink(Spot { hash: self.position_of(self.at(spot)?.key()), ..spot })
    }

    #[inline]
    fn remove_at_and_shrink(&mut self, spot: Spot) -> Option<T> {
        let entry = self.remove_at(spot)?;
        self.merge_if_sparse(spot.segment, |_| ());
        Some(entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::store::{HashSeed, SmallBytes};
    use std::collections::BTreeSet;

    #[test]
    fn a_table_shrinks_during_a_scan_that_misses_no_remaining_entry() {
        let member = |n: u32| SmallBytes::new(n.to_string().as_bytes());
        let mut table: Table<SmallBytes> = Table::new(HashSeed::new(1));
        (0..50_000).for_each(|n| _ = table.insert(member(n)));
        let (mut removed, mut seen, mut cursor) = (100..50_000, BTreeSet::new(), 0);
        loop {
            cursor = table.scan(cursor, 10, |entry| _ = seen.insert(entry.clone()));
            removed.by_ref().take(100).for_each(|n| assert!(table.remove_and_shrink(&member(n)).is_some()));
            if cursor == 0 {
                break;
            }
        }
        assert_eq!((table.len(), table.segment_count()), (100, 1));
        assert!(table.heap_bytes() < 4000, "{}", table.heap_bytes());
        assert!((0..100).all(|n| seen.contains(&member(n)) && table.get(&member(n)).is_some()));
    }
}
