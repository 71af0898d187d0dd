//! Explains why a needed failover does not happen, and what an operator can do.

use super::loss::OffsetHistory;
use super::preview::{FailoverPreview, preview_coverage, preview_failover};
use super::restarted_master::incomparable_copy;
use super::selection::master_may_stay;
use super::successor::{self, Choice};
use super::{forced, modified_master, unknown_master};
use crate::base::model::Address;
use crate::base::model::remedy::{Action, Finding, Step};
use crate::sentinel::ledger::Rule;
use crate::sentinel::ledger::decision::Cause;
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::servers::coverage::Copies;
use crate::sentinel::monitor::{disks, sdown};
use crate::sentinel::replicas::refusals::Refusals;
use crate::sentinel::rule::GroupView;

/// The status output has the full list.
const SERVERS_NAMED_MAX: usize = 4;

/// What blocks the failover now. The log has only the text of the leader's refusal, which is shown whole if the
/// observations do not explain it, as after a hook's veto.
pub(crate) fn current(
    view: &GroupView,
    refusals: &Refusals,
    offsets: &OffsetHistory,
    committed: &str,
) -> Finding {
    let preview = preview_failover(view.group, view.registry, offsets, view.now);
    let cause = if view.master_restarted() { Cause::Restarted } else { Cause::Silent };
    let master = view.master_info().filter(|_| view.master_restarted()).and_then(FrozenReplica::from_facts);
    let is_promotable = matches!(preview.choice, Choice::Promote(..));
    let by_rule = || {
        (preview.rule != Rule::Met && (view.group.settings.safe() || !is_promotable)).then(|| {
            incomparable_copy(view, master.as_ref(), &preview.candidates)
                .unwrap_or_else(|| unmet_rule(view, refusals, &preview.rule, &preview.candidates, cause))
        })
    };
    let by_choice = || match &preview.choice {
        Choice::NoCandidate(reason) => {
            Some(start_or_force(view, &preview, reason).about(preview.candidates.keys()))
        }
        Choice::Promote(..) => None,
    };
    regardless_of_copies(view, cause)
        .or_else(|| loss_limit(view, &preview))
        .or_else(by_rule)
        .or_else(by_choice)
        .unwrap_or_else(|| Finding::new(committed))
}

/// The refusals that apply whatever the replicas hold.
pub(super) fn regardless_of_copies(view: &GroupView, cause: Cause) -> Option<Finding> {
    unknown_master::refusal(view)
        .or_else(|| modified_master::refusal(view.group, view.registry))
        .or_else(|| full_disks(view, cause))
}

/// A master that still answers may recover, so it is not replaced by a server that could not write either.
fn full_disks(view: &GroupView, cause: Cause) -> Option<Finding> {
    let is_alive = cause == Cause::Silent && view.master().is_some_and(sdown::is_refusing_service);
    (is_alive && disks::no_successor_can_write(view.group, view.registry, view.now)).then(|| {
        Finding::new("no eligible replica can save to its disk")
            .step(Step::new(Action::RepairDisk, "Free or repair their disks").on(&view.group.replicas))
    })
}

/// The refusal by `max-loss-bytes` or `max-loss-seconds`, unless the promotion rule refuses too.
pub(super) fn loss_limit(view: &GroupView, preview: &FailoverPreview) -> Option<Finding> {
    let reason =
        preview.loss_refusal.as_ref().filter(|_| preview.rule == Rule::Met || !view.group.settings.safe())?;
    Some(start_or_force(view, preview, reason))
}

fn start_or_force(view: &GroupView, preview: &FailoverPreview, reason: &str) -> Finding {
    let cause = if view.master_restarted() { Cause::Restarted } else { Cause::Silent };
    let start = start_step(master_to_start(view, cause));
    let force = force_step(view, &preview.candidates, start.is_none());
    Finding { steps: start.into_iter().chain(force).collect(), ..Finding::new(reason) }
}

/// Why the promotion rule refuses a promotion with these frozen replicas.
pub(super) fn unmet_rule(
    view: &GroupView,
    refusals: &Refusals,
    rule: &Rule,
    frozen: &Copies,
    cause: Cause,
) -> Finding {
    let group = view.group;
    let mut rule = rule.clone();
    let mut missing = Vec::new();
    if let Rule::Short { missing: members, .. } = &mut rule {
        members.retain(|address| {
            !frozen.contains_key(address)
                && refusals.replicaof_refusal(address).is_none()
                && !loads(view, address)
                && !is_damaged(view, address)
        });
        missing.clone_from(members);
    }
    let awaited = awaited_non_members(view, frozen, cause);
    let mut finding = evidence(view, refusals, &rule, frozen, &awaited);
    let answers = |address: &Address| {
        view.registry.get(address).is_some_and(|i| i.up() && !sdown::suspect(i, group, view.now))
    };
    if frozen.is_empty() && !group.replicas.iter().any(answers) {
        let is_gone = |address: &&Address| {
            !view.registry.get(address).is_some_and(|i| i.up() && i.ownership.counts_as_alive())
        };
        finding.evidence += "; no replica answers";
        let gone = group.replicas.iter().chain(master_to_start(view, cause)).filter(is_gone);
        finding.steps.extend(start_step(gone));
    } else {
        missing.retain(|address| !awaited.contains(address));
        missing.extend(awaited.into_iter().filter(|address| !is_damaged(view, address)));
        finding.steps.extend(start_step(missing.iter().chain(master_to_start(view, cause))));
        let damaged = Vec::from_iter(group.replicas.iter().filter(|address| is_damaged(view, address)));
        if !view.master_matches_ledger() && !damaged.is_empty() {
            let text = "Stop the damaged servers, repair their files as their logs describe, and restart them so \
                        that their copies are compared";
            finding.steps.push(Step::new(Action::Other, text).on(damaged));
        }
    }
    if cause != Cause::Forced {
        finding.steps.extend(force_step(view, frozen, finding.steps.is_empty()));
    }
    if finding.steps.is_empty() && view.master_matches_ledger() && rule == Rule::NoReplicaInSync {
        finding.steps.push(Step::new(Action::Wait, "Wait until one has synced"));
    }
    let to_start = Vec::from_iter(finding.steps.iter().flat_map(|step| step.servers.clone()));
    finding.about(&to_start)
}

fn evidence(
    view: &GroupView,
    refusals: &Refusals,
    rule: &Rule,
    frozen: &Copies,
    awaited: &[Address],
) -> Finding {
    let group = view.group;
    let mut finding = Finding::new(match rule {
        Rule::NoReplicaInSync if group.has_recovered_sync_set() => {
            "no replica is known to be in sync after the recovery".to_owned()
        }
        _ => rule.explain(),
    });
    if let Rule::Short { missing, restarted, .. } = rule {
        finding = finding.about(missing.iter().chain(restarted));
    }
    if group.may_have_acknowledged_alone() {
        finding.evidence += "; the master may have acknowledged writes while degraded";
    }
    let mut add = |address: &Address, state: &str| {
        finding.evidence += &format!("; {address}{state}");
        finding.servers.push(address.clone());
    };
    awaited.iter().take(SERVERS_NAMED_MAX).for_each(|address| add(address, " may hold the last copy"));
    for (address, copy) in frozen.iter().filter(|(address, _)| !is_damaged(view, address)) {
        successor::holds_nothing(group, copy).into_iter().for_each(|why| add(address, &format!(" {why}")));
    }
    for address in &group.replicas {
        refusals.replicaof_refusal(address).into_iter().for_each(|why| add(address, &format!(": {why}")));
    }
    for address in group.instances().filter(|address| loads(view, address)) {
        add(address, " is still loading its data set");
    }
    for address in group.replicas.iter().filter(|address| is_damaged(view, address)) {
        add(address, " has damaged data files");
    }
    finding
}

fn loads(view: &GroupView, address: &Address) -> bool {
    view.registry.get(address).is_some_and(Instance::loads)
}

fn is_damaged(view: &GroupView, address: &Address) -> bool {
    view.info(address).is_some_and(|info| info.has_damaged_files())
}

/// A master that answers does not need to be started, even if an attempt has fenced it.
fn master_to_start<'a>(view: &GroupView<'a>, cause: Cause) -> Option<&'a Address> {
    let runs = view.master_info().is_some_and(|info| info.run_id == view.group.run_id);
    Some(&view.group.master).filter(|master| !runs && !master_may_stay(view, cause) && !loads(view, master))
}

fn start_step<'a>(servers: impl IntoIterator<Item = &'a Address>) -> Option<Step> {
    let servers = Vec::from_iter(servers);
    let names = Vec::from_iter(servers.iter().take(SERVERS_NAMED_MAX).map(ToString::to_string)).join(" and ");
    (!servers.is_empty()).then(|| Step::new(Action::Start, format!("Start {names}")).on(servers))
}

/// How to continue with the best of these copies, if there is one.
fn force_step(view: &GroupView, copies: &Copies, is_only_step: bool) -> Option<Step> {
    let group = view.group;
    let is_eligible = |(address, copy): (&Address, &FrozenReplica)| {
        copy.holds(group).is_some() && successor::ineligible_reason(group, address, copy).is_none()
    };
    if (view.master_restarted() && !view.master_is_foreign())
        || copies.iter().any(is_eligible)
        || forced::last_resort(view, copies).is_some()
    {
        let lead = if is_only_step { "Take the loss with" } else { "Failing that, take the loss with" };
        return Some(Step::force(lead, &group.name, None));
    }
    let with_data = copies.iter().filter(|(_, copy)| copy.holds(group).is_some() || copy.keys > 0);
    let (address, copy) = with_data.max_by_key(|(_, copy)| (copy.holds(group), copy.keys))?;
    if group.policy.instances.contains_key(address) {
        let resume = ["resume", &group.name, "--server", &address.to_string()];
        return Some(
            Step::new(Action::Configure, format!("To let {address} take over, end its maintenance with"))
                .command(&resume),
        );
    }
    let why = successor::ineligible_reason(group, address, copy)?;
    let lead = format!("The replica {address} has data, but is not promoted automatically ({why})");
    Some(match successor::may_be_forced(group, copy) {
        true => Step::force(&format!("{lead}: promote it with"), &group.name, Some(address)),
        false => Step::new(Action::Configure, format!("{lead}: correct that, and restart it")).on([address]),
    })
}

/// The servers outside the sync set that a restarted master waits for.
fn awaited_non_members(view: &GroupView, frozen: &Copies, cause: Cause) -> Vec<Address> {
    if !master_may_stay(view, cause) {
        return Vec::new();
    }
    let master = view.master_info().and_then(FrozenReplica::from_facts);
    let mut awaited = preview_coverage(view.group, view.registry, master.as_ref(), frozen).unread.awaited;
    awaited.retain(|address| !view.group.in_open_set(address));
    awaited
}
