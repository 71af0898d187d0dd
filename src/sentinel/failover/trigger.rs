//! Decides whether a group needs a failover now, and whether an attempt justifies freezing its replicas.

use super::external::{self, Change};
use super::limits::can_skip_failover_limit;
use super::loss::OffsetHistory;
use super::modified_master;
use super::preview::preview_failover;
use super::retry::{self, RetryState};
use super::selection::master_may_stay;
use super::successor;
use super::unknown_master::unknown_master_reason;
use crate::base::model::event::EventKind;
use crate::base::model::{Address, RunId};
use crate::base::stdx::time::Instant;
use crate::sentinel::ledger::decision::{Cause, Decision};
use crate::sentinel::ledger::{Rule, refusal_summary};
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::info::Role;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::odown::Verdict;
use crate::sentinel::monitor::reboot_grace::in_reboot_grace;
use crate::sentinel::monitor::servers::copies::{self, UnreadReplicas};
use crate::sentinel::monitor::{disks, sdown};
use crate::sentinel::replicas::refusals::Refusals;
use crate::sentinel::rule::{GroupView, Output};
use std::collections::BTreeMap;

const REPAIR_REMEDY: &str = "stop the damaged servers, repair their files as their logs describe, and restart them \
                             so that their copies are compared";

/// Starts automatic failovers.
#[derive(Debug, Default)]
pub(crate) struct FailoverTrigger {
    /// Since when the committed master has reported the replica role.
    wrong_role_since: Option<Instant>,
    /// The process that last announced a clean shutdown.
    stopping: Option<RunId>,
}

impl FailoverTrigger {
    /// Records that the master announced a clean shutdown, so that its failover does not count towards the
    /// limit.
    pub(crate) fn note_stopping(&mut self, run_id: Option<RunId>) {
        self.stopping = run_id;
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
        let waits = retry.is_backing_off(view.now);
        let skip_limit = !waits && cause == Cause::Restarted && can_skip_failover_limit(view, offsets);
        if (!skip_limit && out.held_back(view, "the master is lost and a failover is due")) || waits {
            return;
        }
        // Preview the outcome first, to avoid freezing the replicas for nothing.
        let preview = preview_failover(view.group, view.registry, offsets, view.now);
        let inputs = retry::inputs(cause, view.group, view.registry, &preview);
        // The end of ODOWN clears the refusal, and only another attempt reports it and its remedy again.
        if retry.would_fail_again(&inputs) && view.group.refused.is_some() {
            return;
        }
        let (reachable, rule, loss_error) = (preview.reachable, preview.rule, preview.loss_refusal);
        let feasible = rule == Rule::Met || (!view.group.settings.safe() && !reachable.is_empty());
        let unknown = unknown_master_reason(view)
            .or_else(|| modified_master::refusal(view.group, view.registry))
            .or_else(|| full_disks_reason(view, cause));
        let feasible = feasible && loss_error.is_none();
        let master = view.master_info().and_then(FrozenReplica::from_facts);
        let all_read =
            UnreadReplicas::of(view.group, master.as_ref(), &preview.candidates).awaited.is_empty();
        // A restarted master may hold the best copy. That is also decided in a failover.
        let may_stay = master_may_stay(view, cause) && (all_read || !view.group.settings.safe());
        let moved = all_read && copies::master_moved(view.group, &preview.candidates);
        if unknown.is_some() || !(feasible || may_stay || moved) {
            let by_loss = loss_error.filter(|_| rule == Rule::Met || !view.group.settings.safe());
            let short = || refusal_reason(view, refusals, &rule, &preview.candidates, cause);
            let reason = unknown.or(by_loss).unwrap_or_else(short);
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
}

/// A master that still answers may recover, so it is not replaced by a server that could not write either.
fn full_disks_reason(view: &GroupView, cause: Cause) -> Option<String> {
    let is_alive = cause == Cause::Silent && view.master().is_some_and(sdown::is_refusing_service);
    (is_alive && disks::no_successor_can_write(view.group, view.registry, view.now))
        .then(|| "no eligible replica can save to its disk; free or repair their disks".to_owned())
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
        let ours = replica.current().is_some_and(|info| info.history == view.group.history);
        ours && sdown::hears_master(replica, view.group, view.now)
    })
}

/// Explains why the promotion rule refuses a promotion with these frozen replicas, and what an operator
/// can do.
pub(super) fn refusal_reason(
    view: &GroupView,
    refusals: &Refusals,
    rule: &Rule,
    frozen: &BTreeMap<Address, FrozenReplica>,
    cause: Cause,
) -> String {
    let refused_replicaof = |address: &Address| refusals.replicaof_refusal(address);
    let loads = |address: &Address| view.registry.get(address).is_some_and(Instance::loads);
    let is_damaged = |address: &Address| view.info(address).is_some_and(|info| info.has_damaged_files());
    let mut rule = rule.clone();
    if let Rule::Short { missing, .. } = &mut rule {
        missing.retain(|address| {
            !frozen.contains_key(address)
                && refused_replicaof(address).is_none()
                && !loads(address)
                && !is_damaged(address)
        });
    }
    let useless = |(address, frozen): (&Address, &FrozenReplica)| {
        successor::holds_nothing(view.group, frozen).map(|why| format!("; {address} {why}"))
    };
    let refuses = |address: &Address| Some(format!("; {address}: {}", refused_replicaof(address)?));
    let refusing = view.group.replicas.iter().filter_map(refuses);
    let loading = view.group.instances().filter(|address| loads(address));
    let loading = loading.map(|address| format!("; {address} is still loading its data set"));
    let damaged = view.group.replicas.iter().filter(|address| is_damaged(address));
    let damaged = damaged.map(|address| format!("; {address} has damaged data files"));
    let alone = view.group.may_have_acknowledged_alone();
    let alone = alone.then(|| "; the master may have acknowledged writes while degraded".to_owned());
    let awaited = awaited_non_members(view, frozen, cause);
    let may_hold_more = awaited.iter().take(4).map(|address| format!("; {address} may hold the last copy"));
    let reasons = alone
        .into_iter()
        .chain(may_hold_more)
        .chain(frozen.iter().filter(|(address, _)| !is_damaged(address)).filter_map(useless))
        .chain(refusing)
        .chain(loading)
        .chain(damaged);
    let first = match rule {
        Rule::NobodyInSync if view.group.has_recovered_sync_set() => {
            "no replica is known to be in sync after the recovery".to_owned()
        }
        _ => rule.explain(),
    };
    let reason = reasons.fold(first, |text, why| text + &why);
    let may_force = cause != Cause::Forced;
    // A master that answers does not need to be started, even if this attempt has fenced it.
    let runs = view.master_info().is_some_and(|info| info.run_id == view.group.run_id);
    let serves = view.master_matches_ledger();
    let master_to_start =
        Some(&view.group.master).filter(|m| !runs && !master_may_stay(view, cause) && !loads(m));
    let answers = |address: &Address| {
        let replica = view.registry.get(address);
        replica.is_some_and(|i| i.up() && !sdown::suspect(i, view.group, view.now))
    };
    if frozen.is_empty() && !view.group.replicas.iter().any(answers) {
        // Forcing helps here only if the master has restarted.
        let gone = |address: &&Address| {
            let answers = |instance: &Instance| instance.up() && instance.ownership.counts_as_alive();
            !view.registry.get(address).is_some_and(answers)
        };
        let servers: Vec<String> = view
            .group
            .replicas
            .iter()
            .chain(master_to_start)
            .filter(gone)
            .take(4)
            .map(Address::to_string)
            .collect();
        let start = match servers.is_empty() {
            true => String::new(),
            false => format!(": start {}", servers.join(" or ")),
        };
        let force = match may_force && view.master_restarted() && !view.master_is_foreign() {
            true => format!(", or take the loss with `vedette failover {} --force`", view.group.name),
            false => String::new(),
        };
        return format!("{reason}; no replica answers{start}{force}");
    }
    // Forcing does not promote a replica that is barred from promotion.
    let fit = |(address, frozen): (&Address, &FrozenReplica)| {
        frozen.holds(view.group).is_some()
            && successor::ineligible_reason(view.group, address, frozen).is_none()
    };
    let force_helps = (view.master_restarted() && !view.master_is_foreign())
        || frozen.iter().any(fit)
        || successor::last_resort(view.group, frozen).is_some();
    let mut missing = if let Rule::Short { missing, .. } = &rule { missing.clone() } else { Vec::new() };
    missing.retain(|address| !awaited.contains(address));
    missing
        .extend(awaited.into_iter().filter(|address| !is_damaged(address)).chain(master_to_start.cloned()));
    if !serves && view.group.replicas.iter().any(is_damaged) {
        let start = Rule::start_or_force(&view.group.name, &missing, false);
        let force = Rule::start_or_force(&view.group.name, &[], may_force && force_helps);
        let remedies: Vec<String> =
            start.into_iter().chain([REPAIR_REMEDY.to_owned()]).chain(force).collect();
        return format!("{reason}; {}", remedies.join("; failing that, "));
    }
    let remedy = Rule::start_or_force(&view.group.name, &missing, may_force && force_helps);
    let wait = || (serves && rule == Rule::NobodyInSync).then(|| "wait until one has synced".to_owned());
    remedy.or_else(wait).map_or_else(|| reason.clone(), |remedy| format!("{reason}; {remedy}"))
}

/// The servers outside the sync set that a restarted master waits for.
fn awaited_non_members(
    view: &GroupView,
    frozen: &BTreeMap<Address, FrozenReplica>,
    cause: Cause,
) -> Vec<Address> {
    if !master_may_stay(view, cause) {
        return Vec::new();
    }
    let master = view.master_info().and_then(FrozenReplica::from_facts);
    let mut awaited = UnreadReplicas::of(view.group, master.as_ref(), frozen).awaited;
    awaited.retain(|address| !view.group.in_open_set(address));
    awaited
}

/// The committed refusal, updated with the servers that are missing now.
pub(crate) fn current_refusal_reason(
    view: &GroupView,
    refusals: &Refusals,
    offsets: &OffsetHistory,
    committed: &str,
) -> String {
    let preview = preview_failover(view.group, view.registry, offsets, view.now);
    let cause = if view.master_restarted() { Cause::Restarted } else { Cause::Silent };
    let now = refusal_reason(view, refusals, &preview.rule, &preview.candidates, cause);
    if refusal_summary(&now) == refusal_summary(committed) { now } else { committed.to_owned() }
}
