//! Compares a restarted stock master with its replicas, also while its failover is held or refused. Stock replicas copy
//! whatever answers at their master's address, so a master that may lack confirmed writes must serve no sync.

use super::loss::OffsetHistory;
use super::preview::{preview_coverage, preview_failover};
use crate::base::model::Address;
use crate::base::model::remedy::{Finding, Step};
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::servers::coverage::{Copies, Evidence, has_loaded_stock_log};
use crate::sentinel::monitor::servers::naming;
use crate::sentinel::rule::GroupView;
use std::collections::BTreeMap;

/// The most that `appendfsync everysec` loses in a power cut.
const UNSYNCED_MS_MAX: u64 = 2000;

/// Whether a replica, reachable or not, may have writes that the restarted master lacks.
pub(crate) fn may_lack_writes(view: &GroupView, offsets: &OffsetHistory, master: &FrozenReplica) -> bool {
    let group = view.group;
    if naming::is_emptied(group, view.registry) {
        return true;
    }
    if !group.settings.safe() {
        return false;
    }
    let preview = preview_failover(group, view.registry, offsets, view.now);
    let mut replicas =
        preview.candidates.iter().filter(|(address, _)| !view.standing(address).holds_foreign_data());
    if replicas.any(|(_, replica)| may_hold_more(group, replica, master)) {
        return true;
    }
    // Replicas at new addresses can be found only through a master that serves syncs. For absent replicas it is
    // therefore frozen only if it is known to have lost data.
    let has_lost_data = match master.holds(group) {
        Some(held) => {
            let last_seen = group
                .replicas
                .iter()
                .filter_map(|address| view.registry.get(address)?.last_known_info.as_ref());
            let mut copies = last_seen.filter_map(FrozenReplica::from_facts);
            copies.any(|replica| may_hold_more(group, &replica, master))
                || offsets.loss(group, held, view.now).is_some_and(|loss| loss.bytes > 0)
        }
        None => master.keys == 0 || master.began_empty,
    };
    has_lost_data
        && preview_coverage(group, view.registry, Some(master), &preview.candidates).awaits_replicas()
}

/// Why no copy can be chosen, if the largest one came from a process that no sentinel saw. That process may have
/// loaded the latest snapshot or started empty, and a stock replica does not record which.
pub(super) fn incomparable_copy(
    view: &GroupView,
    master: Option<&FrozenReplica>,
    replicas: &BTreeMap<Address, FrozenReplica>,
) -> Option<Finding> {
    let group = view.group;
    let known = master.into_iter().chain(replicas.values()).filter(|copy| copy.holds(group).is_some());
    let best = known.max_by_key(|copy| copy.offset).filter(|_| !group.bundled && group.settings.safe())?;
    let others = replicas.iter().filter(|(address, copy)| {
        master.is_none_or(|master| master.history != copy.history)
            && !view.standing(address).holds_foreign_data()
    });
    // The master may have loaded a snapshot that an unseen process saved.
    let loaded =
        master.filter(|copy| copy.history2.is_some() && !copy.began_empty && copy.holds(group).is_none());
    let (address, _) = others.chain(loaded.map(|copy| (&group.master, copy))).find(|(_, copy)| {
        let is_unknown = copy.history.as_ref().is_some_and(|history| !group.has_had(history));
        is_unknown && copy.offset > best.offset && copy.keys > best.keys
    })?;
    let evidence = format!("{address} has the most data, under a replication ID that no sentinel has seen");
    let force = Step::force("Save its data, then take the loss with", &group.name, None);
    Some(Finding::new(evidence).about([address]).step(force))
}

/// An append-only file leaves a stock server no offset, so any replica that has one would seem to hold more. If only
/// stale replicas outside the sync set have one, this drops their offsets too.
pub(super) fn discount_stale_replicas(
    view: &GroupView,
    offsets: &OffsetHistory,
    master: &FrozenReplica,
    replicas: &mut Copies,
) {
    let group = view.group;
    let evidence = Evidence::new(group, view.registry, Some(master), replicas);
    let members =
        replicas.iter().filter(|(at, _)| group.in_open_set(at) && !view.standing(at).holds_foreign_data());
    let recent = members.map(|(_, copy)| copy).chain([master]);
    let logs = recent.filter(|copy| copy.holds(group).is_none() && has_loaded_stock_log(&evidence, copy));
    let Some(keys) = logs.map(|copy| copy.keys).max().filter(|_| !group.bundled) else { return };
    let has_no_recent_offset = |(address, copy): (&Address, &FrozenReplica)| {
        copy.holds(group).is_none_or(|held| {
            let lags = offsets.loss(group, held, view.now).is_some_and(|loss| loss.ms > UNSYNCED_MS_MAX);
            !group.in_open_set(address) && (lags || copy.keys < keys)
        })
    };
    if master.holds(group).is_none() && replicas.iter().all(has_no_recent_offset) {
        for copy in replicas.values_mut().filter(|copy| copy.holds(group).is_some()) {
            (copy.synced, copy.offset) = (false, 0);
        }
    }
}

fn may_hold_more(group: &Group, replica: &FrozenReplica, master: &FrozenReplica) -> bool {
    let is_continued = replica.history == master.history2 && replica.offset <= master.offset2;
    if replica.history == master.history || is_continued {
        return false;
    }
    match master.holds(group) {
        Some(held) => replica.holds(group) > Some(held),
        None => replica.keys > 0 && (replica.synced || master.keys == 0 || master.began_empty),
    }
}
