//! An ordered map, stored as sorted runs with little spare capacity.
//!
//! A standard B-tree allocates room for 11 entries with the first, keeps that node when it is emptied, and leaves
//! its nodes half full under ascending inserts. The maps of a consumer group mostly have one entry or none, or
//! ascending keys.

use super::defrag::{Cycle, Defrag};
use std::borrow::Borrow;
use std::collections::VecDeque;

const RUN_ENTRIES_MAX: usize = 64;
/// A run doubles its capacity up to this size, and then grows by this many entries.
const GROWTH_MAX: usize = 8;

type Run<K, V> = Vec<(K, V)>;

#[derive(Clone)]
pub(crate) struct SortedMap<K, V>(Repr<K, V>);

#[derive(Clone)]
enum Repr<K, V> {
    One(Run<K, V>),
    Many(Box<Runs<K, V>>),
}

#[derive(Clone)]
struct Runs<K, V> {
    /// At least two, and none of them is empty.
    runs: VecDeque<Run<K, V>>,
    len: usize,
}

impl<K, V> SortedMap<K, V> {
    pub(crate) const fn new() -> Self {
        SortedMap(Repr::One(Vec::new()))
    }

    pub(crate) fn len(&self) -> usize {
        match &self.0 {
            Repr::One(run) => run.len(),
            Repr::Many(many) => many.len,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn run_count(&self) -> usize {
        match &self.0 {
            Repr::One(_) => 1,
            Repr::Many(many) => many.runs.len(),
        }
    }

    fn run(&self, index: usize) -> &Run<K, V> {
        match &self.0 {
            Repr::One(run) => run,
            Repr::Many(many) => &many.runs[index],
        }
    }

    fn run_mut(&mut self, index: usize) -> &mut Run<K, V> {
        match &mut self.0 {
            Repr::One(run) => run,
            Repr::Many(many) => &mut many.runs[index],
        }
    }

    pub(crate) fn first_key(&self) -> Option<&K> {
        self.run(0).first().map(|(key, _)| key)
    }

    pub(crate) fn last_key(&self) -> Option<&K> {
        self.run(self.run_count() - 1).last().map(|(key, _)| key)
    }

    fn iter_at(&self, run: usize, at: usize) -> impl Iterator<Item = (&K, &V)> {
        let later = (run + 1..self.run_count()).flat_map(|index| self.run(index));
        self.run(run)[at..].iter().chain(later).map(|(key, value)| (key, value))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.iter_at(0, 0)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (&K, &mut V)> {
        let (one, many) = match &mut self.0 {
            Repr::One(run) => (Some(run), None),
            Repr::Many(many) => (None, Some(&mut many.runs)),
        };
        one.into_iter().chain(many.into_iter().flatten()).flatten().map(|(key, value)| (&*key, value))
    }

    /// The run for a key, and the key's index in it or where it would be inserted.
    #[inline]
    fn find<Q: Ord + ?Sized>(&self, key: &Q) -> (usize, Result<usize, usize>)
    where
        K: Borrow<Q>,
    {
        let starts_by_key = |run: &Run<K, V>| run[0].0.borrow() <= key;
        let run = match &self.0 {
            Repr::One(_) => 0,
            // Entries are mostly added at the end and removed from the front.
            Repr::Many(many) if many.runs.back().is_some_and(starts_by_key) => many.runs.len() - 1,
            Repr::Many(many) if !starts_by_key(&many.runs[1]) => 0,
            Repr::Many(many) => many.runs.partition_point(starts_by_key) - 1,
        };
        (run, self.run(run).binary_search_by(|(other, _)| other.borrow().cmp(key)))
    }

    /// The entries from this key on.
    pub(crate) fn iter_from(&self, key: K) -> impl Iterator<Item = (&K, &V)>
    where
        K: Ord,
    {
        let (run, Ok(at) | Err(at)) = self.find(&key);
        self.iter_at(run, at)
    }

    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let (run, at) = self.find(key);
        Some(&self.run(run)[at.ok()?].1)
    }

    pub(crate) fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let (run, at) = self.find(key);
        Some(&mut self.run_mut(run)[at.ok()?].1)
    }

    pub(crate) fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.find(key).1.is_ok()
    }

    /// Returns the previous value.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V>
    where
        K: Ord,
    {
        let last = self.run_count() - 1;
        let (mut index, mut at) = if self.last_key().is_none_or(|last| *last < key) {
            (last, self.run(last).len())
        } else {
            match self.find(&key) {
                (run, Ok(at)) => return Some(std::mem::replace(&mut self.run_mut(run)[at].1, value)),
                (run, Err(at)) => (run, at),
            }
        };
        if self.run(index).len() == RUN_ENTRIES_MAX {
            // Split at the end for ascending inserts, so that runs stay full.
            let cut = if index == last && at == RUN_ENTRIES_MAX { at } else { RUN_ENTRIES_MAX / 2 };
            self.split(index, cut);
            if at >= cut {
                (index, at) = (index + 1, at - cut);
            }
        }
        let run = self.run_mut(index);
        if run.len() == run.capacity() {
            run.reserve_exact(if index > 0 { GROWTH_MAX } else { run.len().clamp(1, GROWTH_MAX) });
        }
        run.insert(at, (key, value));
        if let Repr::Many(many) = &mut self.0 {
            many.len += 1;
        }
        None
    }

    fn split(&mut self, index: usize, cut: usize) {
        let run = self.run_mut(index);
        let right = run.split_off(cut);
        run.shrink_to_fit();
        match &mut self.0 {
            Repr::One(left) => {
                let len = left.len() + right.len();
                self.0 = Repr::Many(Box::new(Runs { runs: [std::mem::take(left), right].into(), len }));
            }
            Repr::Many(many) => many.runs.insert(index + 1, right),
        }
    }

    pub(crate) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let (index, at) = self.find(key);
        let run = self.run_mut(index);
        let (_, value) = run.remove(at.ok()?);
        if run.is_empty() || run.capacity() > 2 * GROWTH_MAX.max(2 * run.len()) {
            run.shrink_to_fit();
        }
        if let Repr::Many(many) = &mut self.0 {
            many.len -= 1;
            if many.runs[index].is_empty() {
                many.runs.remove(index);
                if many.runs.len() == 1 {
                    self.0 = Repr::One(std::mem::take(&mut many.runs[0]));
                } else if many.runs.capacity() > 4 * many.runs.len() {
                    many.runs.shrink_to_fit();
                }
            }
        }
        Some(value)
    }

    /// Estimates the heap memory in constant time, without what the entries point to.
    pub(crate) fn heap_bytes(&self) -> usize {
        match &self.0 {
            Repr::One(run) => run.capacity() * size_of::<(K, V)>(),
            Repr::Many(many) => {
                size_of::<Runs<K, V>>()
                    + many.runs.capacity() * size_of::<Run<K, V>>()
                    + many.len * size_of::<(K, V)>()
            }
        }
    }
}

impl<K, V> Default for SortedMap<K, V> {
    fn default() -> Self {
        SortedMap::new()
    }
}

/// Equality ignores how the entries are grouped into runs.
impl<K: PartialEq, V: PartialEq> PartialEq for SortedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.iter().eq(other.iter())
    }
}

impl<K: std::fmt::Debug, V: std::fmt::Debug> std::fmt::Debug for SortedMap<K, V> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<K: Defrag, V: Defrag> Defrag for SortedMap<K, V> {
    fn defrag(&mut self, cycle: &mut Cycle) {
        match &mut self.0 {
            Repr::One(run) => run.defrag(cycle),
            Repr::Many(many) => {
                cycle.boxed(many);
                many.runs.defrag(cycle);
            }
        }
    }
}

const _: () = assert!(size_of::<SortedMap<u64, u64>>() == size_of::<Vec<u64>>());

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::stdx::Rng;
    use std::collections::BTreeMap;

    fn capacity(map: &SortedMap<u32, u32>) -> usize {
        (0..map.run_count()).map(|index| map.run(index).capacity()).sum()
    }

    #[test]
    fn matches_btree_map_model() {
        let (mut map, mut model, mut rng) = (SortedMap::new(), BTreeMap::new(), Rng::with_seed(1));
        for step in 0..30_000_u32 {
            // Alternate between phases that fill several runs and phases that empty the map.
            let is_growing = step / 1500 % 2 == 0;
            let key = if rng.u8(..4) == 0 { step } else { step.saturating_sub(rng.u32(..3000)) };
            if rng.u8(..10) < if is_growing { 8 } else { 1 } {
                assert_eq!(map.insert(key, step), model.insert(key, step));
            } else {
                let next = model.range(key..).chain(&model).next().map(|(&next, _)| next);
                let key = next.filter(|_| rng.u8(..10) > 0).unwrap_or(key);
                assert_eq!(map.remove(&key), model.remove(&key));
            }
            assert_eq!((map.len(), map.get(&key)), (model.len(), model.get(&key)));
            assert_eq!((map.first_key(), map.last_key()), (model.keys().next(), model.keys().next_back()));
            if step % 100 == 0 {
                assert!(map.iter().eq(&model) && map.iter_mut().eq(&mut model));
                assert!(map.iter_from(key).eq(model.range(key..)));
            }
        }
    }

    #[test]
    fn capacity_follows_the_length() {
        let mut map = SortedMap::new();
        for key in 0..1000 {
            map.insert(key, 0);
            assert!(capacity(&map) < map.len() + map.len().min(GROWTH_MAX), "{key}");
        }
        (0..1000).filter(|key| key % 100 != 0).for_each(|key| _ = map.remove(&key));
        assert!(capacity(&map) <= 2 * GROWTH_MAX * map.len());
        (0..1000).step_by(100).for_each(|key| _ = map.remove(&key));
        assert_eq!(map.heap_bytes(), 0);
    }
}
