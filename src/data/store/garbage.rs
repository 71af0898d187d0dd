//! Lazy freeing. Freeing a million items would block clients for too long, so the engine only unlinks such a
//! value, and the owner of the `Garbage` drops it in the background. Counters track how much is still
//! pending. Does not depend on threads.

use super::footprint;
use super::keyspace::{DbTable, Keyspace};
use super::value::Value;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

/// Values with more parts than this are freed lazily, as in Redis.
pub(crate) const HEAVY_PARTS: usize = 64;
/// See [`Keyspace::discard_for_new_data`].
const PENDING_BYTES_MAX: usize = 2 << 20;

#[derive(Debug, Default)]
pub(crate) struct Counters {
    pending: AtomicU64,
    pending_bytes: AtomicUsize,
    freed: AtomicU64,
}

impl Counters {
    pub(crate) fn pending(&self) -> u64 {
        self.pending.load(Relaxed)
    }

    /// An estimate of the memory that the pending frees will release.
    pub(crate) fn pending_bytes(&self) -> usize {
        self.pending_bytes.load(Relaxed)
    }

    pub(crate) fn freed(&self) -> u64 {
        self.freed.load(Relaxed)
    }

    /// CONFIG RESETSTAT.
    pub(crate) fn reset_freed(&self) {
        self.freed.store(0, Relaxed);
    }
}

/// Held only to be dropped.
pub(super) enum Content {
    Value(Value),
    Table(DbTable),
}

/// Deleted data to be dropped in the background.
pub struct Garbage {
    content: Option<Content>,
    objects: u64,
    bytes: usize,
    counters: Arc<Counters>,
}

impl Garbage {
    pub(super) fn new(content: Content, counters: &Arc<Counters>) -> Self {
        let (objects, bytes) = match &content {
            Content::Value(value) => (1, footprint::of_value(value, footprint::SAMPLES)),
            Content::Table(table) => (table.len() as u64, footprint::of_table(table)),
        };
        counters.pending_bytes.fetch_add(bytes, Relaxed);
        counters.pending.fetch_add(objects, Relaxed);
        Garbage { content: Some(content), objects, bytes, counters: counters.clone() }
    }

    /// Drops a small value now.
    #[inline]
    pub(super) fn if_large(value: Value, counters: &Arc<Counters>) -> Option<Self> {
        (value.free_effort() > HEAVY_PARTS).then(|| Garbage::new(Content::Value(value), counters))
    }

    pub(super) fn add_bytes(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.counters.pending_bytes.fetch_add(bytes, Relaxed);
    }
}

impl Drop for Garbage {
    fn drop(&mut self) {
        drop(self.content.take());
        self.counters.pending_bytes.fetch_sub(self.bytes, Relaxed);
        self.counters.pending.fetch_sub(self.objects, Relaxed);
        self.counters.freed.fetch_add(self.objects, Relaxed);
    }
}

impl fmt::Debug for Garbage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Garbage({} objects)", self.objects)
    }
}

/// When to free large values lazily. UNLINK always does.
#[derive(Clone, Copy, Debug)]
pub struct Lazy {
    pub deleted: bool,
    pub replaced: bool,
    pub expired: bool,
    /// FLUSHALL and FLUSHDB without SYNC or ASYNC.
    pub flushed: bool,
    /// Data replaced by a full sync.
    pub resynced: bool,
}

impl Default for Lazy {
    fn default() -> Self {
        Lazy { deleted: true, replaced: true, expired: true, flushed: true, resynced: true }
    }
}

impl Keyspace {
    /// Queues a removed value for lazy freeing if it is large, and otherwise drops it now.
    pub(crate) fn discard_value(&mut self, value: Value) {
        if let Some(garbage) = Garbage::if_large(value, &self.counters) {
            self.garbage.push(garbage);
        }
    }

    /// Like `discard_value`, for an evicted or overwritten value. Writes could otherwise allocate faster than the
    /// background thread frees, so the value is dropped now if that thread is behind by more than the value's size.
    pub(crate) fn discard_for_new_data(&mut self, value: Value) {
        let pending = self.counters.pending_bytes();
        if pending <= PENDING_BYTES_MAX || pending <= footprint::of_value(&value, footprint::SAMPLES) {
            self.discard_value(value);
        }
    }

    pub(crate) fn remove_expired(&mut self, db: usize, key: &[u8]) {
        if let Some(value) = self.remove(db, key).filter(|_| self.lazy.expired) {
            self.discard_value(value);
        }
    }

    /// Disposes of a value that a command deleted.
    pub(crate) fn deleted(&mut self, value: Value) {
        if self.lazy.deleted {
            self.discard_value(value);
        }
    }

    /// Disposes of an overwritten value.
    #[inline]
    pub(crate) fn replaced(&mut self, value: Value) {
        if self.lazy.replaced && !matches!(value, Value::Str(_)) {
            self.discard_for_new_data(value);
        }
    }

    #[inline]
    pub(crate) fn has_garbage(&self) -> bool {
        !self.garbage.is_empty()
    }

    /// Whether removed values still take memory.
    pub(crate) fn is_freeing(&self) -> bool {
        self.has_garbage() || self.garbage_counters().pending() > 0
    }

    /// Takes the data that is waiting to be freed.
    pub(crate) fn take_garbage(&mut self) -> Vec<Garbage> {
        std::mem::take(&mut self.garbage)
    }

    /// Counts of pending and completed lazy frees.
    pub(crate) fn garbage_counters(&self) -> &Counters {
        &self.counters
    }
}
