//! Hands over to a preferred replica that was behind when the master failed. The most up-to-date replica is
//! promoted at once, because any wait extends the outage. Once the preferred replica has caught up, a planned
//! switchover moves the role to it, which loses nothing and pauses writes for milliseconds. This is tried
//! once, within failover-timeout.

use super::admission::{Starter, admit};
use crate::base::model::{Address, Offset};
use crate::base::stdx::time::Instant;
use crate::sentinel::failover::successor;
use crate::sentinel::ledger::Failover;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::policy::PolicyDecision;
use crate::sentinel::monitor::odown::Verdict;
use crate::sentinel::monitor::servers::coverage::Copies;
use crate::sentinel::rule::{GroupView, Output};

#[derive(Debug, Default)]
pub(crate) struct PreferredHandover {
    /// Since when the preferred replica has been awaited.
    waiting_since: Option<Instant>,
}

/// Records, with a promotion, the replica that would have been chosen had it not been behind.
pub(crate) fn remember(
    view: &GroupView,
    out: &mut Output,
    failover: &Failover,
    frozen: &Copies,
    chosen: &Address,
    best: Offset,
) {
    if !view.group.settings.policy.prefer_handover || failover.target.is_some() {
        return;
    }
    let Some(target) = successor::preferred_over(view.group, frozen, chosen) else { return };
    let had = frozen.get(&target).and_then(|frozen| frozen.holds(view.group)).unwrap_or(0);
    out.propose(Decision::Policy(PolicyDecision::HandoverLater {
        group: view.group.name.clone(),
        epoch: failover.epoch,
        target,
        had,
        best,
    }));
}

impl PreferredHandover {
    pub(crate) fn tick(&mut self, view: &GroupView, out: &mut Output, verdict: Verdict) {
        let Some(handover) = view.group.policy.handover.as_ref().filter(|_| view.group.failover.is_none())
        else {
            self.waiting_since = None;
            return;
        };
        let since = *self.waiting_since.get_or_insert(view.now);
        let limit = view.group.settings.failover_timeout();
        let (group, target) = (view.group.name.clone(), handover.target.clone());
        if view.now.since(since) > limit {
            let reason = format!("it was not ready for promotion within {} s", limit.as_secs());
            let ended = PolicyDecision::HandoverEnded { group, target, reason };
            return out.propose(Decision::Policy(ended));
        }
        if let Ok(admitted) = admit(view, verdict, Starter::PreferredReplica, Some(&target)) {
            out.propose(Decision::Policy(PolicyDecision::HandoverBegins { group, target }));
            admitted.begin(view, out, 0);
        }
    }
}
