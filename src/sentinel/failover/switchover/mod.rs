//! Planned switchover: pauses writes on the master, lets a preselected replica (the standby) catch up,
//! promotes it, commits the switch, and redirects the waiting clients. It is rolled back if it takes too
//! long.
//!
//! Invariants: the standby is committed before any write is paused, so only the switch itself must commit
//! while clients wait. The standby is promoted only when it holds everything that the stopped master had.
//! Until then a rollback costs no epoch and loses nothing. A forced switchover takes the same path as far as
//! possible, then continues as an unplanned failover.
//!
//! | stage | file | job |
//! |---|---|---|
//! | before | `scheduled`, `on_shutdown`, `slow_master`, `preferred`, `zone_return` | the rules that ask for a switchover, besides `group::restore` |
//! | | `admission` | whether such a request may begin |
//! | during | `state` | the states, and the next step in each; this file carries it out |
//! | | `facts`, `paused_master` | what that decision reads from the servers |
//! | | `standby` | which replica takes over |
//! | | `commit` | recognizes the promoted standby, and commits the switch |
//! | | `failure` | the reasons for a rollback, as operators read them |
//! | after | `replies` | the reply to `SENTINEL FAILOVER` |

pub(crate) mod admission;
mod commit;
mod facts;
mod failure;
pub(crate) mod on_shutdown;
mod paused_master;
pub(crate) mod preferred;
pub(crate) mod replies;
pub(crate) mod scheduled;
pub(crate) mod slow_master;
mod standby;
mod state;
#[cfg(test)]
mod state_tests;
pub(crate) mod zone_return;

use super::attempt::{Dependencies, order_promotion};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::Failover;
use crate::sentinel::ledger::decision::{AbortKind, Decision};
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::roles::{Delivery, RoleSender, Wanted, WritePause};
use crate::sentinel::rule::{GroupView, Output};
pub(super) use facts::can_hand_over;
use paused_master::{StreamWatch, unblock_master_link};
use state::{Facts, Failure, Limits, SearchStep, State, Step, Stop, next_step, step_after_search};

/// How long to wait for all replicas to answer before choosing among them.
const ALL_REPLICAS_WAIT: Duration = Duration::from_millis(100);
/// How long writes may be paused before a rollback, unless the operator gives a timeout.
const PAUSE_LIMIT: Duration = Duration::from_secs(2);
/// How long the standby may take to become master after the command.
const PROMOTION_LIMIT: Duration = Duration::from_secs(2);
/// Margin by which the pause outlasts the switchover. The pause is finite, so the master resumes by itself if
/// no sentinel unpauses it.
const PAUSE_SPARE: Duration = Duration::from_secs(1);

/// What a switchover uses of its failover attempt in one check.
pub(super) struct Context<'a> {
    pub view: &'a GroupView<'a>,
    pub failover: &'a Failover,
    pub began_at: Instant,
    pub is_inherited: bool,
    pub round_trip: Duration,
    /// The master's replication state, once it is fenced or frozen.
    pub stopped_master: &'a mut Option<FrozenReplica>,
}

impl Context<'_> {
    fn limits(&self) -> Limits {
        // Pausing, reading the master's offset, reading the standby's offset and fencing each take a round trip.
        let default_pause = PAUSE_LIMIT.max(self.round_trip * 10);
        let timeout_ms = self.failover.timeout_ms;
        Limits {
            all_replicas: ALL_REPLICAS_WAIT.max(self.round_trip * 3),
            pause: if timeout_ms == 0 { default_pause } else { Duration::from_millis(timeout_ms) },
            default_pause,
            promotion: PROMOTION_LIMIT.max(self.round_trip * 6),
        }
    }
}

/// What the failover attempt does after a step of its switchover.
pub(super) enum Outcome {
    Continue,
    FailOver,
    Abort(AbortKind, String),
}

/// This leader's progress in a planned switchover.
#[derive(Debug, Default)]
pub(super) struct SwitchoverAttempt {
    state: State,
    pub(super) pause: WritePause,
    stream: StreamWatch,
    /// This leader chose the standby, so no earlier leader acted in this epoch.
    began_here: bool,
    /// The stock master was ordered to follow the standby, so the end of its pause no longer lets it write.
    is_master_demoted: bool,
}

impl SwitchoverAttempt {
    pub(super) fn advance(&mut self, cx: &mut Context, out: &mut Output, deps: &mut Dependencies) -> Outcome {
        let view = cx.view;
        let promoted = self.promoted_standby(cx);
        // Packet loss can make a slow master look paused while it takes writes.
        let is_paused_entirely = view.group.slow_switchover().is_none()
            && self.state.master_keeps_role()
            && self.stream.is_paused_entirely(view, cx.began_at);
        let (facts, step) = loop {
            let facts = self.facts(cx, deps, promoted.is_some(), is_paused_entirely);
            match next_step(&self.state, &facts) {
                Step::Enter(state) => self.state = state,
                step => break (facts, step),
            }
        };
        if matches!(step, Step::Wait | Step::SearchStandby | Step::RollBack(Failure::MasterUnreachable)) {
            // A previous leader may have fenced servers after losing the master, and that leaves no trace in the log.
            self.began_here = !cx.is_inherited;
        }
        match step {
            Step::Enter(_) | Step::Wait => {}
            Step::SearchStandby => return self.search_standby(cx, out, deps, &facts),
            Step::HoldWrites => self.hold_writes(cx, out, deps.roles, &facts),
            Step::Fence(stop) => {
                self.hold_writes(cx, out, deps.roles, &facts);
                self.fence_master(cx, out, deps.roles, stop);
            }
            Step::Promote(stop) => {
                self.hold_writes(cx, out, deps.roles, &facts);
                if promote_standby(cx, out, deps) {
                    self.state = State::Promoting { stop, ordered_at: view.now };
                }
            }
            Step::RepeatPromotion => _ = promote_standby(cx, out, deps),
            Step::CommitSwitch => {
                promoted.into_iter().for_each(|it| self.commit_switch(cx, out, deps.roles, it))
            }
            Step::Reconnect { then_fail_over } => {
                out.hang_up(&view.group.master);
                if then_fail_over {
                    return self.fail_over();
                }
            }
            Step::FailOver => return self.fail_over(),
            Step::RollBack(failure) => {
                return Outcome::Abort(failure.kind(), self.describe(cx, deps.refusals, &facts, failure));
            }
            Step::RepeatRollback(kind, reason) => return Outcome::Abort(kind, reason),
        }
        Outcome::Continue
    }

    pub(super) fn fail_over(&mut self) -> Outcome {
        self.state = State::Unplanned(self.state.stop());
        Outcome::FailOver
    }

    /// Called for every abort. Until a standby is committed nothing was paused, so the attempt may still go on.
    pub(super) fn note_abort(&mut self, failover: &Failover, kind: AbortKind, reason: &str) {
        if failover.standby.is_some() {
            let master_keeps_role = self.state.master_keeps_role();
            self.state = State::RollingBack { kind, reason: reason.to_owned(), master_keeps_role };
        }
    }

    /// Whether the master has not been told to give up its role.
    pub(super) fn master_keeps_role(&self) -> bool {
        self.state.master_keeps_role()
    }

    /// Whether no leader sent a command whose effect outlasts the pause.
    pub(super) fn is_untouched(&self) -> bool {
        self.began_here && self.state.master_keeps_role()
    }

    pub(super) fn may_be_paused(&self) -> bool {
        self.pause.may_be_in_force(self.began_here)
    }

    fn search_standby(
        &mut self,
        cx: &Context,
        out: &mut Output,
        deps: &Dependencies,
        facts: &Facts,
    ) -> Outcome {
        let search = standby::search(cx, out, deps.master_sample);
        match (step_after_search(facts, search.best.is_some(), search.has_silent_replica), search.best) {
            (SearchStep::ProposeStandby, Some(standby)) => out.propose(Decision::StandBy {
                group: cx.view.group.name.clone(),
                epoch: cx.failover.epoch,
                successor: standby.address,
                run_id: standby.run_id,
            }),
            (SearchStep::FailOver, _) => return self.fail_over(),
            (SearchStep::RollBack, _) => {
                let reason = format!("no replica could take over: {}", search.obstacles.join("; "));
                return Outcome::Abort(AbortKind::RolledBack, reason);
            }
            _ => {}
        }
        Outcome::Continue
    }

    /// Keeps the master paused, and asks for the offsets that the next state needs.
    fn hold_writes(&mut self, cx: &Context, out: &mut Output, roles: &mut RoleSender, facts: &Facts) {
        let (view, master) = (cx.view, &cx.view.group.master);
        // A pause blocks PUBLISH like a write, and every command behind it on that connection.
        if view.master().is_some_and(|it| it.awaits(|request| matches!(request, Request::Hello { .. }))) {
            unblock_master_link(view, out);
        } else if self.state.master_keeps_role() {
            self.pause.renew(view, out, facts.limits.pause + facts.limits.promotion + PAUSE_SPARE);
        }
        if self.pause.shown_since().is_some() {
            roles.demotions.look_for_slow_readers(view, out, cx.failover.epoch);
        }
        let Some(stop) = self.state.stop() else {
            if let Some(paused_at) = self.pause.shown_since() {
                out.ensure_info_requested_since(view, master, paused_at);
            }
            return;
        };
        // The master and the standby are polled together, so that waiting for both adds no round trip.
        if facts.master.owes_replies {
            out.ensure_info_requested(view, master);
        }
        let is_behind = facts.standby.is_some_and(|standby| !standby.has_caught_up);
        if facts.master.owes_replies && !is_behind {
            roles.demotions.disconnect_listed_clients(view, out);
        }
        let lagging = cx.failover.standby.as_ref().filter(|_| is_behind).map(|standby| &standby.address);
        // Read the other replicas too: those that are equally up to date count for WAIT immediately.
        for address in &view.group.replicas {
            let is_unread = view.registry.get(address).is_some_and(|it| it.since(stop.read_at).is_none());
            if is_unread || lagging == Some(address) {
                out.ensure_info_requested(view, address);
            }
        }
    }

    /// Fences a bundled master, so that it can acknowledge nothing more in its old epoch.
    ///
    /// A stock master that refuses the pause is frozen instead. Redis 7 and later still send buffered writes to the
    /// replicas, so the standby has to reach the offset of the freeze.
    fn fence_master(&mut self, cx: &mut Context, out: &mut Output, roles: &mut RoleSender, stop: Stop) {
        let (view, master) = (cx.view, &cx.view.group.master);
        if view.group.bundled {
            let fenced = Wanted::Fenced { epoch: view.acting_epoch(cx.failover.epoch) };
            if roles.order(view, out, master, &fenced) != Delivery::NotDue {
                self.state = State::Fencing(stop);
            }
        } else if let Some(info) =
            view.master_info().filter(|it| it.run_id == view.group.run_id && it.is_frozen())
        {
            self.state = State::Fencing(Stop { offset: info.offset, read_at: view.now, ..stop });
            *cx.stopped_master = FrozenReplica::from_facts(info);
            roles.forget_order(master);
            out.check_again_at(view.now);
        } else if roles.order_and_read(view, out, master, &Wanted::Frozen) == Delivery::Queued {
            self.state = State::Fencing(stop);
        }
    }
}

/// Returns whether the order was sent.
fn promote_standby(cx: &Context, out: &mut Output, deps: &mut Dependencies) -> bool {
    let standby = cx.failover.standby.as_ref();
    standby.is_some_and(|standby| {
        order_promotion(cx.view, out, deps, cx.failover, &standby.address, cx.is_inherited)
    })
}
