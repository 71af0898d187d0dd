//! Key access data for OBJECT and eviction. Does not depend on the eviction policy.

use super::access::{AccessClock, KeyUsage, Tracking};
use super::entry::Entry;
use super::keyspace::{DbTable, Keyspace, Place};

impl Keyspace {
    /// Sets the tracking mode. As in Redis, existing access bits are reinterpreted until each key is next
    /// accessed.
    pub(crate) fn track(&mut self, tracking: Tracking) {
        self.tracking = tracking;
    }

    pub(crate) fn tracking(&self) -> Tracking {
        self.tracking
    }

    pub(super) fn loaded_s(&self) -> u32 {
        self.loaded_s
    }

    pub(super) fn ages(&self, now_s: u32) -> AccessClock {
        AccessClock { tracking: self.tracking, now_s, loaded_s: self.loaded_s }
    }

    /// The access clock at the time of the last command.
    pub(crate) fn ages_now(&self) -> AccessClock {
        self.ages(self.clock_s())
    }

    /// The key's idle time or LFU counter, depending on the tracking mode.
    pub(crate) fn used(&self, place: Place, now_s: u32) -> Option<KeyUsage> {
        self.at(place).map(|entry| self.ages(now_s).usage(entry.access()))
    }

    /// Sets the idle time or LFU counter for RESTORE. Ignored if it does not match the tracking mode.
    pub(crate) fn set_used(&mut self, place: Place, now_s: u32, used: KeyUsage) {
        let Some(access) = self.ages(now_s).note(used) else { return };
        if let Some(entry) = self.dbs[place.db].table.at_mut(place.spot) {
            entry.set_access(access);
        }
    }

    /// Restores the [`Entry::access`] bits of a value that was moved to `key`.
    pub(crate) fn keep_access(&mut self, db: usize, key: &[u8], access: Option<u32>) {
        if let (Some(entry), Some(access)) = (self.dbs[db].table.get_mut(key), access) {
            entry.set_access(access);
        }
    }

    pub(super) fn table(&self, db: usize) -> &DbTable {
        &self.dbs[db].table
    }

    /// Approximate memory of a database's table, excluding heap-allocated keys and values.
    pub(crate) fn table_bytes(&self, db: usize) -> usize {
        let table = &self.dbs[db].table;
        table.segment_count() * 1024 + table.len() * size_of::<Entry>()
    }
}
