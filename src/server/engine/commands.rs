//! Assembles the command table from the rows in the handlers' files.

use crate::base::resp::command::Command;
use crate::base::session;
use crate::data::commands;
use crate::data::commands::notify::Notify;
use crate::server::ServerRow;
use crate::server::common::table::{Run, Table};
use crate::server::metrics::{commandlog, latency_command, monitor, slowlog};

/// The rows of all server-level commands, in the order of the COMMAND reply.
static SERVER_ROWS: &[&[ServerRow]] = &[
    super::transaction::ROWS,
    super::blocking::ROWS,
    super::scripts::ROWS,
    super::scripts::FUNCTION_ROWS,
    super::moves::MIGRATE_ROWS,
    super::aof::REWRITE_ROWS,
    super::aof::WAIT_ROWS,
    super::admin::ROWS,
    super::cluster::ROWS,
    super::admin::UNSUPPORTED_ROWS,
    SLOWLOG_ROWS,
    COMMANDLOG_ROWS,
    LATENCY_ROWS,
    super::shutdown::ROWS,
    super::persistence::SNAPSHOT_ROWS,
    super::replication::ROWS,
    super::replication::FAILOVER_ROWS,
    super::supervision::ROWS,
    super::durability::ROWS,
    super::cluster::TRIM_ROWS,
];

pub(crate) const SLOWLOG_ROWS: &[ServerRow] =
    &[slowlog::SLOWLOG.run(|s, _, _, argv, out| slowlog::slowlog(&mut s.cx.metrics, argv, out))];
const COMMANDLOG_ROWS: &[ServerRow] =
    &[commandlog::COMMANDLOG.run(|s, _, _, argv, out| commandlog::commandlog(&mut s.cx.metrics, argv, out))];
pub(crate) const LATENCY_ROWS: &[ServerRow] = &[
    latency_command::LATENCY
        .run(|s, _, now, argv, out| latency_command::latency(&mut s.cx.recorder(), now, argv, out)),
    monitor::MONITOR.run(|s, session, _, _, out| {
        monitor::monitor(&mut s.cx.metrics, session, s.propagation.in_exec, out)
    }),
];

fn rows() -> impl Iterator<Item = (&'static Command, Run, Notify)> {
    let data = commands::rows().map(|row| {
        let blocking = super::blocking::OVERRIDES.iter().find(|(name, _)| *name == row.command.spec.name);
        let run = blocking.map_or(Run::Data(row.handler), |(_, handler)| Run::Server(*handler));
        (&row.command, run, row.notify)
    });
    let session =
        session::ROWS.iter().copied().flatten().map(|row| (&row.command, Run::Session(row.handler)));
    let server = SERVER_ROWS.iter().copied().flatten().map(|row| (&row.command, Run::Server(row.handler)));
    data.chain(session.chain(server).map(|(command, run)| (command, run, Notify::KeysModified)))
}

/// Every command of the data server.
pub(crate) fn all_commands() -> impl Iterator<Item = &'static Command> {
    rows().map(|(command, ..)| command)
}

impl Table {
    pub(crate) fn new() -> Self {
        Table::from_rows(rows())
    }
}

impl Default for Table {
    fn default() -> Self {
        Table::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::resp::command::arguments::{self, Argument};

    fn keys(line: &str) -> Vec<usize> {
        let argv: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let command =
            all_commands().find(|command| argv[0].eq_ignore_ascii_case(command.spec.name.as_bytes()));
        command.unwrap().key_positions(&argv).collect()
    }

    #[test]
    fn key_count_is_bounded_by_argument_count() {
        assert_eq!(keys("ZUNIONSTORE to 2 a b"), [1, 3, 4]);
        assert_eq!(keys("ZUNION +1x a b"), [2]);
        assert_eq!(keys("LMPOP 99999999999 a LEFT"), [2, 3]);
    }

    /// ACL key rules depend on this key position, and COMMAND GETKEYS must agree with Redis.
    #[test]
    fn only_memory_usage_has_a_key() {
        assert_eq!(keys("MEMORY Usage k SAMPLES 0"), [2]);
        assert!(keys("MEMORY DOCTOR").is_empty() && keys("MEMORY USAGE").is_empty());
    }

    #[test]
    fn store_destination_is_a_key() {
        assert_eq!(keys("SORT l BY store LIMIT 0 store store to"), [1, 8]);
        assert_eq!(keys("SORT l STORE a STORE b"), [1, 5]);
        assert_eq!(keys("GEORADIUS g 1 2 3 km STOREDIST to"), [1, 7]);
        assert_eq!(keys("GEORADIUSBYMEMBER g store 3 km COUNT 1"), [1]);
    }

    #[test]
    fn rows_are_consistent() {
        fn check(command: &Command, arguments: &[Argument]) {
            for argument in arguments {
                let has_spec =
                    argument.key_spec_index.is_none_or(|at| usize::from(at) < command.key_specs.len());
                assert!(has_spec && !argument.name.is_empty(), "{}: {argument:?}", command.spec.name);
                check(command, &argument.children);
            }
        }
        for container in all_commands() {
            let prefix = format!("{}|", container.spec.name);
            assert!(container.subcommands.iter().all(|row| row.spec.name.starts_with(&prefix)), "{prefix}");
            assert!(container.subcommands.is_sorted_by_key(|row| row.spec.name), "{prefix}");
            assert!(!container.spec.category.is_empty(), "{} needs docs", container.spec.name);
            for command in container.subcommands.iter().chain([container]) {
                check(command, &arguments::parse(command.docs.arguments));
            }
        }
    }
}
