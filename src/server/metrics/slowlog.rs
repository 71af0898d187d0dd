//! SLOWLOG: records requests that exceed a time limit. Arguments are truncated and passwords are never
//! stored.

use crate::commands::CommandError;
use crate::config::server::directives;
use crate::resp::Writer;
use crate::resp::command::prelude::*;
use crate::server::Server;
use crate::server::ServerRow;
use crate::session::Session;
use crate::stdx::number::parse_i64;
use crate::stdx::time::{Duration, Now, Wall};
use std::collections::VecDeque;

const ARGS_MAX: usize = 32;
const ARG_BYTES_MAX: usize = 128;

#[derive(Debug, Default)]
pub struct Slowlog {
    /// Newest first.
    pub entries: VecDeque<Entry>,
    next_id: i64,
}

#[derive(Debug)]
pub struct Entry {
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
    match argv[0].to_ascii_lowercase().as_slice() {
        b"auth" => (1..argv.len()).collect(),
        b"hello" => args_after(2, "auth", 2),
        b"acl" if is(1, "setuser") => (2..argv.len()).collect(),
        b"config" if is(1, "set") => {
            let names = (2..argv.len()).step_by(2);
            let secret = names.filter(|&at| directives::is_secret(argv[at]));
            secret.map(|at| at + 1).collect()
        }
        b"migrate" => [args_after(6, "auth", 1), args_after(6, "auth2", 2)].concat(),
        _ => Vec::new(),
    }
}

impl Slowlog {
    pub fn add(&mut self, at: Wall, session: &Session, took: Duration, argv: &[&[u8]], len_max: usize) {
        let hidden = secrets(argv);
        let mut words: Vec<Vec<u8>> = Vec::new();
        for (index, word) in argv.iter().enumerate() {
            if index == ARGS_MAX - 1 && argv.len() > ARGS_MAX {
                words.push(format!("... ({} more arguments)", argv.len() - index).into_bytes());
                break;
            }
            words.push(match word.len() {
                _ if hidden.contains(&index) => b"(redacted)".to_vec(),
                len if len > ARG_BYTES_MAX => {
                    let mut cut = word[..ARG_BYTES_MAX].to_vec();
                    cut.extend(format!("... ({} more bytes)", len - ARG_BYTES_MAX).into_bytes());
                    cut
                }
                _ => word.to_vec(),
            });
        }
        let (peer, name) = (session.peer_text(), session.name.clone());
        self.entries.push_front(Entry { id: self.next_id, at, took, words, peer, name });
        self.next_id += 1;
        self.entries.truncate(len_max);
    }
}

fn slowlog(
    s: &mut Server,
    _: &mut Session,
    _: Now,
    argv: &[&[u8]],
    out: &mut Writer<'_>,
) -> Result<(), CommandError> {
    match argv[1].to_ascii_lowercase().as_slice() {
        b"get" if argv.len() <= 3 => {
            let count = match argv.get(2) {
                None => 10,
                Some(arg) => match parse_i64(arg) {
                    Some(-1) => usize::MAX,
                    Some(count) if count >= 0 => count as usize,
                    _ => return Err("ERR count should be greater than or equal to -1".into()),
                },
            };
            let entries: Vec<_> = s.admin.slowlog.entries.iter().take(count).collect();
            out.array(entries.len());
            for entry in entries {
                out.array(6);
                out.integer(entry.id);
                out.integer((entry.at.as_millis() / 1000) as i64);
                out.integer(entry.took.as_micros() as i64);
                out.array(entry.words.len());
                entry.words.iter().for_each(|arg| out.bulk(arg));
                out.bulk(entry.peer.as_bytes());
                out.bulk(entry.name.as_bytes());
            }
        }
        b"len" => out.integer(s.admin.slowlog.entries.len() as i64),
        b"reset" => {
            s.admin.slowlog.entries.clear();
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
pub(crate) const ROWS: &[ServerRow] = &[
    Command::new("slowlog", AtLeast(2), ADMIN | LOADING | STALE, "Reads or resets the slow log.")
        .docs(DocGroup::Server, "2.2.12", "Depends on the subcommand.")
        .subcommands(SUBCOMMANDS).run(slowlog),
];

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
