//! Runs an open failover through its states.
//!
//! ```text
//! Preparing -> Comparing -> Promoting -> Switched
//! ```
//!
//! The last two states are in the Raft log, so a new leader resumes them. It rebuilds the first two, and all else
//! that is kept here.

mod choice;
mod switch;

pub(super) use switch::order_promotion;

use super::aof_restart::AofRestart;
use super::loss::OffsetHistory;
use super::pre_hook::HookCall;
use super::retry::{self, RetryState};
use super::switchover::SwitchoverAttempt;
use crate::base::model::{Address, Epoch};
use crate::base::resp::Reply;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::decision::{AbortKind, Decision};
use crate::sentinel::ledger::{Failover, Phase};
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::replicas::lease::LeaseTracker;
use crate::sentinel::replicas::master_sample::MasterSample;
use crate::sentinel::replicas::refusals::Refusals;
use crate::sentinel::roles::RoleSender;
use crate::sentinel::rule::{GroupView, Output};
use std::collections::BTreeMap;

const RECHECK_INTERVAL: Duration = Duration::from_millis(10);

/// The other components of the group that an attempt uses.
pub(crate) struct Dependencies<'a> {
    pub retry: &'a mut RetryState,
    pub lease: &'a mut LeaseTracker,
    pub roles: &'a mut RoleSender,
    pub refusals: &'a Refusals,
    pub offsets: &'a OffsetHistory,
    pub master_sample: &'a MasterSample,
    pub aof_restart: &'a AofRestart,
}

/// Runs the failover that is open in the ledger.
#[derive(Debug, Default)]
pub(crate) struct FailoverRunner {
    attempt: Option<FailoverAttempt>,
    /// The epoch of a failover that was open when this node became leader.
    inherited: Option<Epoch>,
}

impl FailoverRunner {
    pub(crate) fn tick(&mut self, view: &GroupView, out: &mut Output, deps: &mut Dependencies) {
        let Some(failover) = &view.group.failover else {
            if let Some(aborted) =
                self.attempt.take().filter(|attempt| attempt.state.phase() != Phase::Switched)
            {
                aborted.switchover.pause.repair_file(view, out);
            }
            return retry::repeat_forced_failover(view, out);
        };
        self.attempt.take_if(|attempt| attempt.epoch != failover.epoch);
        if self.attempt.as_ref().is_none_or(|attempt| attempt.state.phase() != failover.phase) {
            deps.roles.forget_orders();
        }
        let attempt = self
            .attempt
            .get_or_insert_with(|| FailoverAttempt::new(failover, view.now, view.group_round_trip()));
        attempt.inherited = self.inherited == Some(failover.epoch);
        if attempt.state.phase() != failover.phase {
            attempt.state = State::at_start_of(failover.phase);
            attempt.since = view.now;
        }
        out.check_again_at(view.now + RECHECK_INTERVAL);
        match attempt.state {
            State::Preparing | State::Comparing { .. } => attempt.choose(view, out, deps, failover),
            State::Promoting => attempt.promote(view, out, deps, failover),
            State::Switched { .. } => attempt.finish_switch(view, out, deps.roles, failover),
        }
        if std::mem::take(&mut attempt.needs_backoff) {
            deps.retry.back_off(view.now);
        }
    }

    /// Records which failover was open when this node became leader.
    pub(crate) fn inherit(&mut self, epoch: Option<Epoch>) {
        self.inherited = epoch;
    }

    pub(crate) fn attempt(&self) -> Option<&FailoverAttempt> {
        self.attempt.as_ref()
    }

    pub(crate) fn attempt_mut(&mut self) -> Option<&mut FailoverAttempt> {
        self.attempt.as_mut()
    }

    /// When this leader began the current phase of the open failover.
    pub(crate) fn phase_since(&self) -> Option<Instant> {
        self.attempt.as_ref().map(|attempt| attempt.since)
    }

    /// Whether an attempt is running and has not yet told the master to give up its role.
    pub(crate) fn master_keeps_role(&self) -> bool {
        self.attempt.as_ref().is_some_and(|attempt| attempt.switchover.master_keeps_role())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The attempt waits for the master, for the hook or for a switchover. That may take any time, so the waits for the
    /// replicas have not begun.
    Preparing,
    /// The replicas are being frozen. A catch-up and the wait for the old master's lease are part of this state,
    /// because a late reply can still change the choice.
    Comparing { since: Instant, rule_met_at: Option<Instant> },
    /// The successor is committed.
    Promoting,
    /// The new master is committed. A stock server must still write its role to its file.
    Switched { is_role_written: bool },
}

impl State {
    fn at_start_of(phase: Phase) -> Self {
        match phase {
            Phase::Begun => State::Preparing,
            Phase::Promoted => State::Promoting,
            Phase::Switched => State::Switched { is_role_written: false },
        }
    }

    fn phase(self) -> Phase {
        match self {
            State::Preparing | State::Comparing { .. } => Phase::Begun,
            State::Promoting => Phase::Promoted,
            State::Switched { .. } => Phase::Switched,
        }
    }

    fn comparing(self, now: Instant, is_rule_met: bool) -> Self {
        let (since, rule_met_at) = match self {
            State::Comparing { since, rule_met_at } => (since, rule_met_at),
            _ => (now, None),
        };
        State::Comparing { since, rule_met_at: rule_met_at.or(is_rule_met.then_some(now)) }
    }
}

/// This leader's in-memory state for one failover attempt. `freeze` and `pre_hook` add to it.
#[derive(Debug)]
pub(crate) struct FailoverAttempt {
    pub(super) epoch: Epoch,
    state: State,
    /// When this leader began the current phase.
    pub(super) since: Instant,
    pub(super) frozen: BTreeMap<Address, FrozenReplica>,
    /// The group's longest round-trip time when this attempt began. It is not updated, so that timeouts
    /// derived from it cannot grow beyond a write pause that was already sent.
    round_trip: Duration,
    switchover: SwitchoverAttempt,
    pub(super) hook: HookCall,
    /// The old master's replication state when it stopped taking writes.
    pub(super) stopped_master: Option<FrozenReplica>,
    /// When `await_handover` asked a stock master to pause writes.
    pub(super) paused_at: Option<Instant>,
    /// The failover was open when this node became leader. The previous leader's actions in it are unknown.
    pub(super) inherited: bool,
    /// An abort that counts as a failure was proposed in this check.
    needs_backoff: bool,
}

impl FailoverAttempt {
    fn new(failover: &Failover, now: Instant, round_trip: Duration) -> Self {
        FailoverAttempt {
            epoch: failover.epoch,
            state: State::at_start_of(failover.phase),
            since: now,
            frozen: BTreeMap::new(),
            round_trip,
            switchover: SwitchoverAttempt::default(),
            hook: HookCall::default(),
            stopped_master: None,
            paused_at: None,
            inherited: false,
            needs_backoff: false,
        }
    }

    /// The larger of `floor` and the time that `round_trips` round trips take.
    pub(super) fn timeout(&self, floor: Duration, round_trips: u32) -> Duration {
        floor.max(self.round_trip * round_trips)
    }

    pub(crate) fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Records the master's reply to a CLIENT PAUSE that was sent at `asked_at`. A late reply from an earlier attempt is
    /// ignored, because the rollback has ended that pause.
    pub(crate) fn record_pause_reply(
        &mut self,
        now: Instant,
        asked_at: Instant,
        last_info: Option<&InstanceInfo>,
        reply: &Reply,
    ) {
        if asked_at >= self.since {
            self.switchover.pause.record_reply(now, asked_at, last_info.map(|info| info.asked_at), reply);
        }
    }

    /// The stopped old master, if any, and the frozen replicas.
    pub(crate) fn copies(&self) -> (Option<&FrozenReplica>, &BTreeMap<Address, FrozenReplica>) {
        (self.stopped_master.as_ref(), &self.frozen)
    }

    /// Records a bundled server's reply to FENCE. A late reply from an earlier failover is ignored, because
    /// the server may have resumed replication and acknowledged more writes since.
    pub(crate) fn record_fence_reply(
        &mut self,
        now: Instant,
        epoch: Epoch,
        address: &Address,
        master: &Address,
        info: &InstanceInfo,
        reply: &Reply,
    ) {
        if epoch != self.epoch {
            return;
        }
        let Some(frozen) = FrozenReplica::from_fence(reply, info, now) else { return };
        if address == master {
            self.stopped_master = Some(frozen);
        } else {
            self.frozen.insert(address.clone(), frozen);
        }
    }

    pub(super) fn abort(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        failover: &Failover,
        kind: AbortKind,
        reason: impl Into<String>,
    ) {
        if !matches!(kind, AbortKind::RolledBack | AbortKind::CaughtUp) {
            self.needs_backoff = true;
        }
        if failover.cause.planned() && (self.paused_at.is_some() || self.switchover.may_be_paused()) {
            self.switchover.pause.roll_back(view, out);
        }
        self.switchover.pause.resume_pings(view, out, failover, self.inherited);
        let reason: String = reason.into();
        self.switchover.note_abort(failover, kind, &reason);
        out.propose(Decision::Abort {
            group: view.group.name.clone(),
            epoch: failover.epoch,
            kind,
            reason,
            untouched: self.switchover.is_untouched(),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sentinel::ledger::decision::Cause;

    fn attempt(master: &Address, began_at: Instant) -> FailoverAttempt {
        let failover = Failover {
            epoch: 15,
            uncounted: false,
            retry: None,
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
        FailoverAttempt::new(&failover, began_at, Duration::ZERO)
    }

    #[test]
    fn only_an_info_that_follows_this_attempts_pause_has_the_final_offset() {
        let at = Instant::from_millis;
        // When the pause and the last answered INFO were sent, and from when an INFO counts.
        for (pause, last_info, since) in [(20, 19, Some(20)), (20, 20, Some(25)), (9, 8, None)] {
            let mut attempt = attempt(&Address::new("h", 1), at(10));
            let info = InstanceInfo::read("run_id:aa\r\nrole:master\r\n", at(last_info), 1).unwrap();
            attempt.record_pause_reply(at(25), at(pause), Some(&info), &Reply::Bulk("OK".into()));
            assert_eq!(attempt.switchover.pause.shown_since(), since.map(at), "{pause} {last_info}");
        }
    }

    #[test]
    fn late_fence_reply_from_earlier_failover_is_ignored() {
        let [master, replica] = [1, 2].map(|port| Address::new("h", port));
        let mut attempt = attempt(&master, Instant::ZERO);
        let info = InstanceInfo::read("run_id:aa\r\nrole:slave\r\n", Instant::ZERO, 1).unwrap();
        let [node, none] = ["node", ""].map(|text| Reply::Bulk(text.into()));
        let offset = |offset| Reply::Integer(offset);
        let reply = Reply::Array(vec![node, none.clone(), offset(7), none, offset(0), offset(0), offset(1)]);
        attempt.record_fence_reply(Instant::ZERO, 10, &replica, &master, &info, &reply);
        assert!(attempt.frozen.is_empty(), "the replica may have acknowledged more writes since");
        attempt.record_fence_reply(Instant::ZERO, 15, &replica, &master, &info, &reply);
        assert_eq!(attempt.frozen[&replica].offset, 7);
    }
}
