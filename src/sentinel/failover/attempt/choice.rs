//! The states `Preparing` and `Comparing`: reads the servers, asks `decide`, and carries out its answer.
//!
//! Replicas are frozen before their offsets are read: an offset read from a replica that is still streaming
//! may be behind a write that WAIT has acknowledged.

use super::{Dependencies, FailoverAttempt, State};
use crate::base::stdx::time::Instant;
use crate::sentinel::failover::aof_restart::AofRestart;
use crate::sentinel::failover::copies::{GroupCopies, Master, Observed, Source};
use crate::sentinel::failover::decide::{decide, decide_before_freeze, is_master_compared};
use crate::sentinel::failover::external::{self, Change};
use crate::sentinel::failover::next_step::{AttemptTimes, Awaited, Kept, NextStep, Refusal, Request, Waited};
use crate::sentinel::failover::restarted_master::discount_stale_replicas;
use crate::sentinel::failover::switchover::{Context, Outcome};
use crate::sentinel::failover::{catch_up, injected_bugs, kept_master, promotion, refusal};
use crate::sentinel::ledger::decision::{AbortKind, Decision};
use crate::sentinel::ledger::{Failover, Rule};
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::sdown;
use crate::sentinel::roles::RoleSender;
use crate::sentinel::rule::{GroupView, Output};
use std::collections::BTreeMap;

impl FailoverAttempt {
    pub(super) fn choose(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        deps: &mut Dependencies,
        failover: &Failover,
    ) {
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
            (Kept::WholeAof(run_id), _) => kept_master::with_whole_aof(run_id),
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
