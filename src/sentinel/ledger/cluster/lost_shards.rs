//! Shards whose servers do not answer: those that a recovery could not compare yet, and those that an operator
//! abandons.

use super::check::require;
use super::{Cluster, DEFAULT_WEIGHT, no_such_cluster, no_such_shard};
use crate::base::config::limits::SHARDS_MAX;
use crate::base::model::GroupId;
use crate::base::model::cluster::{MapVersion, MoveAttempt, SlotSet};
use crate::base::model::event::EventKind;
use crate::sentinel::ledger::Ledger;
use crate::sentinel::ledger::events::{EventWriter, detail};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// An abandoned shard may have stored commits that the ledger lacks. Its map must never count as the newer one.
const LAYOUT_JUMP: u64 = 10_000_000;

/// Slots by the shard that gains them without a move.
pub(crate) type NewOwners = BTreeMap<String, SlotSet>;

/// Separate from `ClusterDecision`, which is released and cannot gain variants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ShardDecision {
    /// The group's addresses come from a slot map of this cluster, and not from an operator.
    Discovered { group: String, cluster_id: GroupId },
    /// The ledger now reflects the servers' maps up to `version`.
    Compared {
        cluster: String,
        /// The ledger's layout on which this decision is based.
        layout: u64,
        version: MapVersion,
        /// The shards that have yet to answer. A group that is not a shard joins.
        pending: BTreeSet<String>,
        /// The attempts whose outcome only a pending shard can know.
        in_doubt: Vec<MoveAttempt>,
        owners: NewOwners,
    },
    /// Removes a shard and gives its slots to other shards. Only the keys of a complete export survive.
    Abandon { cluster: String, shard: String, owners: NewOwners },
}

/// What remains to be compared after a recovery or a reinstall.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Comparison {
    /// Never empty. These shards get no map, because it would overwrite the only record of a commit.
    pub pending: BTreeSet<String>,
    /// The newest stored map that the ledger reflects.
    pub version: MapVersion,
    /// The shards that were already pending before a further recovery, each with `version` at that time.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub earlier: BTreeMap<String, MapVersion>,
    /// These slots have new data, so no stored map may reassign them.
    pub abandoned: SlotSet,
}

impl Ledger {
    pub(crate) fn check_shard_decision(&self, decision: &ShardDecision) -> Result<(), String> {
        let find = |name: &String| self.clusters.get(name).ok_or_else(|| no_such_cluster(name));
        let changed = || "TRYAGAIN the slot map changed while this command was being committed".to_owned();
        match decision {
            ShardDecision::Discovered { .. } => Ok(()),
            ShardDecision::Compared { cluster, layout, pending, owners, .. } => {
                let cluster = find(cluster)?;
                let joining: Vec<_> =
                    pending.iter().filter(|name| cluster.position(name).is_none()).collect();
                joining.iter().try_for_each(|name| self.check_new_shard(name))?;
                let fits = (cluster.unverified || cluster.comparison.is_some())
                    && cluster.map.version.layout == *layout
                    && cluster.shards.len() + joining.len() <= SHARDS_MAX
                    && owners.keys().all(|name| pending.contains(name) || cluster.position(name).is_some());
                require(fits, changed)
            }
            ShardDecision::Abandon { cluster: name, shard, owners } => {
                let cluster = find(name)?;
                let slots = &cluster.map.shard(shard).ok_or_else(|| no_such_shard(name, shard))?.slots;
                let goes_to_target = |export: &MoveAttempt| {
                    owners.get(&export.target).is_some_and(|gained| export.slots.is_subset(gained))
                };
                let fits = !cluster.unverified
                    && cluster
                        .map
                        .moves
                        .iter()
                        .all(|attempt| attempt.source != *shard || goes_to_target(attempt))
                    && owners.keys().all(|name| name != shard && cluster.position(name).is_some())
                    && all_slots(owners) == *slots;
                require(fits, changed)
            }
        }
    }

    pub(in crate::sentinel::ledger) fn apply_shard(
        &mut self,
        decision: &ShardDecision,
        writer: &mut EventWriter<'_>,
    ) {
        if self.check_shard_decision(decision).is_err() {
            return;
        }
        match decision {
            ShardDecision::Discovered { group, cluster_id } => {
                if let Some(group) = self.groups.get_mut(group) {
                    group.discovered_in = Some(cluster_id.clone());
                }
            }
            ShardDecision::Compared { cluster: name, layout, version, pending, in_doubt, owners } => {
                let Some(cluster) = self.clusters.get_mut(name) else { return };
                let shard_count = cluster.shards.len();
                let revision = cluster.next_revision();
                for group in pending.iter().filter_map(|name| self.groups.get(name)) {
                    if group.shard_of().is_none() {
                        cluster.push_shard(group, SlotSet::default(), DEFAULT_WEIGHT);
                        cluster.emit(EventKind::ShardAdded, &group.name, &group.name, writer);
                    }
                }
                cluster.shards.iter_mut().for_each(|state| state.required_revision = revision);
                let attempts = std::mem::take(&mut cluster.map.moves);
                cluster.map.moves = attempts.into_iter().filter(|old| !cluster.is_in_doubt(old)).collect();
                if version.layout > *layout || !owners.is_empty() || *version > cluster.map.version {
                    cluster.map.version.layout = version.layout.max(*layout).saturating_add(1);
                    cluster.reassign(owners, writer);
                }
                let mut comparison = cluster.comparison.take().unwrap_or_default();
                for shard in comparison.pending.iter().filter(|_| cluster.unverified) {
                    comparison.earlier.entry(shard.clone()).or_insert(comparison.version);
                }
                comparison.earlier.retain(|shard, _| pending.contains(shard));
                (comparison.pending, comparison.version) = (pending.clone(), *version);
                cluster.comparison = (!pending.is_empty()).then_some(comparison);
                cluster.unverified = false;
                in_doubt.iter().for_each(|attempt| cluster.list_if_in_doubt(attempt));
                self.update_memberships(name);
                self.inherit_settings(name, shard_count, writer);
            }
            ShardDecision::Abandon { cluster, shard, owners } => self.abandon(cluster, shard, owners, writer),
        }
    }

    fn abandon(&mut self, name: &str, shard: &str, owners: &NewOwners, writer: &mut EventWriter<'_>) {
        let Some(cluster) = self.clusters.get_mut(name) else { return };
        let (reason, slots) = (format!("'{shard}' was abandoned"), all_slots(owners));
        let was_rebalancing = cluster.is_rebalancing();
        for open in cluster.open_moves.clone().iter().filter(|open| open.involves(shard)) {
            cluster.cancel_move(open.id, Some(&reason), writer);
        }
        if let Some(in_doubt) = cluster.map.move_of(shard).map(|listed| listed.attempt) {
            cluster.abort_attempt(in_doubt, &reason, writer);
        }
        cluster.end_rebalance(was_rebalancing, writer);
        cluster.map.version.layout = cluster.map.version.layout.saturating_add(LAYOUT_JUMP);
        cluster.reassign(owners, writer);
        if let Some(comparison) = &mut cluster.comparison {
            comparison.abandoned = comparison.abandoned.union(&slots);
        }
        if let Some(group) = self.groups.get_mut(shard) {
            group.abandoned_in_layout = Some(cluster.map.version.layout);
        }
        self.remove_shard(name, shard, writer);
        if let Some(removed) = writer.out.last_mut() {
            detail(removed, "abandoned_slots", &slots);
        }
    }
}

fn all_slots(owners: &NewOwners) -> SlotSet {
    owners.values().fold(SlotSet::default(), |all, slots| all.union(slots))
}

impl Cluster {
    /// Whether the shard's stored map has not been read since the recovery or reinstall.
    pub(crate) fn is_pending(&self, shard: &str) -> bool {
        self.comparison.as_ref().is_some_and(|comparison| comparison.pending.contains(shard))
    }

    /// Whether lost sentinels may have committed this attempt. It stays in the map even across failovers, so that
    /// a sealed source stays frozen and the target keeps the keys.
    pub(crate) fn is_in_doubt(&self, attempt: &MoveAttempt) -> bool {
        self.is_pending(&attempt.source) || self.is_pending(&attempt.target)
    }

    fn list_if_in_doubt(&mut self, attempt: &MoveAttempt) {
        let idle = |name: &String| self.map.shard(name).filter(|_| self.map.move_of(name).is_none());
        if self.is_in_doubt(attempt)
            && attempt.source != attempt.target
            && idle(&attempt.source).is_some_and(|source| attempt.slots.is_subset(&source.slots))
            && idle(&attempt.target).is_some()
        {
            self.map.moves.push(attempt.clone());
        }
    }

    /// The caller raises the layout.
    fn reassign(&mut self, owners: &NewOwners, writer: &mut EventWriter<'_>) {
        let (revision, was_rebalancing) = (self.next_revision(), self.is_rebalancing());
        for (owner, slots) in owners {
            for running in self.map.moves.clone() {
                if !running.slots.intersection(slots).is_empty() {
                    self.abort_attempt(running.attempt, "its slots have another owner", writer);
                }
            }
            let config_epoch = self.next_config_epoch();
            for (shard, state) in self.map.shards.iter_mut().zip(&mut self.shards) {
                if shard.name == *owner {
                    (shard.slots, shard.config_epoch) = (shard.slots.union(slots), config_epoch);
                    state.required_revision = state.required_revision.max(revision);
                } else {
                    shard.slots = shard.slots.difference(slots);
                }
            }
        }
        self.end_outdated_moves(writer);
        self.end_rebalance(was_rebalancing, writer);
    }
}
