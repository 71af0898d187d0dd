//! Removal of expired idempotence records of streams by an incremental scan.
//!
//! Masters and replicas each run it by their own clock, so nothing is propagated.

use super::Keyspace;
use crate::data::store::entry::{Entry, NEVER};
use crate::data::store::{SmallBytes, Value};

/// Segment marks and keys examined, and records removed, in one call: about 1 ms of work.
const WORK_MAX: usize = 8000;

pub(super) fn next_expiry_ms(value: &Value) -> u64 {
    match value {
        Value::Stream(stream) => stream.idempotence().next_expiry_ms().unwrap_or(NEVER),
        _ => NEVER,
    }
}

impl Keyspace {
    /// Removes a bounded number of expired records, resuming where the last call stopped.
    pub(crate) fn expire_some_records(&mut self, now_ms: u64) {
        let segments: usize = self.opened.iter().map(|&db| self.dbs[db].table.segment_count()).sum();
        let ((mut db, mut segment), mut left) = (self.record_expire_walk, WORK_MAX);
        for _ in 0..=segments + self.opened.len() {
            if left == 0 {
                break;
            }
            left -= 1;
            let table = &self.dbs[db].table;
            if segment >= table.segment_count() {
                let next = self.next_opened(db + 1).or_else(|| self.next_opened(0));
                (db, segment) = (next.unwrap_or(0), 0);
                continue;
            }
            if table.segment(segment).mark.earliest_record_expire_ms <= now_ms {
                left = left.saturating_sub(self.expire_segment_records(db, segment, now_ms, left));
            }
            // Advance even if expired records remain, so that one stream does not delay all others.
            segment += 1;
        }
        self.record_expire_walk = (db, segment);
    }

    /// Removes up to `limit` records and returns the work done.
    fn expire_segment_records(&mut self, db: usize, segment: usize, now_ms: u64, limit: usize) -> usize {
        let expiry_ms = |entry: &Entry| next_expiry_ms(entry.value());
        let due = self.dbs[db].table.segment(segment).iter().filter(|entry| expiry_ms(entry) <= now_ms);
        let due: Vec<SmallBytes> = due.map(|entry| SmallBytes::new(entry.key())).collect();
        let mut removed = 0;
        for key in due {
            if removed < limit
                && let Some(Value::Stream(stream)) = self.get_mut(db, &key)
            {
                removed += stream.idempotence_mut().expire(now_ms, limit - removed);
            }
        }
        let segment = self.dbs[db].table.segment_mut(segment);
        segment.mark.earliest_record_expire_ms = segment.iter().map(expiry_ms).min().unwrap_or(NEVER);
        segment.len() + removed
    }
}
