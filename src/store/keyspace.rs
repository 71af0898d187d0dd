//! Databases of named values with times, as many as it is told at its begin: what they hold, and how a key is
//! found. How keys change stands in `change`, and what is done with whole databases in `databases`, `expiry` and
//! `snapshot`.
//!
//! Promises: one lookup hashes its key once ([`Keyspace::locate`]); nothing here takes time with the size of
//! the data set, nor with the number of databases that never held anything. Knows times only as numbers handed
//! in; has never heard of a command.

mod change;
mod databases;
mod expiry;
mod snapshot;

use super::access::{self, Tracking};
use super::entry::{Entry, NEVER};
use super::garbage::{Counters, Garbage, Lazy};
use super::limits::Limits;
use super::seed::HashSeed;
use super::snapshot::{Settled, Snapshot};
use super::table::{Spot, Table};
use super::value::Value;
use crate::stdx::Rng;
pub use databases::NoDatabase;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Of a keyspace that is told no other number.
pub const DATABASES: usize = 16;

/// What the keyspace remembers of a segment.
#[derive(Clone)]
pub(super) struct Mark {
    /// The last snapshot that has it.
    pub(super) generation: u32,
    /// Nothing in it expires earlier; may be too early, never too late.
    pub(super) earliest_expire_ms: u64,
    /// Of a segment that the running snapshot is not done with.
    pub(super) settled: Option<Box<Settled>>,
}

impl Default for Mark {
    fn default() -> Self {
        Mark { generation: 0, earliest_expire_ms: NEVER, settled: None }
    }
}

pub(super) type DbTable = Table<Entry, Mark>;

pub(super) struct Db {
    pub(super) table: DbTable,
    /// Keys with a time.
    expires: usize,
    /// Its number when the running snapshot began.
    image_db: usize,
    /// Where the search for keys with a time goes on.
    pub(super) volatile_walk: usize,
}

/// Where a key is, or would be. Good until the keyspace next changes; a stale one is answered as
/// if another key had been asked for, never with a panic.
#[derive(Clone, Copy, Debug)]
pub struct Place {
    pub(super) db: usize,
    pub(super) spot: Spot,
}

impl Place {
    pub fn is_found(self) -> bool {
        self.spot.bucket.is_some()
    }

    pub fn db(self) -> usize {
        self.db
    }
}

pub struct Keyspace {
    pub(super) dbs: Vec<Db>,
    /// Databases that held a key since they were last emptied as a whole. The others are as new, and no walk
    /// looks at them: there may be thousands.
    opened: BTreeSet<usize>,
    seed: HashSeed,
    snapshot: Option<Snapshot>,
    generation: u32,
    /// Where the expiry walk stands: database and segment.
    expire_walk: (usize, usize),
    /// What new keys are stamped with; see [`Keyspace::touch`].
    clock_s: u32,
    pub(super) tracking: Tracking,
    /// Keys go by their uses, so an image tells them.
    pub tells_uses: bool,
    /// For the counters of [`Tracking::Frequency`].
    chance: Rng,
    /// When this data set was loaded: keys not used since count as used then.
    pub(super) loaded_s: u32,
    /// Deleted, and to be freed by whoever takes it.
    pub(super) garbage: Vec<Garbage>,
    pub(super) counters: Arc<Counters>,
    /// What goes into the garbage when it is heavy.
    pub lazy: Lazy,
}

impl Keyspace {
    /// `seed` must be secret where strangers choose keys.
    pub fn new(seed: u64) -> Self {
        Keyspace::with_databases(seed, DATABASES)
    }

    /// The same of so many databases, and one at least.
    pub fn with_databases(seed: u64, databases: usize) -> Self {
        let chance = Rng::with_seed(seed);
        let seed = HashSeed::new(seed);
        let dbs = (0..databases.max(1))
            .map(|db| Db { table: Table::new(seed.clone()), expires: 0, image_db: db, volatile_walk: 0 })
            .collect();
        Keyspace {
            dbs,
            opened: BTreeSet::new(),
            seed,
            snapshot: None,
            generation: 0,
            expire_walk: (0, 0),
            clock_s: 0,
            tracking: Tracking::Recency,
            tells_uses: false,
            chance,
            loaded_s: 0,
            garbage: Vec::new(),
            counters: Arc::default(),
            lazy: Lazy::default(),
        }
    }

    /// The rules of the one that is replaced by this one, which was loaded just now.
    pub fn inherit(&mut self, old: &Keyspace, now_s: u32) {
        (self.tracking, self.tells_uses) = (old.tracking, old.tells_uses);
        self.lazy = old.lazy;
        self.counters = old.counters.clone();
        self.set_limits(old.limits());
        (self.clock_s, self.loaded_s) = (now_s, now_s);
    }

    /// Up to where collections stay small; counts for the next write of each.
    pub fn set_limits(&mut self, limits: Limits) {
        self.seed.limits().set(limits);
    }

    pub fn limits(&self) -> Limits {
        self.seed.limits().get()
    }

    /// For the making of hashes, sets and sorted sets.
    pub fn seed(&self) -> &HashSeed {
        &self.seed
    }

    #[inline(always)]
    pub fn locate(&self, db: usize, key: &[u8]) -> Place {
        Place { db, spot: self.dbs[db].table.locate(key) }
    }

    #[inline]
    pub fn at(&self, place: Place) -> Option<&Entry> {
        self.dbs[place.db].table.at(place.spot)
    }

    /// The value as it stands, expired or not.
    pub fn get(&self, db: usize, key: &[u8]) -> Option<&Value> {
        self.at(self.locate(db, key)).map(Entry::value)
    }

    pub fn entry(&self, db: usize, key: &[u8]) -> Option<&Entry> {
        self.at(self.locate(db, key))
    }

    pub fn len(&self, db: usize) -> usize {
        self.dbs[db].table.len()
    }

    /// Keys with a time.
    pub fn expires_len(&self, db: usize) -> usize {
        self.dbs[db].expires
    }

    pub fn iter(&self, db: usize) -> impl Iterator<Item = &Entry> {
        self.dbs[db].table.iter()
    }

    /// About `count` entries from `cursor` on; the next cursor, 0 at the end. Whatever stays from
    /// begin to end is visited.
    pub fn scan(&self, db: usize, cursor: u64, count: usize, visit: impl FnMut(&Entry)) -> u64 {
        self.dbs[db].table.scan(cursor, count, visit)
    }

    pub fn random(&self, db: usize, rng: &mut Rng) -> Option<&Entry> {
        self.dbs[db].table.random(rng)
    }

    /// Notes a use, for idle times and eviction. No change in the sense of a snapshot.
    #[inline(always)]
    pub fn touch(&mut self, place: Place, now_s: u32) {
        if let Some(entry) = self.dbs[place.db].table.at_mut(place.spot) {
            entry.set_access(match self.tracking {
                Tracking::Recency => access::recent(now_s),
                Tracking::Frequency(lfu) => {
                    let fresh = access::stamp(self.loaded_s, access::FRESH);
                    access::bump(entry.access_or(fresh), now_s, lfu, &mut self.chance)
                }
            });
        }
    }

    pub(super) fn clock_s(&self) -> u32 {
        self.clock_s
    }

    /// The time that new keys count as used at.
    #[inline]
    pub fn set_clock(&mut self, now_s: u32) {
        self.clock_s = now_s;
    }
}
