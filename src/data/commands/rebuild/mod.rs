//! Writes keys as RESP commands that rebuild them on another server or from an AOF base file.
//!
//! Expiry times are absolute. A large value is shared copy-on-write and written in commands of bounded size, a
//! few per step, with its expiry last. Commands of different keys may be interleaved.

mod stream;
#[cfg(test)]
mod tests;

use crate::base::resp::{Protocol, Writer, encode};
use crate::base::stdx::number::format_f64;
use crate::data::store::access::KeyUsage;
use crate::data::store::cow::Retained;
use crate::data::store::hash_expiry::FieldWithExpiry;
use crate::data::store::packed::PAIRS_MAX;
use crate::data::store::pieces::Piece;
use crate::data::store::{SmallBytes, SnapshotSink, StringView, Value, footprint};
use std::collections::VecDeque;
use stream::StreamCopy;

/// A command ends with the element that takes it to this size or to `COMMAND_ARGS_MAX`.
const COMMAND_BYTES: usize = 64 * 1024;
const COMMAND_ARGS_MAX: usize = 1024;

/// A [`SnapshotSink`] whose output is commands for keys that do not exist yet.
#[derive(Default)]
pub(crate) struct CommandSink {
    target: Target,
    selected: Option<usize>,
    out: Vec<u8>,
    deferred: VecDeque<LargeValue>,
    /// Memory used by `deferred`, excluding data that it shares with the keyspace.
    deferred_bytes: usize,
    retained: Retained,
    keys_written: u64,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Target {
    /// A connection that has selected the database.
    #[default]
    Connection,
    /// The same for an ordinary client, whose commands a server checks more strictly than replicated ones.
    Client,
    /// The file selects databases. It has no RESTORE, whose payload would tie it to an RDB version.
    Aof,
}

struct LargeValue {
    db: usize,
    key: Box<[u8]>,
    expire_at_ms: Option<u64>,
    rest: Rest,
    allocated_bytes: usize,
}

/// The part of a large value that has not been written.
enum Rest {
    String(StringView, Target),
    /// `written` counts elements of the first piece.
    Collection {
        pieces: VecDeque<Piece>,
        written: usize,
        zeros: NegativeZeros,
    },
    Stream(Box<StreamCopy>),
}

/// The first members of a sorted set that have the score -0. The receiver stores that as 0 while its set is still
/// a listpack, so they are written again at the end.
#[derive(Default)]
struct NegativeZeros(Vec<SmallBytes>);

impl NegativeZeros {
    fn write(&self, out: &mut Vec<u8>, key: &[u8]) {
        // -0 does not replace 0, because they compare equal.
        Batch::write(out, b"ZADD", key, |batch| {
            self.0.iter().for_each(|member| _ = batch.push(&[b"1", member, b"-0", member]));
        });
    }
}

/// Groups the elements of one key into commands of bounded size.
struct Batch<'a> {
    out: &'a mut Vec<u8>,
    name: &'static [u8],
    key: &'a [u8],
    /// Offset in `out` of the arguments that have no command header yet.
    start: usize,
    args: usize,
}

impl<'a> Batch<'a> {
    fn new(out: &'a mut Vec<u8>, name: &'static [u8], key: &'a [u8]) -> Self {
        Batch { start: out.len(), out, name, key, args: 0 }
    }

    /// Adds the arguments of one element. Returns whether that completed a command.
    fn push(&mut self, args: &[&[u8]]) -> bool {
        let mut writer = Writer::new(self.out, Protocol::Resp2);
        args.iter().for_each(|arg| writer.bulk(arg));
        self.args += args.len();
        let is_full = self.args >= COMMAND_ARGS_MAX || self.out.len() - self.start >= COMMAND_BYTES;
        if is_full {
            self.finish();
        }
        is_full
    }

    fn push_scored(&mut self, member: &[u8], score: f64, zeros: &mut NegativeZeros) -> bool {
        if score == 0.0 && score.is_sign_negative() && zeros.0.len() <= PAIRS_MAX {
            zeros.0.push(member.into());
        }
        self.push(&[format_f64(score).as_bytes(), member])
    }

    /// Completes the current command, if there is one.
    fn finish(&mut self) {
        if self.args == 0 {
            return;
        }
        let args_end = self.out.len();
        let mut writer = Writer::new(self.out, Protocol::Resp2);
        writer.array(2 + self.args);
        writer.bulk(self.name);
        writer.bulk(self.key);
        let header_bytes = self.out.len() - args_end;
        self.out[self.start..].rotate_right(header_bytes);
        (self.start, self.args) = (self.out.len(), 0);
    }

    /// Runs `fill` on a new batch and completes the last command.
    fn write<R>(
        out: &'a mut Vec<u8>,
        name: &'static [u8],
        key: &'a [u8],
        fill: impl FnOnce(&mut Batch<'a>) -> R,
    ) -> R {
        let mut batch = Batch::new(out, name, key);
        let result = fill(&mut batch);
        batch.finish();
        result
    }
}

/// Formats an expiry time in the range that SET and RESTORE accept.
fn expiry_text(at_ms: u64) -> String {
    at_ms.clamp(1, i64::MAX as u64).to_string()
}

fn write_expiry(out: &mut Vec<u8>, key: &[u8], expire_at_ms: Option<u64>) {
    if let Some(at_ms) = expire_at_ms {
        encode::command(out, &[b"PEXPIREAT", key, expiry_text(at_ms).as_bytes()]);
    }
}

/// Writes the expiry times of fields that have been written. Adjacent fields with the same time share a command.
pub(crate) fn write_field_expiry<'a>(
    out: &mut Vec<u8>,
    key: &[u8],
    fields: impl Iterator<Item = FieldWithExpiry<'a>>,
) {
    let mut fields = fields.filter_map(|(name, _, at_ms)| Some((name, at_ms?))).peekable();
    while let Some((first, at_ms)) = fields.next() {
        let (mut bytes, mut names) = (first.len(), vec![first]);
        while names.len() < COMMAND_ARGS_MAX / 2
            && bytes < COMMAND_BYTES
            && let Some((name, _)) = fields.next_if(|(_, next_ms)| *next_ms == at_ms)
        {
            bytes += name.len();
            names.push(name);
        }
        let (time, count) = (expiry_text(at_ms), names.len().to_string());
        let mut argv: Vec<&[u8]> = vec![b"HPEXPIREAT", key, time.as_bytes(), b"FIELDS", count.as_bytes()];
        // A small hash puts a field before those with the same time, so the reverse order restores its order.
        argv.extend(names.iter().rev().map(|name| name.as_slice()));
        encode::command(out, &argv);
    }
}

/// Writes a whole value with its expiry.
fn write_value(out: &mut Vec<u8>, key: &[u8], value: &mut Value, expire_at_ms: Option<u64>, target: Target) {
    match value {
        Value::Str(string) => {
            let mut digits = itoa::Buffer::new();
            let bytes = string.bytes(&mut digits);
            return match expire_at_ms.map(expiry_text) {
                Some(at_ms) => encode::command(out, &[b"SET", key, bytes, b"PXAT", at_ms.as_bytes()]),
                None => encode::command(out, &[b"SET", key, bytes]),
            };
        }
        Value::Stream(_) if target == Target::Aof => {
            if let Some(mut rest) = Rest::share(value, &Retained::default(), target) {
                while !rest.step(out, key) {}
            }
        }
        Value::Stream(_) => {
            let (at_ms, payload) =
                (expire_at_ms.map_or("0".into(), expiry_text), crate::data::rdb::dump(value));
            return encode::command(
                out,
                &[b"RESTORE", key, at_ms.as_bytes(), &payload, b"REPLACE", b"ABSTTL"],
            );
        }
        Value::List(list) => Batch::write(out, b"RPUSH", key, |batch| {
            list.iter().for_each(|item| _ = batch.push(&[&item]));
        }),
        Value::Set(set) => Batch::write(out, b"SADD", key, |batch| {
            set.iter().for_each(|member| _ = batch.push(&[&member]));
        }),
        Value::Hash(hash) => {
            Batch::write(out, b"HSET", key, |batch| {
                hash.iter().for_each(|(field, value)| _ = batch.push(&[&field, &value]));
            });
            if hash.has_expiring_fields() {
                write_field_expiry(out, key, hash.iter_with_expiry());
            }
        }
        Value::ZSet(zset) => {
            let mut zeros = NegativeZeros::default();
            Batch::write(out, b"ZADD", key, |batch| {
                zset.visit(0..zset.len(), &mut |scored| {
                    _ = batch.push_scored(&scored.member, scored.score, &mut zeros)
                });
            });
            zeros.write(out, key);
        }
    }
    write_expiry(out, key, expire_at_ms);
}

/// Writes a list node, or one command with the elements of a table piece after the first `skip`. Returns the
/// number of elements written if the piece may have more.
fn write_piece(
    out: &mut Vec<u8>,
    key: &[u8],
    piece: &Piece,
    skip: usize,
    zeros: &mut NegativeZeros,
) -> Option<usize> {
    let last = match piece {
        Piece::List(node) => Batch::write(out, b"RPUSH", key, |batch| {
            node.visit(|item| _ = batch.push(&[item]));
            None
        }),
        Piece::Set(_) | Piece::ShortSet(_) => Batch::write(out, b"SADD", key, |batch| {
            piece.set_members().skip(skip).position(|member| batch.push(&[member]))
        }),
        Piece::HashEntries(_) | Piece::ExpiringHash(_) => {
            let fields = || piece.hash_fields().skip(skip);
            let last = Batch::write(out, b"HSET", key, |batch| {
                fields().position(|(name, value, _)| batch.push(&[&name, &value]))
            });
            if matches!(piece, Piece::ExpiringHash(_)) {
                write_field_expiry(out, key, fields().take(last.map_or(usize::MAX, |last| last + 1)));
            }
            last
        }
        Piece::ZSet(_) | Piece::LongZSet(_) => Batch::write(out, b"ZADD", key, |batch| {
            piece
                .scored_members()
                .skip(skip)
                .position(|(member, score)| batch.push_scored(member, score, zeros))
        }),
        // `StreamCopy` writes these.
        Piece::Stream(_) => None,
    };
    last.map(|last| last + 1)
}

/// Writes the next piece of a string. Returns whether it was the last.
fn write_string_piece(out: &mut Vec<u8>, key: &[u8], view: &mut StringView, target: Target) -> bool {
    if view.is_one_piece() {
        return view.read_piece(|bytes| encode::command(out, &[b"SET", key, bytes]));
    }
    if target != Target::Aof {
        return view.read_piece(|piece| encode::command(out, &[b"APPEND", key, piece]));
    }
    let mut set_range = |offset: usize, bytes: &[u8]| {
        encode::command(out, &[b"SETRANGE", key, offset.to_string().as_bytes(), bytes]);
    };
    let unread = view.unread();
    if unread.start == 0 {
        // Allocating the whole string avoids spare capacity, and a loading server has no clients to stall.
        set_range(unread.end - 1, &[0]);
    }
    view.read_piece(|piece| set_range(unread.start, piece))
}

impl Rest {
    /// Captures a large value. Returns `None` for a value that is written at once.
    fn of(value: &mut Value, retained: &Retained, target: Target) -> Option<Rest> {
        if let Value::Str(string) = value {
            return string.share(retained).map(|view| Rest::String(view, target));
        }
        // The first test bounds the cost of the second.
        if value.parts() < COMMAND_ARGS_MAX && footprint::of_value(value, usize::MAX) <= COMMAND_BYTES {
            return None;
        }
        Rest::share(value, retained, target)
    }

    fn share(value: &mut Value, retained: &Retained, target: Target) -> Option<Rest> {
        let pieces = value.share_any_size(retained)?.into();
        Some(match value {
            Value::Stream(stream) => Rest::Stream(Box::new(StreamCopy::new(stream, pieces, target))),
            _ => Rest::Collection { pieces, written: 0, zeros: NegativeZeros::default() },
        })
    }

    fn allocated_bytes(&self) -> usize {
        match self {
            Rest::String(..) => 0,
            Rest::Collection { pieces, .. } => pieces.capacity() * size_of::<Piece>(),
            Rest::Stream(stream) => stream.allocated_bytes(),
        }
    }

    /// Writes the next commands. Returns whether the value is complete.
    fn step(&mut self, out: &mut Vec<u8>, key: &[u8]) -> bool {
        match self {
            Rest::String(view, target) => write_string_piece(out, key, view, *target),
            Rest::Collection { pieces, written, zeros } => {
                match pieces.front().and_then(|piece| write_piece(out, key, piece, *written, zeros)) {
                    Some(count) => *written += count,
                    None => {
                        pieces.pop_front();
                        *written = 0;
                    }
                }
                if pieces.is_empty() {
                    zeros.write(out, key);
                }
                pieces.is_empty()
            }
            Rest::Stream(stream) => stream.step(out, key),
        }
    }
}

impl CommandSink {
    pub(crate) fn new() -> Self {
        CommandSink::default()
    }

    pub(crate) fn for_client() -> Self {
        CommandSink { target: Target::Client, ..CommandSink::default() }
    }

    /// `head` is the start of the output.
    pub(crate) fn for_aof(head: Vec<u8>) -> Self {
        CommandSink { target: Target::Aof, out: head, ..CommandSink::default() }
    }

    fn select(&mut self, db: usize) {
        if self.target == Target::Aof && self.selected.replace(db) != Some(db) {
            encode::command(&mut self.out, &["SELECT", itoa::Buffer::new().format(db)]);
        }
    }

    /// Takes the output so far, which always ends with a complete command.
    pub(crate) fn take_bytes(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.out)
    }

    /// Number of keys whose commands have all been written.
    pub(crate) fn keys_written(&self) -> u64 {
        self.keys_written
    }
}

impl SnapshotSink for CommandSink {
    fn entry(
        &mut self,
        db: usize,
        key: &[u8],
        value: &mut Value,
        expire_at_ms: Option<u64>,
        _: Option<KeyUsage>,
    ) {
        self.select(db);
        let Some(rest) = Rest::of(value, &self.retained, self.target) else {
            self.keys_written += 1;
            return write_value(&mut self.out, key, value, expire_at_ms, self.target);
        };
        encode::command(&mut self.out, &[b"DEL", key]);
        let allocated_bytes = size_of::<LargeValue>() + key.len() + rest.allocated_bytes();
        self.deferred_bytes += allocated_bytes;
        self.deferred.push_back(LargeValue { db, key: key.into(), expire_at_ms, rest, allocated_bytes });
    }

    fn is_behind(&self) -> bool {
        !self.deferred.is_empty()
    }

    fn catch_up(&mut self) {
        let Some(next) = self.deferred.front() else { return };
        self.select(next.db);
        if let Some(done) = self.deferred.pop_front_if(|value| value.rest.step(&mut self.out, &value.key)) {
            write_expiry(&mut self.out, &done.key, done.expire_at_ms);
            self.deferred_bytes -= done.allocated_bytes;
            self.keys_written += 1;
        }
    }

    fn held_bytes(&self) -> usize {
        self.out.len()
    }

    fn allocated_bytes(&self) -> usize {
        self.out.capacity() + self.deferred_bytes + self.retained.bytes()
    }
}
