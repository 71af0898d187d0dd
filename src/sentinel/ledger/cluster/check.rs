//! The preconditions of cluster decisions. The leader checks them before it proposes a decision, and every
//! sentinel checks them again when it applies the decision. Errors are replies to clients, with their code.

use super::{Assignment, Change, Cluster, ClusterDecision};
use crate::base::config::limits::{CLUSTERS_MAX, SHARDS_MAX};
use crate::base::model::Epoch;
use crate::base::model::cluster::SlotSet;
use crate::base::model::message::Message;
use crate::sentinel::ledger::Ledger;
use crate::sentinel::ledger::decision::Decision;
use std::collections::{BTreeMap, BTreeSet};

const OPEN_MOVES_MAX: usize = 2048;
/// Bounds the size of a move's events.
pub(crate) const MOVE_RANGES_MAX: usize = 128;

pub(crate) fn no_such_cluster(name: &str) -> String {
    format!("ERR no cluster is named '{name}'; SENTINEL CLUSTER STATUS lists the clusters")
}

pub(crate) fn no_such_shard(cluster: &str, shard: &str) -> String {
    format!(
        "ERR '{shard}' is not a shard of the cluster '{cluster}'; SENTINEL CLUSTER STATUS {cluster} lists its shards"
    )
}

pub(super) fn require(condition: bool, error: impl FnOnce() -> String) -> Result<(), String> {
    if condition { Ok(()) } else { Err(error()) }
}

fn check_shard_count(count: usize) -> Result<(), String> {
    require(count <= SHARDS_MAX, || {
        format!("ERR a cluster can have at most {SHARDS_MAX} shards; use larger shards or a second cluster")
    })
}

impl Ledger {
    /// The error for a client whose decisions would have no effect, because another entry was committed first.
    pub(crate) fn cluster_conflict(&self, decisions: &[Decision]) -> Option<String> {
        match decisions {
            [Decision::Cluster(decision)] => self.check_cluster_decision(decision).err(),
            [Decision::Shard(decision)] => self.check_shard_decision(decision).err(),
            [Decision::Restore { group, change }] => self.check_restore(group, change).err(),
            [Decision::Shared { scope, change }] => self.check_shared_change(scope, change).err(),
            [Decision::Remove { group }] => self.group(group)?.removal_error(),
            _ => None,
        }
    }

    pub(crate) fn check_cluster_decision(&self, decision: &ClusterDecision) -> Result<(), String> {
        let find = |name: &String| self.clusters.get(name).ok_or_else(|| no_such_cluster(name));
        let ended = |attempt: &u64| format!("ERR move attempt {attempt} has ended");
        match decision {
            ClusterDecision::Announce { group, address, announced } => {
                let known = self.group(group).is_some_and(|group| group.knows(address));
                require(known && announced.as_ref().is_none_or(|announced| announced.is_valid()), || {
                    format!("ERR the announcement of {address} does not fit the group '{group}'")
                })
            }
            ClusterDecision::Create { cluster, assignment, .. } => {
                self.check_new_cluster(cluster)?;
                if let Some(other) = self.clusters.values().find(|other| other.map.id == assignment.id) {
                    return Err(format!(
                        "ERR the servers belong to the cluster '{}'; use other groups",
                        other.name()
                    ));
                }
                self.check_assignment(None, assignment)
            }
            ClusterDecision::Adopt { cluster, assignment } => {
                let cluster = find(cluster)?;
                require(assignment.id == cluster.map.id && assignment.version > cluster.map.version, || {
                    "ERR the servers' slot map is not newer than the committed one".to_owned()
                })?;
                self.check_assignment(Some(cluster), assignment)
            }
            ClusterDecision::Verified { cluster }
            | ClusterDecision::Set { cluster, .. }
            | ClusterDecision::SetDurability { cluster, .. } => find(cluster).map(drop),
            ClusterDecision::Change { cluster, change } => self.check_change(find(cluster)?, change),
            ClusterDecision::RemoveShard { cluster, shard, force } => {
                find(cluster)?.check_removal(shard, *force)
            }
            ClusterDecision::Cancel { cluster, id } => {
                let cluster = find(cluster)?;
                match id.filter(|id| cluster.open_move(*id).is_none()) {
                    Some(id) => Err(format!(
                        "ERR move {id} is not open; SENTINEL CLUSTER STATUS {} lists the moves",
                        cluster.name()
                    )),
                    None => Ok(()),
                }
            }
            ClusterDecision::Start { cluster, id, source_epoch, target_epoch } => {
                require(self.may_start(find(cluster)?, *id, [*source_epoch, *target_epoch]), || {
                    format!("ERR move {id} cannot start now")
                })
            }
            ClusterDecision::Commit { cluster, attempt, .. } => {
                let running = find(cluster)?.attempt(*attempt).ok_or_else(|| ended(attempt))?;
                if let Some(obstacle) = self.durability_obstacle(&running.source, &running.target) {
                    return Err(format!("ERR move attempt {attempt} cannot be committed: {obstacle}"));
                }
                let target = self.group(&running.target);
                require(target.is_some_and(|target| running.acks >= target.import_acks()), || {
                    format!("ERR move attempt {attempt} was acknowledged by too few replicas")
                })
            }
            ClusterDecision::Abort { cluster, attempt, .. } => {
                find(cluster)?.attempt(*attempt).map(drop).ok_or_else(|| ended(attempt))
            }
        }
    }

    /// Why moving slots between these shards now would weaken the protection of their keys.
    pub(crate) fn durability_obstacle(&self, source: &str, target: &str) -> Option<String> {
        self.group(target)?.import_obstacle(self.group(source)?)
    }

    pub(crate) fn check_new_cluster(&self, name: &str) -> Result<(), String> {
        require(!self.clusters.contains_key(name), || {
            format!(
                "ERR the cluster '{name}' already exists; choose another name, or use SENTINEL CLUSTER ADD-SHARD"
            )
        })?;
        require(self.clusters.len() < CLUSTERS_MAX, || {
            format!("ERR a fleet can manage at most {CLUSTERS_MAX} clusters; use another fleet of sentinels")
        })
    }

    /// Checks that the group is monitored and is not a shard yet.
    pub(crate) fn check_new_shard(&self, name: &str) -> Result<(), String> {
        let group = self
            .group(name)
            .ok_or_else(|| format!("ERR no group is named '{name}'; add it first, with vedette group add"))?;
        match group.shard_of() {
            Some(cluster) => {
                Err(format!("ERR '{name}' is already a shard of the cluster '{cluster}'; use another group"))
            }
            None => Ok(()),
        }
    }

    fn check_assignment(&self, cluster: Option<&Cluster>, assignment: &Assignment) -> Result<(), String> {
        let (mut names, mut covered) = (BTreeSet::new(), SlotSet::default());
        let mut count = cluster.map_or(0, |cluster| cluster.shards.len());
        for (name, slots) in &assignment.shards {
            require(names.insert(name), || Message::DuplicateShard { shard: name }.to_string())?;
            if cluster.is_none_or(|cluster| cluster.position(name).is_none()) {
                self.check_new_shard(name)?;
                count += 1;
                check_shard_count(count)?;
            }
            let overlap = covered.intersection(slots);
            require(overlap.is_empty(), || {
                Message::SlotsOverlap { slots: &overlap.to_string(), shard: name }.to_string()
            })?;
            covered = covered.union(slots);
        }
        let missing = covered.complement();
        require(missing.is_empty(), || Message::SlotsNotCovered { slots: &missing.to_string() }.to_string())
    }

    fn check_change(&self, cluster: &Cluster, change: &Change) -> Result<(), String> {
        let name = cluster.name();
        let no_slots = SlotSet::default();
        let mut shards: BTreeMap<&String, (&SlotSet, u32)> = (cluster.map.shards.iter().zip(&cluster.shards))
            .map(|(shard, state)| (&shard.name, (&shard.slots, state.weight)))
            .collect();
        if let Some(added) = &change.add {
            self.check_new_shard(added)?;
            shards.insert(added, (&no_slots, super::DEFAULT_WEIGHT));
            check_shard_count(shards.len())?;
        }
        for (shard, weight) in &change.weights {
            shards.get_mut(shard).ok_or_else(|| no_such_shard(name, shard))?.1 = *weight;
        }
        require(shards.values().any(|(_, weight)| *weight > 0), || {
            format!(
                "ERR no shard of '{name}' would have a weight above 0; add a shard or raise a weight first"
            )
        })?;
        if let Some(id) = change.cancel.iter().find(|id| cluster.open_move(**id).is_none()) {
            return Err(format!("TRYAGAIN move {id} ended while this command was being committed"));
        }
        let kept: Vec<_> =
            cluster.open_moves.iter().filter(|open| !change.cancel.contains(&open.id)).collect();
        require(kept.len() + change.moves.len() <= OPEN_MOVES_MAX, || {
            format!(
                "ERR a cluster can have at most {OPEN_MOVES_MAX} open moves; wait for some to end, or cancel them"
            )
        })?;
        let ranges = kept.iter().flat_map(|open| open.slots.ranges());
        let mut moving = SlotSet::from_ranges(ranges.map(std::ops::RangeInclusive::into_inner));
        for new in &change.moves {
            let (owned, _) = shards.get(&new.source).ok_or_else(|| no_such_shard(name, &new.source))?;
            require(shards.contains_key(&new.target), || no_such_shard(name, &new.target))?;
            require(new.source != new.target && !new.slots.is_empty() && new.slots.is_subset(owned), || {
                format!(
                    "TRYAGAIN slots {} changed their owner while this command was being committed",
                    new.slots
                )
            })?;
            require(new.slots.ranges().len() <= MOVE_RANGES_MAX, || {
                format!("ERR a move can have at most {MOVE_RANGES_MAX} slot ranges; use several commands")
            })?;
            let overlap = moving.intersection(&new.slots);
            require(overlap.is_empty(), || {
                format!(
                    "ERR slots {overlap} are part of an open move; wait for it, or use SENTINEL CLUSTER CANCEL {name}"
                )
            })?;
            moving = moving.union(&new.slots);
        }
        Ok(())
    }

    fn may_start(&self, cluster: &Cluster, id: u64, epochs: [Epoch; 2]) -> bool {
        let Some(open) = cluster.open_move(id) else { return false };
        let is_ready = |(name, epoch): (&String, Epoch)| {
            let is_stable = self.group(name).is_some_and(|group| {
                group.epoch == epoch
                    && group.run_id.is_some()
                    && !group.failing_over()
                    && !group.is_restoring()
            });
            is_stable && !cluster.is_pending(name) && cluster.map.move_of(name).is_none()
        };
        !cluster.unverified
            && self.durability_obstacle(&open.source, &open.target).is_none()
            && [&open.source, &open.target].into_iter().zip(epochs).all(is_ready)
    }
}

impl Cluster {
    fn check_removal(&self, shard: &str, force: bool) -> Result<(), String> {
        let name = self.name();
        let slots = &self.map.shard(shard).ok_or_else(|| no_such_shard(name, shard))?.slots;
        if self.map.shards.len() == 1 {
            return require(force, || {
                Message::OnlyShard { shard, cluster: name, force: "FORCE" }.to_string()
            });
        }
        if let Some(open) = self.open_moves.iter().find(|open| open.involves(shard)) {
            return Err(format!(
                "ERR '{shard}' takes part in move {}; wait for it, or use SENTINEL CLUSTER CANCEL {name}",
                open.id
            ));
        }
        require(self.map.move_of(shard).is_none(), || {
            format!(
                "ERR '{shard}' takes part in a move whose outcome is unknown; see SENTINEL CLUSTER STATUS {name}"
            )
        })?;
        require(slots.is_empty(), || {
            format!(
                "ERR '{shard}' still owns {} slots; move them away with SENTINEL CLUSTER DRAIN-SHARD {name} {shard}",
                slots.len()
            )
        })
    }
}
