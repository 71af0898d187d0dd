//! Loads the data set by replaying the AOF files in order. The caller reads the files and passes chunks of
//! any size.
//!
//! A truncated tail is distinguished from corruption in the middle. A transaction is applied completely or
//! not at all. An unknown or failing command aborts startup and reports its byte offset, because continuing
//! would lose data. Failures are tolerated only after a script excluded writes from the AOF. Memory use is
//! proportional to one command, transaction or batch.
//!
//! A batch (`#B`) is also applied completely or not at all. Its replication offset comes last, so a part of a
//! batch would leave a data set that the sentinels cannot compare with other copies after a power failure.

use super::checksum::Verifier;
use crate::model::ReplId;
use crate::rdb::Position;
use crate::resp::{Argv, Limits, Parser, Writer};
use crate::server::replication::foreign::{ClusterRecord, UnsupportedWrite, describe_unsupported_payload};
use crate::server::replication::{ModifiedFiles, apply};
use crate::server::shared::table::Run;
use crate::server::{Level, Server};
use crate::session::{Outbox, Session};
use crate::stdx::time::Now;
use crate::store::NoDatabase;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

/// Maximum length of a `#` annotation line, as in Redis.
const LINE_BYTES_MAX: usize = 1024;
const LIMITS: Limits = Limits { inline_bytes_max: 0, ..Limits::TRUSTED };

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplayFault {
    #[error("damaged at byte {at}: {what}")]
    Damaged { at: u64, what: String },
    #[error("unsupported command '{name}' at byte {at}: starting without it would silently lose data")]
    Unknown { at: u64, name: String },
    #[error("at byte {at} '{name}' failed: {why}")]
    Failed { at: u64, name: String, why: String },
    #[error("at byte {at} '{name}' failed: {missing}")]
    NoDatabase { at: u64, name: String, missing: NoDatabase },
    #[error(
        "at byte {at} '{}' writes {} at key '{}', a type that this server does not support; delete the key at \
         the source and run BGREWRITEAOF there",
        .write.command,
        .write.what,
        .write.key
    )]
    UnsupportedType { at: u64, write: Box<UnsupportedWrite> },
    #[error("at byte {at} '{name}' cannot be applied: {why}")]
    UnsupportedPayload { at: u64, name: String, why: String },
}

/// How a file ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct End {
    /// Length of the prefix that is valid and was applied.
    pub valid_bytes: u64,
    /// The file ends with an incomplete command, transaction or batch.
    pub is_torn: bool,
}

type Command = Vec<Box<[u8]>>;

#[derive(Debug)]
struct Multi {
    /// Byte offset of the MULTI.
    at: u64,
    queue: Vec<(u64, Command)>,
}

pub struct Replay {
    session: Session,
    parser: Parser,
    buffer: Vec<u8>,
    /// Bytes of `buffer` already consumed.
    used: usize,
    /// File offset of the start of `buffer`.
    before: u64,
    multi: Option<Multi>,
    replid: Option<ReplId>,
    /// Replication offset and database of the replayed data. `None` if commands followed the last `#P` line.
    offset_and_db: Option<(u64, usize)>,
    pub commands: u64,
    /// A script excluded writes from the AOF being replayed.
    has_gaps: bool,
    failed: u64,
    verifier: Verifier,
}

impl Replay {
    pub fn new(now: Now) -> Self {
        let dummy_address = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let mut session =
            Session::new(0, dummy_address, dummy_address, Arc::new(Outbox::default()), now.mono);
        session.authenticated = true;
        Replay {
            session,
            parser: Parser::default(),
            buffer: Vec::new(),
            used: 0,
            before: 0,
            multi: None,
            replid: None,
            offset_and_db: None,
            commands: 0,
            has_gaps: false,
            failed: 0,
            verifier: Verifier::default(),
        }
    }

    /// Sets the replication position of the loaded base file.
    pub fn base(&mut self, position: Option<&Position>) {
        self.replid = position.and_then(|position| ReplId::parse(&position.replid));
        self.offset_and_db = position.map(|position| (position.offset, position.stream_db));
    }

    /// Starts a new file. `skipped` is the length of its RDB preamble, which was loaded separately.
    pub fn begin_file(&mut self, skipped: u64) {
        self.session.db = 0;
        self.parser = Parser::default();
        self.buffer.clear();
        self.used = 0;
        self.before = skipped;
        self.multi = None;
    }

    /// Replication position of the data set, if the AOF records one after its last command.
    pub fn position(&self) -> Option<Position> {
        let (offset, stream_db) = self.offset_and_db?;
        let replid = self.replid.as_ref()?.to_string();
        Some(Position { replid, offset, stream_db })
    }

    /// Finishes the file after its last chunk.
    pub fn end_file(&mut self) -> End {
        let at = self.before + self.used as u64;
        match self.multi.take() {
            Some(multi) => End { valid_bytes: multi.at, is_torn: true },
            None => End { valid_bytes: at, is_torn: self.used < self.buffer.len() },
        }
    }

    /// `end` is the file offset after the line.
    fn annotation(&mut self, line: &[u8], end: u64) {
        let text = std::str::from_utf8(line).unwrap_or_default();
        if text == "#G" {
            self.has_gaps = true;
            self.verifier.checksum.update(b"#G\r\n");
        } else if text.starts_with("#B:") {
            self.verifier.begin_batch(end + batch_bytes(line) as u64);
        } else if let Some(hex) = text.strip_prefix("#C:") {
            self.verifier.state(hex);
        } else if let Some(hex) = text.strip_prefix("#S:") {
            let loaded = self.position();
            self.verifier.restart(hex, loaded.as_ref());
        } else if let Some(id) = text.strip_prefix("#H:") {
            self.replid = ReplId::parse(id);
        } else if let Some(place) = text.strip_prefix("#P:").filter(|_| self.multi.is_none()) {
            // An offset inside a transaction would count commands that are dropped if EXEC is missing.
            let place = place.split_once(':');
            self.offset_and_db =
                place.and_then(|(offset, db)| Some((offset.parse().ok()?, db.parse().ok()?)));
            self.verifier.check_position(self.offset_and_db.map_or(0, |(offset, _)| offset), end);
        }
    }
}

/// The number of bytes that follow this annotation in the same batch. 0 for any other annotation.
fn batch_bytes(line: &[u8]) -> usize {
    let number = line.strip_prefix(b"#B:").and_then(|digits| std::str::from_utf8(digits).ok());
    number.and_then(|number| number.parse().ok()).unwrap_or(0)
}

/// Whether `bytes` are well-formed as far as they go, and end before the line that closes a batch.
fn is_torn_batch(mut bytes: &[u8]) -> bool {
    let mut parser = Parser::default();
    loop {
        let length = match bytes.first() {
            None => return true,
            Some(b'#') => match memchr::memchr(b'\n', bytes) {
                None => return true,
                Some(_) if bytes.starts_with(b"#P:") => return false,
                Some(end) => end + 1,
            },
            Some(b'*') => match parser.cut(bytes, &LIMITS) {
                Ok(None) => return true,
                Ok(Some(length)) => length,
                Err(_) => return false,
            },
            Some(_) => return false,
        };
        bytes = &bytes[length..];
    }
}

impl Server {
    /// Enters the loading state, in which nothing is propagated and no keys expire.
    pub fn replay_begins(&mut self) {
        self.persistence.loading = true;
    }

    pub fn replay_ends(&mut self, now: Now) {
        self.cx.metrics.stats.dirty = 0;
        self.persistence.snapshot.last_saved = now.wall;
    }

    /// Replays the next chunk of a file.
    pub fn replay(&mut self, replay: &mut Replay, now: Now, piece: &[u8]) -> Result<(), ReplayFault> {
        replay.before += replay.used as u64;
        replay.buffer.drain(..replay.used);
        replay.used = 0;
        replay.buffer.extend_from_slice(piece);
        let buffer = std::mem::take(&mut replay.buffer);
        let mut parser = std::mem::take(&mut replay.parser);
        if replay.multi.is_none() {
            replay.verifier.checksum = self.persistence.aof.checksum;
        }
        let result = self.replay_buffer(replay, &mut parser, now, &buffer);
        if replay.multi.is_none() {
            self.persistence.aof.checksum = replay.verifier.checksum;
        }
        let is_modified = replay.verifier.is_modified(replay.offset_and_db.is_some(), self.is_supervised());
        self.replication.modified_files = is_modified.then_some(ModifiedFiles::Loaded);
        replay.parser = parser;
        replay.buffer = buffer;
        result
    }

    /// Call after the last chunk of a file. A batch can be shorter than it declares without being torn: an
    /// operator may have deleted a command from it, such as an accidental FLUSHALL. Such a batch is applied.
    pub fn replay_edited_batches(&mut self, replay: &mut Replay, now: Now) -> Result<(), ReplayFault> {
        loop {
            let rest = &replay.buffer[replay.used..];
            match memchr::memchr(b'\n', rest) {
                Some(end) if rest.starts_with(b"#B:") && !is_torn_batch(rest) => replay.used += end + 1,
                _ => return Ok(()),
            }
            replay.verifier.begin_batch(u64::MAX);
            self.replay(replay, now, &[])?;
        }
    }

    fn replay_buffer(
        &mut self,
        replay: &mut Replay,
        parser: &mut Parser,
        now: Now,
        buffer: &[u8],
    ) -> Result<(), ReplayFault> {
        while let Some(&first) = buffer.get(replay.used) {
            let rest = &buffer[replay.used..];
            let at = replay.before + replay.used as u64;
            let damaged = |what: &str| ReplayFault::Damaged { at, what: what.to_owned() };
            match first {
                b'#' => {
                    let head = &rest[..rest.len().min(LINE_BYTES_MAX)];
                    match memchr::memchr(b'\n', head) {
                        Some(end) => {
                            let line = head[..end].trim_ascii_end();
                            if batch_bytes(line) > rest.len() - (end + 1) {
                                return Ok(());
                            }
                            replay.annotation(line, at + end as u64 + 1);
                            replay.used += end + 1;
                        }
                        None if head.len() == LINE_BYTES_MAX => {
                            return Err(damaged("unterminated annotation line"));
                        }
                        None => return Ok(()),
                    }
                }
                b'*' => {
                    let cut = parser.cut(rest, &LIMITS).map_err(|error| damaged(&error.to_string()))?;
                    let Some(used) = cut else { return Ok(()) };
                    let mut argv = Argv::new();
                    parser.words(rest, &mut argv);
                    if argv.is_empty() {
                        return Err(damaged("empty command"));
                    }
                    replay.used += used;
                    self.replay_command(replay, now, at, &argv)?;
                    if replay.multi.as_ref().is_some_and(|multi| multi.at == at) {
                        // The file is truncated here if EXEC is missing.
                        self.persistence.aof.checksum = replay.verifier.checksum;
                    }
                    replay.verifier.checksum.update(&rest[..used]);
                }
                _ => return Err(damaged("expected the start of a command")),
            }
        }
        Ok(())
    }

    fn replay_command(
        &mut self,
        replay: &mut Replay,
        now: Now,
        at: u64,
        argv: &[&[u8]],
    ) -> Result<(), ReplayFault> {
        let is = |name: &[u8]| argv.len() == 1 && argv[0].eq_ignore_ascii_case(name);
        let damaged = |what: &str| ReplayFault::Damaged { at, what: what.to_owned() };
        match &mut replay.multi {
            None if is(b"multi") => replay.multi = Some(Multi { at, queue: Vec::new() }),
            None if is(b"exec") => return Err(damaged("EXEC without MULTI")),
            None => self.replay_one(replay, now, at, argv)?,
            Some(_) if is(b"multi") => return Err(damaged("MULTI inside MULTI")),
            Some(multi) if is(b"exec") => {
                for (at, command) in std::mem::take(&mut multi.queue) {
                    let argv: Argv<'_> = command.iter().map(|word| &**word).collect();
                    self.replay_one(replay, now, at, &argv)?;
                }
                replay.multi = None;
            }
            Some(multi) => multi.queue.push((at, argv.iter().map(|&word| word.into()).collect())),
        }
        Ok(())
    }

    fn replay_one(
        &mut self,
        replay: &mut Replay,
        now: Now,
        at: u64,
        argv: &[&[u8]],
    ) -> Result<(), ReplayFault> {
        let name = || String::from_utf8_lossy(&argv[0][..argv[0].len().min(64)]).into_owned();
        let id = self.cx.table.find(argv[0]);
        let is_hidden = self.cx.config.stock.hides_user_data;
        let id = id.ok_or_else(|| match UnsupportedWrite::parse(argv) {
            Some(write) if is_hidden => {
                let key = "(hidden by hide-user-data-from-log)".to_owned();
                ReplayFault::UnsupportedType { at, write: Box::new(UnsupportedWrite { key, ..write }) }
            }
            Some(write) => ReplayFault::UnsupportedType { at, write: write.into() },
            None => ReplayFault::Unknown { at, name: name() },
        })?;
        let crate::server::shared::table::Entry { spec, run, .. } = self.cx.table.entry(id);
        let (spec, run) = (*spec, *run);
        let failed = |reason: &str| ReplayFault::Failed { at, name: name(), why: reason.to_owned() };
        if !spec.arity.accepts(argv.len()) {
            return Err(failed("wrong number of arguments"));
        }
        let is_known = matches!(run, Run::Data(_)) || spec.name == "select" || apply::is_replayed(spec.name);
        if !is_known {
            if let Some(record) = ClusterRecord::parse(argv) {
                self.apply_cluster_record(now, record);
                return Ok(());
            }
            return Err(ReplayFault::Unknown { at, name: name() });
        }
        apply::find_databases(&self.cx.keyspace, spec.name, argv)
            .map_err(|missing| ReplayFault::NoDatabase { at, name: name(), missing })?;
        let mut reply = Vec::new();
        let mut out = Writer::new(&mut reply, replay.session.protocol);
        self.call(now, &mut replay.session, id, argv, &mut out);
        if reply.first() == Some(&b'-') {
            let mut why = String::from_utf8_lossy(&reply[1..]).trim_end().to_owned();
            if let Some(without_key) = describe_unsupported_payload(&reply[1..]) {
                let why = if is_hidden { without_key.to_owned() } else { why };
                return Err(ReplayFault::UnsupportedPayload { at, name: name(), why });
            }
            if is_hidden {
                // The text after the error code may quote a key or an argument.
                why.truncate(why.find(' ').unwrap_or(why.len()));
            }
            let fault = failed(&why);
            if !replay.has_gaps {
                return Err(fault);
            }
            replay.failed += 1;
            if replay.failed == 1 {
                self.cx.log(
                    Level::Warning,
                    format!(
                        "append-only file: {fault}; skipped because scripts excluded writes from this file \
                         (redis.set_repl)"
                    ),
                );
            }
        }
        replay.offset_and_db = None;
        replay.commands += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::server::ServerConfig;
    use crate::resp::encode;
    use crate::stdx::time::Instant;
    use crate::stdx::time::Wall;

    fn now() -> Now {
        Now { mono: Instant::from_millis(1), wall: Wall(1_700_000_000_000) }
    }

    fn log(lines: &[&str]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for line in lines {
            match line.strip_prefix('#') {
                Some(_) => bytes.extend_from_slice(format!("{line}\r\n").as_bytes()),
                None => encode::command(&mut bytes, &line.split(' ').collect::<Vec<_>>()),
            }
        }
        bytes
    }

    fn run(bytes: &[u8], step: usize) -> (Server, Replay, Result<End, ReplayFault>) {
        let mut server = Server::new(ServerConfig::default(), 7, now());
        let mut replay = Replay::new(now());
        server.replay_begins();
        replay.begin_file(0);
        for piece in bytes.chunks(step.max(1)) {
            if let Err(fault) = server.replay(&mut replay, now(), piece) {
                return (server, replay, Err(fault));
            }
        }
        let end = server.replay_edited_batches(&mut replay, now()).map(|()| replay.end_file());
        (server, replay, end)
    }

    const SAMPLE_AOF: &[&str] = &[
        "#TS:1700000000",
        "SELECT 0",
        "SET a 1",
        "MULTI",
        "INCR a",
        "INCR a",
        "EXEC",
        "SET t x PXAT 1600000000000",
        "SELECT 3",
        "RPUSH list x y z",
        "#H:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa",
        "#P:512:3",
    ];

    #[test]
    fn truncated_aof_loads_valid_prefix_and_reports_its_length() {
        let bytes = log(SAMPLE_AOF);
        // End offsets of all complete commands and transactions.
        let mut whole = vec![0];
        for lines in 1..=SAMPLE_AOF.len() {
            let open = SAMPLE_AOF[..lines].contains(&"MULTI") && !SAMPLE_AOF[..lines].contains(&"EXEC");
            if !open {
                whole.push(log(&SAMPLE_AOF[..lines]).len());
            }
        }
        for cut in 0..=bytes.len() {
            let (server, _, end) = run(&bytes[..cut], 7);
            let last = *whole.iter().filter(|&&end| end <= cut).max().unwrap();
            let end = end.unwrap();
            assert_eq!(end, End { valid_bytes: last as u64, is_torn: last < cut }, "cut at {cut}");
            let (again, _, second) = run(&bytes[..last], 1);
            assert!(!second.unwrap().is_torn);
            assert_eq!(again.keyspace.total_len(), server.cx.keyspace.total_len());
        }
        let (server, replay, _) = run(&bytes, bytes.len());
        assert_eq!(server.cx.keyspace.total_len(), 3, "expired keys are kept during replay");
        let position = replay.position().unwrap();
        assert_eq!((position.offset, position.stream_db), (512, 3));
    }

    /// redis-server starts from such an AOF, so this server must too.
    #[test]
    fn commands_may_fail_after_a_gap_annotation() {
        let (server, replay, end) = run(&log(&["SET a 1", "#G", "RENAME nothing b", "SET c 1"]), 9);
        assert!(!end.unwrap().is_torn);
        assert_eq!((server.cx.keyspace.total_len(), replay.failed), (2, 1));
    }

    #[test]
    fn position_is_cleared_by_a_later_command() {
        let mut bytes = log(SAMPLE_AOF);
        bytes.extend(log(&["#TS:1700000001"]));
        assert!(run(&bytes, 100).1.position().is_some());
        bytes.extend(log(&["SET b 1"]));
        assert!(run(&bytes, 100).1.position().is_none());
    }

    fn batch(lines: &[&str]) -> Vec<u8> {
        let body = log(lines);
        [format!("#B:{}\r\n", body.len()).into_bytes(), body].concat()
    }

    #[test]
    fn torn_batch_is_dropped_and_the_previous_position_stays() {
        let first = batch(&["SET a 1", "#H:aaaa", "#P:100:0"]);
        let second = batch(&["SET b \r\n#P:1:0\r\n", "MULTI", "SET c 1", "EXEC", "#H:bbbb", "#P:200:0"]);
        let bytes = [first.clone(), second].concat();
        for cut in first.len()..=bytes.len() {
            let (server, replay, end) = run(&bytes[..cut], 7);
            let position = replay.position().unwrap_or_else(|| panic!("no position after a cut at {cut}"));
            let loaded = (server.cx.keyspace.total_len(), position.replid.as_str(), position.offset);
            let (expected, valid) =
                if cut == bytes.len() { ((3, "bbbb", 200), cut) } else { ((1, "aaaa", 100), first.len()) };
            assert_eq!(loaded, expected, "cut at {cut}");
            assert_eq!(end.unwrap(), End { valid_bytes: valid as u64, is_torn: valid < cut }, "cut at {cut}");
        }
    }

    #[test]
    fn batch_from_which_a_command_was_deleted_is_applied() {
        let bytes = log(&["#B:9000", "SET a 1", "#H:aaaa", "#P:100:0", "#B:9000", "SET b 1", "#P:200:0"]);
        let (server, _, end) = run(&bytes, 7);
        assert_eq!(end.unwrap(), End { valid_bytes: bytes.len() as u64, is_torn: false });
        assert_eq!(server.cx.keyspace.total_len(), 2);
        let damaged = [log(&["#B:9000", "SET a 1"]), b"\0\0".to_vec(), log(&["SET b 1"])].concat();
        assert!(matches!(run(&damaged, 7).2, Err(ReplayFault::Damaged { .. })));
    }

    #[test]
    fn position_inside_an_unfinished_transaction_is_ignored() {
        let bytes = log(&["SET a 1", "#H:aaaa", "#P:100:0", "MULTI", "SET b 1", "#P:200:0"]);
        assert_eq!(run(&bytes, 7).1.position().map(|position| position.offset), Some(100));
    }

    #[test]
    fn corruption_is_reported_with_its_byte_offset() {
        for (lines, text) in [
            (&["SET a 1", "FROBNICATE a"][..], "'FROBNICATE'"),
            (&["SET a 1", "LPUSH a x"], "WRONGTYPE"),
            (&["SET a"], "wrong number of arguments"),
            (&["EXEC"], "without MULTI"),
            (&["MULTI", "MULTI"], "inside MULTI"),
            (&["SELECT 99"], "'SELECT' failed: there is no database 99 here"),
            (&["SET a 1", "COPY a b REPLACE DB 16"], "`databases 17`"),
            (&["SHUTDOWN NOSAVE"], "'SHUTDOWN'"),
        ] {
            let error = run(&log(lines), 3).2.unwrap_err().to_string();
            assert!(error.contains(text) && error.contains("at byte"), "{error}");
        }
        let mut bytes = log(&["SET a 1"]);
        let at = bytes.len();
        bytes.extend_from_slice(b"\0\0\0\0");
        bytes.extend(log(&["SET b 1"]));
        let fault = run(&bytes, 5).2.unwrap_err();
        assert!(matches!(fault, ReplayFault::Damaged { at: found, .. } if found == at as u64), "{fault}");
    }
}
