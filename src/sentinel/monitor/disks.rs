//! Which servers could accept writes as master, judged by their disks.

use super::instances::{Instance, PingError, Registry};
use super::sdown;
use crate::base::model::{Address, Durability};
use crate::base::stdx::time::Instant;
use crate::sentinel::ledger::Group;

impl Instance {
    /// Whether this server would answer writes with MISCONF as master. A failed snapshot counts only if PING shows
    /// it, because the server may be configured to ignore it.
    pub(crate) fn disk_refuses_writes(&self) -> bool {
        self.current_info()
            .is_some_and(|info| info.aof_fails || self.complaint == Some(PingError::CannotPersist))
    }

    /// Whether the group's mode needs fsyncs that this server cannot confirm.
    pub(crate) fn lacks_required_fsync(&self, group: &Group) -> bool {
        group.required_durability() == Durability::SyncDisk
            && self.current_info().is_some_and(|info| info.aof_fails || info.aof_awaits_rewrite)
    }
}

/// Whether a failover could only promote a replica whose disk refuses writes.
pub(crate) fn no_successor_can_write(group: &Group, registry: &Registry, now: Instant) -> bool {
    let replicas = || group.local_replicas().filter_map(|address| Some((address, registry.get(address)?)));
    let can_take_over = |(address, replica): (&Address, &Instance)| {
        let is_eligible = replica.current_info().is_some_and(|info| {
            info.priority != 0
                && !info.is_too_old()
                && info.completed_sync()
                && info.lacks_durability(group.required_durability()).is_none()
        });
        is_eligible
            && !group.policy.instances.contains_key(address)
            && !group.differs(address)
            && !sdown::down(replica, group, now)
            && !replica.disk_refuses_writes()
    };
    replicas().any(|(_, replica)| replica.disk_refuses_writes()) && !replicas().any(can_take_over)
}
