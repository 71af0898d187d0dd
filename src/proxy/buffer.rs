//! Bytes that wait to be written to a socket.

use bytes::{Buf, Bytes};
use std::collections::VecDeque;

/// Larger pieces are queued by reference instead of being copied.
const COPIED_BYTES_MAX: usize = 64 << 10;
/// The capacity that an empty buffer keeps while its client is active.
pub(super) const KEPT_BYTES: usize = 128 << 10;

#[derive(Default)]
pub(super) struct OutputBuffer {
    /// Written before `tail`. None of them is empty.
    chunks: VecDeque<Bytes>,
    chunk_bytes: usize,
    tail: Vec<u8>,
}

impl OutputBuffer {
    pub(super) fn len(&self) -> usize {
        self.chunk_bytes + self.tail.len()
    }

    /// For appending.
    pub(super) fn tail(&mut self) -> &mut Vec<u8> {
        &mut self.tail
    }

    #[inline]
    pub(super) fn push(&mut self, bytes: &Bytes) {
        if bytes.len() <= COPIED_BYTES_MAX {
            self.tail.extend_from_slice(bytes);
        } else {
            self.freeze_tail();
            self.chunk_bytes += bytes.len();
            self.chunks.push_back(bytes.clone());
        }
    }

    /// The next bytes to write. More may follow when they are consumed.
    pub(super) fn front(&self) -> &[u8] {
        self.chunks.front().map_or(&self.tail[..], |chunk| &chunk[..])
    }

    pub(super) fn consume(&mut self, count: usize) {
        if self.chunks.is_empty() {
            if count >= self.tail.len() {
                self.tail.clear();
                return self.tail.shrink_to(KEPT_BYTES);
            }
            self.freeze_tail();
        }
        if let Some(chunk) = self.chunks.front_mut() {
            let count = count.min(chunk.len());
            chunk.advance(count);
            self.chunk_bytes -= count;
        }
        self.chunks.pop_front_if(|chunk| chunk.is_empty());
    }

    pub(super) fn release_memory(&mut self) {
        if self.len() == 0 {
            *self = Self::default();
        }
    }

    fn freeze_tail(&mut self) {
        if !self.tail.is_empty() {
            self.chunk_bytes += self.tail.len();
            self.chunks.push_back(std::mem::take(&mut self.tail).into());
        }
    }
}
