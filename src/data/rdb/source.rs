//! Buffered RDB input that tracks the offset and checksum of consumed bytes.

use super::error::RdbError;
use crc_fast::{CrcAlgorithm, Digest};
use std::io::Read;

const BUFFER_BYTES: usize = 64 * 1024;
/// Maximum preallocation for a string, so that a bogus declared length cannot exhaust memory.
const STEP_BYTES: usize = 1024 * 1024;

pub(super) struct Source<R> {
    from: R,
    buffer: Vec<u8>,
    position: usize,
    /// Start of the bytes not yet included in the checksum.
    unsummed: usize,
    end: usize,
    /// Bytes consumed before the current buffer.
    before: u64,
    digest: Digest,
}

impl<R: Read> Source<R> {
    pub(super) fn new(from: R) -> Self {
        Source::with_buffer(from, BUFFER_BYTES)
    }

    /// For input of a known length, which may need only a small buffer.
    pub(super) fn with_buffer(from: R, bytes: usize) -> Self {
        Source {
            from,
            buffer: vec![0; bytes.clamp(1, BUFFER_BYTES)],
            position: 0,
            unsummed: 0,
            end: 0,
            before: 0,
            digest: Digest::new(CrcAlgorithm::Crc64Redis),
        }
    }

    pub(super) fn offset(&self) -> u64 {
        self.before + self.position as u64
    }

    /// Checksum of all bytes consumed so far.
    pub(super) fn sum(&mut self) -> u64 {
        self.update_digest();
        self.digest.finalize()
    }

    pub(super) fn malformed(&self, what: &'static str) -> RdbError {
        RdbError::Malformed { at: self.offset(), what }
    }

    fn update_digest(&mut self) {
        self.digest.update(&self.buffer[self.unsummed..self.position]);
        self.unsummed = self.position;
    }

    fn refill(&mut self) -> Result<(), RdbError> {
        self.update_digest();
        self.before += self.position as u64;
        self.position = 0;
        self.unsummed = 0;
        self.end = 0;
        loop {
            match self.from.read(&mut self.buffer) {
                Ok(0) => return Err(RdbError::Truncated(self.before)),
                Ok(count) => {
                    self.end = count;
                    return Ok(());
                }
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                Err(error) => return Err(RdbError::Io(error.to_string())),
            }
        }
    }

    #[inline]
    pub(super) fn byte(&mut self) -> Result<u8, RdbError> {
        if self.position == self.end {
            self.refill()?;
        }
        let byte = self.buffer[self.position];
        self.position += 1;
        Ok(byte)
    }

    #[inline]
    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], RdbError> {
        if let Some(&array) = self.buffer[self.position..self.end].first_chunk() {
            self.position += N;
            return Ok(array);
        }
        let mut array = [0; N];
        for slot in &mut array {
            *slot = self.byte()?;
        }
        Ok(array)
    }

    /// Consumes the next bytes without copying them, if they are all in the buffer.
    #[inline]
    pub(super) fn buffered(&mut self, length: u64) -> Option<&[u8]> {
        let bytes = self.buffer[self.position..self.end].get(..usize::try_from(length).ok()?)?;
        self.position += bytes.len();
        Some(bytes)
    }

    pub(super) fn bytes(&mut self, length: u64) -> Result<Vec<u8>, RdbError> {
        let mut bytes = Vec::new();
        self.append_bytes(length, &mut bytes).map(|()| bytes)
    }

    #[inline]
    pub(super) fn append_bytes(&mut self, length: u64, bytes: &mut Vec<u8>) -> Result<(), RdbError> {
        let mut missing =
            usize::try_from(length).map_err(|_| self.malformed("length exceeds addressable memory"))?;
        bytes.reserve(missing.min(STEP_BYTES));
        while missing > 0 {
            if self.position == self.end {
                self.refill()?;
            }
            let count = missing.min(self.end - self.position);
            bytes.extend_from_slice(&self.buffer[self.position..self.position + count]);
            self.position += count;
            missing -= count;
        }
        Ok(())
    }
}
