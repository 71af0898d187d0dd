//! Handles a failover in which only an ineligible replica (priority 0, or in maintenance) has the newest
//! writes. An eligible replica is pointed at it and copies them, by a full sync if the backlog is too short.
//! Once both are level this attempt ends, and the next one finds two complete copies. It takes two attempts
//! because a bundled server has one role per epoch.
//!
//! A bundled source stays fenced while it serves the sync. A frozen stock server cannot serve one, so it is a
//! master for that time, with writes paused. Clients are never sent to it.

use crate::base::model::Address;
use crate::sentinel::ledger::decision::{Cause, Decision};
use crate::sentinel::ledger::{Ancestor, Failover};
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::servers::coverage::Copies;
use crate::sentinel::roles::{Delivery, RoleSender, Wanted};
use crate::sentinel::rule::{GroupView, Output};

/// Makes `target` replicate from `source`. Once they are level, returns the reason with which the attempt ends.
pub(super) fn advance(
    view: &GroupView,
    out: &mut Output,
    roles: &mut RoleSender,
    failover: &Failover,
    frozen: &Copies,
    source: Address,
    target: Address,
) -> Option<String> {
    // A server that restarted is frozen again first.
    let current =
        |at: &Address| view.info(at).filter(|info| info.run_id.as_ref() == Some(&frozen[at].run_id));
    let (from, to, goal) = (current(&source)?, current(&target)?, frozen[&source].holds(view.group));
    let unknown = from.history.clone().filter(|history| from.is_master() && !view.group.has_had(history));
    if let Some((history, up_to)) = unknown.zip(goal) {
        let (group, branch) = (view.group.name.clone(), Ancestor::new(history, up_to));
        out.propose(Decision::Branch { group, branch });
        return None;
    }
    if FrozenReplica::from_facts(to).and_then(|copy| copy.holds(view.group)) >= goal {
        // A switchover is not retried automatically while the master is still reachable.
        let is_retried = failover.cause != Cause::Manual || view.master_info().is_none();
        let next = if is_retried { "the failover restarts" } else { "ask again" };
        if from.bundled.is_none() && from.is_master() {
            roles.stop_stock_source(view, out, &source);
        }
        return Some(format!("{target} has caught up with {source}; {next}"));
    }
    let epoch = view.acting_epoch(failover.epoch);
    let replica = Wanted::TemporaryReplica { of: source.clone(), epoch };
    for (address, wanted) in [(source, Wanted::SyncSource { epoch }), (target, replica)] {
        if roles.order(view, out, &address, &wanted) != Delivery::NotDue {
            out.ensure_info_requested(view, &address);
        }
    }
    None
}
