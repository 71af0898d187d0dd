//! Freezes the replicas of a lost stock master while the automatic failover limit holds back a failover.
//!
//! A restarted stock server serves whatever its disk had, and its replicas resync from it within
//! milliseconds, before a sentinel can inspect its data. A returning master is confirmed or replaced at once
//! regardless of the limit, so its replicas stay frozen until then, as in a failover. They are not frozen
//! where a return decides nothing, because a frozen replica falls behind the others: after a refusal, under
//! the blast-radius guard, and in maintenance.
//!
//! `reconcile` repoints them once the master is back unchanged.

use super::limits::Hold;
use crate::model::Address;
use crate::sentinel::group::Work;
use crate::sentinel::ledger::policy::Guard;
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::odown::Verdict;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::monitor::sdown;
use crate::sentinel::monitor::servers::naming;

impl Work<'_> {
    pub(crate) fn freeze_replicas_while_limited(&mut self, verdict: Verdict) {
        let lost = matches!(verdict, Verdict::Down { .. } | Verdict::Crashed { .. });
        let is_limit = |hold: &Hold| hold.guard == Guard::AntiFlap;
        let limited = lost && !self.group.bundled && self.hold.as_ref().is_some_and(is_limit);
        let paused = self.group.policy.pause.is_some();
        if !limited && !paused {
            self.runtime.frozen_by_limit.clear();
            return;
        }
        for address in self.group.replicas.clone() {
            let heard = |replica: &&Instance| !sdown::suspect(replica, self.group, self.now);
            let replica = self.registry.get(&address).filter(heard).and_then(Instance::current);
            let Some(facts) = replica.filter(|facts| facts.bundled.is_none()) else { continue };
            let is_frozen = facts.follows(&Request::frozen_master());
            if paused || self.in_maintenance(&address) {
                // Undo the freeze, so that the operator finds the replica as configured.
                if is_frozen && self.runtime.frozen_by_limit.contains(&address) {
                    self.send_correction(&address, Request::ReplicaOf { master: self.group.master.clone() });
                }
            } else if is_frozen {
                self.runtime.frozen_by_limit.insert(address);
            } else if self.may_freeze(&address, facts) {
                self.send_correction(&address, Request::Freeze);
            }
        }
    }

    /// A bundled master that lost its directory takes writes like a new server. While its failover is held back or
    /// refused, clients that kept its address would write to it, and those writes would be discarded.
    pub(crate) fn fence_emptied_master(&mut self) {
        let master = self.master().and_then(Instance::current);
        let unsupervised =
            master.is_some_and(|facts| facts.bundled.is_some() && facts.supervised().is_none());
        let waits = self.group.policy.held.is_some() || self.group.refused.is_some();
        if unsupervised
            && waits
            && self.group.policy.pause.is_none()
            && naming::is_emptied(self.group, self.registry)
        {
            // The lowest epoch: its replicas must go on refusing it as a master of an earlier one.
            let fence = Request::Fence { group: self.group.name.clone(), epoch: 1 };
            self.send_correction(&self.group.master, fence);
        }
    }

    /// Excludes a replica that an operator pointed elsewhere, and one that refuses SLAVEOF, where retries
    /// would only fill its log.
    fn may_freeze(&self, address: &Address, facts: &InstanceInfo) -> bool {
        let accepts_replicaof = self.runtime.refusals.replicaof_refusal(address).is_none();
        accepts_replicaof && facts.follows(&self.group.master) && !self.is_foreign(address)
    }
}
