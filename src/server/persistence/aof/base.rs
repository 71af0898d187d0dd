//! Writes an AOF base file as commands, for `aof-use-rdb-preamble no`. As in Redis, large collections are
//! split over several commands.
//!
//! The output does not depend on when it is loaded: all times are absolute. The replication ID and offset
//! come last, so they apply only if the file is complete.

use super::checksum::Checksum;
use crate::base::model::carrier::StateRecord;
use crate::base::resp::encode;
use crate::data::commands::rebuild::CommandSink;
use crate::data::rdb::{Part, Position, RdbWriter};
use crate::data::store::access::KeyUsage;
use crate::data::store::{SnapshotSink, Value};

/// Output format of a snapshot that is written to a file.
pub(crate) enum FileWriter {
    Rdb(Box<RdbWriter>),
    Commands(Box<CommandWriter>),
}

impl FileWriter {
    /// Takes the bytes written since the previous part.
    pub(crate) fn take_part(&mut self) -> Part {
        match self {
            FileWriter::Rdb(rdb) => rdb.take_part(),
            FileWriter::Commands(commands) => Part::of(commands.take_bytes()),
        }
    }

    /// Takes the remaining bytes and the trailer.
    pub(crate) fn take_last_part(self) -> Part {
        match self {
            FileWriter::Rdb(rdb) => rdb.take_last_part(),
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
            FileWriter::Rdb(rdb) => rdb.entry(db, key, value, expire_at_ms, used),
            FileWriter::Commands(commands) => commands.entry(db, key, value, expire_at_ms, used),
        }
    }

    fn is_behind(&self) -> bool {
        match self {
            FileWriter::Rdb(rdb) => rdb.is_behind(),
            FileWriter::Commands(commands) => commands.is_behind(),
        }
    }

    fn catch_up(&mut self) {
        match self {
            FileWriter::Rdb(rdb) => rdb.catch_up(),
            FileWriter::Commands(commands) => commands.catch_up(),
        }
    }

    fn held_bytes(&self) -> usize {
        match self {
            FileWriter::Rdb(rdb) => rdb.held_bytes(),
            FileWriter::Commands(commands) => commands.held_bytes(),
        }
    }

    fn allocated_bytes(&self) -> usize {
        match self {
            FileWriter::Rdb(rdb) => rdb.allocated_bytes(),
            FileWriter::Commands(commands) => commands.allocated_bytes(),
        }
    }
}

pub(crate) struct CommandWriter {
    commands: CommandSink,
    position: Option<Position>,
    checksum: Checksum,
    /// Written before the first part.
    time_s: Option<u64>,
}

impl CommandWriter {
    pub(super) fn with_records<'a>(
        position: Option<Position>,
        libraries: impl Iterator<Item = &'a [u8]>,
        records: impl Iterator<Item = StateRecord<'a>>,
    ) -> Self {
        let mut out = Vec::new();
        records.for_each(|record| super::records::write(&mut out, record));
        for text in libraries {
            encode::command(&mut out, &[&b"FUNCTION"[..], b"LOAD", text]);
        }
        CommandWriter {
            commands: CommandSink::for_aof(out),
            position,
            checksum: Checksum::default(),
            time_s: None,
        }
    }

    /// Starts the file with the annotation by which `redis-check-aof` truncates to a time.
    pub(super) fn with_timestamp(mut self, time_s: Option<u64>) -> Self {
        self.time_s = time_s;
        self
    }

    fn take_bytes(&mut self) -> Vec<u8> {
        let mut bytes = self.commands.take_bytes();
        self.checksum.update(&bytes);
        if let Some(time_s) = self.time_s.take() {
            bytes.splice(..0, format!("#TS:{time_s}\r\n").into_bytes());
        }
        bytes
    }

    fn finish(mut self) -> Vec<u8> {
        while self.is_behind() {
            self.catch_up();
        }
        let mut bytes = self.take_bytes();
        if let Some(Position { replid, offset, stream_db }) = self.position {
            let checksum = self.checksum.at(offset);
            bytes.extend(format!("#H:{replid}\r\n#C:{checksum:x}\r\n#P:{offset}:{stream_db}\r\n").bytes());
        }
        bytes
    }
}

impl SnapshotSink for CommandWriter {
    fn entry(
        &mut self,
        db: usize,
        key: &[u8],
        value: &mut Value,
        expire_at_ms: Option<u64>,
        used: Option<KeyUsage>,
    ) {
        self.commands.entry(db, key, value, expire_at_ms, used);
    }

    fn is_behind(&self) -> bool {
        self.commands.is_behind()
    }

    fn catch_up(&mut self) {
        self.commands.catch_up();
    }

    fn held_bytes(&self) -> usize {
        self.commands.held_bytes()
    }

    fn allocated_bytes(&self) -> usize {
        self.commands.allocated_bytes()
    }
}
