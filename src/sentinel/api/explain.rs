//! SENTINEL EXPLAIN: predicts what would happen if a group's master failed now. It asks the same guards and the same
//! `decide` as a real failover.

use super::state_view::StateView;
use crate::base::model::explain::{Blocker, CandidateExplanation, Explanation};
use crate::base::model::named::Name;
use crate::base::model::policy::Guard;
use crate::base::model::recovery::REMEDY;
use crate::base::model::{Address, Durability, NodeId, lease};
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::sentinel::consensus::Role;
use crate::sentinel::failover::copies::Observed;
use crate::sentinel::failover::next_step::Refusal;
use crate::sentinel::failover::preview::Preview;
use crate::sentinel::failover::{differing_replica, refusal, successor};
use crate::sentinel::group::precheck;
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::sdown;
use crate::sentinel::replicas::lease::{RENEWALS_PER_LEASE, with_margin};
use crate::sentinel::rule::hold::active_hold;
use std::collections::BTreeSet;

/// Time to commit, promote and publish on a healthy network.
const FAILOVER_OVERHEAD: Duration = Duration::from_millis(30);

/// Returns `None` if the group does not exist.
pub(crate) fn explain(state: &StateView<'_>, now: Now, name: &str) -> Option<Explanation> {
    let node = &state.node;
    let group = node.ledger.group(name)?;
    let runtime = state.groups.get(name)?;
    let mono = now.mono;
    let observed = Observed { group, registry: state.registry, offsets: runtime.offset_history(), now: mono };
    let preview = Preview::without_master(observed);
    let blockers = blockers(state, now, observed, &preview);
    let promotion = preview.successor();
    let loss = promotion.as_ref().and_then(|it| preview.copies.loss(&it.address, it.offset));
    let successor = promotion.map(|it| it.address);
    let handover_to = successor.as_ref().and_then(|chosen| {
        let preferred = successor::preferred_over(group, &preview.copies.replicas, chosen);
        preferred.filter(|_| group.settings.policy.prefer_handover)
    });
    let set = group.sync_set();
    let run_id_at = |address| preview.copies.replicas.get(address).map(|copy| &copy.run_id);
    let reachable_in_sync = set.members.iter().filter(|(at, run)| run_id_at(*at) == Some(*run)).count();
    let (crash, silent) = estimate(state, group);
    let leads = node.consensus.role() == Role::Leader;
    Some(Explanation {
        group: group.name.clone(),
        node: node.config.id,
        view: if leads { "the leader's view" } else { "a follower's view" }.to_owned(),
        leader: node.consensus.leader(),
        fresh: node.is_fresh(mono),
        epoch: group.epoch,
        mode: group.settings.mode.name().to_owned(),
        situation: runtime.assessment().situation.name().to_owned(),
        master: group.master.to_string(),
        candidates: candidates(state, group, &preview, successor.as_ref(), mono),
        estimated_ms: successor.as_ref().map(|_| crash),
        estimated_silent_ms: successor.as_ref().map(|_| silent),
        loss_bytes: loss.map(|loss| loss.bytes),
        loss_seconds: loss.map(|loss| loss.ms as f64 / 1000.0),
        successor,
        handover_to,
        rule: preview.copies.coverage.rule.explain(),
        in_sync: set.members.len(),
        sync_quorum: set.quorum,
        reachable_in_sync,
        needed_in_sync: (set.members.len() + 1).saturating_sub(set.quorum).max(1),
        blockers,
        slow_master: super::slow_master::condition(group).map(|condition| condition.problem),
        master_lost: !precheck::is_master_healthy(now.mono, group, state.registry),
        durability: super::durability::status(group, state.registry, mono),
    })
}

fn blockers(state: &StateView<'_>, now: Now, observed: Observed, preview: &Preview) -> Vec<Blocker> {
    let (node, group) = (&state.node, observed.group);
    let mut blockers = Vec::new();
    let mut block = |what: &str, reason: String| {
        blockers.push(Blocker { what: what.to_owned(), reason });
    };
    if group.failing_over() {
        block("failing-over", "a failover is in progress".to_owned());
    }
    let members = node.consensus.members();
    let voters = members.voters.len();
    let connected = node.peers.iter().filter(|(_, peer)| peer.connected && !peer.rejected);
    let reachable: BTreeSet<NodeId> = connected
        .map(|(id, _)| *id)
        .chain([node.config.id])
        .filter(|id| members.voters.contains(id))
        .collect();
    let usable = reachable.len();
    if !node.is_fresh(now.mono) || !members.is_majority(&reachable) {
        let reason = format!(
            "{usable} of {voters} sentinels are reachable, and a failover needs a majority; {REMEDY}"
        );
        block("majority", reason);
    }
    let quorum = group.settings.quorum.max(1);
    if usable < quorum {
        block(
            "quorum",
            format!("{quorum} sentinels must report the master as down, but only {usable} are reachable"),
        );
    }
    let fleet = state.guard.view(now.mono, node.ledger, state.blast_radius_percent);
    if let Some(hold) = active_hold(group, &fleet, now.wall.as_millis()) {
        let remedy = match hold.guard {
            Guard::Pause => format!("; `vedette resume {}` ends it", group.name),
            Guard::BlastRadius => "; `vedette acknowledge` releases the hold".to_owned(),
            Guard::AntiFlap | Guard::RogueMaster | Guard::RivalFleet => String::new(),
        };
        block(hold.guard.name(), hold.reason + &remedy);
    }
    if let Some(refused) = preview.refusal() {
        let reason = refusal::summary(&preview.copies, refused);
        match refused {
            Refusal::UnmetRule => block("promotion-rule", reason),
            Refusal::LossLimit { .. } => block("max-loss", reason),
            Refusal::ModifiedMaster => block("successor", refusal::modified_master(observed).to_string()),
            _ => block("successor", reason),
        }
    }
    blockers
}

fn candidates(
    state: &StateView<'_>,
    group: &Group,
    preview: &Preview,
    chosen: Option<&Address>,
    now: Instant,
) -> Vec<CandidateExplanation> {
    let holds = |address: &Address| preview.copies.replicas.get(address).and_then(|f| f.holds(group));
    let best = preview.copies.best_offset();
    let explain = |address: &Address| {
        let frozen = preview.copies.replicas.get(address);
        let facts = state.registry.get(address).and_then(|i| i.last_known_info.as_ref());
        let offset = holds(address);
        let behind = best.zip(offset).map(|(best, offset)| best - offset);
        let ineligible = frozen.and_then(|frozen| successor::ineligible_reason(group, address, frozen));
        let is_chosen = chosen == Some(address);
        let mut reasons = Vec::new();
        match frozen {
            None => reasons.push(unreachable_reason(state, group, address, now)),
            Some(frozen) => reasons.extend(successor::holds_nothing(group, frozen)),
        }
        reasons.extend(ineligible.clone());
        reasons.extend(group.differs(address).then(|| differing_replica::REASON.to_owned()));
        if let Some(bytes) = behind.filter(|bytes| *bytes > 0) {
            reasons.push(format!("behind by {bytes} bytes"));
        }
        if !group.sync_set().members.contains_key(address) {
            reasons.push("not in the sync set".to_owned());
        }
        if is_chosen && behind.is_some_and(|bytes| bytes > 0) {
            reasons.insert(0, "first copies the writes that only an ineligible replica has".to_owned());
        } else if is_chosen {
            reasons.insert(0, "has the highest replication offset".to_owned());
        } else if let Some(chosen) = chosen.filter(|_| reasons.is_empty()) {
            reasons.push(format!("has the same offset, and {chosen} is preferred"));
        }
        CandidateExplanation {
            address: address.clone(),
            chosen: is_chosen,
            eligible: offset.is_some() && ineligible.is_none(),
            offset,
            behind_bytes: behind,
            priority: facts.map(|facts| facts.priority),
            zone: group.zone(address).map(str::to_owned),
            in_sync_set: group.sync_set().members.contains_key(address),
            reasons,
        }
    };
    group.replicas.iter().map(explain).collect()
}

fn unreachable_reason(state: &StateView<'_>, group: &Group, address: &Address, now: Instant) -> String {
    match state.registry.get(address) {
        Some(instance) if sdown::down(instance, group, now) => {
            format!("unreachable: no answer for {} ms", instance.silence(now).as_millis())
        }
        Some(instance) if !instance.up() => "unreachable: not connected".to_owned(),
        _ => "no information about it yet".to_owned(),
    }
}

/// Estimated failover time in milliseconds: after a crash (connections refused), and after the master
/// stops responding.
fn estimate(state: &StateView<'_>, group: &Group) -> (u64, u64) {
    let settings = &group.settings;
    let lease = Duration::from_millis(state.node.config.lease_milliseconds);
    // The lease may come from the sentinels or from replica acknowledgements. The first starts one renewal
    // interval before the failure, the second at the failure. A failover waits for the later expiry.
    let remaining_lease = (lease - lease / RENEWALS_PER_LEASE).max(lease::ack_validity(lease));
    // A healthy synchronous master is leased only by its replicas.
    let remaining_lease = match group.certain_durability() {
        Durability::Async => remaining_lease,
        mode => lease::ack_validity_in(mode, lease),
    };
    let lease_wait = if group.bundled { with_margin(remaining_lease) } else { Duration::ZERO };
    let silent = settings.down_after().max(lease_wait) + FAILOVER_OVERHEAD;
    let grace = group.crash_grace();
    let crash = if grace.is_zero() { silent } else { grace.max(lease_wait) + FAILOVER_OVERHEAD };
    (crash.as_millis() as u64, silent.as_millis() as u64)
}
