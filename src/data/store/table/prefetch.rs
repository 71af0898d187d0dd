//! Batched prefetching. A lookup has 5 or 6 dependent cache misses, and two commands are too far apart for
//! the CPU to overlap their lookups. Advancing several lookups in lockstep overlaps the misses, so the
//! commands then hit the cache.
//!
//! Results are only hints: an entry may belong to another key with the same hash bits, so callers must verify
//! it.

use super::{Directory, Keyed, SegmentMark, Spot, Table};
use crate::base::stdx::prefetch::prefetch;

/// Number of concurrent lookups, about as many cache misses as a CPU can have outstanding.
pub(crate) const AHEAD_MAX: usize = 16;

const CANDIDATES_MAX: usize = 2 * AHEAD_MAX;

/// Smaller tables stay in the CPU cache.
const ENTRIES_MIN: usize = 4096;

impl<T: Keyed, M: SegmentMark, D: Directory> Table<T, M, D> {
    /// Whether the table is large enough to benefit from prefetching.
    #[inline]
    pub(crate) fn is_far(&self) -> bool {
        self.len >= ENTRIES_MIN
    }

    /// Calls `look` with the key's number, position and entry for each candidate match, including occasional
    /// false positives. Keys beyond [`AHEAD_MAX`] are ignored.
    #[inline]
    pub(crate) fn look_ahead<'t, 'k>(
        &'t self,
        keys: impl Iterator<Item = (usize, &'k [u8])>,
        mut look: impl FnMut(usize, Spot, &'t T),
    ) {
        let Some(any) = self.segments.first() else { return };
        let (mut lookups, mut count) = ([(0, 0, 0, any); AHEAD_MAX], 0);
        for (lookup, (number, key)) in lookups.iter_mut().zip(keys) {
            let hash = self.position_of(key);
            let which = self.directory.segment_at(hash);
            let segment = &self.segments[which];
            prefetch(segment);
            *lookup = (number, hash, which, segment);
            count += 1;
        }
        let lookups = &lookups[..count];
        for &(_, hash, _, segment) in lookups {
            segment.index.prefetch(segment.index_hash(hash));
            segment.entries.prefetch();
        }
        // Collect all candidates. For 1 key in 20 the first is wrong, and that key would otherwise take two
        // serial cache misses.
        let (mut found, mut count) = ([None; CANDIDATES_MAX], 0);
        for (lookup, &(_, hash, _, segment)) in lookups.iter().enumerate() {
            segment.index.find(segment.index_hash(hash), |at| {
                // For 1 hash in 128, empty slots match the tag.
                if let (Some(entry), Some(free)) = (segment.get(at), found.get_mut(count)) {
                    *free = Some((lookup as u16, at as u16, entry));
                    count += 1;
                }
                false
            });
        }
        let found = found[..count].iter().flatten();
        // Use a separate loop, because a TLB miss stalls everything beyond roughly the next 100 instructions.
        found.clone().for_each(|(_, _, entry)| prefetch(*entry));
        for &(lookup, at, entry) in found {
            let (number, hash, segment, _) = lookups[usize::from(lookup)];
            look(number, Spot { hash, segment, bucket: Some(at.into()) }, entry);
        }
    }

    /// Like [`Table::locate`], but skips the search if the hint from [`Table::look_ahead`] is correct. The
    /// hint may be stale or a false positive.
    #[inline(always)]
    pub(crate) fn locate_near(&self, key: &[u8], seen: Option<Spot>) -> Spot {
        let holds = |spot: &Spot| {
            let segment = self.segments.get(spot.segment);
            segment.zip(spot.bucket).is_some_and(|(segment, at)| segment.holds(at, key))
        };
        seen.filter(holds).unwrap_or_else(|| self.locate(key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::store::seed::HashSeed;

    #[derive(Clone)]
    struct Name(Box<[u8]>);

    impl Keyed for Name {
        fn key(&self) -> &[u8] {
            &self.0
        }
    }

    #[test]
    fn stale_hints_give_correct_results() {
        let name = |n: usize| format!("key:{n}").into_bytes();
        let mut table: Table<Name> = Table::new(HashSeed::new(5));
        for n in 0..5000 {
            table.insert(Name(name(n).into()));
        }
        let mut seen = vec![None; 6000];
        for (n, seen) in seen.iter_mut().enumerate() {
            table.look_ahead([(n, &name(n)[..])].into_iter(), |_, spot, _| *seen = Some(spot));
        }
        let agrees = |table: &Table<Name>| {
            let place = |spot: Spot| (spot.hash, spot.segment, spot.bucket);
            let is_right =
                |(n, &seen)| place(table.locate_near(&name(n), seen)) == place(table.locate(&name(n)));
            seen.iter().enumerate().all(is_right)
        };
        assert!(agrees(&table));
        for n in 0..3000 {
            table.remove(&name(3 * n));
            (0..3).for_each(|more| drop(table.insert(Name(name(5500 + 3 * n + more).into()))));
        }
        assert!(agrees(&table));
        assert!(agrees(&Table::new(HashSeed::new(5))));
    }

    #[test]
    fn finds_every_key_and_few_others() {
        let name = |n: usize| format!("key:{n}").into_bytes();
        let mut table: Table<Name> = Table::new(HashSeed::new(5));
        let empty: Vec<_> = (0..3).map(name).collect();
        table.look_ahead(empty.iter().map(|key| &key[..]).enumerate(), |_, _, _| panic!("there is nothing"));
        for n in 0..20_000 {
            table.insert(Name(name(n).into()));
        }
        assert!(table.is_far());
        let (mut right, mut wrong) = (0, 0);
        for from in (0..24_000).step_by(AHEAD_MAX) {
            let keys: Vec<_> = (from..from + AHEAD_MAX).map(name).collect();
            table.look_ahead(keys.iter().map(|key| &key[..]).enumerate(), |n, _, it| {
                *(if it.key() == keys[n] { &mut right } else { &mut wrong }) += 1;
            });
        }
        assert_eq!(right, 20_000);
        assert!(wrong < 4000, "{wrong} others");
    }
}
