//! Size limits for the compact encodings, such as `hash-max-listpack-entries`. They are stored with the hash
//! seed that is passed to growing collections, so a change applies to each collection on its next write.
//! A list keeps the limits that it was created with.

use super::stream::idempotence::IdempotenceSettings;
use super::stream::node::NodeLimits;
use std::sync::atomic::{AtomicI32, AtomicU8, AtomicU16, AtomicU32, AtomicUsize, Ordering::Relaxed};

/// Compact encoding limits. The defaults match Redis.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    pub hash_entries: u32,
    pub hash_bytes: u32,
    pub set_ints: u32,
    pub set_entries: u32,
    pub set_bytes: u32,
    pub zset_entries: u32,
    pub zset_bytes: u32,
    /// Size of a list node: an item count or, as in Redis, -1 to -5 for 4 to 64 KiB.
    pub list_node: i32,
    /// The nodes at each end of a list that stay uncompressed. 0 turns compression off.
    pub list_compress_depth: u8,
    pub stream_node: NodeLimits,
    pub hll_sparse_bytes: u32,
    /// The settings of new streams.
    pub stream_idempotence: IdempotenceSettings,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            hash_entries: 512,
            hash_bytes: 64,
            set_ints: 512,
            set_entries: 128,
            set_bytes: 64,
            zset_entries: 128,
            zset_bytes: 64,
            list_node: -2,
            list_compress_depth: 0,
            stream_node: NodeLimits::default(),
            hll_sparse_bytes: 3000,
            stream_idempotence: IdempotenceSettings::DEFAULT,
        }
    }
}

/// [`Limits`] that may change while tables hold them.
#[derive(Debug)]
pub(crate) struct SharedLimits {
    hash_entries: AtomicU32,
    hash_bytes: AtomicU32,
    set_ints: AtomicU32,
    set_entries: AtomicU32,
    set_bytes: AtomicU32,
    zset_entries: AtomicU32,
    zset_bytes: AtomicU32,
    list_node: AtomicI32,
    list_compress_depth: AtomicU8,
    stream_node_bytes: AtomicUsize,
    stream_node_entries: AtomicUsize,
    hll_sparse_bytes: AtomicU32,
    idempotence_duration_s: AtomicU32,
    idempotence_max_size: AtomicU16,
}

impl Default for SharedLimits {
    fn default() -> Self {
        let limits = Limits::default();
        SharedLimits {
            hash_entries: AtomicU32::new(limits.hash_entries),
            hash_bytes: AtomicU32::new(limits.hash_bytes),
            set_ints: AtomicU32::new(limits.set_ints),
            set_entries: AtomicU32::new(limits.set_entries),
            set_bytes: AtomicU32::new(limits.set_bytes),
            zset_entries: AtomicU32::new(limits.zset_entries),
            zset_bytes: AtomicU32::new(limits.zset_bytes),
            list_node: AtomicI32::new(limits.list_node),
            list_compress_depth: AtomicU8::new(limits.list_compress_depth),
            stream_node_bytes: AtomicUsize::new(limits.stream_node.bytes),
            stream_node_entries: AtomicUsize::new(limits.stream_node.entries),
            hll_sparse_bytes: AtomicU32::new(limits.hll_sparse_bytes),
            idempotence_duration_s: AtomicU32::new(limits.stream_idempotence.duration_s),
            idempotence_max_size: AtomicU16::new(limits.stream_idempotence.max_size),
        }
    }
}

impl SharedLimits {
    pub(crate) fn set(&self, limits: Limits) {
        self.hash_entries.store(limits.hash_entries, Relaxed);
        self.hash_bytes.store(limits.hash_bytes, Relaxed);
        self.set_ints.store(limits.set_ints, Relaxed);
        self.set_entries.store(limits.set_entries, Relaxed);
        self.set_bytes.store(limits.set_bytes, Relaxed);
        self.zset_entries.store(limits.zset_entries, Relaxed);
        self.zset_bytes.store(limits.zset_bytes, Relaxed);
        self.list_node.store(limits.list_node, Relaxed);
        self.list_compress_depth.store(limits.list_compress_depth, Relaxed);
        self.stream_node_bytes.store(limits.stream_node.bytes, Relaxed);
        self.stream_node_entries.store(limits.stream_node.entries, Relaxed);
        self.hll_sparse_bytes.store(limits.hll_sparse_bytes, Relaxed);
        self.idempotence_duration_s.store(limits.stream_idempotence.duration_s, Relaxed);
        self.idempotence_max_size.store(limits.stream_idempotence.max_size, Relaxed);
    }

    /// Has its own accessor because every new list reads it.
    #[inline]
    pub(crate) fn list_node(&self) -> i32 {
        self.list_node.load(Relaxed)
    }

    #[inline]
    pub(super) fn list_compress_depth(&self) -> u8 {
        self.list_compress_depth.load(Relaxed)
    }

    #[inline]
    pub(crate) fn get(&self) -> Limits {
        Limits {
            hash_entries: self.hash_entries.load(Relaxed),
            hash_bytes: self.hash_bytes.load(Relaxed),
            set_ints: self.set_ints.load(Relaxed),
            set_entries: self.set_entries.load(Relaxed),
            set_bytes: self.set_bytes.load(Relaxed),
            zset_entries: self.zset_entries.load(Relaxed),
            zset_bytes: self.zset_bytes.load(Relaxed),
            list_node: self.list_node.load(Relaxed),
            list_compress_depth: self.list_compress_depth(),
            stream_node: NodeLimits {
                bytes: self.stream_node_bytes.load(Relaxed),
                entries: self.stream_node_entries.load(Relaxed),
            },
            hll_sparse_bytes: self.hll_sparse_bytes.load(Relaxed),
            stream_idempotence: IdempotenceSettings {
                duration_s: self.idempotence_duration_s.load(Relaxed),
                max_size: self.idempotence_max_size.load(Relaxed),
            },
        }
    }
}
