//! Buffers that a server holds for another process or for its disk. Each counts its own capacity until it is dropped,
//! and `maxmemory` excludes the total, because evicting keys would only add to it.

use super::size_class::allocated_bytes;
use bytes::Bytes;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The reference count of a frozen buffer, and one entry in a queue.
const SHARING_BYTES: usize = 64 + size_of::<Bytes>();

/// What a buffer holds. `server/engine/buffer_tests.rs` stalls the readers of each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BufferKind {
    /// The replication stream, including the backlog.
    Stream,
    /// The snapshot of a full sync or a backup.
    Snapshot,
    Aof,
    SlotMove,
    /// Pub/sub messages for the other servers of a cluster.
    Bus,
}

impl BufferKind {
    pub(crate) const ALL: [Self; 5] = [Self::Stream, Self::Snapshot, Self::Aof, Self::SlotMove, Self::Bus];
}

/// The memory of one server's buffers. Clones share the count.
#[derive(Clone, Debug, Default)]
pub(crate) struct BufferCounter(Arc<[AtomicUsize; BufferKind::ALL.len()]>);

impl BufferCounter {
    pub(crate) fn bytes(&self) -> usize {
        self.0.iter().map(|bytes| bytes.load(Relaxed)).sum()
    }

    pub(crate) fn bytes_of(&self, kind: BufferKind) -> usize {
        self.0[kind as usize].load(Relaxed)
    }

    pub(crate) fn charge(&self, kind: BufferKind, bytes: usize) -> Charge {
        let mut charge = Charge { counter: self.clone(), kind, bytes: 0 };
        charge.set(bytes);
        charge
    }

    pub(crate) fn buffer(&self, kind: BufferKind, bytes: Vec<u8>) -> Buffer {
        Buffer { charge: self.charge(kind, allocated_bytes(bytes.capacity())), bytes }
    }
}

/// Memory that is counted until this is dropped. Use it directly only for memory that cannot be a [`Buffer`].
#[derive(Debug)]
pub(crate) struct Charge {
    counter: BufferCounter,
    kind: BufferKind,
    bytes: usize,
}

impl Charge {
    pub(crate) fn set(&mut self, bytes: usize) {
        let (count, before) = (&self.counter.0[self.kind as usize], self.bytes);
        self.bytes = bytes;
        if bytes > before {
            count.fetch_add(bytes - before, Relaxed);
        } else if bytes < before {
            count.fetch_sub(before - bytes, Relaxed);
        }
    }

    /// Counts an allocation of capacity `new` in place of one of capacity `old`.
    pub(crate) fn replace_allocation(&mut self, old: usize, new: usize) {
        self.set((self.bytes + allocated_bytes(new)).saturating_sub(allocated_bytes(old)));
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// A byte vector whose capacity is counted.
#[derive(Debug)]
pub(crate) struct Buffer {
    // Declared first, so that the memory is freed before it counts as data again.
    bytes: Vec<u8>,
    charge: Charge,
}

impl Buffer {
    pub(crate) fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    /// Touches the shared counter only if the capacity changes.
    #[inline]
    pub(crate) fn edit<T>(&mut self, edit: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        let before = self.bytes.capacity();
        let result = edit(&mut self.bytes);
        if self.bytes.capacity() != before {
            self.charge.replace_allocation(before, self.bytes.capacity());
        }
        result
    }

    /// Leaves an empty buffer of the same kind.
    pub(crate) fn take(&mut self) -> Buffer {
        let empty = self.charge.counter.buffer(self.charge.kind, Vec::new());
        std::mem::replace(self, empty)
    }

    /// The whole capacity stays counted until the last slice is dropped.
    pub(crate) fn freeze(mut self) -> Bytes {
        self.charge.set(self.charge.bytes + SHARING_BYTES);
        Bytes::from_owner(self)
    }
}

impl Deref for Buffer {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl DerefMut for Buffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.bytes
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capacity_is_counted_until_the_last_slice_is_dropped() {
        let counter = BufferCounter::default();
        let mut buffer = counter.buffer(BufferKind::Bus, Vec::with_capacity(100));
        assert_eq!((counter.bytes(), counter.bytes_of(BufferKind::Aof)), (112, 0));
        buffer.edit(|bytes| bytes.resize(1024, 1));
        assert_eq!(counter.bytes_of(BufferKind::Bus), 1024);
        let mut whole = buffer.take().freeze();
        let part = whole.split_to(1);
        drop(whole);
        assert_eq!(counter.bytes(), 1024 + SHARING_BYTES);
        drop(part);
        assert_eq!((counter.bytes(), buffer.len()), (0, 0));
    }
}
