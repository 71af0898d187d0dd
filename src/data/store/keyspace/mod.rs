//! The keyspace: a fixed number of databases that map keys to values with optional expiry. This module
//! defines the data and lookups. Submodules handle changes, whole databases, active expiry, snapshots
//! and hash slots.
//!
//! A lookup hashes its key once ([`Keyspace::locate`]). No operation takes time proportional to the size of
//! the data set or to the number of unused databases. Times are passed in as numbers. Does not depend on
//! commands.

mod change;
mod databases;
mod expiring_hashes;
mod expiry;
mod field_expiry;
mod format_needs;
mod mark;
mod record_expiry;
mod scan_order;
mod slot_copy;
mod slots;
mod snapshot;
#[cfg(test)]
mod tests;
mod volatile_sample;

use super::access::{self, Tracking};
use super::defrag::{Cycle, Defrag};
use super::entry::Entry;
use super::garbage::{Counters, Garbage, Lazy};
use super::limits::Limits;
use super::seed::HashSeed;
use super::snapshot::Snapshot;
use super::table::{KeyDirectory, Spot, Table};
use super::value::Value;
use crate::base::model::cluster::SlotSet;
use crate::base::stdx::Rng;
pub(crate) use databases::NoDatabase;
use expiring_hashes::ExpiringHashes;
pub(crate) use field_expiry::ExpiredFields;
pub(super) use mark::Mark;
use slot_copy::SlotCopy;
use slots::{Hidden, SlotCounts};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Default number of databases.
pub(crate) const DATABASES: usize = 16;

pub(super) type DbTable = Table<Entry, Mark, KeyDirectory>;

pub(super) struct Db {
    pub(super) table: DbTable,
    /// Number of keys with an expiry.
    expires: usize,
    expiring_hashes: ExpiringHashes,
    /// The database's index when the running snapshot began.
    snapshot_db: usize,
    /// The last segment that was sampled for keys with an expiry.
    volatile_walk: usize,
    /// Cursor of the search for segments to merge.
    merge_walk: usize,
}

/// The position of a key, or where it would be inserted. Valid until the keyspace changes. A stale place may
/// refer to another key but never causes a panic.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Place {
    pub(super) db: usize,
    pub(super) spot: Spot,
}

impl Place {
    pub(crate) fn is_found(self) -> bool {
        self.spot.bucket.is_some()
    }

    pub(crate) fn db(self) -> usize {
        self.db
    }
}

pub struct Keyspace {
    pub(super) dbs: Vec<Db>,
    /// Databases that have held a key since they were last flushed. Scans skip the others, of which there may
    /// be thousands.
    opened: BTreeSet<usize>,
    seed: HashSeed,
    scan_tag: u16,
    /// The encoded state records of the snapshot that this data came from, until the server takes them. That can wait
    /// for a running script, and they must go if the data is replaced meanwhile.
    pub(crate) loaded_records: Vec<Vec<u8>>,
    /// The input of the running batch, if a string may keep it.
    large_request: Option<Arc<Vec<u8>>>,
    /// Set in cluster mode.
    slot_counts: Option<SlotCounts>,
    pub(super) hidden: Hidden,
    /// See [`Keyspace::set_frozen_slots`].
    frozen: SlotSet,
    slot_copy: Option<Box<SlotCopy>>,
    snapshot: Option<Snapshot>,
    generation: u32,
    /// Cursor of the active expiry scan: database and segment.
    expire_walk: (usize, usize),
    /// The same for hash fields.
    field_expire_walk: (usize, usize),
    /// The same for idempotence records.
    record_expire_walk: (usize, usize),
    /// Access time for new keys; see [`Keyspace::touch`].
    clock_s: u32,
    pub(super) tracking: Tracking,
    /// Whether snapshots include idle times or LFU counters, which LRU and LFU eviction need.
    pub saves_key_usage: bool,
    /// Whether only a change resets the idle time of a key, as the LRM policies require.
    pub(crate) tracks_changes_only: bool,
    /// For the counters of [`Tracking::Frequency`].
    rng: Rng,
    /// Load time of this data set, used as the access time of keys not accessed since.
    pub(super) loaded_s: u32,
    /// Deleted data waiting to be taken and freed.
    pub(super) garbage: Vec<Garbage>,
    pub(super) counters: Arc<Counters>,
    /// When to free large values lazily.
    pub lazy: Lazy,
}

impl Keyspace {
    /// `seed` must be secret if untrusted clients choose keys.
    pub fn new(seed: u64) -> Self {
        Keyspace::with_databases(seed, DATABASES)
    }

    /// Creates a keyspace with `databases` databases, at least 1.
    pub(crate) fn with_databases(seed: u64, databases: usize) -> Self {
        let chance = Rng::with_seed(seed);
        let scan_tag = scan_order::initial_tag(seed);
        let seed = HashSeed::new(seed);
        let dbs = (0..databases.max(1))
            .map(|db| Db {
                table: Table::for_keys(seed.clone(), false),
                expires: 0,
                expiring_hashes: ExpiringHashes::default(),
                snapshot_db: db,
                volatile_walk: 0,
                merge_walk: 0,
            })
            .collect();
        Keyspace {
            dbs,
            opened: BTreeSet::new(),
            seed,
            scan_tag,
            loaded_records: Vec::new(),
            large_request: None,
            slot_counts: None,
            hidden: Hidden::default(),
            frozen: SlotSet::default(),
            slot_copy: None,
            snapshot: None,
            generation: 0,
            expire_walk: (0, 0),
            field_expire_walk: (0, 0),
            record_expire_walk: (0, 0),
            clock_s: 0,
            tracking: Tracking::Recency,
            saves_key_usage: false,
            tracks_changes_only: false,
            rng: chance,
            loaded_s: 0,
            garbage: Vec::new(),
            counters: Arc::default(),
            lazy: Lazy::default(),
        }
    }

    /// Copies the settings of the keyspace that this newly loaded one replaces.
    pub(crate) fn inherit(&mut self, old: &Keyspace, now_s: u32) {
        (self.tracking, self.saves_key_usage) = (old.tracking, old.saves_key_usage);
        self.tracks_changes_only = old.tracks_changes_only;
        self.lazy = old.lazy;
        self.frozen.clone_from(&old.frozen);
        if self.seed.secret() == old.seed.secret() {
            self.scan_tag = old.scan_tag;
        }
        self.counters = old.counters.clone();
        self.set_limits(old.limits());
        (self.clock_s, self.loaded_s) = (now_s, now_s);
        self.set_hidden_slots(&old.hidden.slots());
    }

    /// Sets the compact encoding limits. They apply to each collection on its next write.
    pub(crate) fn set_limits(&mut self, limits: Limits) {
        self.seed.limits().set(limits);
    }

    pub(crate) fn limits(&self) -> Limits {
        self.seed.limits().get()
    }

    /// The seed for creating hashes, sets and sorted sets.
    pub fn seed(&self) -> &HashSeed {
        &self.seed
    }

    #[inline(always)]
    pub(crate) fn locate(&self, db: usize, key: &[u8]) -> Place {
        Place { db, spot: self.dbs[db].table.locate(key) }
    }

    #[inline]
    pub(crate) fn at(&self, place: Place) -> Option<&Entry> {
        self.dbs[place.db].table.at(place.spot)
    }

    /// Returns the value even if it has expired.
    pub fn get(&self, db: usize, key: &[u8]) -> Option<&Value> {
        self.at(self.locate(db, key)).map(Entry::value)
    }

    pub fn entry(&self, db: usize, key: &[u8]) -> Option<&Entry> {
        self.at(self.locate(db, key))
    }

    pub(crate) fn len(&self, db: usize) -> usize {
        self.dbs[db].table.len()
    }

    /// Number of keys with an expiry.
    pub fn expires_len(&self, db: usize) -> usize {
        self.dbs[db].expires
    }

    pub fn iter(&self, db: usize) -> impl Iterator<Item = &Entry> {
        self.dbs[db].table.iter()
    }

    /// Records an access for idle times and eviction. Snapshots do not treat this as a change.
    #[inline(always)]
    pub(crate) fn touch(&mut self, place: Place, now_s: u32) {
        if let Some(entry) = self.dbs[place.db].table.at_mut(place.spot) {
            entry.set_access(match self.tracking {
                Tracking::Recency if self.tracks_changes_only => return,
                Tracking::Recency => access::recent(now_s),
                Tracking::Frequency(lfu) => {
                    let fresh = access::stamp(self.loaded_s, access::FRESH);
                    access::bump(entry.access_or(fresh), now_s, lfu, &mut self.rng)
                }
            });
        }
    }

    pub(super) fn clock_s(&self) -> u32 {
        self.clock_s
    }

    /// Sets the access time for new keys.
    #[inline]
    pub(crate) fn set_clock(&mut self, now_s: u32) {
        self.clock_s = now_s;
    }
}

impl Defrag for Keyspace {
    fn defrag(&mut self, cycle: &mut Cycle) {
        let databases = self.opened.last().map_or(0, |last| last + 1);
        cycle.each(databases, |cycle, db| self.dbs[db].table.defrag(cycle));
    }
}
