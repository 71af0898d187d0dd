//! The format of a read record, which gives replicas the replies that a completion record leaves out.
//!
//! It holds the read commands, and each replica runs them when the record arrives. Its place in the stream therefore
//! matters: no write between a read and its record may change the read's keys.

use super::record::{put_number, take_number};
use super::secret::Name;
use crate::base::resp::{Argv, Protocol};
use crate::base::stdx::time::Wall;

const REPLY: u8 = b'B';
const TEMPLATE: u8 = b'T';
const RESP2_COMMAND: u8 = b'2';
const RESP3_COMMAND: u8 = b'3';

/// A read, with all that its reply depends on besides the data and the time.
pub(crate) struct ReadCommand<'a> {
    pub(crate) db: usize,
    pub(crate) protocol: Protocol,
    /// A server whose reply has another length does not have the master's data, and must not use that reply.
    pub(crate) reply_bytes: usize,
    pub(crate) argv: &'a [&'a [u8]],
}

/// Identifies a part of a reply. A session's parts are created in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PartId {
    pub(super) attempt: u32,
    /// Of the request.
    pub(super) number: u64,
    /// 0 is a whole reply. The reads of a transaction count from 1, and its template follows them.
    pub(super) index: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PartKind {
    /// The reply of a read.
    Reply,
    /// An encrypted list of the bytes before, between and after the reads in the reply of `EXEC`.
    Template,
}

/// One read record, without its prefix.
pub(super) struct ReadRecordWriter {
    bytes: Vec<u8>,
    number: u64,
}

impl ReadRecordWriter {
    pub(super) fn new(name: Name, attempt: u32, time: Wall) -> Self {
        let mut bytes = Vec::with_capacity(256);
        bytes.extend_from_slice(&name.to_be_bytes());
        put_number(&mut bytes, attempt.into());
        put_number(&mut bytes, time.as_millis());
        ReadRecordWriter { bytes, number: 0 }
    }

    /// `command` comes from [`encode_command`].
    pub(super) fn add_command(&mut self, id: PartId, command: &[u8]) {
        self.add_id(id);
        self.bytes.extend_from_slice(command);
    }

    pub(super) fn add_bytes(&mut self, id: PartId, kind: PartKind, bytes: &[u8]) {
        self.add_id(id);
        self.bytes.push(if kind == PartKind::Reply { REPLY } else { TEMPLATE });
        put_bytes(&mut self.bytes, bytes);
    }

    pub(super) fn finish(self) -> Vec<u8> {
        self.bytes
    }

    fn add_id(&mut self, id: PartId) {
        put_number(&mut self.bytes, id.number - std::mem::replace(&mut self.number, id.number));
        put_number(&mut self.bytes, id.index);
    }
}

pub(super) fn encode_command(command: &ReadCommand<'_>, out: &mut Vec<u8>) {
    out.push(if command.protocol == Protocol::Resp2 { RESP2_COMMAND } else { RESP3_COMMAND });
    for number in [command.db, command.reply_bytes, command.argv.len()] {
        put_number(out, number as u64);
    }
    command.argv.iter().for_each(|argument| put_bytes(out, argument));
}

pub(super) struct ReadRecordReader<'a> {
    pub(super) name: Name,
    attempt: u32,
    time: Wall,
    number: u64,
    rest: &'a [u8],
}

impl<'a> ReadRecordReader<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Option<Self> {
        let (name, mut rest) = bytes.split_first_chunk()?;
        let (attempt, time) = (take_number(&mut rest)?.try_into().ok()?, Wall(take_number(&mut rest)?));
        Some(ReadRecordReader { name: Name::from_be_bytes(*name), attempt, time, number: 0, rest })
    }

    /// `run` returns the reply of a command at the master's time. The result is `None` at the end, at an invalid part,
    /// and if `run` fails.
    pub(super) fn next_part(
        &mut self,
        run: impl FnOnce(&ReadCommand<'_>, Wall) -> Option<Vec<u8>>,
    ) -> Option<(PartId, PartKind, Box<[u8]>)> {
        let rest = &mut self.rest;
        self.number = self.number.checked_add(take_number(rest)?)?;
        let id = PartId { attempt: self.attempt, number: self.number, index: take_number(rest)? };
        let protocol = match *rest.split_off_first()? {
            REPLY => return Some((id, PartKind::Reply, take_bytes(rest)?.into())),
            TEMPLATE => return Some((id, PartKind::Template, take_bytes(rest)?.into())),
            RESP2_COMMAND => Protocol::Resp2,
            RESP3_COMMAND => Protocol::Resp3,
            _ => return None,
        };
        let (db, reply_bytes) = (take_size(rest)?, take_size(rest)?);
        let argv: Argv<'_> = (0..take_size(rest)?).map(|_| take_bytes(rest)).collect::<Option<_>>()?;
        let reply = run(&ReadCommand { db, protocol, reply_bytes, argv: &argv }, self.time)?;
        Some((id, PartKind::Reply, reply.into()))
    }
}

pub(super) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_number(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

pub(super) fn take_bytes<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = take_size(bytes)?;
    bytes.split_off(..length)
}

fn take_size(bytes: &mut &[u8]) -> Option<usize> {
    take_number(bytes)?.try_into().ok()
}
