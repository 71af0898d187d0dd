//! Handles a failover in which only an ineligible replica (priority 0, or in maintenance) has the newest
//! writes. An eligible replica is pointed at it and copies them, by a full sync if the backlog is too short.
//! Once both are level this attempt ends, and the next one finds two complete copies. It takes two attempts
//! because a bundled server has one role per epoch.
//!
//! A bundled source stays fenced while it serves the sync. A frozen stock server cannot serve one, so it is a
//! master for that time, with writes paused. Clients are never sent to it.

use super::attempt::FailoverAttempt;
use super::successor;
use crate::base::model::Address;
use crate::sentinel::ledger::decision::{AbortKind, Cause, Decision};
use crate::sentinel::ledger::{Ancestor, Failover};
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::roles::{Delivery, RoleSender, Wanted};
use crate::sentinel::rule::{GroupView, Output};

impl FailoverAttempt {
    /// Returns true if the attempt continues, or was ended for a retry. False means that it must be refused.
    pub(super) fn catch_up_from_ineligible(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        roles: &mut RoleSender,
        failover: &Failover,
    ) -> bool {
        successor::tail_transfer(view.group, &self.frozen, failover.wanted())
            .is_some_and(|transfer| self.catch_up(view, out, roles, failover, transfer))
    }

    /// Makes `target` replicate from `source`. Returns false if that is impossible or has timed out.
    pub(super) fn catch_up(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        roles: &mut RoleSender,
        failover: &Failover,
        (source, target): (Address, Address),
    ) -> bool {
        let (Some(goal), Some(known)) = (self.frozen.get(&source), self.frozen.get(&target)) else {
            return false;
        };
        let current = |address: &Address| view.info(address);
        let (from, to) = (current(&source), current(&target));
        // A full sync in progress may exceed the timeout, because a new attempt would restart it.
        let syncing = from.is_some() && to.is_some_and(|info| info.syncing || info.loading);
        if !syncing && view.now.since(self.since) > view.group.settings.failover_timeout() {
            return false;
        }
        // A server that restarted is frozen again first.
        let from = from.filter(|info| info.run_id.as_ref() == Some(&goal.run_id));
        let to = to.filter(|info| info.run_id.as_ref() == Some(&known.run_id));
        let (Some(from), Some(to)) = (from, to) else { return true };
        let unknown = from.history.clone().filter(|history| from.is_master() && !view.group.has_had(history));
        if let Some((history, up_to)) = unknown.zip(goal.holds(view.group)) {
            let (group, branch) = (view.group.name.clone(), Ancestor::new(history, up_to));
            out.propose(Decision::Branch { group, branch });
            return true;
        }
        if FrozenReplica::from_facts(to).and_then(|copy| copy.holds(view.group)) >= goal.holds(view.group) {
            // A switchover is not retried automatically while the master is still reachable.
            let master_answers = view.master().is_some_and(|master| master.current_info().is_some());
            let next = if failover.cause.planned() && failover.cause != Cause::Forced && master_answers {
                "ask again"
            } else {
                "the failover restarts"
            };
            let reason = format!("{target} has caught up with {source}; {next}");
            if from.bundled.is_none() && from.is_master() {
                roles.stop_stock_source(view, out, &source);
            }
            self.abort(view, out, failover, AbortKind::CaughtUp, reason);
            return true;
        }
        let epoch = view.acting_epoch(failover.epoch);
        let replica = Wanted::TemporaryReplica { of: source.clone(), epoch };
        for (address, wanted) in [(source, Wanted::SyncSource { epoch }), (target, replica)] {
            if roles.order(view, out, &address, &wanted) != Delivery::NotDue {
                out.ensure_info_requested(view, &address);
            }
        }
        true
    }
}
