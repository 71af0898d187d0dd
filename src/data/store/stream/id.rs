//! Stream entry IDs: a millisecond timestamp and a sequence number.

use crate::data::store::defrag::{Cycle, Defrag};
use std::fmt;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct StreamId {
    pub ms: u64,
    pub seq: u64,
}

impl Defrag for StreamId {
    fn defrag(&mut self, _: &mut Cycle) {}
}

impl StreamId {
    pub(crate) const ZERO: StreamId = StreamId { ms: 0, seq: 0 };
    pub(crate) const MAX: StreamId = StreamId { ms: u64::MAX, seq: u64::MAX };

    pub(crate) fn new(ms: u64, seq: u64) -> Self {
        StreamId { ms, seq }
    }

    fn number(self) -> u128 {
        u128::from(self.ms) << 64 | u128::from(self.seq)
    }

    fn of(number: u128) -> Self {
        StreamId { ms: (number >> 64) as u64, seq: number as u64 }
    }

    pub(crate) fn next(self) -> Option<Self> {
        self.number().checked_add(1).map(Self::of)
    }

    pub(crate) fn previous(self) -> Option<Self> {
        self.number().checked_sub(1).map(Self::of)
    }

    /// The big-endian form, which sorts like the IDs and is used in RDB files.
    pub(crate) fn to_bytes(self) -> [u8; 16] {
        self.number().to_be_bytes()
    }

    /// Like `to_string`, without an allocation. The buffer fits two numbers of 20 digits and a dash.
    pub(crate) fn format(self, buffer: &mut [u8; 41]) -> &[u8] {
        let mut len = 0;
        for part in [itoa::Buffer::new().format(self.ms), "-", itoa::Buffer::new().format(self.seq)] {
            buffer[len..][..part.len()].copy_from_slice(part.as_bytes());
            len += part.len();
        }
        &buffer[..len]
    }

    pub(crate) fn from_bytes(bytes: [u8; 16]) -> Self {
        Self::of(u128::from_be_bytes(bytes))
    }
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms, self.seq)
    }
}
