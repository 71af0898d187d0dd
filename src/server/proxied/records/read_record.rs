//! The format of a read record, which gives replicas the replies that a completion record leaves out.
//!
//! It holds the read commands, and each replica runs them when the record arrives. Its place in the stream therefore
//! matters: no write between a read and its record may change the read's keys.

use super::record::{put_number, take_number};
use super::secret::Name;
use crate::base::resp::{Argv, Protocol};
use crate::base::stdx::time::Wall;
use std::ops::Range;

const REPLY: u8 = b'B';
const TEMPLATE: u8 = b'T';
const RESP2_COMMAND: u8 = b'2';
const RESP3_COMMAND: u8 = b'3';
/// A command with the [`Form`] and the name of the command before it.
const SAME_COMMAND: u8 = b'S';

/// A read, with all that its reply depends on besides the data and the time.
pub(crate) struct ReadCommand<'a> {
    pub(crate) db: usize,
    pub(crate) protocol: Protocol,
    /// A server whose reply has another length does not have the master's data, and must not use that reply.
    pub(crate) reply_bytes: usize,
    pub(crate) argv: &'a [&'a [u8]],
}

/// What the reads of a pipeline usually have in common, besides their name.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Form {
    protocol: Protocol,
    db: usize,
    argument_count: usize,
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

    /// `command` comes from [`Commands`].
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

/// Encoded commands. Each may refer to the one before it, so they must enter one record, in this order.
#[derive(Default)]
pub(super) struct Commands {
    bytes: Vec<u8>,
    /// Of the last command, with the place of its name.
    form: Option<(Form, Range<usize>)>,
}

impl Commands {
    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the place of the command in [`Self::bytes`].
    pub(super) fn push(
        &mut self,
        &ReadCommand { db, protocol, reply_bytes, argv }: &ReadCommand<'_>,
    ) -> Range<usize> {
        let (out, form) = (&mut self.bytes, Form { protocol, db, argument_count: argv.len() });
        let (start, name) = (out.len(), argv.first().copied().unwrap_or_default());
        if self.form.as_ref().is_some_and(|(last, place)| *last == form && out[place.clone()] == *name) {
            out.push(SAME_COMMAND);
            put_number(out, reply_bytes as u64);
        } else {
            out.push(if protocol == Protocol::Resp2 { RESP2_COMMAND } else { RESP3_COMMAND });
            for number in [db, reply_bytes, argv.len()] {
                put_number(out, number as u64);
            }
            put_bytes(out, name);
            self.form = Some((form, out.len() - name.len()..out.len()));
        }
        argv.iter().skip(1).for_each(|argument| put_bytes(out, argument));
        start..out.len()
    }

    pub(super) fn clear(&mut self, capacity_max: usize) {
        self.bytes.clear();
        self.bytes.shrink_to(capacity_max);
        self.form = None;
    }
}

pub(super) struct ReadRecordReader<'a> {
    pub(super) name: Name,
    attempt: u32,
    time: Wall,
    number: u64,
    /// Of the last command, with its name.
    form: Option<(Form, &'a [u8])>,
    rest: &'a [u8],
}

impl<'a> ReadRecordReader<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Option<Self> {
        let (name, mut rest) = bytes.split_first_chunk()?;
        let (attempt, time) = (take_number(&mut rest)?.try_into().ok()?, Wall(take_number(&mut rest)?));
        Some(ReadRecordReader {
            name: Name::from_be_bytes(*name),
            attempt,
            time,
            number: 0,
            form: None,
            rest,
        })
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
        let reply_bytes = match *rest.split_off_first()? {
            REPLY => return Some((id, PartKind::Reply, take_bytes(rest)?.into())),
            TEMPLATE => return Some((id, PartKind::Template, take_bytes(rest)?.into())),
            SAME_COMMAND => take_size(rest)?,
            marker @ (RESP2_COMMAND | RESP3_COMMAND) => {
                let protocol = if marker == RESP2_COMMAND { Protocol::Resp2 } else { Protocol::Resp3 };
                let (db, reply_bytes, argument_count) =
                    (take_size(rest)?, take_size(rest)?, take_size(rest)?);
                self.form = Some((Form { protocol, db, argument_count }, take_bytes(rest)?));
                reply_bytes
            }
            _ => return None,
        };
        let (Form { protocol, db, argument_count }, name) = self.form?;
        let mut argv = Argv::new();
        argv.push(name);
        for _ in 1..argument_count {
            argv.push(take_bytes(rest)?);
        }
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
