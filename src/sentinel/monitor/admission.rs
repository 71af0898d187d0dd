//! The admission check of a stock server: whether its version and its settings are what the guarantees assume. Of these
//! settings, the bundled server honours only `replica-ignore-maxmemory`. `servers` establishes the identity of both.
//!
//! A server that fails the check stays in its group, because an unfit replica is better than none.
//! `tests/real_processes/modern/files/stock-settings.txt` says of every setting why it is checked here or not.

use super::info::InstanceInfo;
use super::instances::{Instance, Registry};
use crate::base::model::info::Info;
use crate::base::model::problems::ProblemKind;
use crate::base::model::{Address, RunId};
use crate::sentinel::ledger::Group;

const READ_ONLY: &str = "replica-read-only";
const IGNORE_MAXMEMORY: &str = "replica-ignore-maxmemory";
/// Read with CONFIG GET, in addition to the settings that are compared between the servers.
pub(super) const SETTINGS: [&str; 2] = [READ_ONLY, IGNORE_MAXMEMORY];

/// An assumption that a server does not meet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Violation {
    /// Before Redis 6.2, CLIENT PAUSE cannot hold only the writes.
    OldVersion,
    /// It refuses SLAVEOF.
    ClusterMode,
    /// As a replica it executes writes, so neither a demotion nor a freeze stops them.
    WritableReplica,
    /// As a replica it evicts keys, or drops writes, that it has acknowledged.
    ReplicaEvicts,
    /// It lacks a database in which the master has keys, and applies their writes to another one.
    TooFewDatabases,
    /// It has answered a command of its master with an error, and gone on.
    DroppedCommands,
}

/// How a violation is reported. The status and the forecast both read it.
pub(crate) struct Row {
    pub violation: Violation,
    pub kind: ProblemKind,
    pub guarantee: &'static str,
    pub problem: &'static str,
    pub remedy: &'static str,
    pub critical: bool,
}

pub(crate) const ROWS: &[Row] = &[
    Row {
        violation: Violation::OldVersion,
        kind: ProblemKind::StockVersion,
        guarantee: "P3",
        problem: "a Redis before 6.2 is not supported, and cannot pause its writes for a switchover or an agent",
        remedy: "Upgrade it",
        critical: false,
    },
    Row {
        violation: Violation::ClusterMode,
        kind: ProblemKind::StockStandalone,
        guarantee: "P6",
        problem: "a stock server with cluster-enabled yes takes no role from the sentinels",
        remedy: "Move its data to a server without cluster-enabled, or remove the group",
        critical: true,
    },
    Row {
        violation: Violation::WritableReplica,
        kind: ProblemKind::ReadOnlyReplicas,
        guarantee: "P3",
        problem: "with replica-read-only no, a demoted master acknowledges writes that are then lost",
        remedy: "Send the server CONFIG SET replica-read-only yes, and then CONFIG REWRITE",
        critical: true,
    },
    Row {
        violation: Violation::ReplicaEvicts,
        kind: ProblemKind::ReplicasKeepKeys,
        guarantee: "P2",
        problem: "with replica-ignore-maxmemory no, a replica at maxmemory drops writes that it has confirmed",
        remedy: "Send the server CONFIG SET replica-ignore-maxmemory yes, and then CONFIG REWRITE",
        critical: true,
    },
    Row {
        violation: Violation::TooFewDatabases,
        kind: ProblemKind::EnoughDatabases,
        guarantee: "P2",
        problem: "a replica lacks a database in which the master has keys",
        remedy: "Set databases in its file to the master's value, and restart it without its data files",
        critical: true,
    },
    Row {
        violation: Violation::DroppedCommands,
        kind: ProblemKind::ReplicasApplyWrites,
        guarantee: "P2",
        problem: "a replica has confirmed writes that it could not execute",
        remedy: "Find the commands in its log, give it the master's version, modules and command names, and restart it \
                 without its data files",
        critical: true,
    },
];

/// Watches a stock replica's count of failed commands from its master. The count outlasts a full sync, so only a rise
/// shows that the present data lacks a write.
#[derive(Clone, Debug, Default)]
pub(super) struct FailedCommands {
    /// The process, and its count when its data was last assumed to be complete.
    baseline: Option<(RunId, u64)>,
    has_risen: bool,
}

impl FailedCommands {
    pub(super) fn observe(&mut self, info: &Info<'_>, facts: &InstanceInfo) {
        let count = info.offset("unexpected_error_replies").filter(|_| !facts.is_master() && !facts.syncing);
        let Some((run_id, count)) = facts.run_id.as_ref().zip(count) else {
            *self = FailedCommands::default();
            return;
        };
        self.baseline.take_if(|(process, before)| process != run_id || count < *before);
        self.has_risen = count > self.baseline.get_or_insert_with(|| (run_id.clone(), count)).1;
    }
}

impl Violation {
    /// Whether a replica with this violation may lack writes that it has confirmed.
    pub(crate) fn loses_writes(self) -> bool {
        matches!(self, Violation::ReplicaEvicts | Violation::TooFewDatabases | Violation::DroppedCommands)
    }

    /// Whether the server at `address` is known to have this violation. Without the permission for CONFIG GET, only
    /// those that INFO shows are found.
    pub(crate) fn applies(self, group: &Group, registry: &Registry, address: &Address) -> bool {
        let Some(server) = registry.get(address) else { return false };
        let Some(info) = server.current_info() else { return false };
        match self {
            Violation::ReplicaEvicts => {
                setting(server, IGNORE_MAXMEMORY) == Some("no")
                    && setting(server, "maxmemory").is_some_and(|limit| limit != "0")
            }
            _ if info.is_vedette => false,
            Violation::OldVersion => info.is_too_old,
            Violation::ClusterMode => info.is_in_cluster_mode,
            Violation::WritableReplica => is_writable_as_replica(server) == Some(true),
            Violation::DroppedCommands => server.checks.failed_commands.has_risen,
            Violation::TooFewDatabases => {
                let master = registry.get(&group.master).and_then(Instance::current_info);
                let count = setting(server, "databases").and_then(|count| count.parse::<u64>().ok());
                master.zip(count).is_some_and(|(master, count)| master.highest_db >= count)
            }
        }
    }
}

/// `None` for a master whose settings cannot be read, because only the INFO of a replica has this one.
pub(crate) fn is_writable_as_replica(server: &Instance) -> Option<bool> {
    let shown = server.current_info().and_then(|info| info.is_writable_replica);
    shown.or_else(|| Some(setting(server, READ_ONLY)? == "no"))
}

fn setting<'a>(server: &'a Instance, name: &str) -> Option<&'a str> {
    server.configuration.settings.latest()?.get(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::stdx::time::Instant;

    #[test]
    fn only_a_rise_since_the_last_start_or_full_sync_is_a_dropped_command() {
        let mut failed = FailedCommands::default();
        for (run_id, is_syncing, count, expected) in [
            ("a", 0, 5, false),
            ("a", 0, 6, true),
            ("a", 0, 6, true),
            ("a", 1, 6, false),
            ("a", 0, 6, false),
            ("a", 0, 7, true),
            ("b", 0, 9, false),
            ("b", 0, 0, false),
            ("b", 0, 1, true),
        ] {
            let text = format!(
                "role:slave\nrun_id:{run_id}\nmaster_sync_in_progress:{is_syncing}\nunexpected_error_replies:{count}"
            );
            failed.observe(&Info::parse(&text), &InstanceInfo::read(&text, Instant::ZERO, 1).unwrap());
            assert_eq!(failed.has_risen, expected, "{text}");
        }
    }
}
