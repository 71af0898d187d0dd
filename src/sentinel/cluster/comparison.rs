//! Compares the ledger with the maps that the servers stored, shard by shard, after a recovery or a reinstall.
//!
//! An attempt is committed only after both its masters had a map that lists it. A shard that does not answer can
//! therefore hide only commits about its own slots, or about an attempt that the other side still lists. All
//! other slots are served, failed over and moved meanwhile.

use super::discovery;
use super::pending_maps::PendingMaps;
use super::view::ClusterView;
use crate::base::model::Address;
use crate::base::model::cluster::{ClusterMap, ExportPhase, MapVersion, MoveAttempt, Shard, SlotSet};
use crate::sentinel::ledger::Group;
use crate::sentinel::ledger::cluster::{Cluster, Comparison, NewOwners, ShardDecision};
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::monitor::sdown;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The entry that lets an unverified cluster send maps again, or one that prepares it. `stored` is the newest map
/// that was fetched, and its commits are already adopted.
pub(super) fn begin(view: ClusterView<'_>, cluster: &Cluster, stored: Option<&ClusterMap>) -> Vec<Decision> {
    let layout = cluster.map.version.layout;
    let fetched = stored.map(|map| map.version).unwrap_or_default();
    let is_ready = |group: &Group| view.has_probed(group) && !has_later_map(view, cluster, group, fetched);
    if !view.groups(cluster).all(is_ready) {
        return Vec::new();
    }
    // A shard that was pending under lost sentinels has an older map, which may record the end of its attempt.
    let may_hide_commit = |group: &Group| {
        stored.and_then(|map| map.move_of(&group.name)).is_some_and(|attempt| {
            let mut reports = group.instances().filter_map(|address| view.report(address));
            reports.any(|report| report.version < fetched && report.version.revision > attempt.attempt)
        })
    };
    let unread = view.groups(cluster).filter(|group| {
        !has_answered(view, group) || cluster.is_pending(&group.name) || may_hide_commit(group)
    });
    let mut pending: BTreeSet<String> = unread.map(|group| group.name.clone()).collect();
    if let Some(map) = stored.filter(|map| map.version.layout >= layout) {
        let is_wanted = |shard: &Shard| !cluster.former_shards.contains(&shard.name);
        if let Some(entry) = discovery::monitor_shards(view, map, is_wanted) {
            return entry;
        }
        let added = map.shards.iter().filter(|shard| is_wanted(shard)).map(|shard| shard.name.clone());
        pending.extend(added.filter(|name| view.ledger.check_new_shard(name).is_ok()));
    }
    let attempts = stored.into_iter().flat_map(|map| &map.moves);
    vec![Decision::Shard(ShardDecision::Compared {
        cluster: cluster.name().to_owned(),
        layout,
        version: fetched.max(MapVersion { layout, revision: 0 }),
        in_doubt: in_doubt(view, attempts, &pending),
        pending,
        owners: NewOwners::new(),
    })]
}

/// The entry that is due when pending shards have answered, if any.
pub(super) fn resume(
    view: ClusterView<'_>,
    cluster: &Cluster,
    stored: Option<&ClusterMap>,
    own_maps: &PendingMaps,
) -> Option<Vec<Decision>> {
    let comparison = cluster.comparison.as_ref()?;
    let (mut pending, mut version) = (comparison.pending.clone(), comparison.version);
    let (mut attempts, mut owners) = (&cluster.map.moves, NewOwners::new());
    if let Some(map) = stored.filter(|map| map.version > version) {
        owners = missed_commits(cluster, comparison, map);
        let is_new = |shard: &Shard| {
            let imports = |attempt: &MoveAttempt| cluster.is_pending(&attempt.source);
            cluster.position(&shard.name).is_none()
                && !cluster.former_shards.contains(&shard.name)
                && (owners.contains_key(&shard.name) || map.move_of(&shard.name).is_some_and(imports))
        };
        if let Some(entry) = discovery::monitor_shards(view, map, is_new) {
            return Some(entry);
        }
        pending.extend(map.shards.iter().filter(|shard| is_new(shard)).map(|shard| shard.name.clone()));
        (version, attempts) = (map.version, &map.moves);
    } else {
        let is_read = |group: &&Group| {
            has_answered(view, group)
                && !has_later_map(view, cluster, group, version.min(own_maps.version(&group.name)))
        };
        let read = comparison.pending.iter().filter_map(|name| view.ledger.group(name)).filter(is_read);
        let mut read = Vec::from_iter(read.map(|group| &group.name));
        read.sort_by_key(|name| Reverse(own_maps.version(name)));
        for name in read {
            pending.remove(name);
            owners = own_maps.missed_commits(cluster, comparison, name);
            // The older maps must be compared with the result.
            if !owners.is_empty() {
                break;
            }
        }
        if pending == comparison.pending {
            return None;
        }
    }
    // A shard that already has a map without an attempt has ended it.
    let is_open = |attempt: &&MoveAttempt| {
        cluster.attempt(attempt.attempt).is_some()
            || (pending.contains(&attempt.source) && pending.contains(&attempt.target))
    };
    let in_doubt = in_doubt(view, attempts.iter().filter(is_open), &pending);
    let (cluster, layout) = (cluster.name().to_owned(), cluster.map.version.layout);
    let decision = ShardDecision::Compared { cluster, layout, version, pending, in_doubt, owners };
    view.ledger.check_shard_decision(&decision).is_ok().then(|| vec![Decision::Shard(decision)])
}

/// The slots that `stored` gives to another shard than the ledger does, as far as that shard still has their keys.
fn missed_commits(cluster: &Cluster, comparison: &Comparison, stored: &ClusterMap) -> NewOwners {
    let pending = comparison.pending.iter().filter_map(|name| cluster.map.shard(name));
    let pending_slots = pending.fold(SlotSet::default(), |all, shard| all.union(&shard.slots));
    let gains = stored.shards.iter().filter_map(|shard| {
        let possible = match cluster.map.shard(&shard.name) {
            Some(known) if cluster.is_pending(&shard.name) => known.slots.complement(),
            Some(known) => {
                let attempt =
                    cluster.map.move_of(&shard.name).filter(|listed| cluster.is_in_doubt(listed))?;
                attempt.slots.difference(&known.slots)
            }
            None if cluster.former_shards.contains(&shard.name) => return None,
            None => pending_slots.clone(),
        };
        let gained = shard.slots.intersection(&possible).difference(&comparison.abandoned);
        (!gained.is_empty()).then(|| (shard.name.clone(), gained))
    });
    gains.collect()
}

fn in_doubt<'m>(
    view: ClusterView<'_>,
    attempts: impl Iterator<Item = &'m MoveAttempt>,
    pending: &BTreeSet<String>,
) -> Vec<MoveAttempt> {
    // A sealed export never fails. A process that has sent nothing may be the successor of the one that sealed.
    let was_never_sealed = |attempt: &MoveAttempt| {
        view.export(attempt).is_some_and(|export| {
            matches!(export.phase, ExportPhase::Failed | ExportPhase::Refused) && export.bytes_sent > 0
        })
    };
    attempts
        .filter(|attempt| pending.contains(&attempt.source) || pending.contains(&attempt.target))
        .filter(|attempt| !was_never_sealed(attempt))
        .cloned()
        .collect()
}

/// Whether one server of the group has answered, and every other has too or is down.
fn has_answered(view: ClusterView<'_>, group: &Group) -> bool {
    let is_settled = |address: &Address| {
        view.registry.get(address).is_some_and(|server| {
            server.possibly_foreign_info().is_some() || sdown::down(server, group, view.now)
        })
    };
    group.instances().any(|address| view.info(address).is_some()) && group.instances().all(is_settled)
}

fn has_later_map(view: ClusterView<'_>, cluster: &Cluster, group: &Group, version: MapVersion) -> bool {
    let mut reports = group.instances().filter_map(|address| view.report(address));
    reports.any(|report| report.cluster_id.as_ref() == Some(&cluster.map.id) && report.version > version)
}
