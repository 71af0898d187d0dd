//! Lazy freeing. Freeing a million items would block clients for too long, so the engine only unlinks such a
//! value, and the owner of the `Garbage` drops it in the background. Counters track how much is still
//! pending. Does not depend on threads.

use super::keyspace::{DbTable, Keyspace};
use super::value::Value;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Values with more parts than this are freed lazily, as in Redis.
pub const HEAVY_PARTS: usize = 64;

#[derive(Debug, Default)]
pub struct Counters {
    pending: AtomicU64,
    freed: AtomicU64,
}

impl Counters {
    pub fn pending(&self) -> u64 {
        self.pending.load(Relaxed)
    }

    pub fn freed(&self) -> u64 {
        self.freed.load(Relaxed)
    }

    /// CONFIG RESETSTAT.
    pub fn reset_freed(&self) {
        self.freed.store(0, Relaxed);
    }
}

/// Held only to be dropped.
#[expect(dead_code, reason = "the contents are only dropped, never read")]
pub(super) enum Content {
    Value(Value),
    Table(DbTable),
}

/// Deleted data to be dropped in the background.
pub struct Garbage {
    content: Option<Content>,
    objects: u64,
    counters: Arc<Counters>,
}

impl Garbage {
    pub(super) fn new(content: Content, counters: &Arc<Counters>) -> Self {
        let objects = match &content {
            Content::Value(_) => 1,
            Content::Table(table) => table.len() as u64,
        };
        counters.pending.fetch_add(objects, Relaxed);
        Garbage { content: Some(content), objects, counters: counters.clone() }
    }
}

impl Drop for Garbage {
    fn drop(&mut self) {
        drop(self.content.take());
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
    pub fn discard_value(&mut self, value: Value) {
        if value.parts() > HEAVY_PARTS {
            self.garbage.push(Garbage::new(Content::Value(value), &self.counters));
        }
    }

    /// Disposes of a value that a command deleted.
    pub fn deleted(&mut self, value: Value) {
        if self.lazy.deleted {
            self.discard_value(value);
        }
    }

    /// Disposes of an overwritten value.
    #[inline]
    pub fn replaced(&mut self, value: Value) {
        if self.lazy.replaced && !matches!(value, Value::Str(_)) {
            self.discard_value(value);
        }
    }

    #[inline]
    pub fn has_garbage(&self) -> bool {
        !self.garbage.is_empty()
    }

    /// Whether removed values still count as used memory.
    pub(crate) fn is_freeing(&self) -> bool {
        self.has_garbage() || self.garbage_counters().pending() > 0
    }

    /// Takes the data that is waiting to be freed.
    pub fn take_garbage(&mut self) -> Vec<Garbage> {
        std::mem::take(&mut self.garbage)
    }

    /// Counts of pending and completed lazy frees.
    pub fn garbage_counters(&self) -> &Counters {
        &self.counters
    }
}
