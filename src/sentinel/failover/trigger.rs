//! Begins a failover when the master is lost, unless a guard holds it back or `decide` would wait or refuse.

use super::aof_restart::AofRestart;
use super::copies::{GroupCopies, Observed};
use super::decide::is_master_compared;
use super::external::{self, Change};
use super::loss::OffsetHistory;
use super::next_step::{Awaited, Kept, NextStep, Refusal};
use super::preview::Preview;
use super::retry::{self, RetryState};
use super::{modified_master, refusal};
use crate::base::model::RunId;
use crate::base::model::event::EventKind;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::decision::{Cause, Decision};
use crate::sentinel::ledger::refusal_summary;
use crate::sentinel::monitor::info::Role;
use crate::sentinel::monitor::odown::Verdict;
use crate::sentinel::monitor::reboot_grace::in_reboot_grace;
use crate::sentinel::monitor::sdown;
use crate::sentinel::monitor::servers::coverage;
use crate::sentinel::replicas::refusals::Refusals;
use crate::sentinel::rule::hold::STALL_GRACE;
use crate::sentinel::rule::{GroupView, Output};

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
        // The preview avoids freezing the replicas for nothing.
        let aof = self.aof_restart.state(view, None);
        let Preview { copies, step } =
            Preview::of(Observed::of(view, offsets), cause, aof, Some(stalled_for));
        let has_restarted = cause == Cause::Restarted;
        // No server changes its role, so no guard applies.
        if has_restarted && matches!(step, NextStep::Keep(Kept::WholeAof(_))) {
            out.propose_event(view, &view.group.master, EventKind::Reboot, "");
            return begin_failover(view, out, cause, false);
        }
        // A stock master that starts as a replica would otherwise stay read-only until the end of its maintenance.
        let is_frozen_with_all_data = matches!(step, NextStep::Keep(Kept::BestCopy { risk: None }))
            && view.master_info().is_some_and(|info| info.is_frozen() && !info.is_empty());
        let is_saved = matches!(step, NextStep::Keep(_))
            && copies.master.copy.as_ref().is_some_and(|copy| coverage::is_saved_master(view.group, copy));
        let resumes_after_clean_restart = has_restarted && (is_saved || is_frozen_with_all_data);
        // Short gaps of a failing network can reach the failover limit, which then only takes back the host timeout.
        let is_host_lost = view.master().is_some_and(|master| sdown::is_host_lost(master, view.now));
        let grace = if is_host_lost { Duration::ZERO } else { STALL_GRACE };
        let is_dead = matches!(cause, Cause::Crashed | Cause::Restarted)
            || stalled_for > view.group.settings.down_after() + grace;
        let held_back = if is_dead { Output::held_back_despite_dead_master } else { Output::held_back };
        let is_held =
            !resumes_after_clean_restart && held_back(out, view, "the master is lost and a failover is due");
        if is_held || retry.is_backing_off(view.now) {
            return;
        }
        let inputs = retry::inputs(cause, view.group, view.registry, &copies.replicas);
        // The end of ODOWN clears the refusal, and only another attempt reports it and its remedy again.
        if retry.would_fail_again(&inputs) && view.group.refused.is_some() {
            return;
        }
        match step {
            NextStep::Wait(Awaited::MasterReturn) => {
                self.awaits_master = true;
                return;
            }
            NextStep::Refuse(refusal) if !needs_attempt(&copies, cause, &refusal) => {
                let finding = refusal::explain(view, refusals, &copies, cause, &refusal);
                return record_refusal(view, out, finding.to_string());
            }
            _ => {}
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
}

/// Whether only an attempt can confirm this refusal of a preview. A replica in a full sync shows its old data once it is
/// frozen, and a master that has lost its role shows its final offset once it is fenced.
fn needs_attempt(copies: &GroupCopies, cause: Cause, refusal: &Refusal) -> bool {
    let group = copies.observed.group;
    let can_compare_master = is_master_compared(group, &copies.master, cause)
        && !(group.settings.safe() && copies.coverage.awaits_replicas());
    match refusal {
        Refusal::UnknownMaster | Refusal::ModifiedMaster | Refusal::FullDisks => false,
        Refusal::NoData | Refusal::NoCandidate(_) | Refusal::FullDisk(_) if !copies.replicas.is_empty() => {
            true
        }
        _ => can_compare_master,
    }
}

fn record_refusal(view: &GroupView, out: &mut Output, reason: String) {
    if view.group.refused.as_deref().map(refusal_summary) != Some(refusal_summary(&reason)) {
        // The ledger ignores a refusal while the previous failover is still re-pointing replicas.
        end_previous_failover(view, out);
        out.propose(Decision::Refused { group: view.group.name.clone(), reason });
    }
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
