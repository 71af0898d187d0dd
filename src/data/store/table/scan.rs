//! Cursor-based scan of the table.
//!
//! An entry's position in hash order never changes, even when segments split. A page ends at a position with
//! as few leading bits as possible, and the cursor is those bits reversed, as in Redis. Cursors therefore
//! stay about as large as the table's length, which leaves room for the tag of the scan order.

use super::{
    Directory, Keyed, PREFIX_BITS, PREFIX_MASK, SEGMENT_ENTRIES_MAX, Segment, SegmentMark, TAG_BITS, Table,
};
use crate::base::stdx::prefetch::prefetch;
use std::ops::Range;

/// Maximum cursor width. Entries whose positions differ only in later bits are returned in one page.
pub(crate) const CURSOR_BITS: u32 = 29;
/// The width within segments up to [`SHORT_DEPTH_MAX`]. With its tag, such a cursor fits a client's `int`.
pub(crate) const SHORT_CURSOR_BITS: u32 = 20;
/// Reached at about 10 million entries, of which 10 then share a short cursor.
const SHORT_DEPTH_MAX: u32 = 15;

/// Extra entries allowed per page, so that it can end at a position with few leading bits.
const PAGE_EXCESS_MAX: usize = 3;

/// Skipped entries that a page may examine in addition to its `count`.
const PAGE_SKIPPED_MAX: usize = 4096;

/// Converts between a position and a cursor by reversing the bits. The end of the table maps to 0.
fn reversed(place: u64) -> u64 {
    place.reverse_bits() >> (u64::BITS - PREFIX_BITS)
}

/// Returns the position with the fewest leading bits that is after `last` and, if cursor precision allows,
/// not after `next`.
fn boundary(last: u64, next: u64, cursor_bits: u32) -> u64 {
    let coarsest = (last ^ next).checked_ilog2().unwrap_or(0);
    let finest = PREFIX_BITS - cursor_bits;
    if coarsest >= finest { next >> coarsest << coarsest } else { ((last >> finest) + 1) << finest }
}

impl<T, M> Segment<T, M> {
    fn cursor_bits(&self) -> u32 {
        if self.depth <= SHORT_DEPTH_MAX { SHORT_CURSOR_BITS } else { CURSOR_BITS }
    }

    /// Visits all entries from `positions.start` up to the returned position, and possibly earlier ones. It aims for
    /// `count` entries, and stops soon after `positions.end`.
    fn visit_from<'t>(&'t self, positions: Range<u64>, count: usize, mut visit: impl FnMut(&'t T)) -> u64 {
        let end = self.start + (1 << (PREFIX_BITS - self.depth));
        let is_whole = count >= self.len().saturating_sub(PAGE_EXCESS_MAX)
            && positions.start == self.start
            && positions.end >= end;
        if is_whole || self.index.is_absent() || self.len() > SEGMENT_ENTRIES_MAX || self.depth > CURSOR_BITS
        {
            self.iter().for_each(visit);
            return end;
        }
        let shift = PREFIX_BITS - self.depth - TAG_BITS;
        let tags = ((count.min(self.len()) + 1) << TAG_BITS).div_ceil(self.len() + 1) as u64;
        let step = 1 << shift.max(PREFIX_BITS - self.cursor_bits());
        let until = (positions.start + (tags << shift)).min(positions.end).next_multiple_of(step).min(end);
        let tags = (positions.start - self.start) >> shift..(until - self.start) >> shift;
        self.index.visit_tags(tags, |at| self.get(at).into_iter().for_each(&mut visit));
        until
    }
}

impl<T: Keyed, M: SegmentMark, D: Directory> Table<T, M, D> {
    /// Visits `count` entries or a few more in hash order and returns the next cursor. A scan starts and ends
    /// with cursor 0.
    pub(crate) fn scan<'t>(&'t self, cursor: u64, count: usize, visit: impl FnMut(&'t T)) -> u64 {
        self.scan_skipping(cursor, count, |position| position, visit)
    }

    /// Scans two tables with the same seed as one. Both pages cover the same positions, so an entry that moves
    /// between the tables during a scan is not missed. Returns the pages and the next cursor.
    pub(in crate::data::store) fn scan_with<'t, U: Keyed>(
        &'t self,
        other: &'t Table<U, M, D>,
        cursor: u64,
        count: usize,
    ) -> (Vec<&'t T>, Vec<&'t U>, u64) {
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        let cursors = [
            self.scan(cursor, count, |entry| ours.push(entry)),
            other.scan(cursor, count, |entry| theirs.push(entry)),
        ];
        let Some(until) = cursors.into_iter().filter(|&next| next != 0).map(reversed).min() else {
            return (ours, theirs, 0);
        };
        let is_on_page = |key: &[u8]| self.position_of(key) < until;
        ours.retain(|entry| is_on_page(entry.key()));
        theirs.retain(|entry| is_on_page(entry.key()));
        (ours, theirs, reversed(until))
    }

    /// Like [`Table::scan`], but neither the page nor the next cursor goes beyond the position `end`.
    pub(in crate::data::store) fn scan_until<'t>(
        &'t self,
        end: u64,
        cursor: u64,
        count: usize,
        visit: impl FnMut(&'t T),
    ) -> u64 {
        match self.scan_range(0..end, cursor, count, |position| position, visit) {
            0 => reversed(end),
            next => next,
        }
    }

    /// Like [`Table::scan`], but leaves out ranges of positions. `skip` returns the first included position at or
    /// after its argument. A page ends early if it meets many entries that are left out.
    pub(in crate::data::store) fn scan_skipping<'t>(
        &'t self,
        cursor: u64,
        count: usize,
        skip: impl Fn(u64) -> u64,
        visit: impl FnMut(&'t T),
    ) -> u64 {
        self.scan_range(0..PREFIX_MASK + 1, cursor, count, skip, visit)
    }

    /// Like [`Table::scan_skipping`], but the scan covers only these positions.
    pub(in crate::data::store) fn scan_range<'t>(
        &'t self,
        positions: Range<u64>,
        cursor: u64,
        count: usize,
        skip: impl Fn(u64) -> u64,
        mut visit: impl FnMut(&'t T),
    ) -> u64 {
        let mut from = reversed(cursor).max(positions.start);
        let cursor_at = |position| if position < positions.end { reversed(position) } else { 0 };
        let (mut left, mut skipped) = (count.max(1), 0);
        let mut found: Vec<(u64, &T)> = Vec::with_capacity(2 * left.clamp(16, SEGMENT_ENTRIES_MAX / 2));
        loop {
            from = skip(from);
            if from >= positions.end {
                return 0;
            }
            let segment = &self.segments[self.directory.segment_at(from)];
            found.clear();
            let end = segment.visit_from(from..positions.end, left, |entry| {
                prefetch(entry);
                found.push((0, entry));
            });
            let examined = found.len();
            found.retain_mut(|(place, entry)| {
                *place = self.position_of(entry.key());
                (from..positions.end).contains(place) && skip(*place) == *place
            });
            if found.len() > left.saturating_add(PAGE_EXCESS_MAX) && segment.depth <= CURSOR_BITS {
                found.sort_unstable_by_key(|&(place, _)| place);
                let until =
                    boundary(found[left - 1].0, found[left + PAGE_EXCESS_MAX].0, segment.cursor_bits());
                found.iter().take_while(|&&(place, _)| place < until).for_each(|&(_, entry)| visit(entry));
                return cursor_at(until);
            }
            found.iter().for_each(|&(_, entry)| visit(entry));
            left = left.saturating_sub(found.len());
            skipped += examined - found.len();
            from = end;
            let is_full = left == 0 || skipped > count.saturating_add(PAGE_SKIPPED_MAX);
            // A segment that is deeper than a cursor is wide may end between two cursors.
            if is_full && reversed(from) < 1 << CURSOR_BITS {
                return cursor_at(from);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::stdx::Rng;
    use crate::data::store::SmallBytes;
    use crate::data::store::seed::HashSeed;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    fn key(n: u32) -> SmallBytes {
        SmallBytes::new(format!("key:{n}").as_bytes())
    }

    /// Simulates a client that stores the cursor as a double and formats it with 14 digits.
    fn through_a_double(cursor: u64) -> u64 {
        let digits = format!("{:.13e}", cursor as f64);
        digits.parse::<f64>().unwrap() as u64
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(100))]

        #[test]
        fn scan_returns_all_stable_keys_during_changes(
            seed in any::<u64>(),
            staying in 0..3000u32,
            // Number of other keys to insert (or remove, if negative) before each page.
            tides in prop::collection::vec(-4000..4000i32, 1..40),
            count in 1..200usize,
        ) {
            let mut table: Table<SmallBytes> = Table::new(HashSeed::new(seed));
            let mut rng = Rng::with_seed(seed);
            let stay: BTreeSet<_> = (0..staying).map(key).collect();
            stay.iter().for_each(|key| drop(table.insert(key.clone())));
            let mut others = Vec::new();
            let (mut seen, mut cursor, mut tides) = (BTreeSet::new(), 0, tides.into_iter());
            loop {
                let mut visited = 0;
                cursor = table.scan(cursor, count, |key| {
                    seen.insert(key.clone());
                    visited += 1;
                });
                // A few more entries may share the last cursor.
                prop_assert!(visited <= count + PAGE_EXCESS_MAX + 4, "{} for {}", visited, count);
                prop_assert!(visited >= count || cursor == 0, "{} for {}", visited, count);
                prop_assert_eq!(through_a_double(cursor), cursor);
                if cursor == 0 {
                    break;
                }
                // The changes must stop, because a scan of an ever-growing table need not terminate.
                let tide = tides.next().unwrap_or(0);
                for _ in 0..tide.unsigned_abs() {
                    if tide > 0 {
                        let other = key(10_000 + rng.u32(..1_000_000));
                        table.insert(other.clone());
                        others.push(other);
                    } else if let Some(other) = others.pop() {
                        table.remove(&other);
                    }
                }
            }
            prop_assert!(stay.is_subset(&seen));
        }

        #[test]
        fn a_page_ends_between_its_last_entry_and_the_next(last in 0..=PREFIX_MASK, gap in 0..=PREFIX_MASK, bits in 0..57u32) {
            let next = (last + (gap >> bits)).min(PREFIX_MASK + 1);
            let until = boundary(last, next, CURSOR_BITS);
            prop_assert!(last < until);
            prop_assert!(until <= next || (last ^ next) >> (PREFIX_BITS - CURSOR_BITS) == 0);
            prop_assert!(reversed(until) < 1 << CURSOR_BITS);
            prop_assert_eq!(reversed(reversed(until)), until & PREFIX_MASK);
            prop_assert_eq!(through_a_double(reversed(until)), reversed(until));
        }
    }

    #[test]
    fn cursors_are_short() {
        for seed in 0..5 {
            let mut table: Table<SmallBytes> = Table::new(HashSeed::new(seed));
            (0..20_000).for_each(|n| drop(table.insert(key(n))));
            for count in [1, 10, 100, 1000] {
                let (mut cursor, mut visited) = (0, 0);
                loop {
                    cursor = table.scan(cursor, count, |_| visited += 1);
                    assert!(cursor < 1 << SHORT_CURSOR_BITS, "{cursor}");
                    if cursor == 0 {
                        break;
                    }
                }
                assert_eq!(visited, 20_000, "each once while nothing changes");
            }
        }
    }

    #[test]
    fn any_number_is_a_cursor() {
        let mut table: Table<SmallBytes> = Table::new(HashSeed::new(1));
        (0..2000).for_each(|n| drop(table.insert(key(n))));
        for cursor in [1, 2, 1 << 31, 1 << 45, (1 << 57) - 1, 1 << 57, u64::MAX] {
            assert!(table.scan(cursor, 10, |_| ()) < 1 << CURSOR_BITS);
        }
    }
}
