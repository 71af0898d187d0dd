//! Freezes the replicas of a failed stock master while the automatic failover limit delays a failover.
//!
//! A restarted stock server serves whatever was on its disk, and its replicas resync from it within
//! milliseconds, before a sentinel can inspect its data. A returning master is confirmed or replaced at once
//! regardless of the limit, so its replicas stay frozen until then, as in a failover. A frozen replica falls
//! behind, so replicas are not frozen when the master's return would not trigger that decision: after a
//! refused failover, under the blast-radius guard, and in maintenance.
//!
//! `reconcile` repoints them once the master is back unchanged.

use crate::model::Address;
use crate::sentinel::ledger::policy::Guard;
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::odown::Verdict;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::monitor::sdown;
use crate::sentinel::monitor::servers::naming;
use crate::sentinel::replicas::foreign_data::is_foreign_replica;
use crate::sentinel::replicas::refusals::Refusals;
use crate::sentinel::rule::hold::Hold;
use crate::sentinel::rule::{Corrections, GroupView, Output};
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub(crate) struct ReplicaFreezer {
    /// Stock replicas that are frozen outside a failover because the failover limit is reached.
    frozen: BTreeSet<Address>,
}

impl ReplicaFreezer {
    pub(crate) fn tick(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        corrections: &mut Corrections,
        refusals: &Refusals,
        verdict: Verdict,
    ) {
        let lost = matches!(verdict, Verdict::Down { .. } | Verdict::Crashed { .. });
        let is_limit = |hold: &Hold| hold.guard == Guard::AntiFlap;
        let limited = lost && !view.group.bundled && out.hold().is_some_and(is_limit);
        let paused = view.group.policy.pause.is_some();
        if !limited && !paused {
            self.frozen.clear();
            return;
        }
        for address in &view.group.replicas {
            let is_responsive = |replica: &&Instance| !sdown::suspect(replica, view.group, view.now);
            let replica = view.registry.get(address).filter(is_responsive).and_then(Instance::current);
            let Some(info) = replica.filter(|info| info.bundled.is_none()) else { continue };
            let is_frozen = info.follows(&Request::frozen_master());
            if paused || view.in_maintenance(address) {
                // Undo the freeze, so that the operator finds the replica as configured.
                if is_frozen && self.frozen.contains(address) {
                    corrections.send(
                        view,
                        out,
                        address,
                        Request::ReplicaOf { master: view.group.master.clone() },
                    );
                }
            } else if is_frozen {
                self.frozen.insert(address.clone());
            } else if may_freeze(view, refusals, address, info) {
                corrections.send(view, out, address, Request::Freeze);
            }
        }
    }
}

/// Fences a bundled master that lost its data directory and so accepts writes like a new server. While its
/// failover is on hold or refused, clients that cached its address would write to it, and those writes would
/// be discarded.
pub(crate) fn fence_emptied_master(view: &GroupView, out: &mut Output, corrections: &mut Corrections) {
    let master = view.master_info();
    let unsupervised = master.is_some_and(|info| info.bundled.is_some() && info.supervised().is_none());
    let waits = view.group.policy.held.is_some() || view.group.refused.is_some();
    if unsupervised
        && waits
        && view.group.policy.pause.is_none()
        && naming::is_emptied(view.group, view.registry)
    {
        // Fence with the lowest epoch, so that the replicas still reject this empty server as an outdated
        // master.
        let fence = Request::Fence { group: view.group.name.clone(), epoch: 1 };
        corrections.send(view, out, &view.group.master, fence);
    }
}

/// Excludes a replica that an operator pointed elsewhere, and one that refuses SLAVEOF, where retries
/// would only fill its log.
fn may_freeze(view: &GroupView, refusals: &Refusals, address: &Address, info: &InstanceInfo) -> bool {
    let accepts_replicaof = refusals.replicaof_refusal(address).is_none();
    accepts_replicaof && info.follows(&view.group.master) && !is_foreign_replica(view, address)
}
