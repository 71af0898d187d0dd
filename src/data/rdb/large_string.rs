//! Writes a large string piece by piece.
//!
//! Pieces that are compressed separately form a valid LZF string when concatenated, but its length must come
//! first. To keep memory bounded, the encoder gets the pieces twice: first to measure them, then to write them.

use super::output::{Output, SAVED_BYTES_MIN, Span, put_compressed_lengths};
use super::primitive::put_length;
use crate::base::stdx::lzf::Compressor;
use crate::data::store::StringView;

/// The side that reads the keyspace.
pub(super) struct LargeString {
    view: StringView,
    measured_bytes: usize,
}

impl LargeString {
    pub(super) fn new(view: StringView) -> Self {
        LargeString { view, measured_bytes: 0 }
    }

    pub(super) fn is_written(&self) -> bool {
        self.view.unread().is_empty()
    }

    pub(super) fn put_piece(&mut self, out: &mut Output) {
        let unread = self.view.unread();
        if self.view.is_one_piece() {
            self.view.read_piece(|bytes| out.put_string(bytes));
        } else if !out.compresses() {
            if unread.start == 0 {
                put_length(out, unread.end as u64);
            }
            self.view.read_piece(|piece| out.extend_from_slice(piece));
        } else if self.measured_bytes < unread.end {
            self.measured_bytes =
                self.view.peek_piece(self.measured_bytes, |piece| out.put_span(Span::MeasuredPiece, piece));
        } else {
            self.view.read_piece(|piece| out.put_span(Span::Piece, piece));
        }
    }
}

/// The side that compresses.
#[derive(Default)]
pub(super) struct PieceEncoder {
    /// The plain and compressed length of a string whose first piece has not been written.
    measured: Option<(usize, usize)>,
    is_compressed: bool,
}

impl PieceEncoder {
    pub(super) fn measure(&mut self, packer: &mut Compressor, piece: &[u8]) {
        let (plain, compressed) = self.measured.get_or_insert_default();
        *plain += piece.len();
        *compressed += packer.pack_piece(piece).len();
    }

    pub(super) fn write(&mut self, packer: &mut Compressor, piece: &[u8], out: &mut Vec<u8>) {
        if let Some((plain, compressed)) = self.measured.take() {
            self.is_compressed = compressed + SAVED_BYTES_MIN <= plain;
            match self.is_compressed {
                true => put_compressed_lengths(out, compressed, plain),
                false => put_length(out, plain as u64),
            }
        }
        out.extend_from_slice(if self.is_compressed { packer.pack_piece(piece) } else { piece });
    }
}
