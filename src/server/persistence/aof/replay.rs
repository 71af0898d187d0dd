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

use super::Aof;
use super::checksum::{Checksum, Verifier};
use super::records::{self, RecordReader};
use crate::base::model::ReplId;
use crate::base::resp::{Argv, Limits, Parser};
use crate::base::session::{Outbox, Session};
use crate::base::stdx::time::Now;
use crate::data::rdb::Position;
use crate::data::store::NoDatabase;
use crate::server::Level;
use crate::server::common::table::{CommandId, Entry, Run, Table};
use crate::server::context::Context;
use crate::server::replication::apply;
use crate::server::replication::foreign::{ClusterRecord, UnsupportedWrite, describe_unsupported_payload};
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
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

/// Gets the byte offset of a command, its arguments, and the bytes after it as far as they are known.
pub(crate) trait RunCommand:
    FnMut(&mut Replay, u64, &[&[u8]], &[u8]) -> Result<(), ReplayFault>
{
}

impl<F: FnMut(&mut Replay, u64, &[&[u8]], &[u8]) -> Result<(), ReplayFault>> RunCommand for F {}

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
    /// The file offsets of the batch that is being applied.
    batch: Range<u64>,
    replid: Option<ReplId>,
    /// Replication offset and database of the replayed data. `None` if commands followed the last `#P` line.
    offset_and_db: Option<(u64, usize)>,
    /// Its value before those commands.
    last_offset_and_db: Option<(u64, usize)>,
    pub commands: u64,
    /// A script excluded writes from the AOF being replayed.
    has_gaps: bool,
    failed: u64,
    verifier: Verifier,
    records: RecordReader,
    lacks_records: bool,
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
            batch: 0..0,
            replid: None,
            offset_and_db: None,
            last_offset_and_db: None,
            commands: 0,
            has_gaps: false,
            failed: 0,
            verifier: Verifier::default(),
            records: RecordReader::default(),
            lacks_records: false,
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
        self.batch = 0..0;
        self.multi = None;
    }

    /// Replication position of the data set, if the AOF records one after its last command.
    pub fn position(&self) -> Option<Position> {
        self.offset_and_db.and_then(|_| self.last_position())
    }

    /// The position after the last complete batch. A repair keeps that much.
    pub(crate) fn last_position(&self) -> Option<Position> {
        let (offset, stream_db) = self.offset_and_db.or(self.last_offset_and_db)?;
        let replid = self.replid.as_ref()?.to_string();
        Some(Position { replid, offset, stream_db })
    }

    /// Finishes the file after its last chunk.
    pub fn end_file(&mut self) -> End {
        let at = self.before + self.used as u64;
        match &self.multi {
            Some(multi) => End { valid_bytes: multi.at, is_torn: true },
            None => End { valid_bytes: at, is_torn: self.used < self.buffer.len() },
        }
    }

    /// Call after the last chunk of a file. A damaged length makes a command extend beyond the end of the file, as a
    /// truncation does, but then its batch is complete or other commands follow it.
    pub(crate) fn check_incomplete_command(&self) -> Result<(), ReplayFault> {
        let (rest, at) = (&self.buffer[self.used..], self.before + self.used as u64);
        if rest.starts_with(b"*") && (self.batch.contains(&at) || has_later_command(rest)) {
            let what = "a length exceeds the file, but other records follow".to_owned();
            return Err(ReplayFault::Damaged { at, what });
        }
        Ok(())
    }

    /// Whether the file ends inside a transaction or batch, which may have complete commands.
    pub(crate) fn ends_in_transaction_or_batch(&self) -> bool {
        self.multi.is_some() || self.buffer[self.used..].starts_with(b"#B:")
    }

    /// The length to which the file can be cut after a fault at byte `at`. A part of a batch would leave the data
    /// without a replication offset.
    pub(crate) fn intact_bytes(&self, at: u64) -> u64 {
        let batch_start = if self.batch.contains(&at) { self.batch.start } else { at };
        self.multi.as_ref().map_or(batch_start, |multi| multi.at.min(batch_start))
    }

    pub(crate) fn count_command(&mut self) {
        self.last_offset_and_db = self.offset_and_db.take().or(self.last_offset_and_db);
        self.commands += 1;
    }

    /// `start` and `end` are the file offsets of the line.
    fn annotation(&mut self, line: &[u8], start: u64, end: u64) {
        let text = std::str::from_utf8(line).unwrap_or_default();
        if text == "#G" {
            self.has_gaps = true;
            self.verifier.checksum.update(b"#G\r\n");
        } else if text.starts_with("#B:") {
            self.batch = start..end + batch_bytes(line) as u64;
            self.verifier.begin_batch(self.batch.end);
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
            self.batch = 0..0;
            // The releases that write no checksum also leave out the state records of their master.
            self.lacks_records |= !self.verifier.has_checksum();
            self.verifier.check_position(self.offset_and_db.map_or(0, |(offset, _)| offset), end);
        }
    }
}

/// The number of bytes that follow this annotation in the same batch. 0 for any other annotation.
fn batch_bytes(line: &[u8]) -> usize {
    let number = line.strip_prefix(b"#B:").and_then(|digits| std::str::from_utf8(digits).ok());
    number.and_then(|number| number.parse().ok()).unwrap_or(0)
}

/// Whether a line after the first starts a command. Only headers are compared, so that the time is linear.
fn has_later_command(bytes: &[u8]) -> bool {
    memchr::memmem::find_iter(bytes, b"\r\n*").any(|at| {
        let count = &bytes[at + 3..];
        let digits = count.iter().take_while(|byte| byte.is_ascii_digit()).count();
        digits > 0
            && matches!(count[digits..], [b'\r', b'\n', b'$', b'1'..=b'9', ..])
            && !is_argument(&bytes[..at], digits + 1)
    })
}

/// Whether `before` ends with the header of an argument of this length, as it does for the value `*3`.
fn is_argument(before: &[u8], length: usize) -> bool {
    before.ends_with(format!("\n${length}").as_bytes())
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

impl Aof {
    /// The checksum of the files so far, for [`Replay::feed`].
    pub(crate) fn checksum_mut(&mut self) -> &mut Checksum {
        &mut self.checksum
    }
}

impl Replay {
    /// Parses the next chunk of a file, and calls `run` with each command that must be applied and its byte offset.
    /// `checksum` is advanced to the point at which the file would be truncated if it ended here.
    pub(crate) fn feed(
        &mut self,
        chunk: &[u8],
        checksum: &mut Checksum,
        mut run: impl RunCommand,
    ) -> Result<(), ReplayFault> {
        self.before += self.used as u64;
        self.buffer.drain(..self.used);
        self.used = 0;
        self.buffer.extend_from_slice(chunk);
        let buffer = std::mem::take(&mut self.buffer);
        let mut parser = std::mem::take(&mut self.parser);
        if self.multi.is_none() {
            self.verifier.checksum = *checksum;
        }
        let result = self.parse(&mut parser, &buffer, checksum, &mut run);
        if self.multi.is_none() {
            *checksum = self.verifier.checksum;
        }
        self.parser = parser;
        self.buffer = buffer;
        result
    }

    /// Whether the content so far contradicts its checksums.
    pub(crate) fn is_modified(&self, is_supervised: bool) -> bool {
        self.verifier.is_modified(self.offset_and_db.is_some(), is_supervised)
    }

    /// Like `is_modified`, but later writes do not hide the difference. Only a rewrite does.
    pub(crate) fn has_wrong_checksum(&self) -> bool {
        self.verifier.had_wrong_checksum || self.is_modified(false)
    }

    /// Whether commands were replayed since the last call that may lack their state records.
    pub(crate) fn take_lacks_records(&mut self) -> bool {
        std::mem::take(&mut self.lacks_records)
    }

    pub(crate) fn session(&mut self) -> &mut Session {
        &mut self.session
    }

    /// Call after the last chunk of a file. A batch can be shorter than it declares without being torn: an
    /// operator may have deleted a command from it, such as an accidental FLUSHALL. Returns whether such a batch
    /// is next, in which case [`Replay::feed`] applies it.
    pub(crate) fn accept_edited_batch(&mut self) -> bool {
        let (rest, start) = (&self.buffer[self.used..], self.before + self.used as u64);
        match memchr::memchr(b'\n', rest) {
            Some(end) if rest.starts_with(b"#B:") && !is_torn_batch(rest) => self.used += end + 1,
            _ => return false,
        }
        self.batch = start..u64::MAX;
        self.verifier.begin_batch(u64::MAX);
        true
    }

    fn parse(
        &mut self,
        parser: &mut Parser,
        buffer: &[u8],
        checksum: &mut Checksum,
        run: &mut impl RunCommand,
    ) -> Result<(), ReplayFault> {
        while let Some(&first) = buffer.get(self.used) {
            let rest = &buffer[self.used..];
            let at = self.before + self.used as u64;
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
                            self.annotation(line, at, at + end as u64 + 1);
                            self.used += end + 1;
                            if let Some(part) = line.strip_prefix(records::PREFIX.as_bytes()) {
                                self.verifier.checksum.update(&rest[..=end]);
                                self.record_part(at, part, run)?;
                            }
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
                    self.used += used;
                    self.command(at, &argv, &rest[used..], run)?;
                    if self.multi.as_ref().is_some_and(|multi| multi.at == at) {
                        // The file is truncated here if EXEC is missing.
                        *checksum = self.verifier.checksum;
                    }
                    self.verifier.checksum.update(&rest[..used]);
                }
                _ => return Err(damaged("expected the start of a command")),
            }
        }
        Ok(())
    }

    /// A complete record takes the path of a command, so that it is part of its transaction.
    fn record_part(&mut self, at: u64, part: &[u8], run: &mut impl RunCommand) -> Result<(), ReplayFault> {
        let Some(record) = self.records.push(part) else { return Ok(()) };
        self.command(at, &[records::PREFIX.as_bytes(), &record], &[], run)
    }

    fn command(
        &mut self,
        at: u64,
        argv: &[&[u8]],
        following: &[u8],
        run: &mut impl RunCommand,
    ) -> Result<(), ReplayFault> {
        let is = |name: &[u8]| argv.len() == 1 && argv[0].eq_ignore_ascii_case(name);
        let damaged = |what: &str| ReplayFault::Damaged { at, what: what.to_owned() };
        match &mut self.multi {
            None if is(b"multi") => self.multi = Some(Multi { at, queue: Vec::new() }),
            None if is(b"exec") => return Err(damaged("EXEC without MULTI")),
            None => run(self, at, argv, following)?,
            Some(_) if is(b"multi") => return Err(damaged("MULTI inside MULTI")),
            Some(multi) if is(b"exec") => {
                for (at, command) in std::mem::take(&mut multi.queue) {
                    let argv: Argv<'_> = command.iter().map(|word| &**word).collect();
                    run(self, at, &argv, following)?;
                }
                self.multi = None;
            }
            Some(multi) => multi.queue.push((at, argv.iter().map(|&word| word.into()).collect())),
        }
        Ok(())
    }

    /// Checks the reply of a command that has run.
    pub(crate) fn check_reply(
        &mut self,
        cx: &mut Context,
        at: u64,
        argv: &[&[u8]],
        reply: &[u8],
    ) -> Result<(), ReplayFault> {
        if reply.first() == Some(&b'-') {
            let is_hidden = cx.config.stock.hides_user_data;
            let mut why = String::from_utf8_lossy(&reply[1..]).trim_end().to_owned();
            if let Some(without_key) = describe_unsupported_payload(&reply[1..]) {
                let why = if is_hidden { without_key.to_owned() } else { why };
                return Err(ReplayFault::UnsupportedPayload { at, name: name(argv), why });
            }
            if is_hidden {
                // The text after the error code may quote a key or an argument.
                why.truncate(why.find(' ').unwrap_or(why.len()));
            }
            let fault = ReplayFault::Failed { at, name: name(argv), why };
            if !self.has_gaps {
                return Err(fault);
            }
            self.failed += 1;
            if self.failed == 1 {
                cx.log(
                    Level::Warning,
                    format!(
                        "append-only file: {fault}; skipped because scripts excluded writes from this file \
                         (redis.set_repl)"
                    ),
                );
            }
        }
        self.count_command();
        Ok(())
    }
}

fn name(argv: &[&[u8]]) -> String {
    String::from_utf8_lossy(&argv[0][..argv[0].len().min(64)]).into_owned()
}

pub(crate) enum Resolved {
    Command(CommandId),
    Cluster(ClusterRecord),
    /// The second argument is an encoded state record.
    StateRecord,
}

fn find_command(table: &Table, is_hidden: bool, at: u64, argv: &[&[u8]]) -> Result<CommandId, ReplayFault> {
    table.find(argv[0]).ok_or_else(|| match UnsupportedWrite::parse(argv) {
        Some(write) if is_hidden => {
            let key = "(hidden by hide-user-data-from-log)".to_owned();
            ReplayFault::UnsupportedType { at, write: Box::new(UnsupportedWrite { key, ..write }) }
        }
        Some(write) => ReplayFault::UnsupportedType { at, write: write.into() },
        None => ReplayFault::Unknown { at, name: name(argv) },
    })
}

/// Looks up the command at byte `at`, and refuses one that no configuration can replay.
pub(crate) fn validate(
    table: &Table,
    is_hidden: bool,
    at: u64,
    argv: &[&[u8]],
) -> Result<Resolved, ReplayFault> {
    if argv.len() == 2 && argv[0] == records::PREFIX.as_bytes() {
        return Ok(Resolved::StateRecord);
    }
    let id = find_command(table, is_hidden, at, argv)?;
    let Entry { spec, run, .. } = table.entry(id);
    let (spec, run) = (*spec, *run);
    if !spec.arity.accepts(argv.len()) {
        return Err(ReplayFault::Failed {
            at,
            name: name(argv),
            why: "wrong number of arguments".to_owned(),
        });
    }
    let is_known = matches!(run, Run::Data(_)) || spec.name == "select" || apply::is_replayed(spec.name);
    if !is_known {
        if let Some(record) = ClusterRecord::parse(argv) {
            return Ok(Resolved::Cluster(record));
        }
        return Err(ReplayFault::Unknown { at, name: name(argv) });
    }
    Ok(Resolved::Command(id))
}

/// Like [`validate`], and also refuses a command for a database that this server lacks.
pub(crate) fn resolve(cx: &Context, at: u64, argv: &[&[u8]]) -> Result<Resolved, ReplayFault> {
    let resolved = validate(&cx.table, cx.config.stock.hides_user_data, at, argv)?;
    let Resolved::Command(id) = resolved else { return Ok(resolved) };
    apply::find_databases(&cx.keyspace, cx.table.entry(id).spec.name, argv)
        .map_err(|missing| ReplayFault::NoDatabase { at, name: name(argv), missing })?;
    Ok(Resolved::Command(id))
}
