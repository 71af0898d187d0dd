//! [`ServerMaps`]: fetches slot maps that servers have and the ledger lacks, after `vedette recover` or after the
//! sentinels were installed again. The servers' map says where the keys are, so the ledger adopts it.

use super::Context;
use super::view::ClusterView;
use crate::config::limits::CLUSTERS_MAX;
use crate::model::cluster::{ClusterMap, MapVersion};
use crate::model::{Address, GroupId};
use crate::resp::Reply;
use crate::sentinel::ledger::cluster::{Assignment, Cluster, ClusterDecision};
use crate::sentinel::ledger::{Group, Ledger};
use crate::sentinel::monitor::request::Request;
use crate::sentinel::monitor::sdown;
use crate::stdx::time::{Duration, Instant};
use std::collections::BTreeMap;

/// Every server of a cluster reports the same map, and one copy is enough.
const FETCH_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct ServerMaps {
    /// The newest fetched map of each cluster.
    maps: BTreeMap<GroupId, ClusterMap>,
    /// Requests within the last `FETCH_INTERVAL`.
    requested: BTreeMap<GroupId, (MapVersion, Instant)>,
}

impl ServerMaps {
    pub(super) fn get(&self, id: &GroupId) -> Option<&ClusterMap> {
        self.maps.get(id)
    }

    /// Requests this server's map if neither the ledger nor an earlier request has it.
    pub(super) fn fetch_if_newer(&mut self, context: &mut Context<'_>, group: &Group, address: &Address) {
        let Some(report) = context.view().report(address) else { return };
        let (Some(id), version) = (&report.cluster_id, report.version) else { return };
        let is_wanted = match context.ledger.clusters.values().find(|cluster| cluster.map.id == *id) {
            // A follower's ledger is often behind the servers for a moment.
            Some(cluster) => context.is_leader && version > cluster.map.version,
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

    pub(super) fn on_reply(&mut self, reply: &Reply) {
        let Some(map) = reply.as_str().and_then(|text| ClusterMap::decode(text.as_bytes()).ok()) else {
            return;
        };
        if self.get(&map.id).is_none_or(|known| known.version < map.version) {
            if self.maps.len() >= CLUSTERS_MAX {
                self.maps.pop_first();
            }
            self.maps.insert(map.id.clone(), map);
        }
    }

    /// Drops the maps that the ledger has caught up with.
    pub(super) fn prune(&mut self, ledger: &Ledger) {
        for cluster in ledger.clusters.values() {
            if self.newer_than(cluster).is_none() {
                self.maps.remove(&cluster.map.id);
            }
        }
    }

    fn newer_than(&self, cluster: &Cluster) -> Option<&ClusterMap> {
        self.get(&cluster.map.id).filter(|map| map.version > cluster.map.version)
    }

    /// If the servers have a newer map: the decision that adopts it, or why it cannot be adopted.
    pub(super) fn adoption(
        &self,
        ledger: &Ledger,
        cluster: &Cluster,
    ) -> Option<Result<ClusterDecision, String>> {
        let mut assignment = assignment_of(self.newer_than(cluster)?);
        assignment.shards.retain(|(name, slots)| !slots.is_empty() || ledger.check_new_shard(name).is_ok());
        let decision = ClusterDecision::Adopt { cluster: cluster.name().to_owned(), assignment };
        Some(ledger.check_cluster_decision(&decision).map(|()| decision))
    }
}

pub(super) fn assignment_of(map: &ClusterMap) -> Assignment {
    Assignment {
        id: map.id.clone(),
        version: map.version,
        config_epoch: map.shards.iter().map(|shard| shard.config_epoch).max().unwrap_or(0),
        shards: map.shards.iter().map(|shard| (shard.name.clone(), shard.slots.clone())).collect(),
    }
}

/// Whether every server of the cluster is down or has reported that it has no newer map than the ledger.
pub(super) fn is_verified(view: ClusterView<'_>, cluster: &Cluster) -> bool {
    let is_checked = |group: &Group, address: &Address| {
        let Some(instance) = view.registry.get(address) else { return false };
        let Some(info) = instance.latest_info() else { return sdown::down(instance, group, view.now) };
        let ours = info.cluster().filter(|report| report.cluster_id.as_ref() == Some(&cluster.map.id));
        ours.is_none_or(|report| report.version <= cluster.map.version)
    };
    view.groups(cluster).all(|group| group.instances().all(|address| is_checked(group, address)))
}
