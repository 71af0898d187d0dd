//! A stock server's scan cursor is valid only in that process; another would skip elements without an error. After a
//! change of master the scan therefore starts again. It then repeats elements, which every scan may do.
//!
//! The cursor that a client gets includes the master's epoch, because a pool can continue the scan on any connection
//! to any proxy.
//!
//! | Bits | Content |
//! |---|---|
//! | 0 to 23, from 31 | The server's cursor, which is the index of a bucket. |
//! | 24 to 29 | The lowest bits of the epoch. |
//! | 30 | Always set. |
//!
//! With up to 2^24 buckets, such a cursor fits an `int`. Redis and Valkey then also accept it as it is, for example in
//! a script, because they ignore the bits above the table's size.

use crate::base::resp::{Argv, Protocol, Writer};
use crate::base::stdx::number::parse_i64;
use crate::proxy::commands::encode_request;
use crate::proxy::framing::with_argv;
use crate::proxy::replies::Sequence;
use crate::proxy::request::Request;

/// Each command, and the position of its cursor.
const COMMANDS: [(&str, usize); 4] = [("scan", 1), ("hscan", 2), ("sscan", 2), ("zscan", 2)];
const LOW_BITS: u32 = 24;
const LOW_MASK: i64 = (1 << LOW_BITS) - 1;
const EPOCH_MASK: u64 = 63;
const MARKER: i64 = 1 << 30;
const HIGH_SHIFT: u32 = 31;
/// A larger cursor would overflow.
const CURSOR_LIMIT: i64 = 1 << 56;

fn encode(cursor: i64, epoch: u64) -> i64 {
    (cursor >> LOW_BITS) << HIGH_SHIFT
        | MARKER
        | ((epoch & EPOCH_MASK) as i64) << LOW_BITS
        | cursor & LOW_MASK
}

/// The server's cursor, or 0 if it is from another epoch.
fn decode(tagged: i64, epoch: u64) -> i64 {
    let cursor = (tagged >> HIGH_SHIFT) << LOW_BITS | tagged & LOW_MASK;
    if encode(cursor, epoch) == tagged { cursor } else { 0 }
}

/// Takes the beginning of any reply of the master of `epoch`. Returns a replacement if it has a cursor.
pub(super) fn tag_reply(request: &Request, reply: &[u8], epoch: u64) -> Option<Vec<u8>> {
    let mut lines = reply.strip_prefix(b"*2\r\n$")?.splitn(3, |&byte| byte == b'\n');
    command_index(request)?;
    let cursor = parse_i64(lines.nth(1)?.trim_ascii_end()).filter(|it| (1..CURSOR_LIMIT).contains(it))?;
    let mut tagged = Vec::new();
    let mut out = Writer::new(&mut tagged, Protocol::Resp2);
    out.array(2);
    out.bulk_integer(encode(cursor, epoch));
    out.raw(lines.next()?);
    Some(tagged)
}

fn command_index(request: &Request) -> Option<usize> {
    COMMANDS.iter().position(|(name, _)| *name == request.command.name())
}

/// Covers the cursors without an epoch: those from the reply of an EXEC, and those of requests that are sent again.
pub(super) struct PlainScans {
    /// The epoch in which each command was last sent. Scans of single keys often run inside a SCAN.
    epochs: [u64; COMMANDS.len()],
    /// The newest scan that was sent, and the epoch of the last one.
    sent: Option<(Sequence, u64)>,
    /// The newest scan that was sent to an earlier master.
    sent_earlier: Option<Sequence>,
}

impl PlainScans {
    pub(super) fn new(epoch: u64) -> Self {
        PlainScans { epochs: [epoch; COMMANDS.len()], sent: None, sent_earlier: None }
    }

    /// Gives a request the cursor that the master of `epoch` needs.
    pub(super) fn prepare(&mut self, request: &mut Request, epoch: u64) {
        let Some(index) = command_index(request) else { return };
        let (newest, last_epoch) = self.sent.unwrap_or((request.sequence, epoch));
        if last_epoch != epoch {
            self.sent_earlier = Some(newest);
        }
        self.sent = Some((newest.max(request.sequence), epoch));
        let may_be_stale = std::mem::replace(&mut self.epochs[index], epoch) != epoch
            || Some(request.sequence) <= self.sent_earlier;
        let position = COMMANDS[index].1;
        let replaced = with_argv(&request.bytes, |argv| {
            let cursor = match parse_i64(argv.get(position)?).filter(|&it| it > 0)? {
                tagged if tagged & MARKER != 0 => decode(tagged, epoch),
                _ if may_be_stale => 0,
                _ => return None,
            };
            let cursor = cursor.to_string();
            let mut argv = Argv::from(argv);
            argv[position] = cursor.as_bytes();
            Some(encode_request(&argv))
        });
        if let Some(bytes) = replaced {
            request.bytes = bytes.into();
        }
    }
}
