//! SLOWLOG, and the log type that COMMANDLOG shares. Arguments are truncated and passwords are never stored.

use super::Metrics;
use crate::base::config::server::commandlog::EntryLimits;
use crate::base::config::server::directives;
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::base::session::Session;
use crate::base::stdx::number::parse_i64;
use crate::base::stdx::time::{Duration, Wall};
use crate::data::commands::CommandError;
use std::collections::VecDeque;

#[derive(Debug, Default)]
pub(crate) struct Slowlog {
    /// Newest first.
    pub entries: VecDeque<Entry>,
    /// In the logs of large requests and replies, the size reported instead of the duration for the entry at
    /// the same index. It is kept here because a new field in `Entry` would break struct literals.
    sizes: VecDeque<usize>,
    next_id: i64,
}

#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub id: i64,
    pub at: Wall,
    pub took: Duration,
    pub words: Vec<Vec<u8>>,
    pub peer: String,
    pub name: String,
}

/// Indexes of the arguments to redact: passwords and ACL user definitions.
fn secrets(argv: &[&[u8]]) -> Vec<usize> {
    let is = |at: usize, name: &str| argv.get(at).is_some_and(|w| w.eq_ignore_ascii_case(name.as_bytes()));
    let args_after = |from: usize, word: &str, count: usize| {
        let found = (from..argv.len()).find(|&at| is(at, word));
        found.map_or(Vec::new(), |at| (at + 1..=at + count).collect())
    };
    match () {
        () if is(0, "auth") => (1..argv.len()).collect(),
        () if is(0, "hello") => args_after(2, "auth", 2),
        () if is(0, "acl") && is(1, "setuser") => (2..argv.len()).collect(),
        () if is(0, "vedette") && (is(1, "setshared") || is(1, "checkusers")) => vec![3],
        () if is(0, "config") && is(1, "set") => {
            let names = (2..argv.len()).step_by(2);
            let secret = names.filter(|&at| directives::is_secret(argv[at]));
            secret.map(|at| at + 1).collect()
        }
        () if is(0, "migrate") => [args_after(6, "auth", 1), args_after(6, "auth2", 2)].concat(),
        () => Vec::new(),
    }
}

/// The arguments as an entry stores them: truncated, and with secrets redacted.
pub(super) fn shortened(argv: &[&[u8]], limits: EntryLimits) -> Vec<Vec<u8>> {
    let hidden = secrets(argv);
    let shown = if argv.len() > limits.args_max { limits.args_max - 1 } else { argv.len() };
    let shorten = |(index, word): (usize, &&[u8])| match word.split_at_checked(limits.arg_bytes_max) {
        _ if hidden.contains(&index) => b"(redacted)".to_vec(),
        Some((start, rest @ [_, ..])) => {
            [start, format!("... ({} more bytes)", rest.len()).as_bytes()].concat()
        }
        _ => word.to_vec(),
    };
    let mut words: Vec<Vec<u8>> = argv[..shown].iter().enumerate().map(shorten).collect();
    if shown < argv.len() {
        words.push(format!("... ({} more arguments)", argv.len() - shown).into_bytes());
    }
    words
}

impl Entry {
    /// The log assigns the ID.
    pub(super) fn new(at: Wall, session: &Session, took: Duration, words: Vec<Vec<u8>>) -> Self {
        Entry { id: 0, at, took, words, peer: session.peer_text(), name: session.name.clone() }
    }
}

impl Slowlog {
    pub(super) fn push(&mut self, entry: Entry, len_max: usize) {
        self.entries.push_front(Entry { id: self.next_id, ..entry });
        self.next_id += 1;
        self.entries.truncate(len_max);
    }

    pub(super) fn push_with_size(&mut self, entry: Entry, bytes: usize, len_max: usize) {
        self.push(entry, len_max);
        self.sizes.push_front(bytes);
        self.sizes.truncate(self.entries.len());
    }

    /// Writes the newest `count` entries.
    pub(super) fn write(&self, count: usize, out: &mut Writer<'_>) {
        out.array(self.entries.len().min(count));
        for (index, entry) in self.entries.iter().take(count).enumerate() {
            out.array(6);
            out.integer(entry.id);
            out.integer((entry.at.as_millis() / 1000) as i64);
            out.integer(self.sizes.get(index).map_or(entry.took.as_micros() as i64, |&bytes| bytes as i64));
            out.array(entry.words.len());
            entry.words.iter().for_each(|arg| out.bulk(arg));
            out.bulk(entry.peer.as_bytes());
            out.bulk(entry.name.as_bytes());
        }
    }
}

/// Parses the number of entries to return, where -1 means all.
pub(super) fn parse_count(arg: &[u8]) -> Result<usize, CommandError> {
    match parse_i64(arg) {
        Some(-1) => Ok(usize::MAX),
        Some(count) if count >= 0 => Ok(count as usize),
        _ => Err("ERR count should be greater than or equal to -1".into()),
    }
}

pub(crate) fn slowlog(
    metrics: &mut Metrics,
    argv: &[&[u8]],
    out: &mut Writer<'_>,
) -> Result<(), CommandError> {
    match argv[1].to_ascii_lowercase().as_slice() {
        b"get" if argv.len() <= 3 => {
            metrics.slowlog.write(argv.get(2).map_or(Ok(10), |arg| parse_count(arg))?, out);
        }
        b"len" => out.integer(metrics.slowlog.entries.len() as i64),
        b"reset" => {
            metrics.slowlog.entries.clear();
            out.ok();
        }
        b"help" => help::write(out, "slowlog", SUBCOMMANDS),
        // Redis uses this wording for SLOWLOG instead of the usual unknown-subcommand error.
        _ => {
            let name = String::from_utf8_lossy(argv[1]);
            return Err(CommandError::Text(format!(
                "ERR unknown subcommand or wrong number of arguments for '{name}'. Try SLOWLOG HELP."
            )));
        }
    }
    Ok(())
}

#[rustfmt::skip]
const SUBCOMMANDS: &[Command] = &[
    Command::new("slowlog|get", AtLeast(2), ADMIN | LOADING | STALE,
        "Returns the newest entries: 10 by default, or all for -1.")
        .docs(DocGroup::Server, "2.2.12", "O(N)").args("[count:int]")
        .tips("request_policy:all_nodes nondeterministic_output")
        .history(&[("4.0.0", "Address and name of the client.")]),
    Command::new("slowlog|help", Exactly(2), LOADING | STALE, "Lists the subcommands.")
        .docs(DocGroup::Server, "6.2.0", "O(1)"),
    Command::new("slowlog|len", Exactly(2), ADMIN | LOADING | STALE, "Counts the entries.")
        .docs(DocGroup::Server, "2.2.12", "O(1)")
        .tips("request_policy:all_nodes response_policy:agg_sum nondeterministic_output"),
    Command::new("slowlog|reset", Exactly(2), ADMIN | LOADING | STALE, "Deletes all entries.")
        .docs(DocGroup::Server, "2.2.12", "O(N)")
        .tips("request_policy:all_nodes response_policy:all_succeeded"),
];

#[rustfmt::skip]
pub(crate) const SLOWLOG: Command =
    Command::new("slowlog", AtLeast(2), ADMIN | LOADING | STALE, "Reads or resets the slow log.")
        .docs(DocGroup::Server, "2.2.12", "Depends on the subcommand.")
        .subcommands(SUBCOMMANDS);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_hidden_and_nothing_else() {
        for (line, hidden) in [
            ("AUTH name secret", vec![1, 2]),
            ("HELLO 3 AUTH name secret SETNAME me", vec![3, 4]),
            ("ACL SETUSER name on >secret", vec![2, 3, 4]),
            ("ACL GETUSER name", vec![]),
            ("CONFIG SET maxmemory 0 requirepass secret", vec![5]),
            ("CONFIG GET requirepass", vec![]),
            ("MIGRATE h 1 k 0 1 AUTH secret KEYS a", vec![7]),
            ("MIGRATE h 1 k 0 1 AUTH2 name secret", vec![7, 8]),
            ("GET auth", vec![]),
        ] {
            let argv: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            assert_eq!(secrets(&argv), hidden, "{line}");
        }
    }
}
