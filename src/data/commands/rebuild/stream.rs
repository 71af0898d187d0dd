//! Rebuilds a stream with small commands: first its groups and consumers, then its entries and pending
//! entries in ID order, then the order of its released entries, its idempotence records, and its last ID and
//! counters.

use super::{COMMAND_BYTES, Target};
use crate::base::resp::{Protocol, Writer, encode};
use crate::data::commands::args::owned;
use crate::data::commands::stream::idempotence::{record_args, settings_args};
use crate::data::commands::stream::trim::max_deleted_arg;
use crate::data::store::pieces::Piece;
use crate::data::store::stream::StreamMarks;
use crate::data::store::stream::group::{ConsumerId, Pending};
use crate::data::store::stream::idempotence::IdempotenceCounters;
use crate::data::store::stream::node::EntryView;
use crate::data::store::{Stream, StreamId, Value};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// A producer, an idempotent ID and the entry that it created.
type Record = (Arc<[u8]>, Arc<[u8]>, StreamId);

struct GroupCopy {
    name: Box<[u8]>,
    last_id: StreamId,
    entries_read: Option<u64>,
    consumers: BTreeMap<ConsumerId, Box<[u8]>>,
}

pub(super) struct StreamCopy {
    target: Target,
    /// The empty stream to start from, until it is written.
    empty: Option<Box<Stream>>,
    groups: Vec<GroupCopy>,
    /// The index of a group to create, or of the group of a consumer to create.
    setup: VecDeque<(usize, Option<ConsumerId>)>,
    /// The pending entries of all groups in ID order, each with the index of its group.
    pending: VecDeque<(StreamId, usize, Pending)>,
    /// The released entries in the order of their release, each with the index of its group.
    released: VecDeque<(StreamId, usize, Pending)>,
    records: VecDeque<Record>,
    pieces: VecDeque<Piece>,
    /// The next node in the first piece, and the next entry in that node.
    next: (usize, usize),
    /// The ID of the last entry that was written, including placeholders.
    last_written: Option<StreamId>,
    /// The last entry is a placeholder that still has to be deleted.
    has_placeholder: bool,
    entries_written: u64,
    marks: StreamMarks,
}

/// Formats a counter in the range that commands accept.
fn counter_text(count: u64) -> String {
    count.min(i64::MAX as u64).to_string()
}

/// The XNACK that makes an entry of the stream the group's most recently released one.
fn release_args(key: &[u8], group: &[u8], id: StreamId, deliveries: u64) -> Vec<Vec<u8>> {
    let (id, count) = (id.to_string(), counter_text(deliveries));
    owned(&[
        b"XNACK",
        key,
        group,
        b"FAIL",
        b"IDS",
        b"1",
        id.as_bytes(),
        b"RETRYCOUNT",
        count.as_bytes(),
        b"FORCE",
    ])
}

/// Splits the idempotence state into an empty stream and the records that commands add to it. No command sets
/// the counters, so they travel in the stream, which needs one record for its payload to include them.
/// An AOF has no payload and loses the counters, as in Redis.
fn split_idempotence(stream: &Stream, target: Target) -> (Box<Stream>, VecDeque<Record>) {
    let idempotence = stream.idempotence();
    let mut records = VecDeque::<Record>::new();
    let mut empty = Box::<Stream>::default();
    let copy = empty.idempotence_mut();
    *copy = idempotence.without_records();
    for (name, producer) in idempotence.producers() {
        let first = records.len();
        for (iid, id) in producer.records() {
            records.push_back((Arc::clone(name), Arc::clone(iid), id));
            // A client cannot record a trimmed or deleted entry. The producer's earlier records must stay before it.
            if target == Target::Client && !stream.contains(id) {
                records.drain(first..).for_each(|(_, iid, id)| copy.record(name, &iid, id));
            }
        }
    }
    if let Some((producer, iid, id)) = records.pop_front_if(|_| target != Target::Aof) {
        copy.record(&producer, &iid, id);
    }
    let counters = idempotence.counters();
    copy.set_counters(IdempotenceCounters {
        added: counters.added.saturating_sub(records.len() as u64),
        ..counters
    });
    (empty, records)
}

fn write_entry(out: &mut Vec<u8>, key: &[u8], entry: &EntryView<'_>) {
    let mut writer = Writer::new(out, Protocol::Resp2);
    writer.array(3 + 2 * entry.fields);
    [b"XADD", key, entry.id.to_string().as_bytes()].iter().for_each(|arg| writer.bulk(arg));
    for (field, value) in entry.pairs() {
        writer.bulk(field.bytes(&mut itoa::Buffer::new()));
        writer.bulk(value.bytes(&mut itoa::Buffer::new()));
    }
}

impl StreamCopy {
    /// `pieces` are the stream's shared nodes. Groups cannot be shared, so they are copied.
    pub(super) fn new(stream: &Stream, pieces: VecDeque<Piece>, target: Target) -> Self {
        let (mut groups, mut setup, mut pending) = (Vec::new(), VecDeque::new(), Vec::new());
        let mut released = VecDeque::new();
        for (index, (name, group)) in stream.consumer_groups().iter().enumerate() {
            let consumers = group
                .consumer_states()
                .filter_map(|it| Some((group.consumer_id(&it.name)?, Box::from(it.name.as_slice()))));
            let consumers: BTreeMap<_, _> = consumers.collect();
            setup.push_back((index, None));
            setup.extend(consumers.keys().map(|&consumer| (index, Some(consumer))));
            pending.extend(group.pending_entries().iter().map(|(&id, &entry)| (id, index, entry)));
            released.extend(group.released().map(|(id, entry)| (id, index, entry)));
            let (last_id, entries_read) = (group.last_id, group.entries_read);
            groups.push(GroupCopy { name: name.as_slice().into(), last_id, entries_read, consumers });
        }
        // The stable sort only has to merge one sorted run per group.
        pending.sort_by_key(|&(id, ..)| id);
        let (empty, records) = split_idempotence(stream, target);
        StreamCopy {
            target,
            empty: Some(empty),
            released,
            records,
            groups,
            setup,
            pending: pending.into(),
            pieces,
            next: (0, 0),
            last_written: None,
            has_placeholder: false,
            entries_written: 0,
            marks: stream.marks(),
        }
    }

    pub(super) fn allocated_bytes(&self) -> usize {
        let names = self.groups.iter().flat_map(|group| group.consumers.values().chain([&group.name]));
        names.map(|name| name.len() + size_of::<GroupCopy>()).sum::<usize>()
            + (self.pending.capacity() + self.released.capacity()) * size_of::<(StreamId, usize, Pending)>()
            + self.records.capacity() * size_of::<Record>()
            + self.pieces.capacity() * size_of::<Piece>()
    }

    /// Writes the next commands. Returns whether the stream is complete.
    pub(super) fn step(&mut self, out: &mut Vec<u8>, key: &[u8]) -> bool {
        let limit = out.len() + COMMAND_BYTES;
        if let Some(empty) = self.empty.take() {
            self.write_empty(out, key, empty);
        } else if let Some((group, consumer)) = self.setup.pop_front() {
            self.groups[group].write_setup(out, key, consumer);
        } else if let Some(piece) = self.pieces.pop_front() {
            if !self.write_node(out, key, &piece, limit) {
                self.pieces.push_front(piece);
            }
        } else if self.write_pending(out, key, None, limit)
            && self.write_releases_and_records(out, key, limit)
        {
            self.write_marks(out, key);
            return true;
        }
        false
    }

    fn write_empty(&self, out: &mut Vec<u8>, key: &[u8], empty: Box<Stream>) {
        if self.target != Target::Aof {
            let payload = crate::data::rdb::dump(&Value::Stream(empty));
            return encode::command(out, &[b"RESTORE", key, b"0", &payload, b"REPLACE"]);
        }
        // XADD would use up an ID.
        encode::command(out, &[&b"XGROUP"[..], b"CREATE", key, b"temporary", b"0", b"MKSTREAM"]);
        encode::command(out, &[&b"XGROUP"[..], b"DESTROY", key, b"temporary"]);
        if let Some(read) = self.groups.iter().filter_map(|group| group.entries_read).max() {
            // The loader may limit a group's count of read entries to the count of added ones.
            encode::command(out, &[b"XSETID", key, b"0-0", b"ENTRIESADDED", counter_text(read).as_bytes()]);
        }
        let is_used = empty.idempotence().is_used() || !self.records.is_empty();
        if let Some(settings) = empty.idempotence().settings().filter(|_| is_used) {
            encode::command(out, &settings_args(key, settings));
        }
    }

    /// Writes entries of the next node until `out` reaches `limit`. Returns whether the piece is complete.
    fn write_node(&mut self, out: &mut Vec<u8>, key: &[u8], piece: &Piece, limit: usize) -> bool {
        let Piece::Stream(nodes) = piece else { return true };
        let Some(node) = nodes.get(self.next.0) else {
            self.next = (0, 0);
            return true;
        };
        for entry in node.entries().filter(|entry| !entry.deleted).skip(self.next.1) {
            if !self.write_pending(out, key, Some(entry.id), limit) {
                return false;
            }
            write_entry(out, key, &entry);
            self.last_written = Some(entry.id);
            self.entries_written += 1;
            self.next.1 += 1;
        }
        self.next = (self.next.0 + 1, 0);
        false
    }

    /// Writes the pending entries before `next_entry`, or all if there is none. Returns false if `out` reached
    /// `limit` first.
    ///
    /// XCLAIM needs the entry to exist, so a placeholder stands in for one that was trimmed or deleted.
    fn write_pending(
        &mut self,
        out: &mut Vec<u8>,
        key: &[u8],
        next_entry: Option<StreamId>,
        limit: usize,
    ) -> bool {
        while out.len() < limit {
            let due = self.pending.pop_front_if(|(id, ..)| next_entry.is_none_or(|next| *id < next));
            let Some((id, group, pending)) = due else {
                self.delete_placeholder(out, key);
                return true;
            };
            if self.last_written != Some(id) {
                self.delete_placeholder(out, key);
                encode::command(out, &[b"XADD", key, id.to_string().as_bytes(), b"", b""]);
                (self.last_written, self.has_placeholder) = (Some(id), true);
            }
            self.groups[group].write_claim(out, key, id, pending);
        }
        false
    }

    /// Returns false if `out` reached `limit` first. The released entries are already pending, but in ID order.
    fn write_releases_and_records(&mut self, out: &mut Vec<u8>, key: &[u8], limit: usize) -> bool {
        while out.len() < limit {
            if let Some((id, group, pending)) = self.released.pop_front() {
                self.groups[group].write_claim(out, key, id, pending);
            } else if let Some((producer, iid, id)) = self.records.pop_front() {
                encode::command(out, &record_args(key, &producer, &iid, id));
            } else {
                return true;
            }
        }
        false
    }

    fn delete_placeholder(&mut self, out: &mut Vec<u8>, key: &[u8]) {
        let has_placeholder = std::mem::take(&mut self.has_placeholder);
        match self.last_written.filter(|_| has_placeholder) {
            None => {}
            // Unlike XDEL, this leaves the maximum deleted ID, which an older receiver cannot reset.
            Some(_) if self.entries_written == 0 => encode::command(out, &[b"XTRIM", key, b"MAXLEN", b"0"]),
            Some(id) => encode::command(out, &[b"XDEL", key, id.to_string().as_bytes()]),
        }
    }

    fn write_marks(&self, out: &mut Vec<u8>, key: &[u8]) {
        let StreamMarks { last_id, max_deleted_id, entries_added } = self.marks;
        let (highest, deleted) = (last_id.max(max_deleted_id).to_string(), max_deleted_arg(max_deleted_id));
        let added = counter_text(entries_added.max(self.entries_written));
        let (highest, added, deleted) = (highest.as_bytes(), added.as_bytes(), &deleted[..]);
        encode::command(out, &[b"XSETID", key, highest, b"ENTRIESADDED", added, b"MAXDELETEDID", deleted]);
        // One XSETID cannot set a last ID below the maximum deleted ID.
        if last_id < max_deleted_id {
            encode::command(out, &[b"XSETID", key, last_id.to_string().as_bytes()]);
        }
    }
}

impl GroupCopy {
    fn consumer(&self, id: ConsumerId) -> &[u8] {
        self.consumers.get(&id).map_or(&[], |name| name)
    }

    /// Creates one consumer, or the group itself.
    fn write_setup(&self, out: &mut Vec<u8>, key: &[u8], consumer: Option<ConsumerId>) {
        if let Some(consumer) = consumer {
            return encode::command(
                out,
                &[b"XGROUP", &b"CREATECONSUMER"[..], key, &self.name, self.consumer(consumer)],
            );
        }
        let (last, read) = (self.last_id.to_string(), self.entries_read.map_or("-1".into(), counter_text));
        let argv: [&[u8]; 7] =
            [b"XGROUP", b"CREATE", key, &self.name, last.as_bytes(), b"ENTRIESREAD", read.as_bytes()];
        encode::command(out, &argv);
    }

    fn write_claim(&self, out: &mut Vec<u8>, key: &[u8], id: StreamId, pending: Pending) {
        if pending.is_released() {
            return encode::command(out, &release_args(key, &self.name, id, pending.deliveries));
        }
        let (id, time, count) =
            (id.to_string(), counter_text(pending.delivered_at_ms), counter_text(pending.deliveries));
        let target: [&[u8]; 6] =
            [b"XCLAIM", key, &self.name, self.consumer(pending.consumer), b"0", id.as_bytes()];
        let options: [&[u8]; 6] =
            [b"TIME", time.as_bytes(), b"RETRYCOUNT", count.as_bytes(), b"JUSTID", b"FORCE"];
        encode::command(out, &[target, options].concat());
    }
}
