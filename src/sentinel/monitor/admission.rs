//! The admission check of a stock server: whether its version and its settings are what the guarantees assume. Of these
//! settings, the bundled server honours only `replica-ignore-maxmemory`. `servers` establishes the identity of both.
//!
//! A server that fails the check stays in its group, because an unfit replica is better than none.
//! `tests/real_processes/modern/files/stock-settings.txt` says of every setting why it is checked here or not.

use super::instances::{Instance, Registry};
use crate::base::model::Address;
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
}

impl Violation {
    /// Whether the server at `address` is known to have this violation. Without the permission for CONFIG GET, only
    /// those that INFO shows are found.
    pub(crate) fn applies(self, group: &Group, registry: &Registry, address: &Address) -> bool {
        let Some(server) = registry.get(address) else { return false };
        let Some(info) = server.current() else { return false };
        match self {
            Violation::ReplicaEvicts => {
                setting(server, IGNORE_MAXMEMORY) == Some("no")
                    && setting(server, "maxmemory").is_some_and(|limit| limit != "0")
            }
            _ if info.is_vedette => false,
            Violation::OldVersion => info.is_too_old,
            Violation::ClusterMode => info.is_in_cluster_mode,
            Violation::WritableReplica => is_writable_as_replica(server) == Some(true),
            Violation::TooFewDatabases => {
                let master = registry.get(&group.master).and_then(Instance::current);
                let count = setting(server, "databases").and_then(|count| count.parse::<u64>().ok());
                master.zip(count).is_some_and(|(master, count)| master.highest_db >= count)
            }
        }
    }
}

/// `None` for a master whose settings cannot be read, because only the INFO of a replica has this one.
pub(crate) fn is_writable_as_replica(server: &Instance) -> Option<bool> {
    let shown = server.current().and_then(|info| info.is_writable_replica);
    shown.or_else(|| Some(setting(server, READ_ONLY)? == "no"))
}

fn setting<'a>(server: &'a Instance, name: &str) -> Option<&'a str> {
    server.configuration.settings.latest()?.get(name)
}
