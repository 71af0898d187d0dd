//! The unsent output of a client connection: a queue of finished pieces, and the buffer that replies are appended to.
//! One growing buffer would be copied at each step, and could not give back what has been sent.
//!
//! Positions count from the moment when the output was last empty.

use bytes::{Buf, Bytes};
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::io::IoSlice;

/// A longer buffer is not appended to again.
const OPEN_BYTES_MAX: usize = 256 * 1024;
/// A piece up to this length is copied, which frees the spare capacity of its buffer.
const COPIED_BYTES_MAX: usize = 4 << 20;
const SLICES_MAX: usize = 16;

#[derive(Default)]
pub(crate) struct Output {
    /// The unsent bytes before `open`.
    pieces: VecDeque<Piece>,
    /// The sum over `pieces`.
    pieces_memory_bytes: usize,
    /// The same for the shared ones.
    shared_bytes: usize,
    /// May be appended to. It can be cleared or replaced only while the output is empty.
    pub(crate) open: Vec<u8>,
    /// The position of the first byte of `open`.
    open_start: usize,
    /// The position of the first unsent byte.
    sent: usize,
}

struct Piece {
    bytes: Bytes,
    memory_bytes: usize,
    is_shared: bool,
}

impl Output {
    /// The position after the last byte.
    #[inline]
    pub(super) fn end(&self) -> usize {
        self.open_start + self.open.len()
    }

    /// Whether nothing was appended since [`Output::clear`].
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.end() == 0
    }

    #[inline]
    pub(super) fn sent(&self) -> usize {
        self.sent
    }

    #[inline]
    pub(super) fn unsent_bytes(&self) -> usize {
        self.end() - self.sent
    }

    #[inline]
    pub(super) fn memory_bytes(&self) -> usize {
        self.pieces_memory_bytes + self.open.capacity()
    }

    #[inline]
    pub(super) fn shared_bytes(&self) -> usize {
        self.shared_bytes
    }

    /// Puts `bytes` before the index `at` of `open`, without copying them.
    pub(crate) fn insert(&mut self, at: usize, bytes: Bytes) {
        self.finish_piece(at);
        self.open_start += bytes.len();
        self.shared_bytes += bytes.len();
        self.push(Piece { memory_bytes: bytes.len(), bytes, is_shared: true });
    }

    /// Frees what has been sent, and prepares for more output behind the unsent.
    pub(super) fn make_room(&mut self) {
        let sent = self.sent_of_open();
        if self.open.len() > OPEN_BYTES_MAX {
            self.finish_piece(self.open.len());
            self.open = Vec::new();
        } else if sent > self.open.len() / 2 {
            self.open.drain(..sent);
            self.open_start += sent;
        }
    }

    /// The unsent bytes before the position `end`, if they are all in `open`.
    #[inline]
    pub(super) fn as_slice(&self, end: usize) -> Option<&[u8]> {
        self.pieces.is_empty().then(|| &self.open[self.sent - self.open_start..end - self.open_start])
    }

    /// The first of the unsent bytes before the position `end`.
    pub(super) fn slices(&self, end: usize) -> SmallVec<IoSlice<'_>, SLICES_MAX> {
        let mut left = end - self.sent;
        let all = self.pieces.iter().map(|piece| &piece.bytes[..]).chain([&self.open[self.sent_of_open()..]]);
        let allowed = all.take(SLICES_MAX).map(|bytes| {
            let count = bytes.len().min(left);
            left -= count;
            IoSlice::new(&bytes[..count])
        });
        allowed.filter(|slice| !slice.is_empty()).collect()
    }

    #[inline]
    pub(super) fn advance(&mut self, mut count: usize) {
        self.sent += count;
        while let Some(piece) = self.pieces.front_mut() {
            if count < piece.bytes.len() {
                return piece.bytes.advance(count);
            }
            count -= piece.bytes.len();
            self.pieces_memory_bytes -= piece.memory_bytes;
            self.shared_bytes -= if piece.is_shared { piece.memory_bytes } else { 0 };
            self.pieces.pop_front();
        }
    }

    /// Starts the positions again, once everything has been sent. Keeps the capacity of `open`.
    #[inline]
    pub(super) fn clear(&mut self) {
        debug_assert_eq!(self.unsent_bytes(), 0);
        if self.open_start > 0 {
            self.pieces = VecDeque::new();
        }
        self.open.clear();
        (self.open_start, self.sent) = (0, 0);
    }

    fn sent_of_open(&self) -> usize {
        self.sent.saturating_sub(self.open_start)
    }

    /// Moves the first `length` bytes of `open` to the queue.
    fn finish_piece(&mut self, length: usize) {
        let sent = self.sent_of_open();
        if length - sent > COPIED_BYTES_MAX {
            let rest = self.open.split_off(length);
            let whole = std::mem::replace(&mut self.open, rest);
            let memory_bytes = whole.capacity();
            self.push(Piece { bytes: Bytes::from(whole).slice(sent..), memory_bytes, is_shared: false });
        } else {
            let bytes = Bytes::copy_from_slice(&self.open[sent..length]);
            self.push(Piece { memory_bytes: bytes.len(), bytes, is_shared: false });
            self.open.drain(..length);
        }
        self.open_start += length;
    }

    fn push(&mut self, piece: Piece) {
        if !piece.bytes.is_empty() {
            self.pieces_memory_bytes += piece.memory_bytes;
            self.pieces.push_back(piece);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::stdx::Rng;

    #[test]
    fn bytes_leave_in_order_and_never_beyond_the_given_position() {
        let (mut rng, mut output, mut model) = (Rng::with_seed(1), Output::default(), Vec::new());
        for round in 0..2000 {
            let length_max = if round % 500 == 0 { 6 << 20 } else { [10, 200_000][rng.usize(..2)] };
            let bytes = vec![rng.u8(..); rng.usize(length_max * 3 / 4..length_max)];
            output.make_room();
            match rng.u8(..5) {
                0 => {
                    let at = output.open.len();
                    model.extend_from_slice(&[&bytes[..], b"end"].concat());
                    output.open.extend_from_slice(b"end");
                    output.insert(at, bytes.into());
                }
                _ => {
                    model.extend_from_slice(&bytes);
                    output.open.extend_from_slice(&bytes);
                }
            }
            assert_eq!(output.end(), model.len());
            let end = if rng.bool() { model.len() } else { rng.usize(output.sent()..=model.len()) };
            let offered = output.slices(end).iter().map(|slice| &slice[..]).collect::<Vec<_>>().concat();
            assert!(model[output.sent()..end].starts_with(&offered));
            assert_eq!(offered.is_empty(), end == output.sent());
            assert!(output.as_slice(end).is_none_or(|slice| slice == offered));
            output.advance(if rng.bool() { offered.len() } else { rng.usize(..=offered.len()) });
            if output.unsent_bytes() == 0 {
                output.clear();
                model.clear();
                assert_eq!((output.memory_bytes(), output.shared_bytes()), (output.open.capacity(), 0));
            }
        }
    }

    #[test]
    fn memory_follows_the_unsent_bytes() {
        let (mut output, reply) = (Output::default(), vec![1; 100_000]);
        for _ in 0..500 {
            output.make_room();
            output.open.extend_from_slice(&reply);
        }
        while output.unsent_bytes() > 0 {
            assert!(output.memory_bytes() < output.unsent_bytes() + (1 << 20));
            output.advance(reply.len());
        }
    }
}
