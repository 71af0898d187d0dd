//! Chooses the successor: the frozen replica with the largest offset in the committed replication history.
//! These are pure functions, with no I/O or clock.

use super::loss;
use crate::base::model::upgrade::OLDEST_RELEASE;
use crate::base::model::{Address, Offset};
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::frozen::FrozenReplica;
use std::collections::BTreeMap;

pub(crate) const NO_HOLDER: &str =
    "no frozen replica has completed a sync of the group's replication history";

/// The choice, or why there is none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Choice {
    Promote(Address, Offset),
    /// No replica may be promoted, for this reason.
    NoCandidate(String),
}

/// Chooses among the `frozen` candidates. `wanted` is the operator's target. Unless `take_risk` is set, a
/// replica that holds less than the best one is never chosen.
pub(crate) fn choose(
    group: &Group,
    frozen: &BTreeMap<Address, FrozenReplica>,
    wanted: Option<&Address>,
    take_risk: bool,
) -> Choice {
    let holders: Vec<(&Address, &FrozenReplica, Offset)> =
        frozen.iter().filter_map(|(a, f)| f.holds(group).map(|offset| (a, f, offset))).collect();
    let Some(best) = holders.iter().map(|(_, _, offset)| *offset).max() else {
        return Choice::NoCandidate(NO_HOLDER.to_owned());
    };
    let fit = |least: Offset| {
        holders
            .iter()
            .filter(|(a, f, offset)| {
                *offset >= least
                    && (wanted == Some(*a) && f.priority != 0 && may_be_forced(group, f)
                        || ineligible_reason(group, a, f).is_none())
            })
            .min_by_key(|(a, f, offset)| {
                (
                    wanted != Some(*a),
                    std::cmp::Reverse((*offset, f.beyond(group))),
                    group.differs(a),
                    f.cannot_persist,
                    preference(group, a, f.priority),
                    (*a).clone(),
                )
            })
            .map(|(a, _, offset)| ((*a).clone(), *offset))
    };
    let choice = fit(best).or_else(|| if take_risk { fit(0) } else { None });
    match (choice, wanted) {
        (Some((address, _)), Some(wanted)) if address != *wanted => {
            Choice::NoCandidate(format!("{wanted} lacks writes that {address} has (offset {best})"))
        }
        (Some((address, offset)), _) => Choice::Promote(address, offset),
        (None, _) => {
            let each =
                |(address, frozen, offset): &(&Address, &FrozenReplica, Offset)| match ineligible_reason(
                    group, address, frozen,
                ) {
                    Some(why) => format!("{address} has {offset} ({why})"),
                    None => format!("{address} has {offset}"),
                };
            let offsets: Vec<String> = holders.iter().map(each).collect();
            Choice::NoCandidate(format!(
                "only replicas ineligible for promotion have all writes: {}",
                offsets.join(", ")
            ))
        }
    }
}

/// If only an ineligible replica holds the newest writes, returns it and the most up-to-date eligible
/// replica, which must sync from it. `None` if an eligible replica holds as much, or none is eligible.
pub(crate) fn tail_transfer(
    group: &Group,
    frozen: &BTreeMap<Address, FrozenReplica>,
    wanted: Option<&Address>,
) -> Option<(Address, Address)> {
    // An empty replica, or a sync set member whose full sync was interrupted or is due, counts as offset 0 and can do a
    // full sync.
    let held = |f: &FrozenReplica| {
        let needs_sync = f.recency_before_restart(group).is_some()
            || (!f.synced && (f.keys == 0 || group.counts_process(&f.run_id)));
        f.holds(group).or(needs_sync.then_some(0))
    };
    let best = |eligible: bool| {
        let fit = |a: &Address, f: &FrozenReplica| {
            ineligible_reason(group, a, f).is_none() == eligible
                && (!eligible || wanted.is_none_or(|w| w == a))
        };
        let holders = frozen.iter().filter(|(a, f)| fit(a, f)).filter_map(|(a, f)| Some((held(f)?, a)));
        holders.max_by_key(|(offset, a)| {
            (eligible && !group.differs(a), *offset, std::cmp::Reverse((*a).clone()))
        })
    };
    let (most, source) = best(false)?;
    let (less, target) = best(true)?;
    (less < most).then(|| (source.clone(), target.clone()))
}

/// Whether a restarted master holds at least as much as every replica that was read, and can keep its role.
pub(crate) fn may_stay(
    group: &Group,
    master: &FrozenReplica,
    frozen: &BTreeMap<Address, FrozenReplica>,
) -> bool {
    if lacks_cluster_mode(group, master) {
        return false;
    }
    let had = if master.synced { master.holds(group) } else { None };
    // Keeping it would lower the group's durability, which only data that no other server has can justify.
    let can_replace = |(address, replica): (&Address, &FrozenReplica)| {
        replica.holds(group) >= had.or(Some(0)) && ineligible_reason(group, address, replica).is_none()
    };
    if master.lacks_durability(group).is_some() && frozen.iter().any(can_replace) {
        return false;
    }
    !frozen.values().any(|replica| match (replica.holds(group), had) {
        (Some(theirs), Some(ours)) => theirs > ours,
        (Some(theirs), None) => theirs > 0,
        // A non-empty replica with an unknown replication ID, other than the master's, is never wiped. A
        // stock master creates such an ID at every restart.
        (None, None) => {
            let unrelated = replica.history != master.history;
            let only_copy =
                replica.has_our_keys(group) && (group.bundled || master.keys == 0 || master.began_empty);
            unrelated && (only_copy || (group.bundled && replica.synced && replica.offset > 0))
        }
        (None, Some(_)) => false,
    })
}

/// Whether the server can be the group's master if an operator names it.
fn may_be_forced(group: &Group, server: &FrozenReplica) -> bool {
    !server.is_too_old && !lacks_cluster_mode(group, server) && server.lacks_durability(group).is_none()
}

fn lacks_cluster_mode(group: &Group, server: &FrozenReplica) -> bool {
    group.requires_cluster_mode() && !server.cluster_mode
}

/// Why this replica is never chosen automatically, regardless of its offset.
pub(crate) fn ineligible_reason(group: &Group, address: &Address, frozen: &FrozenReplica) -> Option<String> {
    if frozen.is_too_old {
        return Some(format!("runs a release before {OLDEST_RELEASE}"));
    }
    if frozen.priority == 0 {
        return Some("replica-priority 0".to_owned());
    }
    let is_named = group.failover.as_ref().is_some_and(|failover| failover.target.as_ref() == Some(address));
    if group.is_standby(address) && !is_named {
        return Some("in the standby site".to_owned());
    }
    if group.ignores(address) {
        return Some("listed in ignore-replicas".to_owned());
    }
    if lacks_cluster_mode(group, frozen) {
        return Some("not in cluster mode".to_owned());
    }
    if let Some(limit) = frozen.lacks_durability(group) {
        return Some(format!(
            "unfit for durability {}: it {}",
            group.required_durability(),
            limit.description()
        ));
    }
    let pause = group.policy.instances.get(address)?;
    Some(format!("in maintenance{}", pause.describe()))
}

/// Why the replica holds none of the group's replication history, if so.
pub(crate) fn holds_nothing(group: &Group, frozen: &FrozenReplica) -> Option<String> {
    if !frozen.synced {
        // An append-only file restores the keys, but not the replication ID and offset.
        let reason = match frozen.forgets_history && frozen.keys > 0 {
            true => "has keys but no replication offset, as after a restart from an append-only file",
            false => "never completed a sync",
        };
        return Some(reason.to_owned());
    }
    frozen.holds(group).is_none().then(|| "has a different replication history".to_owned())
}

/// Sort key, lower is better: the server's `replica-priority`, then the operator's preferred zone.
pub(crate) fn preference(group: &Group, address: &Address, priority: i64) -> (i64, bool) {
    // An idle replica does not show whether it would still be slow as master.
    if group.was_slow(address) {
        return (i64::MAX, true);
    }
    let policy = &group.settings.policy;
    let elsewhere = policy.prefer_zone.as_deref().is_some_and(|zone| group.zone(address) != Some(zone));
    (priority, elsewhere)
}

/// The replica that would have been preferred to `chosen` had it not been behind.
pub(crate) fn preferred_over(
    group: &Group,
    frozen: &BTreeMap<Address, FrozenReplica>,
    chosen: &Address,
) -> Option<Address> {
    let known = frozen.get(chosen)?;
    let had = known.holds(group)?;
    let least = preference(group, chosen, known.priority);
    frozen
        .iter()
        .filter(|(a, f)| {
            f.holds(group).is_some_and(|offset| offset < had) && ineligible_reason(group, a, f).is_none()
        })
        .filter(|(a, f)| !group.differs(a) && preference(group, a, f.priority) < least)
        .min_by_key(|(a, f)| {
            (preference(group, a, f.priority), std::cmp::Reverse(f.holds(group)), (*a).clone())
        })
        .map(|(a, _)| a.clone())
}

/// The replica with the most data, for when none holds the committed replication history. It may have
/// followed a master that died before its replication ID was committed. A bundled server of another group
/// would have refused the command because of the group name. A stock server that lost its master during a
/// sync still has its keys, although it reports no offset. `named` is the target of a forced failover.
pub(crate) fn last_resort(
    group: &Group,
    frozen: &BTreeMap<Address, FrozenReplica>,
    named: Option<&Address>,
) -> Option<(Address, Offset)> {
    let whole = |f: &FrozenReplica| f.synced && f.offset > 0;
    let fit = |f: &FrozenReplica| whole(f) || f.has_our_keys(group) || (!group.bundled && f.keys > 0);
    let is_allowed = |a: &Address, f: &FrozenReplica| {
        ineligible_reason(group, a, f).is_none() || (named == Some(a) && may_be_forced(group, f))
    };
    let candidates = frozen.iter().filter(|(a, f)| fit(f) && is_allowed(a, f));
    let most = |f: &FrozenReplica| (whole(f), f.offset, f.keys);
    let best = candidates.max_by_key(|(address, f)| (most(f), std::cmp::Reverse((*address).clone())))?;
    Some((best.0.clone(), best.1.offset))
}

/// An eligible replica with the newest data from before a stock master's restart, for when none has resynced since.
/// The loss cannot be measured across the restart, so a limit on it rules this out.
pub(super) fn best_before_restart(
    group: &Group,
    frozen: &BTreeMap<Address, FrozenReplica>,
) -> Option<(Address, Offset)> {
    let newest = frozen.values().filter_map(|f| f.recency_before_restart(group)).max()?;
    let candidates = frozen.iter().filter(|(a, f)| {
        f.recency_before_restart(group) == Some(newest) && ineligible_reason(group, a, f).is_none()
    });
    let (address, copy) = candidates
        .min_by_key(|(a, f)| (group.differs(a), f.cannot_persist, preference(group, a, f.priority), *a))?;
    (!loss::has_limit(group)).then(|| (address.clone(), copy.offset))
}

/// The preferred eligible replica, for a group that continues without its data.
pub(super) fn empty_replica(
    group: &Group,
    frozen: &BTreeMap<Address, FrozenReplica>,
) -> Option<(Address, Offset)> {
    let candidates =
        frozen.iter().filter(|(a, f)| !f.has_damaged_files && ineligible_reason(group, a, f).is_none());
    let (address, copy) = candidates.min_by_key(|(a, f)| (preference(group, a, f.priority), *a))?;
    Some((address.clone(), copy.offset))
}

#[cfg(test)]
#[path = "successor_tests.rs"]
mod tests;
