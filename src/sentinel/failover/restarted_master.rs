//! Compares a restarted stock master with its replicas, also while its failover is held or refused. Stock replicas copy
//! whatever answers at their master's address, so a master that may lack confirmed writes must serve no sync.

use super::copies::{GroupCopies, Master, Observed, Source};
use super::preview::read_replicas;
use crate::base::model::Address;
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::servers::coverage::{Copies, Evidence, has_loaded_stock_log};
use crate::sentinel::monitor::servers::naming;

/// The most that `appendfsync everysec` loses in a power cut.
const UNSYNCED_MS_MAX: u64 = 2000;

/// Whether a replica, reachable or not, may have writes that the restarted master lacks.
pub(crate) fn may_lack_writes(observed: Observed, master: &FrozenReplica) -> bool {
    let Observed { group, registry, offsets, now } = observed;
    if naming::is_emptied(group, registry) {
        return true;
    }
    if !group.settings.safe() {
        return false;
    }
    let replicas = read_replicas(observed, |_| false);
    let mut own = replicas.iter().filter(|(address, _)| !observed.standing(address).holds_foreign_data());
    if own.any(|(_, replica)| may_hold_more(group, replica, master)) {
        return true;
    }
    // Replicas at new addresses can be found only through a master that serves syncs. For absent replicas it is
    // therefore frozen only if it is known to have lost data.
    let has_lost_data = match master.holds(group) {
        Some(held) => {
            let last_seen =
                group.replicas.iter().filter_map(|address| registry.get(address)?.last_known_info.as_ref());
            let mut copies = last_seen.filter_map(FrozenReplica::from_facts);
            copies.any(|replica| may_hold_more(group, &replica, master))
                || offsets.loss(group, held, now).is_some_and(|loss| loss.bytes > 0)
        }
        None => master.keys == 0 || master.began_empty,
    };
    let master = Master { copy: Some(master.clone()), ..observed.master() };
    has_lost_data && GroupCopies::new(observed, Source::LastInfo, master, replicas).coverage.awaits_replicas()
}

/// The server with the largest copy, if that came from a process that no sentinel saw. That process may have
/// loaded the latest snapshot or started empty, and a stock replica does not record which.
pub(super) fn incomparable_copy<'a>(copies: &'a GroupCopies) -> Option<&'a Address> {
    let (observed, master, replicas) = (&copies.observed, copies.master.copy.as_ref(), &copies.replicas);
    let group = observed.group;
    let known = master.into_iter().chain(replicas.values()).filter(|copy| copy.holds(group).is_some());
    let best = known.max_by_key(|copy| copy.offset).filter(|_| !group.bundled && group.settings.safe())?;
    let others = replicas.iter().filter(|(address, copy)| {
        master.is_none_or(|master| master.history != copy.history)
            && !observed.standing(address).holds_foreign_data()
    });
    // The master may have loaded a snapshot that an unseen process saved.
    let loaded =
        master.filter(|copy| copy.history2.is_some() && !copy.began_empty && copy.holds(group).is_none());
    let (address, _) = others.chain(loaded.map(|copy| (&group.master, copy))).find(|(_, copy)| {
        let is_unknown = copy.history.as_ref().is_some_and(|history| !group.has_had(history));
        is_unknown && copy.offset > best.offset && copy.keys > best.keys
    })?;
    Some(address)
}

/// An append-only file leaves a stock server no offset, so any replica that has one would seem to hold more. If only
/// stale replicas outside the sync set have one, this drops their offsets too.
pub(super) fn discount_stale_replicas(observed: Observed, master: &FrozenReplica, replicas: &mut Copies) {
    let Observed { group, registry, offsets, now } = observed;
    let evidence = Evidence::new(group, registry, Some(master), replicas);
    let members = replicas
        .iter()
        .filter(|(at, _)| group.in_open_set(at) && !observed.standing(at).holds_foreign_data());
    let recent = members.map(|(_, copy)| copy).chain([master]);
    let logs = recent.filter(|copy| copy.holds(group).is_none() && has_loaded_stock_log(&evidence, copy));
    let Some(keys) = logs.map(|copy| copy.keys).max().filter(|_| !group.bundled) else { return };
    let has_no_recent_offset = |(address, copy): (&Address, &FrozenReplica)| {
        copy.holds(group).is_none_or(|held| {
            let lags = offsets.loss(group, held, now).is_some_and(|loss| loss.ms > UNSYNCED_MS_MAX);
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
