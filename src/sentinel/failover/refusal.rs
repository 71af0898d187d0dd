//! Explains a refusal of `decide`, and what an operator can do. A `--force` is offered only if `decide` accepts it.

use super::aof_restart::AofState;
use super::copies::{GroupCopies, Observed, Source};
use super::decide::is_master_compared;
use super::loss::OffsetHistory;
use super::next_step::Refusal;
use super::preview::Preview;
use super::{successor, unknown_master};
use crate::base::model::Address;
use crate::base::model::remedy::{Action, Finding, Step};
use crate::sentinel::ledger::decision::Cause;
use crate::sentinel::ledger::{Group, Rule};
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::sdown;
use crate::sentinel::monitor::servers::coverage::Copies;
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
    let cause = if view.master_restarted() { Cause::Restarted } else { Cause::Silent };
    let preview = Preview::of(Observed::of(view, offsets), cause, AofState::default(), None);
    match preview.refusal() {
        Some(refusal) => explain(view, refusals, &preview.copies, cause, refusal),
        None => Finding::new(committed),
    }
}

pub(super) fn explain(
    view: &GroupView,
    refusals: &Refusals,
    copies: &GroupCopies,
    cause: Cause,
    refusal: &Refusal,
) -> Finding {
    let (group, observed) = (view.group, copies.observed);
    let finding = Finding::new(summary(copies, refusal));
    let start_or_force = |finding: Finding| {
        let start = start_step(master_to_start(view, copies, cause));
        let force = force_step(observed, lead_of_force(start.is_none()));
        Finding { steps: start.into_iter().chain(force).collect(), ..finding }
    };
    match refusal {
        Refusal::UnknownMaster => unknown_master::refusal(group, view.registry).unwrap_or(finding),
        Refusal::ModifiedMaster => modified_master(observed),
        Refusal::FullDisks => {
            finding.step(Step::new(Action::RepairDisk, "Free or repair their disks").on(&group.replicas))
        }
        Refusal::FullDisk(address) => {
            finding.step(Step::new(Action::RepairDisk, "Free or repair that disk").on([address]))
        }
        Refusal::IncomparableCopy(address) => {
            let force = force_step(observed, "Save its data, then take the loss with");
            Finding { steps: Vec::from_iter(force), ..finding.about([address]) }
        }
        Refusal::UnmetRule | Refusal::NoData => unmet_rule(view, refusals, copies, cause),
        Refusal::RunningMasterHasMore => {
            let best = copies.replicas.iter().max_by_key(|(_, copy)| (copy.holds(group), copy.keys));
            let force = best.map(|(at, _)| {
                Step::force("To give them up, name its successor with", &group.name, Some(at))
            });
            Finding { steps: Vec::from_iter(force), ..finding }
        }
        // An attempt may be an operator's own request, so only the status adds these remedies.
        Refusal::NoCandidate(_) if copies.source == Source::LastInfo => {
            start_or_force(finding).about(copies.replicas.keys())
        }
        Refusal::LossLimit { .. } if copies.source == Source::LastInfo => start_or_force(finding),
        Refusal::LossLimit { address, reason } => Finding::new(format!("{address}: {reason}")),
        Refusal::NoCandidate(_) | Refusal::MasterNotModified | Refusal::StandbyRestarted(_) => finding,
    }
}

/// The reason alone, without details and remedy.
pub(crate) fn summary(copies: &GroupCopies, refusal: &Refusal) -> String {
    let Observed { group, registry, .. } = copies.observed;
    match refusal {
        Refusal::UnknownMaster => unknown_master::refusal(group, registry).unwrap_or_default().evidence,
        Refusal::ModifiedMaster => modified_files(group),
        Refusal::MasterNotModified => format!("{} no longer reports modified data files", group.master),
        Refusal::FullDisks => "no eligible replica can save to its disk".to_owned(),
        Refusal::FullDisk(address) => format!("{address} has the newest writes but cannot save to its disk"),
        Refusal::IncomparableCopy(address) => {
            format!("{address} has the most data, under a replication ID that no sentinel has seen")
        }
        Refusal::UnmetRule => copies.coverage.rule.explain(),
        Refusal::RunningMasterHasMore => {
            format!("{} works, and has writes that no replica has", group.master)
        }
        Refusal::NoData => successor::NO_HOLDER.to_owned(),
        Refusal::NoCandidate(reason) | Refusal::LossLimit { reason, .. } => reason.clone(),
        Refusal::StandbyRestarted(address) => format!("{address} restarted before its promotion completed"),
    }
}

fn modified_files(group: &Group) -> String {
    format!(
        "the data files of {} changed while it was stopped, so its replicas have other data",
        group.master
    )
}

pub(crate) fn modified_master(observed: Observed) -> Finding {
    let (group, master) = (observed.group, &observed.group.master);
    let keep = match Preview::forced(observed, Some(master)).refusal() {
        None => keep_modified_step(group),
        Some(_) => Step::new(Action::Start, format!("To keep its data, first start {master}")).on([master]),
    };
    let keep_theirs = force_step(observed, "Or keep theirs with").map(|step| match step.action {
        Action::Force => step.losing("the changes in its files"),
        _ => step,
    });
    let steps = [keep].into_iter().chain(keep_theirs).collect();
    Finding { steps, ..Finding::new(modified_files(group)).about([master]) }
}

/// The step that accepts the modified data of a running master.
pub(crate) fn keep_modified_step(group: &Group) -> Step {
    Step::force("Keep its data with", &group.name, Some(&group.master))
        .losing("the writes that only the replicas have")
}

/// Why the promotion rule refuses a promotion with these copies.
fn unmet_rule(view: &GroupView, refusals: &Refusals, copies: &GroupCopies, cause: Cause) -> Finding {
    let frozen = &copies.replicas;
    let group = view.group;
    let mut rule = copies.coverage.rule.clone();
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
    let awaited = awaited_non_members(copies, cause);
    let mut finding = evidence(view, refusals, &rule, frozen, &awaited);
    let answers = |address: &Address| {
        view.registry.get(address).is_some_and(|i| i.up() && !sdown::suspect(i, group, view.now))
    };
    if frozen.is_empty() && !group.replicas.iter().any(answers) {
        let is_gone = |address: &&Address| {
            !view.registry.get(address).is_some_and(|i| i.up() && i.ownership.counts_as_alive())
        };
        finding.evidence += "; no replica answers";
        let gone = group.replicas.iter().chain(master_to_start(view, copies, cause)).filter(is_gone);
        finding.steps.extend(start_step(gone));
    } else {
        missing.retain(|address| !awaited.contains(address));
        missing.extend(awaited.into_iter().filter(|address| !is_damaged(view, address)));
        finding.steps.extend(start_step(missing.iter().chain(master_to_start(view, copies, cause))));
        let damaged = Vec::from_iter(group.instances().filter(|address| is_damaged(view, address)));
        if !view.master_matches_ledger() && !damaged.is_empty() {
            let text = "Stop the damaged servers, repair their files as their logs describe, and restart them so \
                        that their copies are compared";
            finding.steps.push(Step::new(Action::Other, text).on(damaged));
        }
    }
    if cause != Cause::Forced {
        // A replica that could not be frozen cannot be promoted either.
        let lead = lead_of_force(finding.steps.is_empty());
        finding.steps.extend(force_step_without(copies.observed, lead, |at| !frozen.contains_key(at)));
    }
    // A damaged master refuses the fence, so no command can end the wait for it.
    if is_damaged(view, &group.master) && finding.steps.iter().all(|step| step.action != Action::Force) {
        let text = format!("Failing that, start {} with an empty directory", group.master);
        finding.steps.push(Step::new(Action::Wipe, text).on([&group.master]).losing("the data in its files"));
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
    for address in group.instances().filter(|address| is_damaged(view, address)) {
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
fn master_to_start<'a>(view: &GroupView<'a>, copies: &GroupCopies, cause: Cause) -> Option<&'a Address> {
    let runs = view.master_info().is_some_and(|info| info.run_id == view.group.run_id);
    let is_compared = is_master_compared(view.group, &copies.master, cause);
    Some(&view.group.master).filter(|master| !runs && !is_compared && !loads(view, master))
}

fn start_step<'a>(servers: impl IntoIterator<Item = &'a Address>) -> Option<Step> {
    let servers = Vec::from_iter(servers);
    let names = Vec::from_iter(servers.iter().take(SERVERS_NAMED_MAX).map(ToString::to_string)).join(" and ");
    (!servers.is_empty()).then(|| Step::new(Action::Start, format!("Start {names}")).on(servers))
}

fn lead_of_force(is_only_step: bool) -> &'static str {
    if is_only_step { "Take the loss with" } else { "Failing that, take the loss with" }
}

/// How to continue with the best reachable copy, if there is one.
fn force_step(observed: Observed, lead: &str) -> Option<Step> {
    force_step_without(observed, lead, |_| false)
}

fn force_step_without(observed: Observed, lead: &str, is_lost: impl Fn(&Address) -> bool) -> Option<Step> {
    let (group, forced) = (observed.group, Preview::forced_without(observed, None, is_lost));
    if forced.refusal().is_none() {
        return Some(Step::force(lead, &group.name, None));
    }
    let with_data =
        forced.copies.replicas.iter().filter(|(_, copy)| copy.holds(group).is_some() || copy.keys > 0);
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
    Some(match Preview::forced(observed, Some(address)).refusal().is_none() {
        true => Step::force(&format!("{lead}: promote it with"), &group.name, Some(address)),
        false => Step::new(Action::Configure, format!("{lead}: correct that, and restart it")).on([address]),
    })
}

/// The servers outside the sync set that a restarted master waits for.
fn awaited_non_members(copies: &GroupCopies, cause: Cause) -> Vec<Address> {
    let group = copies.observed.group;
    if !is_master_compared(group, &copies.master, cause) {
        return Vec::new();
    }
    copies.coverage.unread.awaited.iter().filter(|address| !group.in_open_set(address)).cloned().collect()
}
