//! Writes the keyspace as an RDB. The writer is the sink of a snapshot scan and is drained in chunks.

use super::dialect::Dialect;
use super::encode::{kind_of, put_value};
use super::expiring_hash::FieldLayout;
use super::large_string::{LargeString, PieceEncoder};
use super::output::{Output, Plain};
use super::primitive::put_length;
use super::queue::Queue;
use super::{opcode, stream};
use crate::base::model::Offset;
use crate::base::model::carrier::{RDB_FIELD, StateRecord};
use crate::base::stdx::lzf::Compressor;
use crate::data::store::access::KeyUsage;
use crate::data::store::cow::Retained;
use crate::data::store::{SnapshotSink, Value};
use crc_fast::{CrcAlgorithm, Digest};

/// The replication ID and offset at which a snapshot was taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    pub replid: String,
    pub offset: Offset,
    /// The database selected in the replication stream at that offset.
    pub stream_db: usize,
}

/// Options for writing an RDB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RdbWriteOptions {
    /// Long strings are compressed where that makes them shorter.
    pub compress: bool,
    /// Whether to end with a checksum. Otherwise the checksum is 0, which readers treat as disabled.
    pub sum: bool,
}

impl Default for RdbWriteOptions {
    fn default() -> Self {
        RdbWriteOptions { compress: true, sum: true }
    }
}

/// A chunk of an RDB before compression and checksumming. Those steps do not need the keyspace, so they run
/// where they do not block clients.
#[derive(Debug)]
pub struct Part {
    plain: Plain,
    options: RdbWriteOptions,
    is_last: bool,
}

/// Compresses and checksums parts, in order, to produce the final RDB bytes.
pub struct PartEncoder {
    packer: Compressor,
    pieces: PieceEncoder,
    digest: Digest,
}

impl Default for PartEncoder {
    fn default() -> Self {
        PartEncoder {
            packer: Compressor::default(),
            pieces: PieceEncoder::default(),
            digest: Digest::new(CrcAlgorithm::Crc64Redis),
        }
    }
}

impl PartEncoder {
    /// Encodes the next part. The last part ends with the checksum of the whole RDB. Calls `between` every
    /// few tens of microseconds.
    pub fn pack(&mut self, part: Part, between: &mut dyn FnMut()) -> Vec<u8> {
        let mut bytes = part.plain.pack(&mut self.packer, &mut self.pieces, between);
        if part.options.sum {
            self.digest.update(&bytes);
        }
        if part.is_last {
            let sum = if part.options.sum { self.digest.finalize() } else { 0 };
            bytes.extend_from_slice(&sum.to_le_bytes());
        }
        bytes
    }
}

pub(crate) struct RdbWriter {
    queue: Queue,
    retained: Retained,
    options: RdbWriteOptions,
    packing: PartEncoder,
    db: Option<usize>,
    dialect: Dialect,
}

/// Approximate size of a part. Compressing one takes less than 1 ms.
pub(crate) const PART_BYTES: usize = 128 * 1024;

impl Part {
    /// A part whose bytes are written unchanged.
    pub(crate) fn of(bytes: Vec<u8>) -> Self {
        Part {
            plain: Plain::of(bytes),
            options: RdbWriteOptions { compress: false, sum: false },
            is_last: false,
        }
    }

    /// Allocated size in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.plain.allocated_bytes()
    }
}

impl RdbWriter {
    /// Starts an RDB of version 10 with the magic string and auxiliary fields.
    pub(crate) fn new(options: RdbWriteOptions, position: Option<&Position>, created_s: u64) -> Self {
        RdbWriter::with_dialect(Dialect::Redis10, options, position, created_s)
    }

    /// Like `new`, but marks the RDB as the base of an append-only file.
    pub(crate) fn base(options: RdbWriteOptions, position: Option<&Position>, created_s: u64) -> Self {
        RdbWriter::base_with_dialect(Dialect::Redis10, options, position, created_s)
    }

    pub(crate) fn with_dialect(
        dialect: Dialect,
        options: RdbWriteOptions,
        position: Option<&Position>,
        created_s: u64,
    ) -> Self {
        RdbWriter::begin(dialect, options, position, created_s, false)
    }

    pub(crate) fn base_with_dialect(
        dialect: Dialect,
        options: RdbWriteOptions,
        position: Option<&Position>,
        created_s: u64,
    ) -> Self {
        RdbWriter::begin(dialect, options, position, created_s, true)
    }

    fn begin(
        dialect: Dialect,
        options: RdbWriteOptions,
        position: Option<&Position>,
        created_s: u64,
        is_base: bool,
    ) -> Self {
        let mut out = Output::new(dialect.magic().into_bytes(), options.compress);
        let mut aux = |name: &str, value: &str| {
            out.push(opcode::AUX);
            out.put_string(name.as_bytes());
            out.put_string(value.as_bytes());
        };
        aux(dialect.release_field(), dialect.release());
        aux("redis-bits", "64");
        aux("ctime", &created_s.to_string());
        if let Some(position) = position {
            aux("repl-stream-db", &position.stream_db.to_string());
            aux("repl-id", &position.replid);
            aux("repl-offset", &position.offset.to_string());
        }
        aux("aof-base", if is_base { "1" } else { "0" });
        RdbWriter {
            queue: Queue::new(out),
            retained: Retained::default(),
            options,
            packing: PartEncoder::default(),
            db: None,
            dialect,
        }
    }

    /// Adds state records, which precede the keys.
    #[must_use]
    pub(crate) fn with_records<'a>(mut self, records: impl IntoIterator<Item = StateRecord<'a>>) -> Self {
        for record in records {
            self.queue.front.push(opcode::AUX);
            self.queue.front.put_string(RDB_FIELD);
            self.queue.front.put_string(&record.encode());
        }
        self
    }

    /// Adds an auxiliary field, which precedes the keys.
    #[must_use]
    pub(crate) fn with_aux(mut self, name: &[u8], value: &[u8]) -> Self {
        self.queue.front.push(opcode::AUX);
        self.queue.front.put_string(name);
        self.queue.front.put_string(value);
        self
    }

    /// Adds the function libraries, which precede the keys.
    #[must_use]
    pub(crate) fn with_functions<'a>(mut self, texts: impl Iterator<Item = &'a [u8]>) -> Self {
        for text in texts {
            self.queue.front.push(opcode::FUNCTION);
            self.queue.front.put_string(text);
        }
        self
    }

    /// Takes the output since the previous part, to be encoded elsewhere by a `PartEncoder`.
    pub(crate) fn take_part(&mut self) -> Part {
        Part { plain: self.queue.front.take(), options: self.options, is_last: false }
    }

    /// Takes the remaining output and the EOF marker.
    pub(crate) fn take_last_part(mut self) -> Part {
        self.end()
    }

    fn end(&mut self) -> Part {
        assert!(!self.is_behind(), "cannot end an RDB while output is still queued");
        self.queue.front.push(opcode::EOF);
        Part { is_last: true, ..self.take_part() }
    }

    /// Takes and immediately encodes the output since the previous drain.
    pub(crate) fn drain(&mut self) -> Vec<u8> {
        let part = self.take_part();
        self.packing.pack(part, &mut || ())
    }

    /// Returns the remaining output, the EOF marker and the checksum.
    pub(crate) fn finish(mut self) -> Vec<u8> {
        let part = self.end();
        self.packing.pack(part, &mut || ())
    }
}

impl SnapshotSink for RdbWriter {
    fn held_bytes(&self) -> usize {
        self.queue.front.len()
    }

    fn allocated_bytes(&self) -> usize {
        self.queue.allocated_bytes() + self.retained.bytes()
    }

    fn is_behind(&self) -> bool {
        self.queue.is_behind()
    }

    fn catch_up(&mut self) {
        self.queue.step();
    }

    fn entry(
        &mut self,
        db: usize,
        key: &[u8],
        value: &mut Value,
        expire_at_ms: Option<u64>,
        used: Option<KeyUsage>,
    ) {
        let out = self.queue.end();
        if self.db != Some(db) {
            out.push(opcode::SELECT_DB);
            put_length(out, db as u64);
            self.db = Some(db);
        }
        if let Some(at_ms) = expire_at_ms {
            out.push(opcode::EXPIRE_MS);
            out.extend_from_slice(&at_ms.to_le_bytes());
        }
        match used {
            Some(KeyUsage::IdleS(idle_s)) => {
                out.push(opcode::IDLE);
                put_length(out, u64::from(idle_s));
            }
            Some(KeyUsage::Count(count)) => out.extend_from_slice(&[opcode::FREQUENCY, count]),
            None => {}
        }
        let kind = kind_of(value, self.dialect);
        out.push(kind);
        out.put_string(key);
        if let Value::Str(string) = value
            && let Some(view) = string.share(&self.retained)
        {
            return self.queue.push_string(LargeString::new(view));
        }
        let Some(pieces) = value.share(&self.retained) else { return put_value(out, value, kind) };
        let layout = match value {
            Value::Hash(hash) => FieldLayout::begin(out, hash, kind),
            _ => FieldLayout::WithoutTimes,
        };
        put_length(out, value.parts() as u64);
        self.queue.push_pieces(pieces, layout);
        if let Value::Stream(stream) = value {
            stream::put_marks_and_groups(self.queue.end(), stream, kind);
        }
    }
}
