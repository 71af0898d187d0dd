//! The last checks before a chosen successor is proposed, and the risks that its promotion reports.
//!
//! Invariant: no successor is proposed while the old master may still hold a write lease.

use super::attempt::{Dependencies, FailoverAttempt};
use super::{differing_replica, loss, successor};
use crate::base::model::{Address, Offset, lease};
use crate::base::stdx::time::Instant;
use crate::sentinel::ledger::Failover;
use crate::sentinel::ledger::decision::{AbortKind, Cause, Decision};
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::sdown;
use crate::sentinel::replicas::lease::{LeaseTracker, with_margin};
use crate::sentinel::roles::Wanted;
use crate::sentinel::rule::{GroupView, Output};

pub(super) struct Successor {
    pub address: Address,
    pub offset: Offset,
    /// Why the promotion rule is not met.
    pub risk: Option<String>,
    pub has_every_write: bool,
}

impl FailoverAttempt {
    pub(super) fn propose_promotion(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        deps: &mut Dependencies,
        failover: &Failover,
        Successor { address, offset, risk, has_every_write }: Successor,
    ) {
        if self.catch_up_from_differing(view, out, deps.roles, failover, &address) {
            return;
        }
        if failover.cause == Cause::Silent
            && view.master().is_some_and(sdown::is_refusing_service)
            && view.registry.get(&address).is_some_and(Instance::disk_refuses_writes)
        {
            let reason = format!(
                "{address} has the newest writes but cannot save to its disk; free or repair that disk"
            );
            return self.abort(view, out, failover, AbortKind::NoGoodReplica, reason);
        }
        let risk = risk.or_else(|| successor::loss_to_ineligible_replica(view.group, &self.frozen, offset));
        let risk = risk.or_else(|| self.loss_to_other_replica(view.group, offset));
        let least = self.frozen.iter().filter_map(|(a, f)| Some((f.holds(view.group)?, a.clone()))).min();
        let (address, offset) = match least.filter(|_| view.bugs.least_is_chosen) {
            Some((offset, address)) => (address, offset),
            None => (address, offset),
        };
        let loss = deps.offsets.loss(view.group, offset, view.now);
        if failover.cause != Cause::Forced
            && (!has_every_write || risk.is_some())
            && let Some(reason) = loss::exceeded_limit(view.group, loss)
        {
            return self.abort(view, out, failover, AbortKind::NoGoodReplica, format!("{address}: {reason}"));
        }
        if self.blocked_by_hook(view, out, deps.offsets, failover, true) {
            return;
        }
        let until = self.old_master_lease_end(view, deps.lease);
        if until > view.now {
            out.check_again_at(until);
            return;
        }
        if view.bugs.told_before_agreed {
            deps.roles.order(view, out, &address, &Wanted::Master { epoch: failover.epoch });
        }
        let Some(chosen) = self.frozen.get(&address) else { return };
        if failover.standby.as_ref().is_some_and(|standby| standby.run_id != chosen.run_id) {
            let reason = format!("{address} restarted before its promotion completed");
            return self.abort(view, out, failover, AbortKind::ReplicaTimeout, reason);
        }
        let risk = risk.or_else(|| self.newer_copy(view, failover, chosen).filter(|_| !has_every_write));
        let risk = risk.or_else(|| risk_of_missed_resync(view, &address, chosen));
        let risk = risk.or_else(|| risk_of_stale_sync_set(view));
        let risks = risk.into_iter().chain(differing_replica::risk(view.group, failover, &address));
        let risk = risks.reduce(|first, second| format!("{first}; {second}"));
        let holds = |frozen: &FrozenReplica| frozen.holds(view.group);
        let equals = self
            .frozen
            .iter()
            .filter(|(a, frozen)| **a != address && holds(frozen) == Some(offset))
            .filter(|(_, frozen)| frozen.beyond(view.group) >= chosen.beyond(view.group))
            .filter(|(_, frozen)| frozen.lacks_durability(view.group).is_none())
            .map(|(a, frozen)| (a.clone(), frozen.run_id.clone()))
            .collect();
        let offsets: Vec<(Address, Offset)> =
            self.frozen.iter().map(|(a, frozen)| (a.clone(), frozen.offset)).collect();
        out.propose(Decision::Promote {
            group: view.group.name.clone(),
            epoch: failover.epoch,
            successor: address.clone(),
            run_id: chosen.run_id.clone(),
            offset,
            equals,
            offsets,
            risk,
            branch: chosen
                .history
                .clone()
                .filter(|history| view.group.history.as_ref() != Some(history) && holds(chosen).is_some()),
            apart: holds(chosen).is_none(),
        });
        self.remember_preferred(view, out, failover, &address, offset);
    }

    /// When the old master's write lease has certainly expired, whether granted by a sentinel or renewed by
    /// acknowledgements of the now frozen replicas. A fenced master acknowledges nothing, so it needs no
    /// wait.
    fn old_master_lease_end(&self, view: &GroupView, lease: &LeaseTracker) -> Instant {
        if !view.group.bundled || self.stopped_master.is_some() || view.bugs.lease_not_awaited {
            return view.now;
        }
        let Some(authority) = view.authority else { return view.now };
        let by_replicas = self.frozen.values().filter_map(|f| f.heard_at).max();
        // A replica may have renewed the lease and then restarted, losing the time of that renewal. The freeze time is
        // used instead, where such a replica can be promoted.
        let fenced = self.frozen.values().filter(|f| !f.has_damaged_files);
        let restarted = fenced.clone().map(|f| f.at).min().filter(|_| !view.group.settings.safe());
        let counts_by_disk = |f: &FrozenReplica| {
            view.group.has_writes_on_disk()
                || view.group.former_sets.is_some()
                || f.files.saved_by.as_ref().is_some_and(|run_id| view.group.counts_process(run_id))
        };
        let by_disk = fenced.filter(|f| counts_by_disk(f) && f.heard_at.is_none()).map(|f| f.at).max();
        let by_replicas = by_replicas.or(restarted).max(by_disk);
        // The master uses the last lease length it received, possibly from another leader.
        let granted = authority.lease + lease.earlier_excess();
        let lease_length =
            if lease.has_acknowledged(&view.group.master) { granted } else { authority.longest };
        let validity = lease::ack_validity_in(view.group.certain_durability(), lease_length);
        let renewed_until = by_replicas.map(|at| at + with_margin(validity));
        lease.end().max(renewed_until.unwrap_or(view.now))
    }
}

fn risk_of_missed_resync(view: &GroupView, address: &Address, chosen: &FrozenReplica) -> Option<String> {
    chosen.recency_before_restart(view.group).map(|_| {
        format!("{address} had not resynced since the master's restart, so the writes since then are lost")
    })
}

/// After a recovery, the sync set may lack changes that the lost majority committed. The promotion rule then
/// does not guarantee that writes confirmed by `WAIT` survive.
fn risk_of_stale_sync_set(view: &GroupView) -> Option<String> {
    view.group
        .has_recovered_sync_set()
        .then(|| "the sync set is from before the recovery and may be out of date".to_owned())
}
