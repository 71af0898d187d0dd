//! The format of a completion record, and of the list of replies in it.

use super::secret::Name;
use std::borrow::Cow;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum State {
    #[default]
    Open = b'O',
    /// The client was disconnected on purpose, which a resume must not undo.
    Killed = b'K',
    Removed = b'R',
}

/// Every record has all of this, so a server that missed earlier records can still tell which requests ran.
#[derive(Clone, Copy, Default)]
pub(super) struct Header {
    pub(super) state: State,
    pub(super) attempt: u32,
    /// The number of the last request with effects.
    pub(super) highest: u64,
    /// The proxy has the replies up to this number.
    pub(super) confirmed: u64,
}

pub(super) struct Record<'a> {
    pub(super) name: Name,
    pub(super) header: Header,
    /// Empty, or an encrypted list of consecutive replies that ends with number `highest`.
    pub(super) replies: Cow<'a, [u8]>,
}

impl<'a> Record<'a> {
    const HEADER_BYTES_MAX: usize = 42;

    pub(super) fn without_replies(name: Name, header: Header) -> Self {
        Record { name, header, replies: Cow::default() }
    }

    pub(super) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (&letter, rest) = bytes.split_first()?;
        let (name, mut rest) = rest.split_first_chunk()?;
        let header = Header {
            state: [State::Open, State::Killed, State::Removed].into_iter().find(|&it| it as u8 == letter)?,
            attempt: take_number(&mut rest)?.try_into().ok()?,
            highest: take_number(&mut rest)?,
            confirmed: take_number(&mut rest)?,
        };
        Some(Record { name: Name::from_be_bytes(*name), header, replies: rest.into() })
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let Header { state, attempt, highest, confirmed } = self.header;
        let mut bytes = Vec::with_capacity(Self::HEADER_BYTES_MAX + self.replies.len());
        bytes.push(state as u8);
        bytes.extend_from_slice(&self.name.to_be_bytes());
        for number in [attempt.into(), highest, confirmed] {
            put_number(&mut bytes, number);
        }
        bytes.extend_from_slice(&self.replies);
        bytes
    }
}

#[derive(Clone, Copy)]
pub(super) struct Reply<'a> {
    /// Empty if the reply was too large to keep.
    pub(super) frame: &'a [u8],
    pub(super) had_effects: bool,
}

impl<'a> Reply<'a> {
    pub(super) fn append_to(self, list: &mut Vec<u8>) {
        put_number(list, (self.frame.len() as u64) << 1 | u64::from(self.had_effects));
        list.extend_from_slice(self.frame);
    }

    pub(super) fn take_from(list: &mut &'a [u8]) -> Option<Self> {
        let prefix = take_number(list)?;
        let frame = list.split_off(..usize::try_from(prefix >> 1).ok()?)?;
        Some(Reply { frame, had_effects: prefix & 1 == 1 })
    }
}

/// Unsigned LEB128.
pub(super) fn put_number(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Reads at most 63 bits, so that counting on from the result cannot overflow.
pub(super) fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..63).step_by(7) {
        let byte = *bytes.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}
