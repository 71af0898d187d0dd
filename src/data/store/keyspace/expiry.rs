//! Active expiry: an incremental scan that removes expired keys.
//!
//! It skips unused databases, hidden or frozen keys, and segments in which nothing can have expired. The server
//! schedules the scan and propagates the deletions.

use super::Keyspace;
use super::mark::visit_volatile;
use super::slots::has_key;
use crate::data::store::entry::NEVER;

/// A budget counts removals. Reading this many entries takes about as long as one.
pub(super) const READS_PER_REMOVAL: usize = 16;

/// [`Keyspace::mean_ttl_ms`] reads segments until it has this many times or one time and `SAMPLED_SEGMENTS` segments.
const SAMPLED_TIMES: usize = 200;
const SAMPLED_SEGMENTS: usize = 4;
/// Limits its work if segments are still marked for expiry times that have since been removed.
const SAMPLED_SEGMENTS_MAX: usize = 256;

/// The database and name of an expired key.
pub(crate) type Expired = (usize, Box<[u8]>);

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

    /// The average time to live of a sample of the visible keys that have one, or 0.
    pub(crate) fn mean_ttl_ms(&self, db: usize, now_ms: u64) -> u64 {
        let table = &self.dbs[db].table;
        let may_have_times = |&index: &usize| {
            table.segment(index).mark.earliest_expire_ms != NEVER && !self.hidden.has_segment(table, index)
        };
        let wanted = self.visible_expires_len(db).min(SAMPLED_TIMES) as u128;
        let (mut count, mut sum) = (0, 0);
        for (read, index) in
            (0..table.segment_count()).filter(may_have_times).take(SAMPLED_SEGMENTS_MAX).enumerate()
        {
            if count >= wanted || (count > 0 && read >= SAMPLED_SEGMENTS) {
                break;
            }
            let segment = table.segment(index);
            // Reading every entry of the segments whose keys with a time were deleted would take a millisecond.
            let entries = (0..segment.len())
                .filter(|&place| segment.mark.may_be_volatile(place))
                .filter_map(|place| segment.get(place))
                .filter(|entry| entry.has_expire() && !self.hidden.has_key(entry.key()));
            for at_ms in entries.filter_map(|entry| entry.expire_at_ms()) {
                (count, sum) = (count + 1, sum + u128::from(at_ms.saturating_sub(now_ms)));
            }
        }
        sum.checked_div(count).unwrap_or(0) as u64
    }

    /// Removes expired keys, doing about the work of `budget` removals at most and resuming where the last call
    /// stopped. Also returns whether the budget ran out.
    pub(crate) fn expire_some(&mut self, now_ms: u64, budget: usize) -> (Vec<Expired>, bool) {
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
                let (mut earliest, mut expired) = (NEVER, Vec::<Box<[u8]>>::new());
                let segment = self.dbs[db].table.segment_mut(segment);
                let read = visit_volatile(segment, |entry| {
                    if self.hidden.has_key(entry.key()) {
                        return;
                    }
                    if entry.is_expired(now_ms) && !has_key(&self.frozen, entry.key()) {
                        expired.push(entry.key().into());
                    } else {
                        earliest = earliest.min(entry.expire_or_never_ms());
                    }
                });
                segment.mark.earliest_expire_ms = earliest;
                left = left.saturating_sub(1 + read / READS_PER_REMOVAL + expired.len());
                for key in expired {
                    self.remove_expired(db, &key);
                    gone.push((db, key));
                }
            }
            segment += 1;
        }
        self.expire_walk = (db, segment);
        (gone, left == 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::data::store::{Str, Value};

    fn insert(keyspace: &mut Keyspace, keys: std::ops::Range<u32>, at_ms: Option<u64>) {
        keys.for_each(|n| _ = keyspace.insert(0, &n.to_le_bytes(), Value::Str(Str::int(0)), at_ms));
    }

    #[test]
    fn permanent_keys_do_not_use_up_the_budget() {
        let mut keyspace = Keyspace::new(1);
        insert(&mut keyspace, 0..100_000, None);
        insert(&mut keyspace, 100_000..100_300, Some(5));
        assert_eq!(keyspace.expire_some(6, 1000).0.len(), 300);
    }

    #[test]
    fn mean_ttl_finds_few_keys_with_an_expiry_among_many() {
        let mut keyspace = Keyspace::new(1);
        insert(&mut keyspace, 0..30_000, None);
        assert_eq!(keyspace.mean_ttl_ms(0, 1000), 0);
        insert(&mut keyspace, 30_000..30_002, Some(6000));
        assert_eq!(keyspace.mean_ttl_ms(0, 1000), 5000);
        insert(&mut keyspace, 0..30_002, Some(i64::MAX as u64));
        assert_eq!(keyspace.mean_ttl_ms(0, 0), i64::MAX as u64, "the sum exceeds 64 bits");
    }

    #[test]
    fn keys_expire_after_their_segments_were_split_and_merged() {
        for mut keyspace in [Keyspace::new(1), Keyspace::with_slots(1)] {
            insert(&mut keyspace, 0..50, Some(5));
            insert(&mut keyspace, 50..100, Some(9));
            insert(&mut keyspace, 100..30_000, None);
            assert_eq!(keyspace.expire_some(6, usize::MAX).0.len(), 50);
            (100..30_000_u32).for_each(|n| assert!(keyspace.remove(0, &n.to_le_bytes()).is_some()));
            (0..10).for_each(|_| keyspace.shrink_tables());
            assert_eq!(keyspace.dbs[0].table.segment_count(), 1);
            assert_eq!((keyspace.expire_some(10, usize::MAX).0.len(), keyspace.len(0)), (50, 0));
        }
    }
}
