//! The states `Promoting` and `Switched`: makes the committed successor the master.

use super::{Dependencies, FailoverAttempt, State};
use crate::base::model::Address;
use crate::base::stdx::time::Duration;
use crate::sentinel::ledger::Failover;
use crate::sentinel::ledger::decision::{AbortKind, Decision};
use crate::sentinel::monitor::info::BundledRole;
use crate::sentinel::roles::{Delivery, RoleSender, Wanted};
use crate::sentinel::rule::{GroupView, Output};

impl FailoverAttempt {
    /// Promotes the committed successor, and commits the switch once INFO confirms it.
    pub(super) fn promote(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        deps: &mut Dependencies,
        failover: &Failover,
    ) {
        let Some(address) = failover.successor.clone() else { return };
        // An old master that reappears meanwhile is fenced at once.
        let old = &view.group.master;
        let old_master_is_back = view.info(old).is_some_and(|info| {
            info.bundled.as_ref().is_some_and(|b| b.role == BundledRole::Master && b.epoch < failover.epoch)
        });
        if old_master_is_back {
            deps.roles.order_and_read(view, out, old, &Wanted::Fenced { epoch: failover.epoch });
        }
        let limit = self.timeout(view.group.settings.down_after().max(Duration::from_secs(2)), 6);
        let limit = limit.min(view.group.settings.failover_timeout());
        if view.now.since(self.since) > limit {
            let reason = format!("{address} did not become master within {} ms", limit.as_millis());
            return self.abort(view, out, failover, AbortKind::ReplicaTimeout, reason);
        }
        let Some(info) = view.info(&address) else { return };
        if info.run_id != failover.successor_run {
            let reason = format!("{address} restarted before its promotion completed");
            return self.abort(view, out, failover, AbortKind::ReplicaTimeout, reason);
        }
        if !deps.roles.has_obeyed(
            view,
            &address,
            &Wanted::Master { epoch: view.acting_epoch(failover.epoch) },
        ) {
            order_promotion(view, out, deps, failover, &address, self.inherited);
        } else if let (Some(run_id), Some(history)) = (info.run_id.clone(), info.history.clone()) {
            out.propose(Decision::Switch {
                group: view.group.name.clone(),
                epoch: failover.epoch,
                run_id,
                history,
                bundled: info.bundled.is_some(),
            });
        }
    }

    /// After the switch is committed, unpauses the old master's clients, but only once every sentinel names the new
    /// master. A new stock master persists its role. `roles::Repointer` does the rest, and ends the failover.
    pub(super) fn finish_switch(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        roles: &mut RoleSender,
        failover: &Failover,
    ) {
        if failover.cause.planned() && !view.switch_propagating {
            self.switchover.pause.release(view, out, roles, failover, self.inherited);
        }
        if let State::Switched { is_role_written: is_written @ false } = &mut self.state
            && !view.group.bundled
            && view.master_matches_ledger()
        {
            *is_written = roles.start_roles.complete_promotion(view, out, &view.group.master);
        }
    }
}

/// Orders the successor of a failover or a switchover to become master. Returns whether the order was sent.
pub(crate) fn order_promotion(
    view: &GroupView,
    out: &mut Output,
    deps: &mut Dependencies,
    failover: &Failover,
    successor: &Address,
    is_inherited: bool,
) -> bool {
    let epoch = view.acting_epoch(failover.epoch);
    let Some(info) = view.info(successor) else { return false };
    // An earlier leader may have promoted it since that INFO.
    deps.roles.start_roles.write_before_promotion(view, out, successor, !is_inherited && !info.is_master());
    if deps.roles.order(view, out, successor, &Wanted::Master { epoch }) != Delivery::Queued {
        return false;
    }
    if info.bundled.is_some() {
        deps.lease.request_timestamp(view, out, successor, epoch);
    }
    out.request_info(view, successor);
    true
}
