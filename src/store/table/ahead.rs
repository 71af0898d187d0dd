//! Reading ahead. A lookup waits for memory five or six times, one wait after the other, and between two
//! commands lies too much for the processor to begin the next lookup meanwhile. The ways to several keys,
//! walked in step, are waited for together; the commands then find everything near.
//!
//! Nothing is decided here: what is read may be of another key of the same hash bits, and is not believed unchecked.

use super::{Keyed, SegmentMark, Spot, Table};
use crate::stdx::prefetch::prefetch;

/// Ways that are walked together: about as many as a processor can wait for.
pub const AHEAD_MAX: usize = 16;

const CANDIDATES_MAX: usize = 2 * AHEAD_MAX;

/// A table with fewer entries is near all the time.
const ENTRIES_MIN: usize = 4096;

impl<T: Keyed, M: SegmentMark> Table<T, M> {
    /// Whether it is large enough for that to be worth its instructions.
    #[inline]
    pub fn is_far(&self) -> bool {
        self.len >= ENTRIES_MIN
    }

    /// Hands to `look` what stands under these keys, and now and then another entry too, each with the number of the
    /// key and where it stands; of the keys beyond [`AHEAD_MAX`] none.
    #[inline]
    pub fn look_ahead<'t, 'k>(
        &'t self,
        keys: impl Iterator<Item = (usize, &'k [u8])>,
        mut look: impl FnMut(usize, Spot, &'t T),
    ) {
        let Some(any) = self.segments.first() else { return };
        let (mut ways, mut count) = ([(0, 0, 0, any); AHEAD_MAX], 0);
        for (way, (number, key)) in ways.iter_mut().zip(keys) {
            let hash = self.seed.hash(key);
            let which = self.directory[self.slot_of(hash)] as usize;
            let segment = &self.segments[which];
            prefetch(segment);
            *way = (number, hash, which, segment);
            count += 1;
        }
        let ways = &ways[..count];
        for &(_, hash, _, segment) in ways {
            segment.index.prefetch(hash);
            segment.entries.prefetch();
        }
        // All that may be meant: the first is the wrong one for one key in twenty, which would then wait alone, twice.
        let (mut found, mut count) = ([None; CANDIDATES_MAX], 0);
        for (way, &(_, hash, _, segment)) in ways.iter().enumerate() {
            segment.index.find(hash, |at| {
                // To one hash in 128 the empty slots look like its own.
                if let (Some(entry), Some(free)) = (segment.get(at), found.get_mut(count)) {
                    *free = Some((way as u16, at as u16, entry));
                    count += 1;
                }
                false
            });
        }
        let found = found[..count].iter().flatten();
        // In a loop of its own: a page that has to be looked up holds up all but the next hundred instructions.
        found.clone().for_each(|(_, _, entry)| prefetch(*entry));
        for &(way, at, entry) in found {
            let (number, hash, segment, _) = ways[usize::from(way)];
            look(number, Spot { hash, segment, bucket: Some(at.into()) }, entry);
        }
    }

    /// As [`Table::locate`], without a search if the key stands where [`Table::look_ahead`] saw it. That may be
    /// another key's spot by now, or have been one from the begin.
    #[inline(always)]
    pub fn locate_near(&self, key: &[u8], seen: Option<Spot>) -> Spot {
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
    use crate::store::seed::HashSeed;

    #[derive(Clone)]
    struct Name(Box<[u8]>);

    impl Keyed for Name {
        fn key(&self) -> &[u8] {
            &self.0
        }
    }

    #[test]
    fn what_was_seen_misleads_nobody_after_the_table_has_changed() {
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
