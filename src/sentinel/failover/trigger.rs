//! Decides whether a group needs a failover now, and whether an attempt justifies freezing its replicas.

use super::aof_restart::AofRestart;
use super::external::{self, Change};
use super::loss::OffsetHistory;
use super::modified_master;
use super::preview::{preview_coverage, preview_failover};
use super::refusal;
use super::retry::{self, RetryState};
use super::selection::master_may_stay;
use super::successor;
use crate::base::model::RunId;
use crate::base::model::event::EventKind;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::decision::{Cause, Decision};
use crate::sentinel::ledger::{Rule, refusal_summary};
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::info::Role;
use crate::sentinel::monitor::odown::Verdict;
use crate::sentinel::monitor::reboot_grace::in_reboot_grace;
use crate::sentinel::monitor::sdown;
use crate::sentinel::monitor::servers::coverage::{self, Copies};
use crate::sentinel::replicas::refusals::Refusals;
use crate::sentinel::rule::hold::STALL_GRACE;
use crate::sentinel::rule::{GroupView, Output};

/// A master whose replicas lag by less is replaced at once. `appendfsync everysec` gives up as much.
const LAG_MAX: Duration = Duration::from_secs(1);

/// Starts automatic failovers.
#[derive(Debug, Default)]
pub(crate) struct FailoverTrigger {
    /// Since when the committed master has reported the replica role.
    wrong_role_since: Option<Instant>,
    /// The process that last announced a clean shutdown.
    stopping: Option<RunId>,
    /// The last check put off a failover, because the master may return with more data.
    awaits_master: bool,
    pub(crate) aof_restart: AofRestart,
}

impl FailoverTrigger {
    /// Records that the master announced a clean shutdown, so that its failover does not count towards the
    /// limit.
    pub(crate) fn note_stopping(&mut self, run_id: Option<RunId>) {
        self.stopping = run_id;
    }

    pub(crate) fn awaits_master(&self) -> bool {
        self.awaits_master
    }

    pub(crate) fn tick(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        retry: &mut RetryState,
        refusals: &Refusals,
        offsets: &OffsetHistory,
        verdict: Verdict,
    ) {
        self.awaits_master = false;
        modified_master::record(view, out);
        let wrong_role = view.master_info().is_some_and(|info| {
            info.role == Role::Replica && !info.awaiting() && info.run_id == view.group.run_id
        });
        if wrong_role {
            self.wrong_role_since.get_or_insert(view.now);
        } else {
            self.wrong_role_since = None;
        }
        let wrong_for = self.wrong_role_since.map(|at| view.now.since(at));
        let restarted = view.master_restarted();
        if wrong_role && follow_role_change(view, out) {
            return;
        }
        let cause = match verdict {
            Verdict::Down { .. } => Cause::Silent,
            Verdict::Crashed { .. } => Cause::Crashed,
            _ if view.master_is_foreign() && replica_sees_master(view) => return,
            _ if restarted && view.master().is_some_and(|m| in_reboot_grace(m, view.group, view.now)) => {
                return;
            }
            // No server changes its role, so no guard applies.
            _ if restarted && self.aof_restart.keeps_role(view) => {
                out.propose_event(view, &view.group.master, EventKind::Reboot, "");
                return begin_failover(view, out, Cause::Restarted, false);
            }
            _ if restarted => Cause::Restarted,
            _ if wrong_for.is_some_and(|long| long > view.group.settings.down_after()) => Cause::WrongRole,
            Verdict::Well => {
                retry.reset(view.now);
                // The master recovered before the attempt aborted. Without ODOWN, this only clears the refusal.
                if view.group.refused.is_some() && !view.group.odown && view.master_matches_ledger() {
                    out.propose_event(view, &view.group.master, EventKind::ODownEnd, "");
                }
                return;
            }
            _ => return,
        };
        let stalled_for = wrong_for.or_else(|| Some(view.master()?.silence(view.now))).unwrap_or_default();
        let is_dead = matches!(cause, Cause::Crashed | Cause::Restarted)
            || stalled_for > view.group.settings.down_after() + STALL_GRACE;
        let held_back = if is_dead { Output::held_back_despite_dead_master } else { Output::held_back };
        let is_held = !(cause == Cause::Restarted && resumes_after_clean_restart(view, offsets))
            && held_back(out, view, "the master is lost and a failover is due");
        if is_held || retry.is_backing_off(view.now) {
            return;
        }
        // Preview the outcome first, to avoid freezing the replicas for nothing.
        let preview = preview_failover(view.group, view.registry, offsets, view.now);
        let inputs = retry::inputs(cause, view.group, view.registry, &preview);
        // The end of ODOWN clears the refusal, and only another attempt reports it and its remedy again.
        if retry.would_fail_again(&inputs) && view.group.refused.is_some() {
            return;
        }
        if (cause != Cause::Restarted || is_master_loading(view))
            && preview.rule == Rule::Met
            && self.expects_master(view, offsets, &preview.candidates, stalled_for)
        {
            self.awaits_master = true;
            return;
        }
        let feasible =
            preview.is_feasible(view.group) || self.aof_restart.can_fall_back(view, &preview.candidates);
        let unknown = refusal::regardless_of_copies(view, cause);
        let master = view.master_info().and_then(FrozenReplica::from_facts);
        let coverage = preview_coverage(view.group, view.registry, master.as_ref(), &preview.candidates);
        let all_read = !coverage.awaits_replicas();
        // A restarted master may hold the best copy. That is also decided in a failover.
        let may_stay = master_may_stay(view, cause) && (all_read || !view.group.settings.safe());
        let moved = all_read && coverage.has_master_moved;
        if unknown.is_some() || !(feasible || may_stay || moved) {
            let short = || refusal::unmet_rule(view, refusals, &preview.rule, &preview.candidates, cause);
            let reason =
                unknown.or_else(|| refusal::loss_limit(view, &preview)).unwrap_or_else(short).to_string();
            if view.group.refused.as_deref().map(refusal_summary) != Some(refusal_summary(&reason)) {
                // The ledger ignores a refusal while the previous failover is still re-pointing replicas.
                end_previous_failover(view, out);
                out.propose(Decision::Refused { group: view.group.name.clone(), reason });
            }
            return;
        }
        if cause == Cause::Restarted && !view.master_is_foreign() {
            let empty = view.master_info().is_some_and(|f| !f.loading && f.is_empty());
            let kind = if empty { EventKind::RebootEmpty } else { EventKind::Reboot };
            let master = &view.group.master;
            out.propose_event(view, master, kind, "");
        }
        retry.note_attempt(inputs);
        let stopped_cleanly = self.stopping.is_some() && self.stopping == view.group.run_id;
        begin_failover(view, out, cause, !stopped_cleanly);
    }

    /// An asynchronous master may have acknowledged writes that its replicas lack, if it has served alone, they lag, or
    /// they have been shut down. It gets down-after to start, counted from their return if they have restarted, and then
    /// the time to load.
    fn expects_master(
        &self,
        view: &GroupView,
        offsets: &OffsetHistory,
        replicas: &Copies,
        silence: Duration,
    ) -> bool {
        let (group, down_after) = (view.group, view.group.settings.down_after());
        let is_saved_member =
            |copy: &FrozenReplica| copy.files.saved_by.as_ref().is_some_and(|id| group.counts_process(id));
        let restarted = replicas
            .iter()
            .filter(|(_, copy)| is_saved_member(copy))
            .filter_map(|(at, _)| view.registry.get(at));
        let would_return_with_writes =
            if group.bundled { offsets.master_has_aof() } else { self.aof_restart.could_keep_role(view) };
        let has_more = group.needed_former_sets().is_some()
            || (would_return_with_writes && all_lag(view, offsets, replicas));
        let mut waits =
            restarted.map(|replica| view.now.since(replica.link_since)).chain(has_more.then_some(silence));
        group.settings.safe()
            && group.certain_durability().is_async()
            && waits.any(|wait| is_master_loading(view) || wait < down_after)
    }
}

/// Whether the master has returned with all its data and will keep its role. No guard has a reason to prevent that.
fn resumes_after_clean_restart(view: &GroupView, offsets: &OffsetHistory) -> bool {
    let group = view.group;
    view.master_info().and_then(FrozenReplica::from_facts).is_some_and(|master| {
        coverage::is_saved_master(group, &master)
            && successor::may_stay(
                group,
                &master,
                &preview_failover(group, view.registry, offsets, view.now).candidates,
            )
    })
}

fn is_master_loading(view: &GroupView) -> bool {
    view.master().is_some_and(|master| master.up() && master.loads())
}

/// Whether every replica lacks a write that the master had more than `LAG_MAX` before that replica was read.
fn all_lag(view: &GroupView, offsets: &OffsetHistory, replicas: &Copies) -> bool {
    replicas.values().filter_map(|copy| Some((copy.at, copy.holds(view.group)?))).all(|(read_at, held)| {
        offsets.first_seen_beyond(view.group, held).is_some_and(|at| read_at.since(at) > LAG_MAX)
    })
}

fn end_previous_failover(view: &GroupView, out: &mut Output) {
    if let Some(failover) = &view.group.failover {
        out.propose(Decision::End { group: view.group.name.clone(), epoch: failover.epoch, timeout: true });
    }
}

fn begin_failover(view: &GroupView, out: &mut Output, cause: Cause, counts: bool) {
    out.poll_info_now();
    let group = view.group.name.clone();
    end_previous_failover(view, out);
    let after = view.group.last_epoch;
    out.propose(Decision::Begin { group: group.clone(), after, cause, target: None, timeout_ms: 0 });
    if !counts {
        out.propose(Decision::Uncounted { group });
    }
}

/// Adopts an external role change. It has already happened, so no guard holds it back. Returns whether
/// something was proposed.
fn follow_role_change(view: &GroupView, out: &mut Output) -> bool {
    match external::change(view.group, view.registry) {
        Some(Change::Done(_)) => begin_failover(view, out, Cause::WrongRole, false),
        Some(Change::ToUnknown(address)) => {
            out.propose(Decision::AddReplica { group: view.group.name.clone(), address });
        }
        None => return false,
    }
    true
}

/// Whether a replica still replicates the group's data from the master's address. If so, the master is alive,
/// and only this sentinel reaches a different server at that address.
fn replica_sees_master(view: &GroupView) -> bool {
    view.group.replicas.iter().filter_map(|address| view.registry.get(address)).any(|replica| {
        let ours = replica.current_info().is_some_and(|info| info.history == view.group.history);
        ours && sdown::hears_master(replica, view.group, view.now)
    })
}
