//! Output buffer for a snapshot or DUMP. Long strings are recorded and, if enabled, compressed later, because
//! serializing a value blocks other clients while compressing does not have to.

use super::large_string::PieceEncoder;
use super::primitive::put_length;
use crate::base::stdx::lzf::Compressor;
use std::ops::{Deref, DerefMut};

/// Minimum length of a string to compress, as in Redis.
const PACKED_BYTES_MIN: usize = 21;
/// A string stays uncompressed unless compression saves at least this many bytes.
pub(super) const SAVED_BYTES_MIN: usize = 4;
const ROOM_BYTES_MAX: usize = 1 << 20;
/// Bytes to compress between yields. Takes some tens of microseconds.
const YIELD_INTERVAL_BYTES: usize = 16 << 10;

pub(super) struct Output {
    bytes: Vec<u8>,
    compress: bool,
    long: Vec<LongString>,
}

/// Offsets of a string's length prefix, its first byte and its end.
#[derive(Debug)]
struct LongString {
    head: usize,
    begin: usize,
    end: usize,
    span: Span,
}

/// What the bytes of a [`LongString`] are. Pieces have no length prefix; see [`super::large_string`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Span {
    Whole,
    MeasuredPiece,
    Piece,
}

pub(super) fn put_compressed_lengths(out: &mut Vec<u8>, compressed: usize, plain: usize) {
    out.push(0xc3);
    put_length(out, compressed as u64);
    put_length(out, plain as u64);
}

/// Serialized output whose long strings are not compressed yet.
#[derive(Debug, Default)]
pub(super) struct Plain {
    bytes: Vec<u8>,
    long: Vec<LongString>,
}

impl Plain {
    pub(super) fn of(bytes: Vec<u8>) -> Self {
        Plain { bytes, long: Vec::new() }
    }

    pub(super) fn allocated_bytes(&self) -> usize {
        self.bytes.capacity() + self.long.capacity() * size_of::<LongString>()
    }

    /// Compresses the long strings where that makes them shorter. Calls `between` after every few tens of
    /// microseconds of work.
    pub(super) fn pack(
        self,
        packer: &mut Compressor,
        pieces: &mut PieceEncoder,
        between: &mut dyn FnMut(),
    ) -> Vec<u8> {
        if self.long.is_empty() {
            return self.bytes;
        }
        // Stays empty until a string compresses, so incompressible output is not copied.
        let mut out = Vec::new();
        let mut taken = 0;
        let mut last_yield = 0;
        for LongString { head, begin, end, span } in self.long {
            if begin - last_yield >= YIELD_INTERVAL_BYTES {
                last_yield = begin;
                between();
            }
            if span != Span::Whole {
                out.extend_from_slice(&self.bytes[taken..head]);
                match span {
                    Span::MeasuredPiece => pieces.measure(packer, &self.bytes[begin..end]),
                    _ => pieces.write(packer, &self.bytes[begin..end], &mut out),
                }
                taken = end;
                continue;
            }
            let length = end - begin;
            if let Some(packed) = packer.pack_if_promising(&self.bytes[begin..end], length - SAVED_BYTES_MIN)
            {
                out.reserve(self.bytes.len() - taken);
                out.extend_from_slice(&self.bytes[taken..head]);
                put_compressed_lengths(&mut out, packed.len(), length);
                out.extend_from_slice(packed);
                taken = end;
            }
        }
        if taken == 0 {
            return self.bytes;
        }
        out.extend_from_slice(&self.bytes[taken..]);
        out
    }
}

impl Output {
    pub(super) fn new(bytes: Vec<u8>, packs: bool) -> Self {
        Output { bytes, compress: packs, long: Vec::new() }
    }

    pub(super) fn allocated_bytes(&self) -> usize {
        self.bytes.capacity() + self.long.capacity() * size_of::<LongString>()
    }

    /// Returns an empty buffer with the same settings, to be appended to this one later.
    pub(super) fn continuation(&self) -> Self {
        Output::new(Vec::new(), self.compress)
    }

    pub(super) fn join(&mut self, continuation: Output) {
        let by = self.bytes.len();
        let moved = |long: LongString| LongString {
            head: long.head + by,
            begin: long.begin + by,
            end: long.end + by,
            span: long.span,
        };
        self.long.extend(continuation.long.into_iter().map(moved));
        self.bytes.extend_from_slice(&continuation.bytes);
    }

    /// Compresses immediately and returns all bytes.
    pub(super) fn into_bytes(self) -> Vec<u8> {
        let plain = Plain { bytes: self.bytes, long: self.long };
        if plain.long.is_empty() {
            plain.bytes
        } else {
            Compressor::with_reused(|packer| plain.pack(packer, &mut PieceEncoder::default(), &mut || ()))
        }
    }

    /// Takes the output written so far. The new buffer gets a similar capacity, to avoid repeated
    /// reallocation while other clients wait for the writer.
    pub(super) fn take(&mut self) -> Plain {
        let room = (self.bytes.len() + self.bytes.len() / 4).min(ROOM_BYTES_MAX);
        let bytes = std::mem::replace(&mut self.bytes, Vec::with_capacity(room));
        Plain { bytes, long: std::mem::take(&mut self.long) }
    }

    /// Writes a string. Short canonical integers use the integer encoding, as in Redis.
    pub(super) fn put_string(&mut self, bytes: &[u8]) {
        if self.put_integer(bytes) {
            return;
        }
        let head = self.bytes.len();
        put_length(&mut self.bytes, bytes.len() as u64);
        let begin = self.bytes.len();
        self.bytes.extend_from_slice(bytes);
        if self.compress && bytes.len() >= PACKED_BYTES_MIN {
            self.long.push(LongString { head, begin, end: self.bytes.len(), span: Span::Whole });
        }
    }

    pub(super) fn compresses(&self) -> bool {
        self.compress
    }

    /// Writes a piece of a large string for the compressor.
    pub(super) fn put_span(&mut self, span: Span, piece: &[u8]) {
        let begin = self.bytes.len();
        self.bytes.extend_from_slice(piece);
        self.long.push(LongString { head: begin, begin, end: self.bytes.len(), span });
    }

    fn put_integer(&mut self, bytes: &[u8]) -> bool {
        if bytes.len() > 11 {
            return false;
        }
        let Some(integer) = crate::base::stdx::number::parse_i64(bytes) else { return false };
        if let Ok(value) = i8::try_from(integer) {
            self.bytes.extend_from_slice(&[0xc0, value as u8]);
        } else if let Ok(value) = i16::try_from(integer) {
            self.bytes.push(0xc1);
            self.bytes.extend_from_slice(&value.to_le_bytes());
        } else if let Ok(value) = i32::try_from(integer) {
            self.bytes.push(0xc2);
            self.bytes.extend_from_slice(&value.to_le_bytes());
        } else {
            return false;
        }
        true
    }
}

impl Deref for Output {
    type Target = Vec<u8>;

    fn deref(&self) -> &Vec<u8> {
        &self.bytes
    }
}

impl DerefMut for Output {
    fn deref_mut(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }
}
