//! Completes a role change on a stock server: rewrites its configuration file, and disconnects the clients of
//! a demoted master. Redis Sentinel sends the same commands with every SLAVEOF.
//!
//! A server starts in the role that its file gives. With a stale role there, a power cut after a failover
//! would make every server sync from the old master and lose the writes since. Invariant: no file records a
//! failover's freeze address or the managed `min-replicas-to-write`. A refusal is not fatal, since a server
//! without a file has nothing to persist.

use crate::model::Address;
use crate::sentinel::failover::successor::FrozenReplica;
use crate::sentinel::group::Work;
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::request::Request;

impl Work<'_> {
    /// Sends CONFIG REWRITE. Call it right after a role command on the same connection, or when the server
    /// already shows its role.
    pub(crate) fn persist_role(&mut self, address: &Address) -> bool {
        let lent = self.group.managed.get(address).filter(|managed| managed.own != managed.value).cloned();
        if let Some(managed) = &lent {
            self.set_min_replicas(address, managed.own);
        }
        let sent = self.send(address, Request::RewriteConfig);
        if let Some(managed) = lent.filter(|_| *address == self.group.master && !self.group.failing_over()) {
            self.set_min_replicas(address, managed.value);
        }
        sent
    }

    /// Disconnects the clients of a demoted master, which would otherwise keep getting READONLY. Waits until
    /// the server reports the replica role, so that it has answered the clients blocked by the pause. The
    /// file rewrite can wait too, because a server that restarts as an unelected master is demoted again.
    pub(crate) fn finish_demotion(&mut self, address: &Address) {
        let Some(demoted_at) = self.runtime.demoted.get(address).copied() else { return };
        let shown =
            self.registry.get(address).and_then(|i| i.since(demoted_at)).is_some_and(|f| !f.is_master());
        let kinds = [false, true].map(|subscribers| Request::Disconnect { subscribers });
        if shown && kinds.into_iter().all(|kind| self.send(address, kind)) && self.persist_role(address) {
            self.runtime.demoted.remove(address);
        }
    }

    /// Whether the committed master, a stock server that reports the replica role, holds all acknowledged
    /// writes. That is so if the sync set is empty (its confirmation found no server with more), or if it
    /// still has the committed replication ID and no reachable replica is ahead of it.
    pub(crate) fn may_be_master_again(&self, facts: &InstanceInfo) -> bool {
        if facts.syncing || facts.loading {
            return false;
        }
        if self.group.sync_set().members.is_empty() {
            return true;
        }
        let holds = |facts: &InstanceInfo| {
            FrozenReplica::from_facts(facts).and_then(|frozen| frozen.holds(self.group))
        };
        let replicas =
            self.group.replicas.iter().filter_map(|a| self.registry.get(a).and_then(Instance::current));
        holds(facts).is_some() && replicas.map(holds).max().flatten() <= holds(facts)
    }
}
