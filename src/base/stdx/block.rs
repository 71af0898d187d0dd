//! A counted buffer that one writer appends to while other threads read the part that is already written.
//!
//! `BytesMut` allows that too, but it does not report when its memory is freed, and its frozen slices cannot be joined.

#![allow(unsafe_code, reason = "shares the written part of a buffer while the rest is being written")]

use super::buffer::{Buffer, BufferCounter, BufferKind, Charge};
use std::ops::Deref;
use std::sync::Arc;

/// An allowance for a block's header, and for its entries in the writer's list and in the queues of four readers.
const BOOKKEEPING_BYTES: usize = 256;

/// Invariant: the owning [`Block`] writes each byte once, in order, and slices cover only written bytes.
#[derive(Debug)]
struct Storage {
    start: *mut u8,
    /// Owns the allocation. It stays empty, and is not accessed until it is dropped.
    _memory: Buffer,
    _bookkeeping: Charge,
}

// SAFETY: `start` points into an allocation that the storage owns, and by the invariant no byte is written while
// another thread can read it.
unsafe impl Send for Storage {}
// SAFETY: as for `Send`.
unsafe impl Sync for Storage {}

#[derive(Debug)]
pub(crate) struct Block {
    storage: Arc<Storage>,
    len: usize,
    capacity: usize,
}

impl Block {
    pub(crate) fn new(counter: &BufferCounter, kind: BufferKind, capacity: usize) -> Self {
        let mut memory = counter.buffer(kind, Vec::with_capacity(capacity));
        let start = memory.edit(Vec::as_mut_ptr);
        let storage =
            Storage { start, _memory: memory, _bookkeeping: counter.charge(kind, BOOKKEEPING_BYTES) };
        Block { storage: Arc::new(storage), len: 0, capacity }
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    #[inline]
    pub(crate) fn room(&self) -> usize {
        self.capacity - self.len
    }

    /// Appends all of `bytes` or, if they do not fit, nothing. Returns whether they fit.
    #[inline(always)]
    pub(crate) fn try_append(&mut self, bytes: &[u8]) -> bool {
        if bytes.len() > self.room() {
            return false;
        }
        // SAFETY: the range is inside the allocation. It lies beyond `len`, so no slice covers it, not even `bytes`.
        unsafe { self.storage.start.add(self.len).copy_from_nonoverlapping(bytes.as_ptr(), bytes.len()) };
        self.len += bytes.len();
        true
    }

    /// The bytes written so far, without the first `skipped`.
    pub(crate) fn slice_from(&self, skipped: usize) -> BlockSlice {
        BlockSlice { storage: self.storage.clone(), begin: skipped.min(self.len), end: self.len }
    }
}

/// Written bytes of a block. It keeps the whole block allocated and counted.
#[derive(Clone, Debug)]
pub(crate) struct BlockSlice {
    storage: Arc<Storage>,
    begin: usize,
    end: usize,
}

impl BlockSlice {
    /// Extends this slice by `next` if that directly follows it in the same block. Returns whether it does.
    pub(crate) fn try_join(&mut self, next: &BlockSlice) -> bool {
        let follows = Arc::ptr_eq(&self.storage, &next.storage) && self.end == next.begin;
        if follows {
            self.end = next.end;
        }
        follows
    }
}

impl Deref for BlockSlice {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: the range was written before the slice was made and never changes, and `storage` keeps it allocated.
        unsafe { std::slice::from_raw_parts(self.storage.start.add(self.begin), self.end - self.begin) }
    }
}

impl AsRef<[u8]> for BlockSlice {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slices_outlive_the_writer_and_join_only_within_a_block() {
        let counter = BufferCounter::default();
        let [mut block, mut other] = [(); 2].map(|()| Block::new(&counter, BufferKind::Stream, 16));
        assert!(block.try_append(b"abc") && other.try_append(b"abcxyz"));
        let mut slice = block.slice_from(1);
        assert!(!block.try_append(&[0; 14]) && block.try_append(b"de"));
        assert_eq!(&*slice, b"bc");
        assert!(!slice.try_join(&other.slice_from(3)) && !slice.try_join(&block.slice_from(4)));
        assert!(slice.try_join(&block.slice_from(3)) && block.slice_from(9).is_empty());
        drop((block, other));
        assert_eq!((&*slice, counter.bytes()), (&b"bcde"[..], 16 + BOOKKEEPING_BYTES));
        drop(slice);
        assert_eq!(counter.bytes(), 0);
    }
}
