//! The expiry times that keys had when a snapshot or slot copy began. With them, renewing a TTL copies no value.

use super::bytes::SmallBytes;
use super::entry::{Entry, NEVER};
use super::footprint;
use super::seed::HashSeed;
use super::table::{Keyed, Table};
use std::collections::BTreeMap;

/// Smaller values are written at once, because their saved times would add more than a tenth to the data set.
const VALUE_BYTES_MIN: usize = 512;

struct Saved {
    key: SmallBytes,
    at_ms: u64,
}

impl Keyed for Saved {
    fn key(&self) -> &[u8] {
        &self.key
    }
}

pub(super) struct SavedExpiry {
    seed: HashSeed,
    by_db: BTreeMap<usize, Table<Saved>>,
    bytes: usize,
}

impl SavedExpiry {
    pub(super) fn new(seed: &HashSeed) -> Self {
        SavedExpiry { seed: seed.clone(), by_db: BTreeMap::new(), bytes: 0 }
    }

    /// Saves the time of an entry that has not been written. Returns false if the caller must write the entry instead.
    pub(super) fn save(&mut self, db: usize, entry: &Entry) -> bool {
        if footprint::of_value(entry.value(), footprint::SAMPLES) < VALUE_BYTES_MIN {
            return false;
        }
        let table = self.by_db.entry(db).or_insert_with(|| Table::new(self.seed.clone()));
        let spot = table.locate(entry.key());
        if spot.bucket.is_none() {
            let saved = Saved { key: SmallBytes::new(entry.key()), at_ms: entry.expire_or_never_ms() };
            self.bytes += size_of::<Saved>() + saved.key.heap_bytes();
            table.insert_at(spot, saved);
        }
        true
    }

    /// The expiry time with which to write the entry.
    #[inline]
    pub(super) fn take(&mut self, db: usize, entry: &Entry) -> Option<u64> {
        let Some(saved) = self.by_db.get_mut(&db).and_then(|table| table.remove_and_shrink(entry.key()))
        else {
            return entry.expire_at_ms();
        };
        self.bytes -= size_of::<Saved>() + saved.key.heap_bytes();
        (saved.at_ms != NEVER).then_some(saved.at_ms)
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}
