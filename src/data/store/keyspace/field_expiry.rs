//! Removal of expired hash fields, from one hash or by an incremental scan of the keyspace.
//!
//! The scan skips databases and segments in which no field can have expired, and hidden keys. The server
//! schedules it and propagates the deletions.

use super::expiry::READS_PER_REMOVAL;
use super::mark::visit_volatile;
use super::slots::has_key;
use super::{Keyspace, Place};
use crate::data::store::entry::NEVER;
use crate::data::store::{SmallBytes, Value};

/// Fields that were removed from one hash because they had expired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpiredFields {
    pub db: usize,
    pub key: Box<[u8]>,
    pub names: Vec<SmallBytes>,
    /// No field was left, so the key was removed too.
    pub is_key_removed: bool,
}

impl Keyspace {
    /// Number of hashes with expiring fields outside hidden slots.
    pub(crate) fn visible_expiring_hashes(&self, db: usize) -> usize {
        let db = &self.dbs[db];
        match db.expiring_hashes.count(&db.table) {
            0 => 0,
            count => count - db.expiring_hashes.count_in(&db.table, &self.hidden.slots()),
        }
    }

    /// Removes fields that have expired, and the key with its last field. Returns `None` if there were none.
    pub(crate) fn remove_expired_fields(
        &mut self,
        place: Place,
        mut names: Vec<SmallBytes>,
    ) -> Option<ExpiredFields> {
        if names.is_empty() {
            return None;
        }
        let key = self.at(place)?.key().into();
        let Value::Hash(hash) = self.value_mut(place)? else { return None };
        names.retain(|name| hash.remove(name));
        let is_key_removed = hash.is_empty();
        if is_key_removed {
            self.remove_at(place);
        }
        Some(ExpiredFields { db: place.db, key, names, is_key_removed })
    }

    /// Removes expired fields, doing about as much work as [`Keyspace::expire_some`] with the same budget and
    /// resuming where the last call stopped. Also returns whether the budget ran out.
    pub(crate) fn expire_some_fields(&mut self, now_ms: u64, budget: usize) -> (Vec<ExpiredFields>, bool) {
        let (mut removed, mut left) = (Vec::new(), budget);
        let segments: usize = self.opened.iter().map(|&db| self.dbs[db].table.segment_count()).sum();
        let has_any = |keyspace: &Keyspace, db: usize| {
            keyspace.dbs[db].expiring_hashes.count(&keyspace.dbs[db].table) > 0
        };
        if !self.opened.iter().any(|&db| has_any(self, db)) {
            return (removed, false);
        }
        let (mut db, mut segment) = self.field_expire_walk;
        for _ in 0..=segments + self.opened.len() {
            if left == 0 {
                break;
            }
            let table = &self.dbs[db].table;
            if segment >= table.segment_count() || (segment == 0 && !has_any(self, db)) {
                let next = self.next_opened(db + 1).or_else(|| self.next_opened(0));
                (db, segment) = (next.unwrap_or(0), 0);
                continue;
            }
            if table.segment(segment).mark.earliest_field_expire_ms < now_ms
                && !self.hidden.has_segment(table, segment)
            {
                let cost = self.expire_segment_fields(db, segment, now_ms, left, &mut removed);
                left = left.saturating_sub(cost);
            }
            // Advance even if expired fields remain, so that one large hash does not delay all others.
            segment += 1;
        }
        self.field_expire_walk = (db, segment);
        (removed, left == 0)
    }

    /// Returns the work to charge to the budget, which is all of it if expired fields remain.
    fn expire_segment_fields(
        &mut self,
        db: usize,
        segment: usize,
        now_ms: u64,
        budget: usize,
        removed: &mut Vec<ExpiredFields>,
    ) -> usize {
        let (mut earliest, mut due) = (NEVER, Vec::new());
        let read = visit_volatile(self.dbs[db].table.segment_mut(segment), |entry| {
            match entry.value().earliest_field_expiry() {
                None => {}
                Some(_) if self.hidden.has_key(entry.key()) => {}
                // A key that has expired is removed as a whole.
                Some(at_ms)
                    if at_ms >= now_ms || entry.is_expired(now_ms) || has_key(&self.frozen, entry.key()) =>
                {
                    earliest = earliest.min(at_ms)
                }
                Some(_) => due.push(SmallBytes::new(entry.key())),
            }
        });
        // Every hash gets a share, so that the first does not use up the budget in each round.
        let (mut fields, share) = (0, budget.div_ceil(due.len().max(1)));
        let mut is_unfinished = false;
        for key in due {
            let place = self.locate(db, &key);
            let Some(Value::Hash(hash)) = self.at(place).map(|entry| entry.value()) else { continue };
            let names: Vec<_> = hash.expired_fields(now_ms).take(share).map(|it| it.to_small()).collect();
            fields += names.len();
            removed.extend(self.remove_expired_fields(place, names));
            let next_ms = self.get(db, &key).and_then(Value::earliest_field_expiry).unwrap_or(NEVER);
            is_unfinished |= next_ms < now_ms;
            earliest = earliest.min(next_ms);
        }
        self.dbs[db].table.segment_mut(segment).mark.earliest_field_expire_ms = earliest;
        if is_unfinished { fields.max(budget) } else { 1 + read / READS_PER_REMOVAL + fields }
    }
}
