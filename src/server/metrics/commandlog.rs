//! COMMANDLOG: reads and resets the slow log and the logs of large requests and large replies.

use super::Metrics;
use super::slowlog::{Slowlog, parse_count};
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::base::session::client::unknown_subcommand;
use crate::data::commands::CommandError;

type Done = Result<(), CommandError>;

fn log_named<'a>(metrics: &'a mut Metrics, name: &[u8]) -> Result<&'a mut Slowlog, CommandError> {
    match name.to_ascii_lowercase().as_slice() {
        b"slow" => Ok(&mut metrics.slowlog),
        b"large-request" => Ok(&mut metrics.large_requests),
        b"large-reply" => Ok(&mut metrics.large_replies),
        _ => Err("ERR type should be one of the following: slow, large-request, large-reply".into()),
    }
}

pub(crate) fn commandlog(metrics: &mut Metrics, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    match (argv[1].to_ascii_lowercase().as_slice(), &argv[2..]) {
        (b"get", [count, name]) => {
            let count = parse_count(count)?;
            log_named(metrics, name)?.write(count, out);
        }
        (b"len", [name]) => out.integer(log_named(metrics, name)?.entries.len() as i64),
        (b"reset", [name]) => {
            log_named(metrics, name)?.entries.clear();
            out.ok();
        }
        (b"help", []) => help::write(out, "commandlog", SUBCOMMANDS),
        _ => return Err(unknown_subcommand("commandlog", argv).into()),
    }
    Ok(())
}

#[rustfmt::skip]
const SUBCOMMANDS: &[Command] = &[
    Command::new("commandlog|get", Exactly(4), ADMIN | LOADING | STALE,
        "Returns the newest entries of a log, or all for -1.")
        .docs(DocGroup::Server, "8.1.0", "O(N)").args("count:int type(SLOW|LARGE-REQUEST|LARGE-REPLY)")
        .tips("request_policy:all_nodes nondeterministic_output"),
    Command::new("commandlog|help", Exactly(2), LOADING | STALE, "Lists the subcommands.")
        .docs(DocGroup::Server, "8.1.0", "O(1)"),
    Command::new("commandlog|len", Exactly(3), ADMIN | LOADING | STALE, "Counts the entries of a log.")
        .docs(DocGroup::Server, "8.1.0", "O(1)").args("type(SLOW|LARGE-REQUEST|LARGE-REPLY)")
        .tips("request_policy:all_nodes response_policy:agg_sum nondeterministic_output"),
    Command::new("commandlog|reset", Exactly(3), ADMIN | LOADING | STALE, "Deletes all entries of a log.")
        .docs(DocGroup::Server, "8.1.0", "O(N)").args("type(SLOW|LARGE-REQUEST|LARGE-REPLY)")
        .tips("request_policy:all_nodes response_policy:all_succeeded"),
];

#[rustfmt::skip]
pub(crate) const COMMANDLOG: Command =
    Command::new("commandlog", AtLeast(2), ADMIN | LOADING | STALE,
        "Reads or resets the logs of slow commands, large requests and large replies.")
        .docs(DocGroup::Server, "8.1.0", "Depends on the subcommand.")
        .subcommands(SUBCOMMANDS);
