//! Runs an open failover step by step under the promotion rule. The phase is in the Raft log, so a new leader
//! resumes where the previous one stopped. All state kept here can be rebuilt.
//!
//! Replicas are frozen before their offsets are read: an offset read from a replica that is still streaming
//! may be behind a write that WAIT has acknowledged. The old master's offset never takes part in the
//! selection.

pub(crate) mod catch_up;
pub(crate) mod evidence;
pub(super) mod external;
mod freeze;
pub(crate) mod hold_replicas;
pub(crate) mod limits;
pub(crate) mod loss;
pub(crate) mod maintenance;
pub(crate) mod pre_hook;
pub(crate) mod preview;
pub(crate) mod retry;
mod selection;
pub(crate) mod successor;
pub(crate) mod switchover;
pub(crate) mod trigger;

use super::group::Work;
use super::ledger::decision::{AbortKind, Cause, Decision};
use super::ledger::{Failover, Phase};
use super::monitor::info::{BundledRole, InstanceInfo};
use super::monitor::instances::Instance;
use super::monitor::request::Request;
use crate::model::{Address, Epoch};
use crate::resp::Reply;
use crate::stdx::time::{Duration, Instant};
use external::Change;
use pre_hook::HookCall;
use std::collections::BTreeMap;
use successor::FrozenReplica;
use switchover::SwitchoverAttempt;

const RESEND_INTERVAL: Duration = Duration::from_millis(100);
const RECHECK_INTERVAL: Duration = Duration::from_millis(10);

/// This leader's in-memory state for one failover attempt.
#[derive(Debug)]
pub(super) struct FailoverAttempt {
    pub epoch: Epoch,
    phase: Phase,
    pub since: Instant,
    pub(super) frozen: BTreeMap<Address, FrozenReplica>,
    sent: BTreeMap<Address, SendTimes>,
    /// The group's longest round trip when this attempt began. Fixed, so that a deadline cannot outgrow a pause of writes.
    round_trip: Duration,
    pub switchover: SwitchoverAttempt,
    pub hook: HookCall,
    /// The old master's replication state when it stopped taking writes.
    pub stopped_master: Option<FrozenReplica>,
    /// When a stock master was asked to pause writes.
    paused_at: Option<Instant>,
    rule_met_at: Option<Instant>,
    /// The new master, a stock server, was sent CONFIG REWRITE.
    pub role_written: bool,
}

/// When a server was sent its command in the current phase.
#[derive(Clone, Copy, Debug)]
struct SendTimes {
    /// Every INFO requested since then shows the command's effect, even if the command was repeated before
    /// the reply came.
    first: Instant,
    last: Instant,
}

impl FailoverAttempt {
    fn new(failover: &Failover, now: Instant, round_trip: Duration) -> Self {
        FailoverAttempt {
            epoch: failover.epoch,
            phase: failover.phase,
            since: now,
            frozen: BTreeMap::new(),
            sent: BTreeMap::new(),
            round_trip,
            switchover: SwitchoverAttempt::default(),
            hook: HookCall::default(),
            stopped_master: None,
            paused_at: None,
            rule_met_at: None,
            role_written: false,
        }
    }

    /// `floor`, or this many round trips if they take longer.
    pub fn timeout(&self, floor: Duration, round_trips: u32) -> Duration {
        floor.max(self.round_trip * round_trips)
    }

    /// The stopped old master, if any, and the frozen replicas.
    pub fn copies(&self) -> (Option<&FrozenReplica>, &BTreeMap<Address, FrozenReplica>) {
        (self.stopped_master.as_ref(), &self.frozen)
    }

    /// Records a bundled server's reply to FENCE. A late reply from an earlier failover is ignored, because
    /// the server may have resumed replication and acknowledged more writes since.
    pub fn record_fence_reply(
        &mut self,
        now: Instant,
        epoch: Epoch,
        address: &Address,
        master: &Address,
        facts: &InstanceInfo,
        reply: &Reply,
    ) {
        if epoch != self.epoch {
            return;
        }
        let Some(frozen) = FrozenReplica::from_fence(reply, facts, now) else { return };
        if address == master {
            self.stopped_master = Some(frozen);
        } else {
            self.frozen.insert(address.clone(), frozen);
        }
    }
}

impl Work<'_> {
    pub(super) fn run_failover(&mut self, failover: &Failover) {
        let stale = self.runtime.attempt.as_ref().is_none_or(|c| c.epoch != failover.epoch);
        if stale {
            self.runtime.attempt = Some(FailoverAttempt::new(failover, self.now, self.group_round_trip()));
        }
        let Some(mut attempt) = self.runtime.attempt.take() else { return };
        if attempt.phase != failover.phase {
            attempt.phase = failover.phase;
            attempt.since = self.now;
            attempt.sent.clear();
        }
        self.next_check = self.next_check.min(self.now + RECHECK_INTERVAL);
        match failover.phase {
            Phase::Begun => self.freeze_and_choose(failover, &mut attempt),
            Phase::Promoted => self.promote(failover, &mut attempt),
            Phase::Switched => self.finish_switch(failover, &mut attempt),
        }
        self.runtime.attempt = Some(attempt);
    }

    pub(super) fn abort(
        &mut self,
        failover: &Failover,
        attempt: &FailoverAttempt,
        kind: AbortKind,
        reason: impl Into<String>,
    ) {
        if !matches!(kind, AbortKind::RolledBack | AbortKind::CaughtUp) {
            self.runtime.back_off(self.now);
        }
        if failover.cause.planned() && (attempt.paused_at.is_some() || attempt.switchover.may_be_paused()) {
            let master = self.group.master.clone();
            self.send(&master, Request::ResumeWrites);
        }
        self.decisions.push(Decision::Abort {
            group: self.group.name.clone(),
            epoch: failover.epoch,
            kind,
            reason: reason.into(),
            untouched: attempt.switchover.untouched(),
        });
    }

    pub(super) fn acting_epoch(&self, epoch: Epoch) -> Epoch {
        if self.bugs.epoch_reused { self.group.epoch } else { epoch }
    }

    /// Whether a command may be sent, or sent again, to this server now. If so, records the send time.
    pub(super) fn should_send(&mut self, attempt: &mut FailoverAttempt, address: &Address) -> bool {
        let interval = RESEND_INTERVAL.max(self.round_trip(address) * 2);
        let due = attempt.sent.get(address).is_none_or(|asked| self.now.since(asked.last) >= interval);
        if due {
            attempt
                .sent
                .entry(address.clone())
                .or_insert(SendTimes { first: self.now, last: self.now })
                .last = self.now;
        }
        due
    }

    fn freeze_and_choose(&mut self, failover: &Failover, attempt: &mut FailoverAttempt) {
        let master = self.registry.get(&self.group.master);
        if !failover.cause.planned() && master.is_some_and(|m| self.master_is_back(m, failover, attempt)) {
            return self.abort(
                failover,
                attempt,
                AbortKind::MasterBack,
                "the master answers again as it was",
            );
        }
        if !failover.cause.planned() && self.adopt_new_master(failover) {
            return;
        }
        // Writes are not paused until the hook has answered.
        if self.blocked_by_hook(failover, attempt, failover.cause.planned()) {
            return;
        }
        if failover.cause.planned() && self.switch_over(failover, attempt) {
            return;
        }
        if failover.cause.planned() && !self.await_handover(failover, attempt) {
            return;
        }
        if self.master_may_stay(failover.cause) {
            self.read_restarted_master(attempt);
        }
        self.freeze(attempt);
        self.choose(failover, attempt);
    }

    /// Commits an external role change. No server is frozen, because the new master is serving clients.
    fn adopt_new_master(&mut self, failover: &Failover) -> bool {
        let Some(Change::Done(new)) = external::change(self.group, self.registry) else { return false };
        let (group, epoch) = (self.group.name.clone(), failover.epoch);
        self.decisions.push(Decision::Promote {
            group: group.clone(),
            epoch,
            successor: new.address.clone(),
            run_id: new.run_id.clone(),
            offset: new.fork.unwrap_or(0),
            equals: BTreeMap::new(),
            offsets: new.offsets,
            risk: new.risk,
            branch: None,
            apart: new.fork.is_none(),
        });
        let (run_id, history) = (new.run_id, new.history);
        self.decisions.push(Decision::Switch { group, epoch, run_id, history, bundled: new.bundled });
        true
    }

    /// Whether the same process answers again as master, which removes the reason for the failover.
    fn master_is_back(&self, master: &Instance, failover: &Failover, attempt: &FailoverAttempt) -> bool {
        let alike = master.since(attempt.since).is_some_and(|facts| {
            facts.is_master() && !facts.awaiting() && facts.run_id == self.group.run_id && !facts.loading
        });
        let cause = matches!(failover.cause, Cause::Silent | Cause::Crashed | Cause::WrongRole);
        cause && alike && master.valid_at > attempt.since && master.complaint.is_none()
    }

    /// Promotes the committed successor, and commits the switch once INFO confirms it.
    fn promote(&mut self, failover: &Failover, attempt: &mut FailoverAttempt) {
        let Some(address) = failover.successor.clone() else { return };
        // An old master that reappears meanwhile is fenced at once.
        let old = self.group.master.clone();
        let zombie = self.registry.get(&old).and_then(Instance::current).is_some_and(|facts| {
            facts.bundled.as_ref().is_some_and(|b| b.role == BundledRole::Master && b.epoch < failover.epoch)
        });
        if zombie && self.should_send(attempt, &old) {
            self.send(&old, Request::Fence { group: self.group.name.clone(), epoch: failover.epoch });
            self.request_info(&old);
        }
        let limit = attempt.timeout(self.group.settings.down_after().max(Duration::from_secs(2)), 6);
        let limit = limit.min(self.group.settings.failover_timeout());
        if self.now.since(attempt.since) > limit {
            let reason = format!("{address} did not become master within {} ms", limit.as_millis());
            return self.abort(failover, attempt, AbortKind::ReplicaTimeout, reason);
        }
        let Some(facts) = self.registry.get(&address).and_then(Instance::current) else { return };
        if facts.run_id != failover.successor_run {
            let reason = format!("{address} restarted before it was master");
            return self.abort(failover, attempt, AbortKind::ReplicaTimeout, reason);
        }
        let sent_at = attempt.sent.get(&address).map(|asked| asked.first);
        let epoch = self.acting_epoch(failover.epoch);
        let is_master = match &facts.bundled {
            Some(bundled) => bundled.role == BundledRole::Master && bundled.epoch == epoch,
            None => facts.is_master(),
        };
        if is_master && sent_at.is_some_and(|at| facts.asked_at >= at) {
            if let (Some(run_id), Some(history)) = (facts.run_id.clone(), facts.history.clone()) {
                self.decisions.push(Decision::Switch {
                    group: self.group.name.clone(),
                    epoch: failover.epoch,
                    run_id,
                    history,
                    bundled: facts.bundled.is_some(),
                });
            }
            return;
        }
        let bundled = facts.bundled.is_some();
        if self.should_send(attempt, &address) {
            let request = if bundled {
                Request::Promote { group: self.group.name.clone(), epoch }
            } else {
                Request::ReplicaOfNoOne
            };
            self.send(&address, request);
            if bundled {
                self.request_lease_timestamp(&address, epoch);
            }
            self.request_info(&address);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_fence_reply_from_earlier_failover_is_ignored() {
        let [master, replica] = [1, 2].map(|port| Address::new("h", port));
        let failover = Failover {
            epoch: 15,
            uncounted: false,
            cause: Cause::Silent,
            target: None,
            timeout_ms: 0,
            standby: None,
            started_ms: 0,
            phase: Phase::Begun,
            old_master: master.clone(),
            successor: None,
            successor_run: None,
            offset: 0,
            apart: false,
            equals: BTreeMap::new(),
            stages: BTreeMap::new(),
        };
        let mut attempt = FailoverAttempt::new(&failover, Instant::ZERO, Duration::ZERO);
        let facts = InstanceInfo::read("run_id:aa\r\nrole:slave\r\n", Instant::ZERO, 1).unwrap();
        let [node, none] = ["node", ""].map(|text| Reply::Bulk(text.into()));
        let offset = |offset| Reply::Integer(offset);
        let reply = Reply::Array(vec![node, none.clone(), offset(7), none, offset(0), offset(0), offset(1)]);
        attempt.record_fence_reply(Instant::ZERO, 10, &replica, &master, &facts, &reply);
        assert!(attempt.frozen.is_empty(), "the replica may have acknowledged more writes since");
        attempt.record_fence_reply(Instant::ZERO, 15, &replica, &master, &facts, &reply);
        assert_eq!(attempt.frozen[&replica].offset, 7);
    }
}
