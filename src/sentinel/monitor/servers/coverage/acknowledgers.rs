//! Extends the promotion rule to every replica that can confirm a write. A bundled master counts only the sync set
//! for `WAIT`. A stock master counts every connected replica, also one that the sentinels cannot reach.

use super::Evidence;
use crate::base::model::safeguard::Safeguard;
use crate::base::model::{Address, Offset, RunId};
use crate::sentinel::ledger::{Group, Rule, ServerRecord};
use crate::sentinel::monitor::frozen::FrozenReplica;
use std::collections::BTreeSet;

/// Whether the replicas that were read overlap with every set of replicas that may have confirmed a write, given that
/// they do so for the sync sets.
pub(super) fn cover_non_members(
    group: &Group,
    evidence: &Evidence,
    was_read: impl Fn(&RunId) -> bool,
) -> Rule {
    if !counts_non_members(group) {
        return Rule::Met;
    }
    let copies = evidence.replicas;
    let best = copies.values().filter_map(|copy| copy.holds(group)).max().unwrap_or(0);
    let members = group.sets.iter().flat_map(|set| &set.members);
    let unread_members = members.filter(|(_, run_id)| !was_read(run_id));
    let unread_others = group.replicas.iter().filter(|address| {
        !group.in_open_set(address) && may_hold_unread_write(group, evidence, address, best)
    });
    let unread: BTreeSet<&Address> =
        unread_members.map(|(address, _)| address).chain(unread_others).collect();
    let quorum = group.sets.iter().map(|set| set.quorum).min().unwrap_or(1).max(1);
    if unread.len() < quorum {
        return Rule::Met;
    }
    let frozen = copies.keys().filter(|address| !unread.contains(address)).count();
    let needed = frozen + unread.len() + 1 - quorum;
    let (restarted, missing) = unread.into_iter().cloned().partition(|address| copies.contains_key(address));
    Rule::Short { frozen, needed, missing, restarted }
}

/// Whether a stock replica has replaced its data with that of an uncommitted master.
pub(super) fn was_overwritten(group: &Group, copy: &FrozenReplica) -> bool {
    counts_non_members(group)
        && !copy.continues_own_data
        && copy.history.as_ref().is_some_and(|history| !group.has_had(history))
}

/// The replicas that confirm writes although the sentinels cannot reach them, if they alone make a sync quorum.
/// A failover would be refused.
pub(crate) fn unreachable_quorum(group: &Group) -> Vec<&Address> {
    let is_connected = |address: &&Address| {
        group.servers.get(*address).is_some_and(ServerRecord::confirms_while_absent)
            && !is_exempt(group, address)
    };
    let connected: Vec<&Address> = group.replicas.iter().filter(is_connected).collect();
    if counts_non_members(group) && connected.len() >= group.sync_set().quorum {
        connected
    } else {
        Vec::new()
    }
}

/// Whether no failover waits for this replica: it has confirmed no write, or the operator accepts their loss.
pub(crate) fn is_exempt(group: &Group, address: &Address) -> bool {
    // The record of a new member is updated only after its admission.
    let is_wait_unused = group.servers.get(address).is_some_and(|record| record.wait_unused);
    group.ignores(address) || (is_wait_unused && !group.in_open_set(address))
}

/// A group without an ID has no server records yet, so its dead replicas cannot be told from connected ones.
fn counts_non_members(group: &Group) -> bool {
    !group.bundled && group.id.is_some() && Safeguard::StockAcknowledgers.is_enabled()
}

/// Whether a replica outside the sync set may have confirmed a write beyond `best`, the highest offset read.
fn may_hold_unread_write(group: &Group, evidence: &Evidence, address: &Address, best: Offset) -> bool {
    let (record, copy) = (group.servers.get(address), evidence.replicas.get(address));
    // An old master confirms nothing until it follows its successor, nor does the replica of a replica.
    if record.is_some_and(|record| record.was_master || record.chained) || is_exempt(group, address) {
        return false;
    }
    match group.absence(address) {
        Some(absence) => {
            let last_seen = record.and_then(|record| record.run_id.as_ref());
            let is_intact = |copy: &FrozenReplica| {
                copy.holds(group).is_some() && last_seen.is_none_or(|run_id| *run_id == copy.run_id)
            };
            absence.up_to > best && !copy.is_some_and(is_intact)
        }
        None => copy.is_none() && !evidence.inactive.contains(&address),
    }
}
