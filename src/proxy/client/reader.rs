//! The bytes from a client that have not become requests yet. A request shares this buffer instead of copying it.

use crate::base::resp::{Argv, ProtocolError};
use crate::proxy::buffer::KEPT_BYTES;
use crate::proxy::framing::RequestFramer;
use bytes::{Buf, Bytes, BytesMut};

#[derive(Default)]
pub(super) struct RequestReader {
    buffer: BytesMut,
    framer: RequestFramer,
    /// Selects the limits with which the framer has read so far.
    is_authenticated: bool,
    is_incomplete: bool,
    /// The allocation is too large to keep, which its remaining capacity does not show.
    is_large: bool,
    /// Of empty requests. They stay allocated as long as the requests around them.
    skipped_bytes: usize,
}

pub(super) struct NextRequest<'a> {
    pub(super) argv: Argv<'a>,
    pub(super) len: usize,
    /// The input behind the request.
    pub(super) following: &'a [u8],
}

impl RequestReader {
    pub(super) fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.buffer.len() + self.framer.heap_bytes()
    }

    /// Whether the buffer is known to hold only the beginning of a request.
    pub(super) fn is_incomplete(&self) -> bool {
        self.is_incomplete
    }

    pub(super) fn extend(&mut self, bytes: &[u8]) {
        if self.buffer.capacity() - self.buffer.len() < bytes.len() {
            // A shared buffer does not double by itself, so each read would copy a long backlog.
            self.buffer.reserve(bytes.len().max(self.buffer.len() / 2));
            self.is_large |= self.buffer.capacity() > KEPT_BYTES;
        }
        self.buffer.extend_from_slice(bytes);
        self.is_incomplete = false;
    }

    #[inline]
    pub(super) fn peek(&mut self, is_authenticated: bool) -> Result<Option<NextRequest<'_>>, ProtocolError> {
        if std::mem::replace(&mut self.is_authenticated, is_authenticated) != is_authenticated {
            self.framer = RequestFramer::default();
        }
        let next = self.framer.next(&self.buffer, is_authenticated)?;
        self.is_incomplete = next.is_none();
        Ok(next.map(|(len, argv)| NextRequest { argv, len, following: &self.buffer[len..] }))
    }

    /// Removes a request. Also returns the memory that it keeps allocated.
    #[inline]
    pub(super) fn take(&mut self, len: usize) -> (Bytes, usize) {
        let request = self.buffer.split_to(len).freeze();
        if self.is_large && self.buffer.len() < KEPT_BYTES / 2 {
            self.release_memory();
        }
        (request, len + std::mem::take(&mut self.skipped_bytes))
    }

    pub(super) fn skip(&mut self, len: usize) {
        self.buffer.advance(len);
        self.skipped_bytes = (self.skipped_bytes + len).min(KEPT_BYTES);
    }

    pub(super) fn release_memory(&mut self) {
        if self.buffer.len() < KEPT_BYTES / 2 {
            (self.buffer, self.is_large) = (BytesMut::from(&self.buffer[..]), false);
            self.framer = RequestFramer::default();
        }
    }
}
