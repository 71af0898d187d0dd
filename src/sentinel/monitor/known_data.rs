//! Records the state of each address when it last held the group's data. After a restart, this distinguishes
//! a returning server from a foreign one.

use super::Monitor;
use super::info::InstanceInfo;
use crate::base::model::{ReplId, RunId};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::Group;

/// How long a server that started empty counts as new. This covers a restart, the resulting failover and the
/// REPLICAOF. Writes accepted over a longer time are discarded only by an operator.
const NEW_FOR: Duration = Duration::from_secs(10);

/// The state of an address when it last held this group's data, or started empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownData {
    pub(crate) run_id: Option<RunId>,
    pub(crate) history: Option<ReplId>,
    pub(crate) keys: u64,
    /// When this state was last observed.
    pub(crate) at: Instant,
}

impl Monitor {
    /// Records, at every check, the state of each address that holds the group's data. A new, empty process
    /// at a replica's address is about to sync, so it counts as the group's.
    pub(crate) fn record_known_data(&mut self, group: &Group, now: Instant) {
        for address in group.instances() {
            let Some(instance) = self.registry.get_mut(address) else { continue };
            let Some(info) = instance.current_info() else { continue };
            let is_new_replica = *address != group.master && is_new(info);
            if info.bundled.is_some() || info.loading || !(is_new_replica || has_group_repl_id(group, info)) {
                continue;
            }
            let keys = info.keys;
            let (run_id, history) = (info.run_id.clone(), info.history.clone());
            instance.own = Some(KnownData { run_id, history, keys, at: now });
        }
    }
}

/// Whether the server just started empty. Writes since then were meant for its predecessor at the address.
fn is_new(info: &InstanceInfo) -> bool {
    info.began_empty.is_some_and(|age| age < NEW_FOR)
}

/// Whether its current or previous replication ID is one that the group has or had.
pub(crate) fn has_group_repl_id(group: &Group, info: &InstanceInfo) -> bool {
    [&info.history, &info.history2].into_iter().flatten().any(|id| group.has_had(id))
}
