//! The batch that last wrote each key, for keys with uncommitted writes.
//!
//! Keys are known only by a hash, and without their database. Two keys that collide make a read wait needlessly,
//! which is safe.

use crate::base::session::open_batch::BatchNumber;
use foldhash::fast::FixedState;
use hashbrown::HashTable;
use std::hash::BuildHasher;

/// Up to this many entries, committed ones are not removed, and the table does not shrink.
const ENTRIES_KEPT: usize = 2048;

#[derive(Debug)]
pub(super) struct WrittenKeys {
    hasher: FixedState,
    by_hash: HashTable<(u64, BatchNumber)>,
    /// Committed entries are removed at this size, which doubles the uncommitted ones to keep the cost constant.
    prune_at: usize,
}

impl WrittenKeys {
    pub(super) fn new(seed: u64) -> Self {
        WrittenKeys { hasher: FixedState::with_seed(seed), by_hash: HashTable::new(), prune_at: ENTRIES_KEPT }
    }

    #[inline]
    pub(super) fn insert(&mut self, key: &[u8], batch: BatchNumber, committed: BatchNumber) {
        if self.by_hash.len() >= self.prune_at {
            self.by_hash.retain(|&mut (_, written)| written > committed);
            self.prune_at = ENTRIES_KEPT.max(2 * self.by_hash.len());
        }
        let hash = self.hasher.hash_one(key);
        self.by_hash.entry(hash, |entry| entry.0 == hash, |entry| entry.0).insert((hash, batch));
    }

    /// 0 or a committed batch if the key has no uncommitted write.
    #[inline]
    pub(super) fn last_write(&self, key: &[u8]) -> BatchNumber {
        let hash = self.hasher.hash_one(key);
        self.by_hash.find(hash, |entry| entry.0 == hash).map_or(0, |entry| entry.1)
    }

    pub(super) fn clear(&mut self) {
        self.by_hash.clear();
        self.by_hash.shrink_to(ENTRIES_KEPT, |entry| entry.0);
        self.prune_at = ENTRIES_KEPT;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Under constant load there is never a moment without an uncommitted write.
    #[test]
    fn committed_entries_are_removed_and_uncommitted_ones_stay() {
        let mut keys = WrittenKeys::new(1);
        for batch in 1..=20_000_u64 {
            keys.insert(&batch.to_le_bytes(), batch, batch.saturating_sub(100));
            let oldest = batch.saturating_sub(99).max(1);
            assert_eq!(keys.last_write(&oldest.to_le_bytes()), oldest);
            assert!(keys.by_hash.len() <= ENTRIES_KEPT);
        }
    }
}
