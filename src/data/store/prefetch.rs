//! Prefetching for a batch of requests: first the keys, then the requested parts of their values. See
//! [`super::table`] for the rationale. This module changes nothing and does not know about commands. It
//! assumes that a request's second argument is its key and that, for a large collection, the following
//! arguments are members. A wrong guess costs a few nanoseconds.

use super::hash_entry::HashEntry;
use super::keyspace::{Keyspace, Place};
use super::score_table::ScoreTable;
use super::set_table::SetTable;
use super::table::{AHEAD_MAX, Spot, Table};
use super::value::Value;
use crate::base::stdx::prefetch::prefetch_front;
use smallvec::SmallVec;

/// Bytes to prefetch per string. The hardware prefetcher handles the rest.
const FRONT_BYTES: usize = 256;

#[inline]
fn prefetch_bytes(bytes: &[u8]) {
    prefetch_front(bytes, FRONT_BYTES);
}

impl Value {
    /// Prefetches up to `bytes_max` bytes of a heap-allocated string.
    #[inline]
    pub(super) fn prefetch_string(&self, bytes_max: usize) {
        if let Value::Str(string) = self
            && let Some(bytes) = string.heap_slice()
        {
            prefetch_front(bytes, bytes_max);
        }
    }
}

/// The hash table of a collection that is large enough to benefit from prefetching.
enum LargeTable<'t> {
    Hash(&'t Table<HashEntry>),
    Set(&'t SetTable),
    ZSet(&'t ScoreTable),
}

impl<'t> LargeTable<'t> {
    fn of(value: &'t Value) -> Option<Self> {
        match value {
            Value::Hash(hash) => hash.large_table().map(LargeTable::Hash),
            Value::Set(set) => set.large_table().map(LargeTable::Set),
            Value::ZSet(zset) => zset.large_table().map(LargeTable::ZSet),
            Value::Str(_) | Value::List(_) | Value::Stream(_) => None,
        }
    }

    /// Prefetches the members that these requests refer to.
    fn read<'k>(&self, of: &[usize], arg: impl Fn(usize, usize) -> Option<&'k [u8]>) {
        let second = of.iter().filter_map(|&request| Some((request, arg(request, 2)?)));
        match self {
            LargeTable::Hash(table) => {
                table.look_ahead(second, |_, _, field| field.prefetch());
            }
            LargeTable::Set(table) => table.look_ahead(second, prefetch_bytes),
            LargeTable::ZSet(table) => {
                // The member follows a score, or is the only argument after the key.
                let member = |&n: &usize| Some((n, arg(n, 3).or_else(|| arg(n, 2))?));
                table.look_ahead(of.iter().filter_map(member), prefetch_bytes);
            }
        }
    }
}

/// The probable position of a key, found while prefetching.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PlaceHint(Option<Spot>);

impl Keyspace {
    /// Prefetches for one request on many strings and returns a hint for each key. Keys beyond [`AHEAD_MAX`]
    /// are ignored.
    #[inline]
    pub(crate) fn look_ahead_strings<'k>(
        &self,
        db: usize,
        keys: impl Iterator<Item = &'k [u8]>,
    ) -> [PlaceHint; AHEAD_MAX] {
        let (table, mut seen) = (&self.dbs[db].table, [PlaceHint(None); AHEAD_MAX]);
        if table.is_far() {
            table.look_ahead(keys.enumerate(), |number, spot, entry| {
                seen[number] = PlaceHint(Some(spot));
                entry.value().prefetch_string(FRONT_BYTES);
            });
        }
        seen
    }

    /// Like [`Keyspace::locate`], but faster if the hint is still correct.
    #[inline(always)]
    pub(crate) fn locate_near(&self, db: usize, key: &[u8], seen: PlaceHint) -> Place {
        Place { db, spot: self.dbs[db].table.locate_near(key, seen.0) }
    }

    /// Prefetches for up to [`AHEAD_MAX`] requests. `arg(request, index)` returns an argument.
    pub(crate) fn look_ahead<'k>(
        &self,
        db: usize,
        requests: usize,
        arg: impl Fn(usize, usize) -> Option<&'k [u8]>,
    ) {
        let table = &self.dbs[db].table;
        // MULTI and EXEC have no key.
        let Some((at, first)) = (0..requests).find_map(|at| Some((at, arg(at, 1)?))) else { return };
        if !table.is_far() || (at + 1 < requests && arg(at + 1, 1) == Some(first)) {
            // The key is cached or soon will be, so only a collection's members are worth prefetching.
            if let Some(far) = self.get(db, first).and_then(LargeTable::of) {
                let same = (0..requests).filter(|&request| arg(request, 1) == Some(first));
                far.read(&same.collect::<SmallVec<usize, AHEAD_MAX>>(), arg);
            }
            return;
        }
        let mut collections: SmallVec<(usize, &Value), AHEAD_MAX> = SmallVec::new();
        let keys = (0..requests).filter_map(|request| Some((request, arg(request, 1)?)));
        table.look_ahead(keys, |request, _, entry| match entry.value() {
            string @ Value::Str(_) => string.prefetch_string(FRONT_BYTES),
            other => collections.push((request, other)),
        });
        while let Some(&(_, value)) = collections.first() {
            let (of, others) = collections.into_iter().partition(|(_, it)| std::ptr::eq(*it, value));
            let _: &SmallVec<(usize, &Value), AHEAD_MAX> = &of;
            collections = others;
            if let Some(far) = LargeTable::of(value) {
                let of: SmallVec<usize, AHEAD_MAX> = of.into_iter().map(|(request, _)| request).collect();
                far.read(&of, &arg);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::store::{Hash, HashSeed, Set, ZSet};

    /// Prefetching must have no side effects for any arguments.
    #[test]
    fn prefetch_accepts_any_arguments() {
        let mut keyspace = Keyspace::new(9);
        let seed = HashSeed::new(9);
        let (mut hash, mut set, mut zset) = (Hash::default(), Set::default(), ZSet::default());
        for n in 0..10_000u32 {
            let name = format!("member:{n}");
            hash.set(&seed, name.as_bytes(), &[b'v'; 90]);
            set.insert(&seed, name.as_bytes());
            zset.insert(&seed, f64::from(n), name.as_bytes());
            let text = Value::Str(crate::data::store::Str::new(&vec![b'x'; n as usize % 200]));
            keyspace.insert(n as usize % 2, name.as_bytes(), text, None);
        }
        for (key, value) in
            [("hash", Value::Hash(hash)), ("set", Value::Set(set)), ("zset", Value::ZSet(zset))]
        {
            keyspace.insert(0, key.as_bytes(), value, None);
        }
        let words = ["", "hash", "set", "zset", "member:7", "member:8", "nobody"];
        let mut rng = crate::base::stdx::Rng::with_seed(3);
        for _ in 0..2000 {
            let requests: Vec<Vec<&str>> = (0..rng.usize(..=AHEAD_MAX))
                .map(|_| (0..rng.usize(..5)).map(|_| words[rng.usize(..words.len())]).collect())
                .collect();
            let arg = |n: usize, at: usize| Some(requests.get(n)?.get(at)?.as_bytes());
            keyspace.look_ahead(rng.usize(..3), requests.len(), arg);
        }
        assert_eq!(keyspace.total_len(), 10_003);
    }
}
