//! Operations on whole databases: listing, flushing, swapping and replacing.
//!
//! A running snapshot keeps the tables that it still needs, so it stays consistent. Other tables are queued
//! for lazy freeing.

use super::{DbTable, ExpiringHashes, Keyspace, SlotCounts};
use crate::data::store::footprint;
use crate::data::store::garbage::{Content, Garbage};
use std::fmt;

/// Stands for cluster mode where a number of databases is expected. It means one database, ordered by slot.
pub(crate) const CLUSTER_LAYOUT: usize = 0;

/// Segments that one call of [`Keyspace::shrink_tables`] tries to merge: less than 1 ms of work.
const MERGE_ATTEMPTS: usize = 128;

/// A database index is out of range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub struct NoDatabase {
    pub wanted: u64,
    /// The number of databases, or [`CLUSTER_LAYOUT`].
    pub databases: usize,
}

impl fmt::Display for NoDatabase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let wanted = self.wanted;
        match self.databases {
            CLUSTER_LAYOUT => write!(
                f,
                "there is no database {wanted} in cluster mode, only database 0; on a server with \
                 `cluster-enabled no`, move the keys of database {wanted} to database 0 or delete them, run SAVE \
                 (BGREWRITEAOF if the AOF is on), and try again"
            ),
            databases => write!(
                f,
                "there is no database {wanted} here, only 0 to {}; give this server `databases {}` or more in its \
                 configuration and start it again",
                databases - 1,
                wanted.saturating_add(1)
            ),
        }
    }
}

impl Keyspace {
    /// Creates an empty keyspace from the result of [`Keyspace::layout`].
    pub(crate) fn with_layout(seed: u64, layout: usize) -> Self {
        match layout {
            CLUSTER_LAYOUT => Keyspace::with_slots(seed),
            databases => Keyspace::with_databases(seed, databases),
        }
    }

    /// The number of databases, or [`CLUSTER_LAYOUT`].
    pub(crate) fn layout(&self) -> usize {
        if self.has_slots() { CLUSTER_LAYOUT } else { self.databases() }
    }

    /// The number of databases, which never changes.
    pub(crate) fn databases(&self) -> usize {
        self.dbs.len()
    }

    /// Validates a database index.
    pub(crate) fn database(&self, number: u64) -> Result<usize, NoDatabase> {
        let databases = self.databases();
        let found = usize::try_from(number).ok().filter(|&db| db < databases);
        found.ok_or(NoDatabase { wanted: number, databases: self.layout() })
    }

    /// The non-empty databases in ascending order.
    pub(crate) fn occupied(&self) -> impl Iterator<Item = usize> {
        self.opened.iter().copied().filter(move |&db| self.len(db) > 0)
    }

    /// The first database at or after `from` that may hold keys. For scans that modify the keyspace.
    pub(in crate::data::store) fn next_opened(&self, from: usize) -> Option<usize> {
        self.opened.range(from..).next().copied()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.occupied().next().is_none()
    }

    /// Keys of all databases.
    pub fn total_len(&self) -> usize {
        self.occupied().map(|db| self.len(db)).sum()
    }

    /// Empties a database and returns the number of keys removed. A running snapshot keeps the old table;
    /// otherwise it is queued for lazy freeing.
    pub(crate) fn clear(&mut self, db: usize) -> usize {
        if !self.opened.remove(&db) {
            return 0;
        }
        let empty = DbTable::for_keys(self.seed.clone(), self.has_slots());
        let old = std::mem::replace(&mut self.dbs[db].table, empty);
        self.replace_slot_counts(self.has_slots().then(SlotCounts::default));
        let removed = old.len();
        let snapshot_db = self.dbs[db].snapshot_db;
        self.dbs[db].expires = 0;
        self.dbs[db].expiring_hashes = ExpiringHashes::default();
        self.discard(snapshot_db, old);
        self.mark_written(db);
        removed
    }

    pub(crate) fn clear_all(&mut self) -> usize {
        let mut removed = 0;
        while let Some(db) = self.next_opened(0) {
            removed += self.clear(db);
        }
        removed
    }

    /// Installs the counts of a data set that replaces the current one.
    fn replace_slot_counts(&mut self, counts: Option<SlotCounts>) {
        self.slot_counts = counts;
        self.count_hidden();
        self.interrupt_slot_copy(|_| true);
    }

    pub(super) fn discard(&mut self, snapshot_db: usize, table: DbTable) {
        match &mut self.snapshot {
            _ if table.is_empty() => {}
            Some(snapshot) => {
                snapshot.detached_bytes += footprint::of_table(&table);
                snapshot.detached.push((snapshot_db, table));
            }
            None => self.garbage.push(Garbage::new(Content::Table(table), &self.counters)),
        }
    }

    /// A sampled estimate of the size of all keys.
    pub(crate) fn estimated_bytes(&self) -> usize {
        self.occupied().map(|db| footprint::of_table(&self.dbs[db].table)).sum()
    }

    /// Raises the estimated size of the keys that were just flushed.
    pub(crate) fn add_flushed_bytes(&mut self, bytes: usize) {
        if let Some(snapshot) = self.snapshot.as_mut().filter(|snapshot| !snapshot.detached.is_empty()) {
            snapshot.detached_bytes += bytes;
        } else if let Some(garbage) = self.garbage.last_mut() {
            garbage.add_bytes(bytes);
        }
    }

    /// Merges some segments of a database that has lost most of its keys. Not during a snapshot, which records its
    /// progress by segment.
    pub(crate) fn shrink_tables(&mut self) {
        let sparse = self.opened.iter().find(|&&db| self.dbs[db].table.is_sparse());
        let Some(&db) = sparse.filter(|_| self.snapshot.is_none()) else { return };
        let db = &mut self.dbs[db];
        db.expiring_hashes.settle(&db.table);
        for _ in 0..MERGE_ATTEMPTS {
            db.merge_walk = (db.merge_walk + 1) % db.table.segment_count();
            db.table.merge_if_sparse(db.merge_walk, |_| ());
        }
    }

    /// Excludes a database from the running snapshot, because its contents are newer than the snapshot.
    fn mark_written(&mut self, db: usize) {
        let table = &mut self.dbs[db].table;
        for segment in 0..table.segment_count() {
            table.segment_mut(segment).mark.generation = self.generation;
        }
    }

    pub(crate) fn swap_dbs(&mut self, a: usize, b: usize) {
        self.dbs.swap(a, b);
        let (was_a, was_b) = (self.opened.remove(&a), self.opened.remove(&b));
        self.opened.extend(was_a.then_some(b).into_iter().chain(was_b.then_some(a)));
        // Restart the scan so it cannot miss a database that moved before the cursor. Written segments are
        // skipped anyway.
        if let Some(snapshot) = &mut self.snapshot {
            (snapshot.db, snapshot.segment) = (0, 0);
        }
    }

    /// Replaces all data with that of `other`, which must have the same layout. Used for a replica's full
    /// sync and for DEBUG RELOAD. A running snapshot continues with the old data, and hidden slots stay hidden.
    pub(crate) fn replace_data(&mut self, other: Keyspace) {
        debug_assert_eq!(self.layout(), other.layout());
        let Keyspace { dbs, opened, seed, scan_tag, loaded_records, slot_counts, mut garbage, .. } = other;
        self.replace_slot_counts(slot_counts);
        let old = std::mem::replace(&mut self.dbs, dbs);
        self.opened = opened;
        seed.limits().set(self.limits());
        if seed.secret() != self.seed.secret() {
            self.scan_tag = scan_tag;
        }
        (self.seed, self.loaded_records) = (seed, loaded_records);
        self.loaded_s = self.clock_s;
        self.garbage.append(&mut garbage);
        for (db, old) in old.into_iter().enumerate() {
            self.discard(old.snapshot_db, old.table);
            self.dbs[db].snapshot_db = db;
            // Snapshot generations from the other keyspace are not valid here.
            self.mark_written(db);
        }
        if !self.lazy.resynced {
            self.garbage.clear();
        }
    }
}
