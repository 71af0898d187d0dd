//! Rebuilds a shard's data from a snapshot and the replication stream after it, and writes shards as one RDB.
//!
//! The commands run in a server core that is a replica. A replica never expires a key by its own clock, so the result
//! does not depend on when the replay runs.

use super::failed_commands::{OnFailure, SkippedCommands, describe};
use crate::base::config::server::ServerConfig;
use crate::base::model::cluster::{SlotSet, key_slot};
use crate::base::model::{Address, ReplId};
use crate::base::resp::encode;
use crate::base::stdx::time::{Instant, Now, Wall};
use crate::base::stdx::{Rng, glob};
use crate::data::backup::{SHARED_FIELD, SharedRecord};
use crate::data::rdb::{self, Dialect, PART_BYTES, RdbError, RdbWriteOptions, RdbWriter};
use crate::data::store::access::KeyUsage;
use crate::data::store::{FormatNeeds, Keyspace, SliceSize, SnapshotSink, Value};
use crate::server::function::metadata;
use crate::server::replication::upstream::LinkFault;
use crate::server::{Action, Server};
use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};

/// The most that a server can have, because the archive does not record the setting.
const DATABASES: usize = 65_536;
/// Limits the memory of the commands that are parsed together.
const CHUNK_BYTES: usize = 256 * 1024;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ReplayError {
    #[error(transparent)]
    Snapshot(#[from] RdbError),
    #[error(transparent)]
    Stream(#[from] LinkFault),
    #[error(
        "{0} failed; to get the data without it, give --skip-failed-commands to `restore` or `archive export`"
    )]
    Command(String),
}

pub(crate) struct Replay {
    server: Box<Server>,
    generation: u64,
    /// The start of a command or transaction.
    pending: Vec<u8>,
    on_failure: OnFailure,
    skipped: SkippedCommands,
    is_valkey: bool,
    is_before_redis_7: bool,
}

fn now(unix_ms: u64) -> Now {
    Now { mono: Instant::ZERO, wall: Wall(unix_ms) }
}

impl Replay {
    pub(crate) fn from_snapshot(
        mut snapshot: impl Read,
        is_cluster: bool,
        on_failure: OnFailure,
        seed: u64,
        unix_ms: u64,
    ) -> Result<Self, ReplayError> {
        let mut config = ServerConfig { databases: DATABASES, save: Vec::new(), ..ServerConfig::default() };
        config.cluster.enabled = is_cluster;
        let mut server = Box::new(Server::new(config, seed, now(unix_ms)));
        server.become_replica(now(unix_ms), Address::new("archive", 0), false);
        let generation = server.take_actions().into_iter().find_map(|action| match action {
            Action::Follow { generation } => Some(generation),
            _ => None,
        });
        let generation = generation.ok_or(LinkFault::Stale)?;
        let mut magic = [0; 9];
        snapshot.read_exact(&mut magic).map_err(|error| RdbError::Io(error.to_string()))?;
        let mut loaded = rdb::load(magic.chain(snapshot), server.link_seed(), None)?;
        // The libraries are loaded by commands, so that one which fails can be skipped too.
        let mut libraries = Vec::new();
        for code in std::mem::take(&mut loaded.functions) {
            encode::command(&mut libraries, &[&b"FUNCTION"[..], b"LOAD", &code]);
        }
        let replid = ReplId::random(&mut Rng::with_seed(seed));
        server.link_install_snapshot(now(unix_ms), generation, loaded, replid, 0)?;
        let (skipped, is_valkey) = (SkippedCommands::default(), magic.starts_with(b"VALKEY"));
        let is_before_redis_7 = magic.starts_with(b"REDIS000");
        let mut replay = Replay {
            server,
            generation,
            pending: Vec::new(),
            on_failure,
            skipped,
            is_valkey,
            is_before_redis_7,
        };
        replay.apply(&libraries, unix_ms).map(|()| replay)
    }

    /// Whether the snapshot has an RDB version below 10, so that its server cannot load what a restore writes.
    pub(crate) fn is_before_redis_7(&self) -> bool {
        self.is_before_redis_7
    }

    pub(crate) fn skipped(&self) -> &SkippedCommands {
        &self.skipped
    }

    /// Applies the next bytes of the stream, which the master wrote at about `unix_ms`. A command or transaction takes
    /// effect only once it is complete.
    pub(crate) fn apply(&mut self, mut bytes: &[u8], unix_ms: u64) -> Result<(), ReplayError> {
        while !bytes.is_empty() {
            // An open transaction is parsed again each time. Doubling keeps the total cost linear.
            let (chunk, rest) = bytes.split_at(bytes.len().min(CHUNK_BYTES.max(self.pending.len())));
            self.pending.extend_from_slice(chunk);
            let mut failed = Vec::new();
            let applied =
                self.server.apply_stream(now(unix_ms), self.generation, &self.pending, Some(&mut failed))?;
            for description in failed.iter().map(describe) {
                match self.on_failure {
                    OnFailure::Stop => return Err(ReplayError::Command(description)),
                    OnFailure::Skip => self.skipped.add(description, unix_ms),
                }
            }
            self.pending.drain(..applied.consumed);
            self.server.cancel_verification();
            // This frees the deleted values.
            drop(self.server.take_actions());
            bytes = rest;
        }
        Ok(())
    }

    /// Returns what a client could read at `unix_ms`.
    pub(crate) fn finish(mut self, unix_ms: u64) -> ShardData {
        let (mut keyspace, functions) = self.server.take_data();
        while !keyspace.expire_some_fields(unix_ms, usize::MAX / 2).0.is_empty() {}
        ShardData { keyspace, functions, unix_ms, is_valkey: self.is_valkey }
    }
}

pub(crate) struct ShardData {
    keyspace: Keyspace,
    functions: Vec<Vec<u8>>,
    unix_ms: u64,
    is_valkey: bool,
}

impl ShardData {
    pub(crate) fn format_needs(&mut self) -> FormatNeeds {
        self.keyspace.format_needs()
    }

    /// Writes the RDB as an export does, and discards it.
    pub(crate) fn check_export(mut self) -> io::Result<()> {
        let merged = MergedRdb::new(self.dialect(FormatNeeds::default()), None, self.unix_ms);
        merged.add(self, None, &mut io::sink())?.finish(&mut io::sink()).map(drop)
    }

    /// The oldest RDB version that holds this data and `others`, and that the archived servers can load.
    pub(crate) fn dialect(&mut self, others: FormatNeeds) -> Dialect {
        let needs = self.format_needs() | others;
        match self.is_valkey && !needs.is_none() && Dialect::Valkey80.holds(needs) {
            true => Dialect::Valkey80,
            false => Dialect::oldest_for(needs),
        }
    }
}

/// Writes the selected keys of several shards as one RDB.
pub(crate) struct MergedRdb {
    writer: RdbWriter,
    pattern: Option<Vec<u8>>,
    /// The code of each library, by name.
    libraries: BTreeMap<String, Vec<u8>>,
    conflicting_libraries: BTreeSet<String>,
    keys: u64,
    /// The slots and the time of the shard that is being written.
    slots: Option<SlotSet>,
    unix_ms: u64,
}

impl MergedRdb {
    pub(crate) fn new(dialect: Dialect, pattern: Option<Vec<u8>>, unix_ms: u64) -> Self {
        let options = RdbWriteOptions::default();
        let writer = RdbWriter::with_dialect(dialect, options, None, unix_ms / 1000);
        MergedRdb {
            writer,
            pattern,
            libraries: BTreeMap::new(),
            conflicting_libraries: BTreeSet::new(),
            keys: 0,
            slots: None,
            unix_ms,
        }
    }

    /// Call it before the first shard is added.
    pub(crate) fn with_shared(mut self, record: &SharedRecord) -> Self {
        self.writer = self.writer.with_aux(SHARED_FIELD, &record.encode());
        self
    }

    /// Adds the keys of `slots`, or all keys. The first shard that has a function library provides it.
    pub(crate) fn add(
        mut self,
        data: ShardData,
        slots: Option<SlotSet>,
        out: &mut dyn Write,
    ) -> io::Result<Self> {
        let ShardData { mut keyspace, mut functions, unix_ms, .. } = data;
        functions.retain(|code| self.add_library(code));
        self.writer = self.writer.with_functions(functions.iter().map(Vec::as_slice));
        (self.slots, self.unix_ms) = (slots, unix_ms);
        let interrupted = || io::Error::other("the scan of the replayed data was interrupted");
        keyspace.begin_snapshot(Box::new(self));
        while !keyspace.step_snapshot(SliceSize { entries: usize::MAX, bytes: PART_BYTES }) {
            let sink: &mut dyn Any = keyspace.snapshot_sink().ok_or_else(interrupted)?;
            out.write_all(&sink.downcast_mut::<Self>().ok_or_else(interrupted)?.writer.drain())?;
        }
        let sink: Box<dyn Any> = keyspace.take_snapshot_sink().ok_or_else(interrupted)?;
        sink.downcast().map(|merged| *merged).map_err(|_| interrupted())
    }

    /// Returns whether this is the first library of its name.
    fn add_library(&mut self, code: &[u8]) -> bool {
        let Ok((name, _)) = metadata::parse(code) else { return true };
        let Some(first) = self.libraries.get(&name) else {
            self.libraries.insert(name, code.to_vec());
            return true;
        };
        if first != code {
            self.conflicting_libraries.insert(name);
        }
        false
    }

    /// With a pattern, only keys are wanted.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let names = self.conflicting_libraries.iter().filter(|_| self.pattern.is_none());
        Vec::from_iter(names.map(|name| {
            format!("the function library '{name}' differs between the shards; the first one is used")
        }))
    }

    /// Returns the number of keys.
    pub(crate) fn finish(self, out: &mut dyn Write) -> io::Result<u64> {
        out.write_all(&self.writer.finish())?;
        Ok(self.keys)
    }
}

impl SnapshotSink for MergedRdb {
    fn entry(
        &mut self,
        db: usize,
        key: &[u8],
        value: &mut Value,
        expire_at_ms: Option<u64>,
        _: Option<KeyUsage>,
    ) {
        if expire_at_ms.is_none_or(|at_ms| at_ms >= self.unix_ms)
            && self.slots.as_ref().is_none_or(|slots| slots.contains(key_slot(key)))
            && self.pattern.as_ref().is_none_or(|pattern| glob::matches(pattern, key))
        {
            self.keys += 1;
            self.writer.entry(db, key, value, expire_at_ms, None);
        }
    }

    fn is_behind(&self) -> bool {
        self.writer.is_behind()
    }

    fn catch_up(&mut self) {
        self.writer.catch_up();
    }

    fn held_bytes(&self) -> usize {
        self.writer.held_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIBRARY: &str = "#!lua name=good\nredis.register_function('f', function() end)";

    fn start(libraries: &[&str], on_failure: OnFailure) -> Result<Replay, ReplayError> {
        let writer = RdbWriter::new(RdbWriteOptions::default(), None, 0);
        let snapshot = writer.with_functions(libraries.iter().map(|code| code.as_bytes())).finish();
        Replay::from_snapshot(&snapshot[..], false, on_failure, 1, 0)
    }

    fn replay_of(lines: &[&str], on_failure: OnFailure, unix_ms: u64) -> Result<Replay, ReplayError> {
        let mut replay = start(&[], on_failure)?;
        let mut stream = Vec::new();
        lines.iter().for_each(|line| encode::command(&mut stream, &Vec::from_iter(line.split(' '))));
        stream.chunks(7).try_for_each(|chunk| replay.apply(chunk, unix_ms)).map(|()| replay)
    }

    /// The keys at `unix_ms`, after a replay of these commands at that time.
    fn keys_after(lines: &[&str], unix_ms: u64) -> Vec<String> {
        keys_of(replay_of(lines, OnFailure::Stop, unix_ms).unwrap(), unix_ms)
    }

    fn keys_of(replay: Replay, unix_ms: u64) -> Vec<String> {
        let mut file = Vec::new();
        let merged = MergedRdb::new(Dialect::Redis14, None, unix_ms);
        merged.add(replay.finish(unix_ms), None, &mut file).unwrap().finish(&mut file).unwrap();
        let keyspace = rdb::load(&file[..], 1, None).unwrap().keyspace;
        let keys = keyspace.iter(0).map(|entry| String::from_utf8_lossy(entry.key()).into_owned());
        Vec::from_iter(BTreeSet::from_iter(keys))
    }

    #[test]
    fn keys_expire_only_at_the_end_of_the_replay() {
        let lines = [
            "SET extended 1 PXAT 1000",
            "PEXPIREAT extended 9000",
            "SET expired 1 PXAT 1000",
            "INCR expired",
            "HSET fields f 1",
            "HPEXPIREAT fields 1000 FIELDS 1 f",
        ];
        assert_eq!(keys_after(&lines, 500), ["expired", "extended", "fields"]);
        assert_eq!(keys_after(&lines, 5000), ["extended"]);
    }

    #[test]
    fn hsetnx_replaces_a_field_that_had_expired_on_the_master() {
        let lines = ["HSETEX a PXAT 1000 FIELDS 1 f old", "COPY a b", "HDEL a f", "HSETNX b f new"];
        assert_eq!(keys_after(&lines, 5000), ["b"]);
    }

    #[test]
    fn the_export_check_fails_if_another_scan_is_open() {
        let data =
            || ShardData { keyspace: Keyspace::new(0), functions: Vec::new(), unix_ms: 1, is_valkey: false };
        assert!(data().check_export().is_ok());
        let mut scanned = data();
        scanned.keyspace.begin_snapshot(Box::new(crate::data::commands::rebuild::CommandSink::new()));
        assert!(scanned.check_export().is_err());
    }

    #[test]
    fn a_failed_command_stops_the_replay_unless_it_is_skipped_and_reported() {
        for (line, description) in [
            ("LPUSH a secret", "LPUSH on 'a' in database 0 (WRONGTYPE)"),
            ("set x secret NEWER", "SET on 'x' in database 0 (ERR syntax error)"),
            ("RENAME x y", "RENAME on 'x', 'y' in database 0 (ERR no such key)"),
            ("INCR a secret", "INCR on 'a' in database 0 (wrong number of arguments)"),
            ("NEWER x secret", "NEWER on 'x' in database 0 (not supported)"),
        ] {
            let lines = ["SET a 1", line, "MULTI", "SETNX b 1", line, "SETNX c 1", "EXEC", "SET d 1"];
            let error = replay_of(&lines, OnFailure::Stop, 1).err().unwrap().to_string();
            assert!(error.starts_with(description) && error.contains("--skip-failed-commands"), "{error}");
            let replay = replay_of(&lines, OnFailure::Skip, 1).unwrap();
            let warnings = replay.skipped().warnings("g");
            assert_eq!(warnings.len(), 2, "{warnings:?}");
            assert_eq!(
                warnings[0],
                format!("skipped {description} 2 times, first after 1970-01-01T00:00:00.001Z")
            );
            assert_eq!(keys_of(replay, 1), ["a", "b", "c", "d"]);
        }
    }

    #[test]
    fn a_command_that_others_depend_on_is_never_skipped() {
        for line in ["SELECT 70000", "SWAPDB 0 70000", "MULTI NEWER"] {
            let result = replay_of(&[line, "SET a 1", "EXEC"], OnFailure::Skip, 1);
            assert!(matches!(result, Err(ReplayError::Stream(_))), "{line}");
        }
    }

    #[test]
    fn a_library_of_the_snapshot_that_does_not_load_can_be_skipped() {
        let libraries = ["#!lua name=bad\nlocal is_new = server.NEWER > 1", LIBRARY];
        assert!(matches!(start(&libraries, OnFailure::Stop), Err(ReplayError::Command(_))));
        let replay = start(&libraries, OnFailure::Skip).unwrap();
        assert!(replay.skipped().warnings("g")[0].starts_with("skipped FUNCTION LOAD of the library 'bad'"));
        assert_eq!(replay.finish(1).functions, [LIBRARY.as_bytes()]);
    }

    #[test]
    fn a_library_that_differs_between_shards_causes_a_warning() {
        let mut merged = MergedRdb::new(Dialect::Redis14, None, 1);
        for (suffix, warnings) in [("", 0), ("", 0), (" -- newer", 1)] {
            let data = start(&[&format!("{LIBRARY}{suffix}")], OnFailure::Stop).unwrap().finish(1);
            merged = merged.add(data, None, &mut io::sink()).unwrap();
            assert_eq!(merged.warnings().len(), warnings);
        }
    }

    #[test]
    fn an_open_transaction_has_no_effect() {
        assert_eq!(keys_after(&["MULTI", "SET a 1", "EXEC", "MULTI", "SET b 1", "DEL a"], 1), ["a"]);
    }
}
