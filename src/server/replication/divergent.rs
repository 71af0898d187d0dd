//! Saves divergent writes. Before a former master is resynchronized, the writes it made after the fork point
//! go to a separate file, and their size is reported.
//!
//! A sentinel's order may name the fork point, also across several failovers. Otherwise the server asks its new master
//! before PSYNC, because the order may rest on an INFO from before the data was loaded.
//!
//! The file is requested before the full sync begins, and the daemon runs these actions in order.
//! Control commands (PING, GETACK) are not counted as writes. If the writes have left the backlog, the AOF or
//! an up-to-date snapshot is kept instead; otherwise they are reported as lost. This module does no file I/O.

use super::Replicator;
use crate::base::model::{Offset, ReplId};
use crate::base::resp::{Batch, Limits, Parser, encode};
use crate::base::stdx::time::Now;
pub(crate) use crate::server::common::master::Fork;
use crate::server::context::Context;
use crate::server::{Action, Level};

/// The source of the divergent writes to save.
#[derive(Debug)]
pub enum Content {
    /// Commands, as a client would send them.
    Commands(Vec<u8>),
    /// The snapshot on disk, which matches the data in memory.
    Snapshot,
    /// The append-only file, which matches the data in memory.
    Log,
}

/// Report on divergent writes, as shown in INFO.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diverged {
    pub fork: Fork,
    pub to: Offset,
    /// Number of write commands. `None` if a whole snapshot or AOF was kept.
    pub commands: Option<usize>,
    /// Size of the writes. For a snapshot or AOF, all stream bytes after the fork.
    pub bytes: u64,
    /// Empty if there was nothing to save or saving failed.
    pub file: String,
}

impl std::fmt::Display for Diverged {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Diverged { fork, to, bytes, file, .. } = self;
        let commands = self.commands.map_or_else(|| "?".to_owned(), |count| count.to_string());
        let Fork { history, offset } = fork;
        write!(f, "replid={history},from={offset},to={to},commands={commands},bytes={bytes},file={file}")
    }
}

/// Extracts and counts the writes in part of the stream. Returns `None` if it does not start at a command
/// boundary.
pub(super) fn writes(stream: &[u8]) -> Option<(Vec<u8>, usize)> {
    let mut batch = Batch::default();
    batch.fill(&mut Parser::default(), stream, &Limits::TRUSTED, usize::MAX).ok()?;
    let (mut kept, mut count) = (Vec::new(), 0);
    for index in 0..batch.len() {
        let argv = batch.argv(index, stream);
        let is = |name: &[u8]| argv.first().is_some_and(|word| word.eq_ignore_ascii_case(name));
        if [&b"ping"[..], b"replconf", b"publish", b"spublish"].into_iter().any(is) {
            continue;
        }
        count += usize::from(!is(b"select") && !is(b"multi") && !is(b"exec"));
        encode::command(&mut kept, &argv);
    }
    Some((kept, count))
}

fn file_name(fork: &Fork, to: Offset, extension: &str) -> String {
    let history: String = fork.history.as_str().chars().take(12).collect();
    format!("divergent-{history}-{}-{to}.{extension}", fork.offset)
}

impl Replicator {
    pub(crate) fn asks_for_fork(&self) -> bool {
        self.replica.asks_for_fork
    }

    pub(crate) fn set_asks_for_fork(&mut self, asks: bool) {
        self.replica.asks_for_fork = asks;
    }

    /// The offset up to which this master's data has the stream with that replication ID, if it knows the ID.
    pub(super) fn fork_offset(&self, replid: &[u8]) -> Option<Offset> {
        let stream = &self.stream;
        let previous = stream.replid2().map(|(id, up_to)| (id, *up_to));
        let mut known = [(stream.replid(), stream.offset())].into_iter().chain(previous);
        known.find(|(id, _)| self.is_master() && id.as_str().as_bytes() == replid).map(|(_, offset)| offset)
    }

    /// Takes the master's answer to `REPLCONF vedette-fork`.
    pub(crate) fn keep_writes_after(&mut self, cx: &mut Context, now: Now, offset: Offset, has_aof: bool) {
        if std::mem::take(&mut self.replica.asks_for_fork) && self.stream.offset() > offset {
            let fork = Fork { history: self.stream.replid().clone(), offset };
            self.keep_divergent(cx, &fork, has_aof);
            // The new link starts only once the file is on disk.
            self.reconnect_to_master(cx, now, "comparing the writes after the fork before the full sync");
        }
    }

    /// Saves the writes after `fork` to a file.
    pub(crate) fn keep_divergent(&mut self, cx: &mut Context, fork: &Fork, has_aof: bool) {
        let stream = &self.stream;
        let to = stream.offset();
        if *stream.replid() != fork.history || to <= fork.offset {
            return;
        }
        let tail = stream.backlog().and_then(|backlog| backlog.copy_after(fork.offset));
        let name = |extension| file_name(fork, to, extension);
        let mut report = Diverged {
            fork: fork.clone(),
            to,
            commands: Some(0),
            bytes: to - fork.offset,
            file: String::new(),
        };
        let content = match tail.as_deref().and_then(writes) {
            Some((_, 0)) => {
                report.bytes = 0;
                self.diverged = Some(report);
                return;
            }
            Some((kept, count)) => {
                report.commands = Some(count);
                report.bytes = kept.len() as u64;
                report.file = name("resp");
                Content::Commands(kept)
            }
            None if has_aof => {
                report.commands = None;
                report.file = name("aof");
                Content::Log
            }
            None if cx.metrics.stats.dirty == 0 => {
                report.commands = None;
                report.file = name("rdb");
                Content::Snapshot
            }
            None => {
                cx.log(
                    Level::Error,
                    format!(
                        "{} bytes that only this server has are in neither the backlog nor a snapshot and \
                         will be lost in the resync; a larger repl-backlog-size would have kept them",
                        report.bytes
                    ),
                );
                self.diverged = Some(report);
                return;
            }
        };
        cx.actions.push(Action::KeepDivergent { report, content });
    }

    /// Keeps the data files before a full sync from the given position replaces data that no sentinel has compared
    /// with the master's. That master may have lost its directory, and this server had no epoch to detect it.
    pub(super) fn keep_unsupervised_data(
        &mut self,
        cx: &mut Context,
        replid: &ReplId,
        offset: Offset,
        has_aof: bool,
    ) {
        let (history, to) = (self.stream.replid(), self.stream.offset());
        let is_behind = history == replid && to <= offset;
        let is_compared =
            self.diverged.as_ref().is_some_and(|kept| kept.fork.history == *history && !kept.file.is_empty());
        let is_at_risk = self.replica.follows_configured_master && cx.config.require_supervision;
        if !is_at_risk || is_behind || is_compared || cx.keyspace.is_empty() {
            return;
        }
        let (content, extension) = if has_aof { (Content::Log, "aof") } else { (Content::Snapshot, "rdb") };
        let fork = Fork { history: history.clone(), offset: 0 };
        let file = file_name(&fork, to, extension);
        let keys = cx.keyspace.total_len();
        cx.log(
            Level::Warning,
            format!(
                "a full sync replaces {keys} keys that the master may lack; keeping the saved data as {file}"
            ),
        );
        let report = Diverged { fork, to, commands: None, bytes: to, file };
        cx.actions.push(Action::KeepDivergent { report, content });
    }

    /// The file is on disk, or could not be written.
    pub(crate) fn divergent_kept(
        &mut self,
        cx: &mut Context,
        mut report: Diverged,
        result: Result<(), String>,
    ) {
        // Data without a replication offset has no known size.
        let size = if report.bytes > 0 { format!("{} bytes of ", report.bytes) } else { String::new() };
        match result {
            Ok(()) => cx.log(
                Level::Warning,
                format!("{size}writes that only this server has are kept in {}", report.file),
            ),
            Err(why) => {
                cx.log(Level::Error, format!("{size}writes that only this server has are lost: {why}"));
                report.file.clear();
            }
        }
        self.diverged = Some(report);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_commands_are_not_counted_as_writes() {
        let mut stream = Vec::new();
        encode::command(&mut stream, &["PING"]);
        encode::command(&mut stream, &["REPLCONF", "GETACK", "*"]);
        assert_eq!(writes(&stream).unwrap().1, 0);
        encode::command(&mut stream, &["PUBLISH", "__sentinel__:hello", "x"]);
        assert_eq!(writes(&stream).unwrap().1, 0, "sentinels publish hello messages on every master");
        encode::command(&mut stream, &["SELECT", "3"]);
        encode::command(&mut stream, &["SET", "a", "1"]);
        encode::command(&mut stream, &["REPLCONF", "GETACK", "*"]);
        encode::command(&mut stream, &["DEL", "b"]);
        let (kept, count) = writes(&stream).unwrap();
        assert_eq!(count, 2);
        let text = String::from_utf8(kept).unwrap();
        assert!(text.contains("SELECT") && text.contains("DEL") && !text.contains("GETACK"));
        assert!(writes(b"*1\r\n$-7\r\n").is_none());
    }
}
