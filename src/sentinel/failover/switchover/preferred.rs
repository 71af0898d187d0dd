//! Hands over to a preferred replica that was behind when the master failed. The most up-to-date replica is
//! promoted at once, because any wait extends the outage. Once the preferred replica has caught up, a planned
//! switchover moves the role to it, which loses nothing and pauses writes for milliseconds. This is tried
//! once, within failover-timeout.

use crate::model::{Address, Offset};
use crate::sentinel::failover::FailoverAttempt;
use crate::sentinel::failover::limits::active_hold;
use crate::sentinel::failover::successor;
use crate::sentinel::group::Work;
use crate::sentinel::ledger::Failover;
use crate::sentinel::ledger::decision::{Cause, Decision};
use crate::sentinel::ledger::policy::PolicyDecision;
use crate::sentinel::monitor::odown::Verdict;
use crate::stdx::time::Duration;

/// Maximum age of replica INFO that counts as current.
const INFO_AGE_MAX: Duration = Duration::from_secs(3);

impl Work<'_> {
    /// Records, with a promotion, the replica that would have been chosen had it not been behind.
    pub(crate) fn remember_preferred(
        &mut self,
        failover: &Failover,
        attempt: &FailoverAttempt,
        chosen: &Address,
        best: Offset,
    ) {
        if !self.group.settings.policy.prefer_handover || failover.target.is_some() {
            return;
        }
        let Some(target) = successor::preferred_over(self.group, &attempt.frozen, chosen) else { return };
        let had = attempt.frozen.get(&target).and_then(|frozen| frozen.holds(self.group)).unwrap_or(0);
        self.decisions.push(Decision::Policy(PolicyDecision::HandoverLater {
            group: self.group.name.clone(),
            epoch: failover.epoch,
            target,
            had,
            best,
        }));
    }

    pub(crate) fn hand_over_to_preferred(&mut self, verdict: Verdict) {
        let Some(handover) = self.group.policy.handover.as_ref().filter(|_| self.group.failover.is_none())
        else {
            self.runtime.handover_since = None;
            return;
        };
        let since = *self.runtime.handover_since.get_or_insert(self.now);
        let limit = self.group.settings.failover_timeout();
        let (group, target) = (self.group.name.clone(), handover.target.clone());
        if self.now.since(since) > limit {
            let reason = format!("it was not fit within {} s", limit.as_secs());
            let ended = PolicyDecision::HandoverEnded { group, target, reason };
            return self.decisions.push(Decision::Policy(ended));
        }
        let sound = verdict == Verdict::Well && !self.group.confirm && self.master_matches_ledger();
        let held = active_hold(self.group, &self.fleet, self.wall_ms).is_some();
        let earlier = self.now.earlier_by(INFO_AGE_MAX);
        let in_sync = self.group.sync_set().members.contains_key(&target);
        if !sound || held || !in_sync || self.check_eligibility(&target, earlier).is_err() {
            return;
        }
        let begins = PolicyDecision::HandoverBegins { group: group.clone(), target: target.clone() };
        self.decisions.push(Decision::Policy(begins));
        self.decisions.push(Decision::Begin {
            group,
            after: self.group.last_epoch,
            cause: Cause::Manual,
            target: Some(target),
            timeout_ms: 0,
        });
    }
}
