//! Active expiry: an incremental scan that removes expired keys.
//!
//! It skips unused databases, hidden keys and segments in which nothing can have expired. The server
//! schedules the scan and propagates the deletions.

use super::Keyspace;
use crate::data::store::entry::{Entry, NEVER};

/// The database and name of an expired key.
pub type Expired = (usize, Box<[u8]>);

impl Keyspace {
    /// Whether a visible key of this database has expired and is not removed yet.
    pub(crate) fn has_expired_key(&self, db: usize, now_ms: u64) -> bool {
        if self.visible_expires_len(db) == 0 {
            return false;
        }
        let table = &self.dbs[db].table;
        (0..table.segment_count())
            .map(|index| table.segment(index))
            .filter(|segment| segment.mark.earliest_expire_ms < now_ms)
            .any(|segment| {
                segment.iter().any(|entry| entry.is_expired(now_ms) && !self.hidden.has_key(entry.key()))
            })
    }

    /// Removes expired keys, examining about `budget` entries at most and resuming where the last call
    /// stopped. Also returns whether the budget ran out.
    pub fn expire_some(&mut self, now_ms: u64, budget: usize) -> (Vec<Expired>, bool) {
        let mut gone = Vec::new();
        let mut left = budget;
        let segments: usize = self.opened.iter().map(|&db| self.dbs[db].table.segment_count()).sum();
        let (mut db, mut segment) = self.expire_walk;
        for _ in 0..=segments + self.opened.len() {
            if left == 0 {
                break;
            }
            let table = &self.dbs[db].table;
            if segment >= table.segment_count() || self.visible_expires_len(db) == 0 {
                // Wrap around to the first database.
                let next = self.next_opened(db + 1).or_else(|| self.next_opened(0));
                (db, segment) = (next.unwrap_or(0), 0);
                continue;
            }
            let slice = table.segment(segment);
            if slice.mark.earliest_expire_ms < now_ms && !self.hidden.has_segment(table, segment) {
                left = left.saturating_sub(slice.len());
                let visible = || slice.iter().filter(|entry| !self.hidden.has_key(entry.key()));
                let expired = visible().filter(|entry| entry.is_expired(now_ms));
                let expired: Vec<Box<[u8]>> = expired.map(|entry| entry.key().into()).collect();
                let staying = visible().filter(|entry| !entry.is_expired(now_ms));
                let earliest = staying.map(Entry::expire_or_never_ms).min().unwrap_or(NEVER);
                self.dbs[db].table.segment_mut(segment).mark.earliest_expire_ms = earliest;
                for key in expired {
                    let value = self.remove(db, &key);
                    if let Some(value) = value.filter(|_| self.lazy.expired) {
                        self.discard_value(value);
                    }
                    gone.push((db, key));
                }
            }
            segment += 1;
        }
        self.expire_walk = (db, segment);
        (gone, left == 0)
    }
}
