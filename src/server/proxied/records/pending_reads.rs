//! The reads of a link's running turn that a later write may need a read record for.
//!
//! A read is first only *noted*, which copies no reply. A write *claims* the noted reads: their replies enter the table,
//! and their commands enter the next read record. At the end of the turn other clients can change the data, so reads
//! without a record are *released*: the link's next write then waits until the proxy has confirmed them.

use super::link::Link;
use super::read_record::{Commands, PartId, PartKind, ReadCommand, ReadRecordWriter, put_bytes};
use super::table::Table;
use crate::base::session::SessionId;
use crate::base::stdx::time::Wall;
use foldhash::fast::FixedState;
use std::hash::BuildHasher;
use std::ops::Range;

/// Limits for the reads before one write. Beyond them a round trip costs less than the work of the replicas.
const REPLY_BYTES_MAX: usize = 64 << 10;
const COMMAND_BYTES_MAX: usize = 2048;
/// Only this many bytes at the end of an argument are hashed, because it may be a large value.
const HASHED_BYTES: usize = 32;

struct NotedRead {
    id: PartId,
    /// In `PendingReads::commands`.
    command: Range<usize>,
    /// In the output of the turn.
    reply: Range<usize>,
}

#[derive(Default)]
pub(super) struct PendingReads {
    link: Option<SessionId>,
    time: Option<Wall>,
    noted: Vec<NotedRead>,
    commands: Commands,
    reply_bytes: usize,
    /// The claimed reads that have not been propagated, and the number of the last.
    record: Option<(ReadRecordWriter, u64)>,
    /// A Bloom filter of the arguments of all these reads.
    arguments: u128,
    /// While a transaction that may write runs: where the replies of its claimed reads are in the output.
    transaction: Option<Vec<Range<usize>>>,
}

impl PendingReads {
    #[inline]
    pub(super) fn link(&self) -> Option<SessionId> {
        self.link
    }

    /// Whether a write with these arguments may change the reply of a pending read.
    pub(super) fn shares_argument(&self, arguments: &[&[u8]]) -> bool {
        self.arguments != 0 && arguments.iter().any(|argument| self.arguments & filter_bit(argument) != 0)
    }

    /// Notes a read outside a transaction, whose reply starts at `start`. Returns false if there is no room for it.
    pub(super) fn note(
        &mut self,
        id: SessionId,
        link: &Link,
        read: &ReadCommand<'_>,
        time: Wall,
        start: usize,
    ) -> bool {
        let command_bytes = read.argv.iter().map(|argument| argument.len()).sum::<usize>();
        let has_room = self.reply_bytes + read.reply_bytes <= REPLY_BYTES_MAX
            && self.commands.bytes().len() + command_bytes <= COMMAND_BYTES_MAX;
        if has_room {
            self.add(id, link.next_part(0), read, time, start);
        }
        has_room
    }

    pub(super) fn begin_transaction(&mut self, id: SessionId) {
        (self.link, self.transaction) = (Some(id), Some(Vec::new()));
    }

    #[inline]
    pub(super) fn is_in_transaction(&self) -> bool {
        self.transaction.is_some()
    }

    pub(super) fn abandon_transaction(&mut self) {
        self.transaction = None;
    }

    /// Notes a read of the running transaction, which the caller must claim at once. Returns false if there is no room.
    pub(super) fn note_queued(
        &mut self,
        id: SessionId,
        link: &Link,
        read: &ReadCommand<'_>,
        time: Wall,
        start: usize,
    ) -> bool {
        let Some(replies) = &mut self.transaction else { return false };
        let end = start + read.reply_bytes;
        // The reply of this EXEC is too large to keep in any form.
        if end - replies.first().map_or(start, |first| first.start) > super::REPLY_BYTES_MAX {
            return false;
        }
        replies.push(start..end);
        let part = link.next_part(replies.len() as u64);
        self.add(id, part, read, time, start);
        true
    }

    fn add(&mut self, link: SessionId, id: PartId, read: &ReadCommand<'_>, time: Wall, start: usize) {
        let (command, reply) = (self.commands.push(read), start..start + read.reply_bytes);
        self.noted.push(NotedRead { id, command, reply });
        self.arguments = read.argv.iter().skip(1).fold(self.arguments, |bits, it| bits | filter_bit(it));
        self.reply_bytes += read.reply_bytes;
        (self.link, self.time) = (Some(link), Some(time));
    }

    /// `output` is that of the turn so far.
    pub(super) fn claim(&mut self, link: &mut Link, table: &mut Table, output: &[u8]) {
        let (Some(time), Some(first)) = (self.time, self.noted.first()) else { return };
        let (record, last) = self
            .record
            .get_or_insert_with(|| (ReadRecordWriter::new(link.name(), first.id.attempt, time), 0));
        for NotedRead { id, command, .. } in &self.noted {
            record.add_command(*id, &self.commands.bytes()[command.clone()]);
            *last = id.number;
        }
        let part =
            |read: &NotedRead| Some((read.id, PartKind::Reply, output.get(read.reply.clone())?.into()));
        link.recorded_bytes += table.add_parts(link.name(), self.noted.iter().filter_map(part));
        self.clear_noted();
    }

    /// Ends the running transaction, whose reply is `frame` and starts at `start`. With `is_kept`, returns whether
    /// parts now stand for that reply.
    pub(super) fn end_transaction(
        &mut self,
        link: &mut Link,
        table: &mut Table,
        (start, frame): (usize, &[u8]),
        is_kept: bool,
    ) -> bool {
        let reads = self.transaction.take().filter(|reads| is_kept && !reads.is_empty());
        let (Some(reads), Some(time)) = (reads, self.time) else { return false };
        let id = link.next_part(reads.len() as u64 + 1);
        let Some(template) = template(start, frame, &reads).and_then(|it| link.encrypt_template(&it)) else {
            return false;
        };
        let (record, last) =
            self.record.get_or_insert_with(|| (ReadRecordWriter::new(link.name(), id.attempt, time), 0));
        record.add_bytes(id, PartKind::Template, &template);
        *last = id.number;
        link.recorded_bytes += table.add_parts(link.name(), [(id, PartKind::Template, template.into())]);
        true
    }

    /// Returns the record of the claimed reads, and releases the others.
    pub(super) fn take_record(&mut self, link: &mut Link) -> Option<Vec<u8>> {
        if let Some(last) = self.noted.last() {
            link.require_confirmation(last.id.number);
        }
        self.clear_noted();
        self.arguments = 0;
        self.record.take().map(|(record, _)| record.finish())
    }

    /// Like [`Self::take_record`], but noted reads stay pending.
    pub(super) fn take_claimed(&mut self) -> Option<Vec<u8>> {
        self.record.take().map(|(record, _)| record.finish())
    }

    /// Releases all reads. Returns the number of the last.
    pub(super) fn release(&mut self) -> Option<u64> {
        let claimed = self.record.take().map(|(_, last)| last);
        let last = self.noted.last().map(|read| read.id.number).or(claimed);
        self.clear_noted();
        (self.link, self.time, self.arguments, self.transaction) = (None, None, 0, None);
        last
    }

    fn clear_noted(&mut self) {
        self.noted.clear();
        self.commands.clear(2 * COMMAND_BYTES_MAX);
        self.reply_bytes = 0;
    }
}

fn filter_bit(argument: &[u8]) -> u128 {
    let end = &argument[argument.len().saturating_sub(HASHED_BYTES)..];
    1 << (FixedState::default().hash_one(end) % u64::from(u128::BITS))
}

/// The list of what `frame` has around `reads`, which are ranges of an output in which it starts at `start`.
fn template(start: usize, frame: &[u8], reads: &[Range<usize>]) -> Option<Vec<u8>> {
    let (mut list, mut done) = (Vec::new(), 0);
    for read in reads {
        put_bytes(&mut list, frame.get(done..read.start.checked_sub(start)?)?);
        done = read.end - start;
    }
    put_bytes(&mut list, frame.get(done..)?);
    Some(list)
}
