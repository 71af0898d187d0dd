//! Runs an open failover: reads the servers, asks `decide`, and carries out its answer.
//!
//! ```text
//! Preparing -> Comparing -> Promoting -> Switched
//! ```
//!
//! The last two states are in the Raft log, so a new leader resumes them. It rebuilds the first two, and all else
//! that is kept here.
//!
//! Replicas are frozen before their offsets are read: an offset read from a replica that is still streaming
//! may be behind a write that WAIT has acknowledged. The old master's offset never takes part in the
//! selection.

use super::aof_restart::AofRestart;
use super::copies::{GroupCopies, Master, Observed, Source};
use super::decide::{decide, decide_before_freeze, is_master_compared};
use super::external::{self, Change};
use super::loss::OffsetHistory;
use super::next_step::{AttemptTimes, Awaited, Kept, NextStep, Refusal, Request, Waited};
use super::pre_hook::HookCall;
use super::restarted_master::discount_stale_replicas;
use super::retry::{self, RetryState};
use super::switchover::{Context, Outcome, SwitchoverAttempt};
use super::{catch_up, injected_bugs, kept_master, promotion, refusal};
use crate::base::model::{Address, Epoch};
use crate::base::resp::Reply;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::decision::{AbortKind, Decision};
use crate::sentinel::ledger::{Failover, Phase, Rule};
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::info::{BundledRole, InstanceInfo};
use crate::sentinel::monitor::sdown;
use crate::sentinel::replicas::lease::LeaseTracker;
use crate::sentinel::replicas::master_sample::MasterSample;
use crate::sentinel::replicas::refusals::Refusals;
use crate::sentinel::roles::{Delivery, RoleSender, Wanted, persist_role};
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

    fn choose(&mut self, view: &GroupView, out: &mut Output, deps: &mut Dependencies, failover: &Failover) {
        if !failover.cause.planned() && adopt_new_master(view, out, failover) {
            return;
        }
        let (request, observed) = (Request::of(failover), Observed::of(view, deps.offsets));
        let copies = self.read_copies(view, observed, deps.aof_restart);
        if let Some(step) = decide_before_freeze(view.group, &copies, request, self.waited(view.now)) {
            return self.carry_out(view, out, deps, failover, &copies, step);
        }
        // Writes are not paused until the hook has answered.
        if self.blocked_by_hook(view, out, deps.offsets, failover, failover.cause.planned()) {
            return;
        }
        if failover.cause.planned() {
            match self.advance_switchover(view, out, deps, failover) {
                Outcome::Continue => return,
                Outcome::Abort(kind, reason) => return self.abort(view, out, failover, kind, reason),
                Outcome::FailOver if !self.await_handover(view, out, deps.roles, failover) => return,
                Outcome::FailOver => {}
            }
        }
        if is_master_compared(view.group, &copies.master, failover.cause) {
            self.read_restarted_master(view, out, deps.roles);
        }
        self.freeze(view, out, deps.roles);
        if let Some(master) = &self.stopped_master
            && observed.pending_replicas(&self.frozen).next().is_none()
        {
            discount_stale_replicas(observed, master, &mut self.frozen);
        }
        let copies = injected_bugs::change_copies(view, self.read_copies(view, observed, deps.aof_restart));
        let step = decide(view.group, &copies, request, self.waited(view.now));
        let step = injected_bugs::change_step(view, &copies, step);
        if !matches!(step, NextStep::Wait(Awaited::MasterConnection | Awaited::MasterLoad)) {
            self.state = self.state.comparing(view.now, copies.coverage.rule == Rule::Met);
        }
        self.carry_out(view, out, deps, failover, &copies, step);
    }

    fn read_copies<'a>(&self, view: &GroupView, observed: Observed<'a>, aof: &AofRestart) -> GroupCopies<'a> {
        let without_complaint = view.master().filter(|master| master.complaint.is_none());
        let is_unchanged = |info| is_unchanged_master(view, info);
        let master = Master {
            copy: self.stopped_master.clone(),
            is_back: without_complaint
                .is_some_and(|it| it.valid_at > self.since && it.since(self.since).is_some_and(is_unchanged)),
            has_just_answered: without_complaint.is_some_and(|it| {
                view.now.since(it.valid_at) < sdown::suspect_after(view.group)
                    && it.current_info().is_some_and(is_unchanged)
            }),
            aof: aof.state(view, Some(self.since)),
            ..observed.master()
        };
        GroupCopies::new(observed, Source::Frozen, master, self.frozen.clone())
    }

    fn waited(&self, now: Instant) -> Waited {
        let mut times = AttemptTimes {
            since_start: now.since(self.since),
            round_trip: self.round_trip,
            ..Default::default()
        };
        if let State::Comparing { since, rule_met_at } = self.state {
            times.since_freeze = now.since(since);
            times.since_rule_met = now.since(rule_met_at.unwrap_or(now));
        }
        Waited::InAttempt(times)
    }

    fn carry_out(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        deps: &mut Dependencies,
        failover: &Failover,
        copies: &GroupCopies,
        step: NextStep,
    ) {
        match step {
            NextStep::Wait(awaited) => self.ask_for(view, out, deps.roles, awaited),
            NextStep::Keep(kept) => self.keep_master(view, out, failover, copies, kept),
            NextStep::Promote(successor) => {
                if !self.blocked_by_hook(view, out, deps.offsets, failover, true) {
                    promotion::propose_after_lease(
                        view, out, deps.roles, deps.lease, failover, copies, successor,
                    );
                }
            }
            NextStep::CatchUp { source, target } => {
                if let Some(reason) =
                    catch_up::advance(view, out, deps.roles, failover, &copies.replicas, source, target)
                {
                    self.abort(view, out, failover, AbortKind::CaughtUp, reason);
                }
            }
            NextStep::Refuse(refusal) => {
                if refusal.depends_only_on_copies() {
                    deps.retry.note_no_eligible_replica(&copies.replicas, self.stopped_master.is_some());
                }
                let kind = match refusal {
                    Refusal::StandbyRestarted(_) => AbortKind::ReplicaTimeout,
                    _ => AbortKind::NoGoodReplica,
                };
                let finding = refusal::explain(view, deps.refusals, copies, failover.cause, &refusal);
                self.abort(view, out, failover, kind, finding.to_string());
            }
        }
    }

    fn ask_for(&mut self, view: &GroupView, out: &mut Output, roles: &mut RoleSender, awaited: Awaited) {
        let master = &view.group.master;
        match awaited {
            Awaited::MasterReply => {
                out.ping_now(master);
                out.ensure_info_requested_since(view, master, self.since);
            }
            // This takes a round trip, as the freeze does.
            Awaited::MasterConnection => out.dial_now(master),
            Awaited::MasterLoad => out.ensure_info_requested(view, master),
            Awaited::MasterCopy => self.read_restarted_master(view, out, roles),
            Awaited::ReplicaInfo(address) => out.ensure_info_requested(view, &address),
            Awaited::MasterReturn | Awaited::Freeze => {}
        }
    }

    fn keep_master(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        failover: &Failover,
        copies: &GroupCopies,
        kept: Kept,
    ) {
        let reconfirmation = match (kept, &copies.master.copy) {
            (Kept::Unchanged, _) => {
                let reason = "the master is reachable again and unchanged";
                return self.abort(view, out, failover, AbortKind::MasterBack, reason);
            }
            (Kept::WholeAof(run_id), _) => kept_master::with_whole_aof(view, out, failover.cause, run_id),
            (Kept::ChosenFiles, Some(copy)) => {
                kept_master::with_modified_files(copy, "an operator chose its data")
            }
            (Kept::OnlyFiles, Some(copy)) => {
                kept_master::with_modified_files(copy, "no replica has unmodified data")
            }
            (Kept::BestCopy { risk }, Some(copy)) => {
                kept_master::with_best_copy(view, out, copies, copy, risk)
            }
            (kept, None) => return debug_assert!(false, "{kept:?} of a master that was not read"),
        };
        reconfirmation.propose(view, out, failover);
    }

    fn advance_switchover(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        deps: &mut Dependencies,
        failover: &Failover,
    ) -> Outcome {
        // The retry of a forced failover commits no standby, so that it can choose among all replicas.
        if failover.retry.is_some() {
            return self.switchover.fail_over();
        }
        let mut context = Context {
            view,
            failover,
            began_at: self.since,
            is_inherited: self.inherited,
            round_trip: self.round_trip,
            stopped_master: &mut self.stopped_master,
        };
        self.switchover.advance(&mut context, out, deps)
    }

    /// Promotes the committed successor, and commits the switch once INFO confirms it.
    fn promote(&mut self, view: &GroupView, out: &mut Output, deps: &mut Dependencies, failover: &Failover) {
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
            order_promotion(view, out, deps, failover, &address);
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
    fn finish_switch(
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
            *is_written = persist_role(view, out, &view.group.master);
        }
    }
}

/// Orders the successor of a failover or a switchover to become master. Returns whether the order was sent.
pub(super) fn order_promotion(
    view: &GroupView,
    out: &mut Output,
    deps: &mut Dependencies,
    failover: &Failover,
    successor: &Address,
) -> bool {
    let epoch = view.acting_epoch(failover.epoch);
    let Some(info) = view.info(successor) else { return false };
    if deps.roles.order(view, out, successor, &Wanted::Master { epoch }) != Delivery::Queued {
        return false;
    }
    if info.bundled.is_some() {
        deps.lease.request_timestamp(view, out, successor, epoch);
    }
    out.request_info(view, successor);
    true
}

/// Commits an external role change. No server is frozen, because the new master is serving clients.
fn adopt_new_master(view: &GroupView, out: &mut Output, failover: &Failover) -> bool {
    let Some(Change::Done(new)) = external::change(view.group, view.registry) else { return false };
    if view.group.requires_cluster_mode()
        && view.info(&new.address).is_none_or(|info| info.cluster().is_none())
    {
        return false;
    }
    let (group, epoch) = (view.group.name.clone(), failover.epoch);
    out.propose(Decision::Promote {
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
    out.propose(Decision::Switch { group, epoch, run_id, history, bundled: new.bundled });
    true
}

fn is_unchanged_master(view: &GroupView, info: &InstanceInfo) -> bool {
    info.is_master() && !info.awaiting() && info.run_id == view.group.run_id && !info.loading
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
