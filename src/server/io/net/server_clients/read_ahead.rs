//! Input that arrives while a client is blocked. It is kept in chunks, because each batch of requests moves the rest
//! of the connection's input buffer, which would take quadratic time for a long pipeline.

use super::READ_BYTES;
use crate::io::net::socket::Socket;
use std::collections::VecDeque;
use std::io;

#[derive(Default)]
pub(super) struct ReadAhead {
    chunks: VecDeque<Vec<u8>>,
}

impl ReadAhead {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    #[inline]
    pub(super) fn memory_bytes(&self) -> usize {
        self.chunks.len() * READ_BYTES
    }

    /// Returns the result of [`Socket::read`].
    pub(super) fn read_from(&mut self, socket: &mut Socket) -> io::Result<usize> {
        let unfilled = self.chunks.pop_back_if(|chunk| chunk.len() < chunk.capacity());
        let mut chunk = unfilled.unwrap_or_else(|| Vec::with_capacity(READ_BYTES));
        let read = socket.read(&mut chunk);
        if !chunk.is_empty() {
            self.chunks.push_back(chunk);
        }
        read
    }

    /// Removes the oldest chunk.
    #[inline]
    pub(super) fn pop(&mut self) -> Option<Vec<u8>> {
        let chunk = self.chunks.pop_front()?;
        if self.chunks.is_empty() {
            self.chunks.shrink_to_fit();
        }
        Some(chunk)
    }
}
