//! [`ServerMaps`]: fetches slot maps that servers have and the ledger lacks, after `vedette recover` or after the
//! sentinels were installed again. The servers' map says where the keys are, so the ledger adopts it.

use super::Context;
use super::pending_maps::PendingMaps;
use super::view::ClusterView;
use crate::base::config::limits::CLUSTERS_MAX;
use crate::base::model::cluster::{ClusterMap, MapVersion, SlotSet};
use crate::base::model::{Address, GroupId};
use crate::base::resp::Reply;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::cluster::{Assignment, Cluster, ClusterDecision};
use crate::sentinel::ledger::{Group, Ledger};
use crate::sentinel::monitor::request::Request;
use std::collections::BTreeMap;

/// Every server of a cluster reports the same map, and one copy is enough.
pub(super) const FETCH_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct ServerMaps {
    /// The newest fetched map of each cluster.
    maps: BTreeMap<GroupId, ClusterMap>,
    /// Requests within the last `FETCH_INTERVAL`.
    requested: BTreeMap<GroupId, (MapVersion, Instant)>,
    pub(super) pending: PendingMaps,
}

impl ServerMaps {
    pub(super) fn get(&self, id: &GroupId) -> Option<&ClusterMap> {
        self.maps.get(id)
    }

    /// Requests this server's map if neither the ledger nor an earlier request has it.
    pub(super) fn fetch_if_newer(&mut self, context: &mut Context<'_>, group: &Group, address: &Address) {
        self.pending.fetch(context, group, address);
        let Some(report) = context.view().report(address) else { return };
        let (Some(id), version) = (&report.cluster_id, report.version) else { return };
        let is_wanted = match context.ledger.clusters.values().find(|cluster| cluster.map.id == *id) {
            // A follower's ledger is often behind the servers for a moment.
            Some(_) if !context.is_leader => false,
            Some(cluster) if cluster.unverified || cluster.is_pending(&group.name) => {
                version > compared_version(cluster)
            }
            Some(cluster) => version > cluster.map.version,
            None => group.shard_of().is_none(),
        };
        if !is_wanted || !context.is_fresh || self.get(id).is_some_and(|map| map.version >= version) {
            return;
        }
        self.requested.retain(|_, (_, at)| context.now.since(*at) < FETCH_INTERVAL);
        if self.requested.get(id).is_none_or(|(requested, _)| *requested < version) {
            self.requested.insert(id.clone(), (version, context.now));
            context.send(group, address, Request::GetMap { group: group.name.clone() });
        }
    }

    pub(super) fn on_reply(&mut self, group: &Group, reply: &Reply) {
        let Some(map) = reply.as_str().and_then(|text| ClusterMap::decode(text.as_bytes()).ok()) else {
            return;
        };
        self.pending.on_reply(&group.name, &map);
        if self.get(&map.id).is_none_or(|known| known.version < map.version) {
            if self.maps.len() >= CLUSTERS_MAX {
                self.maps.pop_first();
            }
            self.maps.insert(map.id.clone(), map);
        }
    }

    /// Drops the maps that the ledger has caught up with.
    pub(super) fn prune(&mut self, ledger: &Ledger) {
        self.pending.prune(ledger);
        for cluster in ledger.clusters.values() {
            if self.get(&cluster.map.id).is_some_and(|map| map.version <= compared_version(cluster)) {
                self.maps.remove(&cluster.map.id);
            }
        }
    }

    /// The maps of clusters that the ledger lacks.
    pub(super) fn unknown<'a>(&'a self, ledger: &'a Ledger) -> impl Iterator<Item = &'a ClusterMap> {
        self.maps.values().filter(|map| !ledger.clusters.contains_key(&map.name))
    }

    /// The map to adopt as a whole. While shards are pending, `comparison` merges maps instead.
    pub(super) fn newer_than(&self, cluster: &Cluster) -> Option<&ClusterMap> {
        let is_merged = cluster.comparison.is_some() && !cluster.unverified;
        self.get(&cluster.map.id).filter(|map| !is_merged && map.version > cluster.map.version)
    }

    /// If the servers have a newer map: the decision that adopts it, or why it cannot be adopted.
    pub(super) fn adoption(
        &self,
        view: ClusterView<'_>,
        cluster: &Cluster,
    ) -> Option<Result<ClusterDecision, String>> {
        let (ledger, newer) = (view.ledger, self.newer_than(cluster)?);
        // Only a map that was sent after a recovery has an older layout than `newer` and a higher revision.
        let has_later_revision = |shard: &str| {
            ledger.group(shard).and_then(|group| view.report(&group.master)).is_some_and(|report| {
                report.cluster_id.as_ref() == Some(&newer.id)
                    && report.version.layout < newer.version.layout
                    && report.version.revision > newer.version.revision
            })
        };
        let mut assignment = assignment_of(newer);
        keep_current_owners(&mut assignment, &assignment_of(&cluster.map).shards, has_later_revision);
        assignment.shards.retain(|(name, slots)| !slots.is_empty() || ledger.check_new_shard(name).is_ok());
        let decision = ClusterDecision::Adopt { cluster: cluster.name().to_owned(), assignment };
        Some(ledger.check_cluster_decision(&decision).map(|()| decision))
    }
}

/// The version up to which the ledger reflects the maps that servers have stored.
fn compared_version(cluster: &Cluster) -> MapVersion {
    match &cluster.comparison {
        _ if cluster.unverified => MapVersion::default(),
        Some(comparison) => comparison.version,
        None => cluster.map.version,
    }
}

/// Repeats the removals that a recovered ledger has missed. An abandoned shard that stayed in the map without slots
/// would delete its keys on its return.
pub(super) fn missed_removals(cluster: &Cluster, newer: &ClusterMap) -> Vec<ClusterDecision> {
    let (name, mut decisions) = (|| cluster.name().to_owned(), Vec::new());
    for shard in cluster.map.shards.iter().filter(|shard| newer.shard(&shard.name).is_none()) {
        let moves = cluster.open_moves.iter().filter(|open| open.involves(&shard.name));
        decisions.extend(moves.map(|open| ClusterDecision::Cancel { cluster: name(), id: Some(open.id) }));
        decisions.push(ClusterDecision::RemoveShard {
            cluster: name(),
            shard: shard.name.clone(),
            force: false,
        });
    }
    decisions
}

pub(super) fn assignment_of(map: &ClusterMap) -> Assignment {
    Assignment {
        id: map.id.clone(),
        version: map.version,
        config_epoch: map.shards.iter().map(|shard| shard.config_epoch).max().unwrap_or(0),
        shards: map.shards.iter().map(|shard| (shard.name.clone(), shard.slots.clone())).collect(),
    }
}

/// Leaves slots with their `current` owner if their owner in `assignment` has already accepted a map without them.
/// That shard has deleted their keys, so the current owner has the only copy, and would delete it too.
fn keep_current_owners(
    assignment: &mut Assignment,
    current: &[(String, SlotSet)],
    has_later_revision: impl Fn(&str) -> bool,
) {
    let mut kept = SlotSet::default();
    for (name, slots) in assignment.shards.iter().filter(|(name, _)| has_later_revision(name)) {
        if let Some((_, owned)) = current.iter().find(|(shard, _)| shard == name) {
            kept = kept.union(&slots.difference(owned));
        }
    }
    if kept.is_empty() {
        return;
    }
    for (_, slots) in &mut assignment.shards {
        *slots = slots.difference(&kept);
    }
    for (name, owned) in current {
        let owned = owned.intersection(&kept);
        match assignment.shards.iter().position(|(shard, _)| shard == name) {
            Some(index) => assignment.shards[index].1 = assignment.shards[index].1.union(&owned),
            None => assignment.shards.push((name.clone(), owned)),
        }
    }
    assignment.version.layout = assignment.version.layout.saturating_add(1);
}

/// The shards of which no server has answered this sentinel.
pub(super) fn silent_shards<'a>(
    view: ClusterView<'a>,
    cluster: &'a Cluster,
) -> impl Iterator<Item = &'a str> {
    let has_answered = move |address: &Address| {
        view.registry.get(address).is_some_and(|instance| instance.possibly_foreign_info().is_some())
    };
    view.groups(cluster)
        .filter(move |group| !group.instances().any(has_answered))
        .map(|group| group.name.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assignment(layout: u64, shards: &[(&str, &str)]) -> Assignment {
        Assignment {
            id: GroupId::from_bytes([7; 16]),
            version: MapVersion { layout, revision: 9 },
            config_epoch: 0,
            shards: shards.iter().map(|(name, slots)| (name.to_string(), slots.parse().unwrap())).collect(),
        }
    }

    #[test]
    fn slots_are_not_given_to_a_shard_that_has_deleted_their_keys() {
        let current = assignment(1, &[("a", "0-99"), ("b", "100-16383")]).shards;
        let adopt = |newer: &Assignment, updated: &str| {
            let mut adopted = newer.clone();
            keep_current_owners(&mut adopted, &current, |shard| shard == updated);
            adopted
        };
        let moved = assignment(2, &[("a", "0-49"), ("b", "50-16383")]);
        assert_eq!(adopt(&moved, "a"), moved);
        assert_eq!(adopt(&moved, "b"), assignment(3, &[("a", "0-99"), ("b", "100-16383")]));
        let drained = assignment(2, &[("b", "0-16383")]);
        assert_eq!(adopt(&drained, "b"), assignment(3, &[("b", "100-16383"), ("a", "0-99")]));
    }
}
