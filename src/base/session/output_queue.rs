//! The bytes that wait in an outbox, and the memory that they take.
//!
//! A message is shared between its receivers. A short one needs several times its length in that form, so it is
//! copied into a block if the receiver has a backlog.

use crate::base::stdx::block::BlockSlice;
use crate::base::stdx::queue::Queue;
use bytes::Bytes;
use std::ops::Deref;

/// Larger buffers are split, so that one drain does not copy everything.
pub(super) const CHUNK_BYTES_MAX: usize = 64 * 1024;
/// A queue with fewer chunks is not a backlog. An empty queue retains this capacity.
const BACKLOG_CHUNKS_MIN: usize = 16;
const COPIED_BYTES_MAX: usize = 1024;
const BLOCK_BYTES: usize = 16 * 1024;
/// The reference count and the spare capacity of a shared message.
const SHARING_BYTES: usize = 96;

pub(super) enum Chunk {
    Bytes(Bytes),
    Stream(BlockSlice),
}

impl Chunk {
    pub(super) fn into_bytes(self) -> Bytes {
        match self {
            Chunk::Bytes(bytes) => bytes,
            Chunk::Stream(slice) => Bytes::from_owner(slice),
        }
    }
}

impl Deref for Chunk {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Chunk::Bytes(bytes) => bytes,
            Chunk::Stream(slice) => slice,
        }
    }
}

#[derive(Default)]
pub(super) struct OutputQueue {
    chunks: Queue<Chunk>,
    chunk_count: usize,
    /// The block that is being filled. It follows all chunks.
    block: Vec<u8>,
    len: usize,
    /// The sum of [`allocation_overhead`] for all chunks that are not part of the stream.
    allocation_overhead: usize,
    /// Messages have their own allocations, whereas the replication stream consists of slices of larger ones.
    has_messages: bool,
}

/// The allocator has four size classes for each power of two.
fn allocation_overhead(len: usize) -> usize {
    SHARING_BYTES + len.next_multiple_of((len.next_power_of_two() / 8).max(1)) - len
}

impl OutputQueue {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn has_one_chunk(&self) -> bool {
        self.chunks.has_just_one() && self.block.is_empty()
    }

    /// The last bytes of the queue, which will be removed together.
    pub(super) fn block_len(&self) -> usize {
        self.block.len()
    }

    /// Memory in addition to [`OutputQueue::len`].
    pub(super) fn overhead_bytes(&self) -> usize {
        let allocations = if self.has_messages { self.allocation_overhead } else { 0 };
        allocations + self.chunk_count * size_of::<Chunk>() + self.block.capacity() - self.block.len()
    }

    /// Appends without copying.
    pub(super) fn push(&mut self, mut bytes: Bytes) {
        self.end_block();
        self.len += bytes.len();
        while bytes.len() > CHUNK_BYTES_MAX {
            self.push_chunk(bytes.split_to(CHUNK_BYTES_MAX));
        }
        if !bytes.is_empty() {
            self.push_chunk(bytes);
        }
    }

    /// Appends without copying. A replica that lags behind many small batches needs only one entry for each block.
    pub(super) fn push_stream(&mut self, slice: &BlockSlice) {
        self.end_block();
        self.len += slice.len();
        let is_joined = match self.chunks.back_mut() {
            Some(Chunk::Stream(last)) => last.try_join(slice),
            _ => false,
        };
        if !is_joined {
            self.chunk_count += 1;
            self.chunks.push_back(Chunk::Stream(slice.clone()));
        }
    }

    pub(super) fn push_message(&mut self, message: &Bytes) {
        self.has_messages = true;
        if message.len() > COPIED_BYTES_MAX || self.chunk_count < BACKLOG_CHUNKS_MIN {
            return self.push(message.clone());
        }
        if self.block.len() + message.len() > BLOCK_BYTES {
            self.end_block();
        }
        let capacity = (self.block.len() + message.len()).next_power_of_two();
        self.block.reserve_exact(capacity - self.block.len());
        self.block.extend_from_slice(message);
        self.len += message.len();
    }

    /// Appends `other` without moving its chunks.
    pub(super) fn append(&mut self, other: OutputQueue) {
        self.end_block();
        self.chunks.append(other.chunks);
        self.block = other.block;
        self.chunk_count += other.chunk_count;
        self.len += other.len;
        self.allocation_overhead += other.allocation_overhead;
        self.has_messages |= other.has_messages;
    }

    pub(super) fn pop(&mut self) -> Option<Chunk> {
        if self.chunks.is_empty() {
            self.end_block();
        }
        let chunk = self.chunks.pop_front()?;
        self.chunk_count -= 1;
        self.len -= chunk.len();
        if let Chunk::Bytes(bytes) = &chunk {
            self.allocation_overhead -= allocation_overhead(bytes.len());
        }
        if self.is_empty() {
            self.chunks.shrink_to(BACKLOG_CHUNKS_MIN);
        }
        Some(chunk)
    }

    fn end_block(&mut self) {
        if !self.block.is_empty() {
            // Shrinking in place would keep the larger allocation.
            let block = Bytes::copy_from_slice(&std::mem::take(&mut self.block));
            self.push_chunk(block);
        }
    }

    fn push_chunk(&mut self, chunk: Bytes) {
        self.chunk_count += 1;
        self.allocation_overhead += allocation_overhead(chunk.len());
        self.chunks.push_back(Chunk::Bytes(chunk));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::stdx::Rng;

    #[test]
    fn copied_and_shared_bytes_keep_their_order() {
        let (mut queue, mut rng) = (OutputQueue::default(), Rng::with_seed(1));
        let (mut pushed, mut popped) = (Vec::new(), Vec::new());
        for _ in 0..5000 {
            let len_max = if rng.u8(..50) == 0 { 2 * CHUNK_BYTES_MAX } else { COPIED_BYTES_MAX };
            let bytes = Bytes::from(vec![rng.u8(..); rng.usize(..len_max)]);
            pushed.extend_from_slice(&bytes);
            if rng.u8(..50) == 0 {
                queue.push(bytes)
            } else {
                queue.push_message(&bytes)
            }
            if rng.u8(..8) == 0 {
                popped.extend_from_slice(queue.pop().as_deref().unwrap_or_default());
            }
            assert_eq!(queue.len(), pushed.len() - popped.len());
        }
        std::iter::from_fn(|| queue.pop()).for_each(|chunk| popped.extend_from_slice(&chunk));
        assert!(pushed == popped);
        assert_eq!(queue.overhead_bytes(), 0);
    }
}
