//! Writes an AOF base file as commands, for `aof-use-rdb-preamble no`. As in Redis, large collections are
//! split over several commands.
//!
//! The output does not depend on when it is loaded: all times are absolute. The replication ID and offset
//! come last, so they apply only if the file is complete.

use super::checksum::Checksum;
use crate::commands::rebuild::release_args;
use crate::commands::{stream_idempotence, stream_trim};
use crate::rdb::{Part, Position, RdbWriter};
use crate::resp::encode;
use crate::store::access::KeyUsage;
use crate::store::stream_group::Group;
use crate::store::{SnapshotSink, Stream, StreamId, Value};
use std::collections::BTreeSet;

/// Maximum number of collection items per command.
const ITEMS_MAX: usize = 64;

/// Output format of a snapshot that is written to a file.
pub enum FileWriter {
    Image(Box<RdbWriter>),
    Commands(Box<CommandWriter>),
}

impl FileWriter {
    /// Takes the bytes written since the previous part.
    pub fn take_part(&mut self) -> Part {
        match self {
            FileWriter::Image(image) => image.take_part(),
            FileWriter::Commands(commands) => Part::of(commands.take_bytes()),
        }
    }

    /// Takes the remaining bytes and the trailer.
    pub fn take_last_part(self) -> Part {
        match self {
            FileWriter::Image(image) => image.take_last_part(),
            FileWriter::Commands(commands) => Part::of(commands.finish()),
        }
    }
}

impl SnapshotSink for FileWriter {
    fn entry(
        &mut self,
        db: usize,
        key: &[u8],
        value: &mut Value,
        expire_at_ms: Option<u64>,
        used: Option<KeyUsage>,
    ) {
        match self {
            FileWriter::Image(image) => image.entry(db, key, value, expire_at_ms, used),
            FileWriter::Commands(commands) => commands.entry(db, key, value, expire_at_ms, used),
        }
    }

    fn is_behind(&self) -> bool {
        matches!(self, FileWriter::Image(image) if image.is_behind())
    }

    fn catch_up(&mut self) {
        if let FileWriter::Image(image) = self {
            image.catch_up();
        }
    }

    fn held_bytes(&self) -> usize {
        match self {
            FileWriter::Image(image) => image.held_bytes(),
            FileWriter::Commands(commands) => commands.held_bytes(),
        }
    }

    fn allocated_bytes(&self) -> usize {
        match self {
            FileWriter::Image(image) => image.allocated_bytes(),
            FileWriter::Commands(commands) => commands.allocated_bytes(),
        }
    }
}

pub struct CommandWriter {
    out: Vec<u8>,
    db: Option<usize>,
    position: Option<Position>,
    checksum: Checksum,
    /// Written before the first part.
    time_s: Option<u64>,
}

impl CommandWriter {
    pub fn new<'a>(position: Option<Position>, libraries: impl Iterator<Item = &'a [u8]>) -> Self {
        let mut out = Vec::new();
        for text in libraries {
            encode::command(&mut out, &[&b"FUNCTION"[..], b"LOAD", text]);
        }
        CommandWriter { out, db: None, position, checksum: Checksum::default(), time_s: None }
    }

    /// Starts the file with the annotation by which `redis-check-aof` truncates to a time.
    pub(super) fn with_timestamp(mut self, time_s: Option<u64>) -> Self {
        self.time_s = time_s;
        self
    }

    fn take_bytes(&mut self) -> Vec<u8> {
        self.checksum.update(&self.out);
        if let Some(time_s) = self.time_s.take() {
            self.out.splice(..0, format!("#TS:{time_s}\r\n").into_bytes());
        }
        std::mem::take(&mut self.out)
    }

    fn finish(mut self) -> Vec<u8> {
        let mut bytes = self.take_bytes();
        if let Some(Position { replid, offset, stream_db }) = self.position {
            let checksum = self.checksum.at(offset);
            bytes.extend(format!("#H:{replid}\r\n#C:{checksum:x}\r\n#P:{offset}:{stream_db}\r\n").bytes());
        }
        bytes
    }

    fn put(&mut self, args: &[&[u8]]) {
        encode::command(&mut self.out, args);
    }

    /// Splits `args` over several commands. Each item consists of `width` arguments.
    fn put_chunked(&mut self, name: &[u8], key: &[u8], args: &[Vec<u8>], width: usize) {
        for piece in args.chunks(ITEMS_MAX * width) {
            let mut argv = vec![name, key];
            argv.extend(piece.iter().map(Vec::as_slice));
            self.put(&argv);
        }
    }

    fn stream(&mut self, key: &[u8], stream: &Stream) {
        // XCLAIM needs the entry to exist, so pending entries that were deleted from the stream are added as
        // placeholders and deleted again afterwards.
        let pending = stream.groups().values().flat_map(|group| group.pending().keys().copied());
        let gone: BTreeSet<StreamId> = pending.filter(|id| !stream.contains(*id)).collect();
        let mut absent = gone.iter().copied().peekable();
        for entry in stream.range(StreamId::new(0, 0), StreamId::new(u64::MAX, u64::MAX)) {
            while let Some(id) = absent.next_if(|id| *id < entry.id) {
                self.put(&[b"XADD", key, id.to_string().as_bytes(), b"x", b"y"]);
            }
            let id = entry.id.to_string();
            let mut args: Vec<Vec<u8>> = Vec::new();
            for (field, value) in entry.pairs() {
                args.push(field.bytes(&mut itoa::Buffer::new()).to_vec());
                args.push(value.bytes(&mut itoa::Buffer::new()).to_vec());
            }
            let mut argv: Vec<&[u8]> = vec![b"XADD", key, id.as_bytes()];
            argv.extend(args.iter().map(Vec::as_slice));
            self.put(&argv);
        }
        for id in absent {
            self.put(&[b"XADD", key, id.to_string().as_bytes(), b"x", b"y"]);
        }
        if stream.is_empty() && gone.is_empty() {
            // Creates the empty stream.
            self.put(&[b"XADD", key, b"MAXLEN", b"0", b"0-1", b"x", b"y"]);
        }
        let marks = stream.marks();
        let (last, added) = (marks.last_id.to_string(), marks.entries_added.max(stream.len()).to_string());
        if !stream.groups().is_empty() {
            // A group's count of read entries may be limited to the count of added ones.
            let added = marks.entries_added.max(stream.len() + gone.len() as u64).to_string();
            let highest = gone.last().map_or(marks.last_id, |&id| id.max(marks.last_id)).to_string();
            self.put(&[b"XSETID", key, highest.as_bytes(), b"ENTRIESADDED", added.as_bytes()]);
        }
        for (name, group) in stream.groups() {
            self.group(key, name, group);
        }
        for id in &gone {
            self.put(&[b"XDEL", key, id.to_string().as_bytes()]);
        }
        let highest = marks.last_id.max(marks.max_deleted_id).to_string();
        let deleted = match gone.is_empty() {
            true => marks.max_deleted_id.to_string().into_bytes(),
            false => stream_trim::max_deleted_arg(marks.max_deleted_id),
        };
        self.put(&[
            b"XSETID",
            key,
            highest.as_bytes(),
            b"ENTRIESADDED",
            added.as_bytes(),
            b"MAXDELETEDID",
            &deleted,
        ]);
        // One XSETID cannot set a last ID below the maximum deleted ID.
        if marks.last_id < marks.max_deleted_id {
            self.put(&[b"XSETID", key, last.as_bytes()]);
        }
        for command in stream_idempotence::rebuild_commands(key, stream.idempotence()) {
            encode::command(&mut self.out, &command);
        }
    }

    fn group(&mut self, key: &[u8], name: &[u8], group: &Group) {
        let last = group.last_id.to_string();
        let read = group.entries_read.map_or("-1".to_owned(), |read| read.to_string());
        self.put(&[b"XGROUP", b"CREATE", key, name, last.as_bytes(), b"ENTRIESREAD", read.as_bytes()]);
        for consumer in group.consumers() {
            self.put(&[b"XGROUP", b"CREATECONSUMER", key, name, &consumer.name]);
        }
        for (id, pending) in group.released() {
            encode::command(&mut self.out, &release_args(key, name, id, pending.deliveries));
        }
        for (id, pending) in group.pending().iter().filter(|(_, pending)| !pending.is_released()) {
            let (id, at) = (id.to_string(), pending.delivered_at_ms.to_string());
            let deliveries = pending.deliveries.to_string();
            let consumer = group.name_of(pending.consumer);
            self.put(&[
                b"XCLAIM",
                key,
                name,
                consumer,
                b"0",
                id.as_bytes(),
                b"TIME",
                at.as_bytes(),
                b"RETRYCOUNT",
                deliveries.as_bytes(),
                b"JUSTID",
                b"FORCE",
            ]);
        }
    }
}

impl SnapshotSink for CommandWriter {
    fn held_bytes(&self) -> usize {
        self.out.len()
    }

    fn allocated_bytes(&self) -> usize {
        self.out.capacity()
    }

    fn entry(
        &mut self,
        db: usize,
        key: &[u8],
        value: &mut Value,
        expire_at_ms: Option<u64>,
        _: Option<KeyUsage>,
    ) {
        if self.db != Some(db) {
            self.put(&[b"SELECT", db.to_string().as_bytes()]);
            self.db = Some(db);
        }
        match value {
            Value::Str(string) => self.put(&[b"SET", key, string.bytes(&mut itoa::Buffer::new())]),
            Value::List(list) => {
                let args: Vec<_> = list.iter().map(|item| item.to_vec()).collect();
                self.put_chunked(b"RPUSH", key, &args, 1);
            }
            Value::Set(set) => {
                let args: Vec<_> = set.iter().map(|member| member.to_vec()).collect();
                self.put_chunked(b"SADD", key, &args, 1);
            }
            Value::Hash(hash) => {
                let args: Vec<_> =
                    hash.iter().flat_map(|(field, value)| [field.to_vec(), value.to_vec()]).collect();
                self.put_chunked(b"HSET", key, &args, 2);
                if hash.has_expiring_fields() {
                    crate::commands::rebuild::write_field_expiry(&mut self.out, key, hash.iter_with_expiry());
                }
            }
            Value::ZSet(zset) => {
                let mut args = Vec::new();
                zset.visit(0..zset.len(), &mut |scored| {
                    args.push(crate::stdx::number::format_f64(scored.score).into_bytes());
                    args.push(scored.member.to_vec());
                });
                self.put_chunked(b"ZADD", key, &args, 2);
            }
            Value::Stream(stream) => self.stream(key, stream),
        }
        if let Some(at_ms) = expire_at_ms {
            self.put(&[b"PEXPIREAT", key, at_ms.to_string().as_bytes()]);
        }
    }
}
