//! Fetches the stored map of each pending shard, and finds commits in maps that are not the newest.
//!
//! The other shards keep changing their map while a shard is pending. After a second recovery or reinstall, the
//! pending shard's map therefore looks outdated, although it may still be the only record of a commit.

use super::Context;
use super::adoption::FETCH_INTERVAL;
use crate::base::model::Address;
use crate::base::model::cluster::{ClusterMap, MapVersion, SlotSet};
use crate::base::stdx::time::Instant;
use crate::sentinel::ledger::cluster::{Cluster, Comparison, NewOwners};
use crate::sentinel::ledger::{Group, Ledger};
use crate::sentinel::monitor::request::Request;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct PendingMaps {
    /// By shard: the time of the last request, and the newest map received.
    shards: BTreeMap<String, (Instant, Option<ClusterMap>)>,
}

impl PendingMaps {
    fn get(&self, shard: &str) -> Option<&ClusterMap> {
        self.shards.get(shard)?.1.as_ref()
    }

    pub(super) fn version(&self, shard: &str) -> MapVersion {
        self.get(shard).map(|map| map.version).unwrap_or_default()
    }

    pub(super) fn fetch(&mut self, context: &mut Context<'_>, group: &Group, address: &Address) {
        let (name, now) = (&group.name, context.now);
        let Some(cluster) = context.ledger.cluster_of(group).filter(|cluster| cluster.is_pending(name))
        else {
            return;
        };
        let is_newer = context.view().report(address).is_some_and(|report| {
            report.cluster_id.as_ref() == Some(&cluster.map.id) && report.version > self.version(name)
        });
        let is_due = self.shards.get(name).is_none_or(|(at, _)| now.since(*at) >= FETCH_INTERVAL);
        if is_newer && is_due && context.is_leader && context.is_fresh {
            self.shards.entry(name.clone()).or_insert((now, None)).0 = now;
            context.send(group, address, Request::GetMap { group: name.clone() });
        }
    }

    pub(super) fn on_reply(&mut self, shard: &str, map: &ClusterMap) {
        if map.version > self.version(shard)
            && let Some((_, newest)) = self.shards.get_mut(shard)
        {
            *newest = Some(map.clone());
        }
    }

    pub(super) fn prune(&mut self, ledger: &Ledger) {
        self.shards.retain(|shard, _| ledger.clusters.values().any(|cluster| cluster.is_pending(shard)));
    }

    /// The commits that involve this shard and that only its map records.
    pub(super) fn missed_commits(
        &self,
        cluster: &Cluster,
        comparison: &Comparison,
        shard: &str,
    ) -> NewOwners {
        let mut owners = NewOwners::new();
        let Some(stored) = self.get(shard) else { return owners };
        let mut claim = |owner: &str, slots: &SlotSet| {
            let held = stored.shard(owner).map(|entry| entry.slots.intersection(slots)).unwrap_or_default();
            let gained = owners.entry(owner.to_owned()).or_default();
            *gained = gained.union(&held.difference(&comparison.abandoned));
        };
        // An attempt's number is the revision in which it began.
        if let Some(attempt) =
            cluster.map.move_of(shard).filter(|open| stored.version.revision > open.attempt)
        {
            claim(&attempt.target, &attempt.slots);
        }
        // No other shard need have seen a move between two pending ones.
        let is_behind =
            |name: &str| comparison.earlier.get(name).is_some_and(|known| *known < stored.version);
        if let Some(own) = cluster.map.shard(shard).filter(|_| is_behind(shard)) {
            for other in
                cluster.map.shards.iter().filter(|other| other.name != shard && is_behind(&other.name))
            {
                claim(shard, &other.slots);
                claim(&other.name, &own.slots);
            }
        }
        owners.retain(|_, slots| !slots.is_empty());
        owners
    }
}
