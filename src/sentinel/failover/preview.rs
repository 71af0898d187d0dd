//! Previews a failover: which replicas could be frozen, whether they meet the promotion rule, and which would
//! be chosen. The leader uses it before freezing replicas, and EXPLAIN shows the same result to operators.

use super::differing_replica;
use super::loss::{self, Loss, OffsetHistory};
use super::successor::{self, Choice};
use crate::base::model::{Address, RunId};
use crate::base::stdx::time::Instant;
use crate::sentinel::ledger::{Group, Rule};
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::instances::Registry;
use crate::sentinel::monitor::sdown;
use crate::sentinel::monitor::servers::coverage::{self, Coverage, Evidence};
use std::collections::BTreeMap;

#[derive(Debug)]
pub(crate) struct FailoverPreview {
    /// Replicas that could be frozen now, with their run ids.
    pub reachable: BTreeMap<Address, RunId>,
    /// The promotion rule's result if all of them were frozen.
    pub rule: Rule,
    /// Each replica's state from its latest INFO.
    pub candidates: BTreeMap<Address, FrozenReplica>,
    pub choice: Choice,
    /// The chosen replica's estimated loss. `None` if it is unknown or no replica is chosen.
    pub loss: Option<Loss>,
    /// Why that loss exceeds a limit, if it does.
    pub loss_refusal: Option<String>,
}

impl FailoverPreview {
    /// Whether the promotion rule, the mode and the limits on loss allow an automatic attempt.
    pub(crate) fn is_feasible(&self, group: &Group) -> bool {
        (self.rule == Rule::Met || (!group.settings.safe() && !self.reachable.is_empty()))
            && self.loss_refusal.is_none()
    }
}

pub(crate) fn preview_failover(
    group: &Group,
    registry: &Registry,
    offsets: &OffsetHistory,
    now: Instant,
) -> FailoverPreview {
    preview_without(group, registry, offsets, now, |_| false)
}

/// The preview if some replicas were lost together with the master.
pub(crate) fn preview_without(
    group: &Group,
    registry: &Registry,
    offsets: &OffsetHistory,
    now: Instant,
    is_lost: impl Fn(&Address) -> bool,
) -> FailoverPreview {
    let mut reachable = BTreeMap::new();
    let mut candidates = BTreeMap::new();
    for address in group.replicas.iter().filter(|address| !is_lost(address)) {
        let Some(replica) = registry.get(address).filter(|i| !sdown::down(i, group, now)) else {
            continue;
        };
        let Some(info) = replica.current_info() else { continue };
        if let Some(run_id) = info.run_id.clone() {
            reachable.insert(address.clone(), run_id);
        }
        if let Some(frozen) = FrozenReplica::including_damaged(info) {
            candidates.insert(address.clone(), frozen);
        }
    }
    let Coverage { rule, is_lossless, .. } = preview_coverage(group, registry, None, &candidates);
    let choice = match successor::choose(group, &candidates, None, !group.settings.safe()) {
        // The failover would first copy the writes that only an ineligible replica holds.
        Choice::NoCandidate(reason) => successor::tail_transfer(group, &candidates, None)
            .and_then(|(source, target)| Some((target, candidates.get(&source)?.holds(group)?)))
            .map_or(Choice::NoCandidate(reason), |(target, offset)| Choice::Promote(target, offset)),
        Choice::Promote(best, offset) => {
            let replacement = differing_replica::replacement(group, registry, &candidates, &best);
            Choice::Promote(replacement.unwrap_or(best), offset)
        }
    };
    let (loss, loss_error) = match &choice {
        Choice::Promote(address, offset) => {
            let asked_at =
                registry.get(address).and_then(|i| i.current_info()).map_or(now, |info| info.asked_at);
            let loss = offsets.loss(group, *offset, asked_at);
            let is_best = candidates.values().all(|copy| copy.holds(group) <= Some(*offset));
            (loss, loss::exceeded_limit(group, loss).filter(|_| !(is_lossless && is_best)))
        }
        Choice::NoCandidate(_) => (None, None),
    };
    FailoverPreview { reachable, rule, candidates, choice, loss, loss_refusal: loss_error }
}

/// What an attempt would find if the servers were frozen in these states.
pub(super) fn preview_coverage(
    group: &Group,
    registry: &Registry,
    master: Option<&FrozenReplica>,
    replicas: &BTreeMap<Address, FrozenReplica>,
) -> Coverage {
    coverage::assess(
        group,
        &Evidence { is_preview: true, ..Evidence::new(group, registry, master, replicas) },
    )
}
