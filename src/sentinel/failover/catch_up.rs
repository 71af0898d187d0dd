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
use crate::sentinel::ledger::{Ancestor, Failover, IDENTITY_LEVEL};
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::rule::{Corrections, GroupView, Output};

/// Write pause for a stock source. Every request renews it, so it expires if the leader fails.
const SOURCE_PAUSE_MS: u64 = 2000;

impl FailoverAttempt {
    /// Returns true if the attempt continues, or was ended for a retry. False means that it must be refused.
    pub(super) fn catch_up_from_ineligible(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        corrections: &mut Corrections,
        failover: &Failover,
    ) -> bool {
        successor::tail_transfer(view.group, &self.frozen, failover.wanted())
            .is_some_and(|transfer| self.catch_up(view, out, corrections, failover, transfer))
    }

    /// Makes `target` replicate from `source`. Returns false if that is impossible or has timed out.
    pub(super) fn catch_up(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        corrections: &mut Corrections,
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
        if let Some((history, up_to)) = unknown.zip(goal.holds(view.group))
            && view.feature_level >= IDENTITY_LEVEL
        {
            let (group, branch) = (view.group.name.clone(), Ancestor::new(history, up_to));
            out.propose(Decision::Branch { group, branch });
            return true;
        }
        if FrozenReplica::from_facts(to).and_then(|copy| copy.holds(view.group)) >= goal.holds(view.group) {
            // A switchover is not retried automatically while the master is still reachable.
            let master_answers = view.master().is_some_and(|master| master.current().is_some());
            let next = if failover.cause.planned() && failover.cause != Cause::Forced && master_answers {
                "ask again"
            } else {
                "the failover restarts"
            };
            let reason = format!("{target} has caught up with {source}; {next}");
            if from.bundled.is_none()
                && from.is_master()
                && corrections.send(view, out, &source, Request::Freeze)
            {
                out.send(view, &source, Request::ResumeWrites);
            }
            self.abort(view, out, failover, AbortKind::CaughtUp, reason);
            return true;
        }
        let Some(requests) = catch_up_requests(view, failover, &source, from, to) else { return false };
        for (address, requests) in [source, target].into_iter().zip(requests) {
            if self.should_send(view, &address) {
                for request in requests {
                    out.send(view, &address, request);
                }
                out.ensure_info_requested(view, &address);
            }
        }
        true
    }
}

/// The requests for the source and for the lagging replica. `None` if the source cannot serve this replica.
fn catch_up_requests(
    view: &GroupView,
    failover: &Failover,
    source: &Address,
    from: &InstanceInfo,
    to: &InstanceInfo,
) -> Option<[Vec<Request>; 2]> {
    let (group, epoch) = (view.group.name.clone(), view.acting_epoch(failover.epoch));
    let pause = Request::PauseWrites { ms: SOURCE_PAUSE_MS };
    let source_requests = match &from.bundled {
        Some(bundled) if bundled.can_supply => vec![Request::Supply { group: group.clone(), epoch }],
        // An older bundled server can only serve a partial sync, and only to a bundled replica of its epoch.
        Some(_) if to.bundled.is_some() => Vec::new(),
        Some(_) => return None,
        None if from.is_master() => vec![pause],
        // A replica waits 1 s before retrying a refused sync, so make the source a master first.
        None => return Some([vec![pause, Request::ReplicaOfNoOne], Vec::new()]),
    };
    let (master, stock_master) = (source.clone(), from.bundled.is_none());
    let follow = match to.bundled {
        _ if to.follows(source) => Vec::new(),
        Some(_) => vec![Request::Follow { group, epoch, master, stock_master, fork: None }],
        None => vec![Request::ReplicaOf { master }],
    };
    Some([source_requests, follow])
}
