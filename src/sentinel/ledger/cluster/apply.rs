//! Applies cluster decisions. A decision that fails its check changes nothing.

use super::{Assignment, Change, Cluster, ClusterDecision, ClusterMembership, DEFAULT_WEIGHT};
use crate::base::model::cluster::status::{MoveState, RebalanceMode};
use crate::base::model::cluster::{ClusterMap, SlotSet};
use crate::base::model::event::{Event, EventKind};
use crate::base::model::{Durability, WhenDegraded};
use crate::sentinel::ledger::events::{EventWriter, detail};
use crate::sentinel::ledger::{Group, Ledger};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Added to the revision of a map that lost sentinels may have continued. Revisions and attempt numbers that
/// they assigned are then not used again.
const REVISION_JUMP: u64 = 10_000_000;

type Groups = BTreeMap<String, Group>;

impl Ledger {
    pub(in crate::sentinel::ledger) fn apply_cluster(
        &mut self,
        decision: &ClusterDecision,
        writer: &mut EventWriter<'_>,
    ) {
        if self.check_cluster_decision(decision).is_err() {
            return;
        }
        match decision {
            ClusterDecision::Announce { group, address, announced } => {
                let Some(group) = self.groups.get_mut(group) else { return };
                match announced {
                    Some(announced) => group.announced.insert(address.clone(), announced.clone()),
                    None => group.announced.remove(address),
                };
            }
            ClusterDecision::Create {
                cluster: name,
                assignment,
                rebalance,
                move_rate,
                configured,
                durability,
                when_degraded,
            } => {
                if *configured {
                    self.configured_clusters.insert(name.clone());
                }
                let mut cluster = Cluster::new(name, assignment, *rebalance, *move_rate);
                (cluster.durability, cluster.when_degraded) = (*durability, *when_degraded);
                cluster.assign(assignment, &self.groups, writer);
                cluster.unverified =
                    assignment.version.revision > 0 && writer.rules.verifies_adopted_slot_maps();
                self.clusters.insert(name.clone(), cluster);
                self.update_memberships(name);
                self.inherit_settings(name, 0, writer);
            }
            ClusterDecision::SetDurability { cluster, durability, when_degraded } => {
                let Some(cluster) = self.clusters.get_mut(cluster) else { return };
                cluster.durability = durability.unwrap_or(cluster.durability);
                cluster.when_degraded = when_degraded.unwrap_or(cluster.when_degraded);
                for shard in &cluster.map.shards {
                    if let Some(group) = self.groups.get_mut(&shard.name) {
                        group.set_durability(*durability, *when_degraded, writer);
                    }
                }
            }
            ClusterDecision::RemoveShard { cluster, shard, .. } => self.remove_shard(cluster, shard, writer),
            _ => self.change_cluster(decision, writer),
        }
    }

    fn change_cluster(&mut self, decision: &ClusterDecision, writer: &mut EventWriter<'_>) {
        let Some(name) = decision.cluster() else { return };
        let (Some(cluster), groups) = (self.clusters.get_mut(name), &self.groups) else { return };
        let shard_count = cluster.shards.len();
        let was_rebalancing = cluster.is_rebalancing();
        match decision {
            ClusterDecision::Adopt { assignment, .. } => cluster.assign(assignment, groups, writer),
            ClusterDecision::Verified { .. } => cluster.unverified = false,
            ClusterDecision::Change { change, .. } => cluster.change(change, groups, writer),
            ClusterDecision::Cancel { id: Some(id), .. } => cluster.cancel_move(*id, None, writer),
            ClusterDecision::Cancel { id: None, .. } => {
                cluster.pending_rebalance.clear();
                let ids: Vec<u64> = cluster.open_moves.iter().map(|open| open.id).collect();
                for id in ids {
                    cluster.cancel_move(id, None, writer);
                }
            }
            ClusterDecision::Set { rebalance, move_rate, .. } => cluster.set(*rebalance, *move_rate),
            ClusterDecision::Start { id, .. } => cluster.start_attempt(*id, groups, writer),
            ClusterDecision::Commit { attempt, keys, bytes, .. } => {
                cluster.commit_attempt(*attempt, *keys, *bytes, writer);
            }
            ClusterDecision::Abort { attempt, reason, permanent: true, .. } => {
                cluster.fail_attempt(*attempt, reason, writer);
            }
            ClusterDecision::Abort { attempt, reason, .. } => cluster.abort_attempt(*attempt, reason, writer),
            ClusterDecision::Announce { .. }
            | ClusterDecision::Create { .. }
            | ClusterDecision::SetDurability { .. }
            | ClusterDecision::RemoveShard { .. } => {}
        }
        cluster.end_rebalance(was_rebalancing, writer);
        if cluster.shards.len() != shard_count {
            self.update_memberships(name);
            self.inherit_settings(name, shard_count, writer);
        }
    }

    /// Gives the cluster's durability and standby zone to the shards that were appended at position `first_new`.
    pub(super) fn inherit_settings(&mut self, name: &str, first_new: usize, writer: &mut EventWriter<'_>) {
        let Some(cluster) = self.clusters.get(name) else { return };
        let standby_zone =
            cluster.map.shards.iter().find_map(|it| self.groups.get(&it.name)?.settings.standby_zone.clone());
        for shard in cluster.map.shards.iter().skip(first_new) {
            if let Some(group) = self.groups.get_mut(&shard.name) {
                group.settings.standby_zone =
                    group.settings.standby_zone.take().or_else(|| standby_zone.clone());
                let settings = group.settings.inheriting(cluster.durability, cluster.when_degraded);
                group.set_durability(Some(settings.durability), Some(settings.when_degraded), writer);
            }
        }
    }

    pub(super) fn remove_shard(&mut self, name: &str, shard: &str, writer: &mut EventWriter<'_>) {
        let Some(cluster) = self.clusters.get_mut(name) else { return };
        let Some(index) = cluster.position(shard) else { return };
        cluster.emit(EventKind::ShardRemoved, shard, shard, writer);
        cluster.former_shards.insert(shard.to_owned());
        if cluster.shards.len() == 1 {
            cluster.emit(EventKind::ClusterRemoved, "", "", writer);
            for former in &cluster.former_shards {
                if let Some(group) = self.groups.get_mut(former) {
                    group.cluster = None;
                }
            }
            self.clusters.remove(name);
            return;
        }
        cluster.map.shards.remove(index);
        cluster.shards.remove(index);
        cluster.pending_rebalance.remove(shard);
        cluster
            .comparison
            .take_if(|comparison| comparison.pending.remove(shard) && comparison.pending.is_empty());
        cluster.next_revision();
        if let Some(group) = self.groups.get_mut(shard) {
            group.cluster =
                Some(ClusterMembership { name: name.to_owned(), index: None, has_other_shards: false });
        }
        self.update_memberships(name);
    }

    /// Records in each shard's group where its map entry is, after the list of shards has changed.
    pub(super) fn update_memberships(&mut self, name: &str) {
        let Some(cluster) = self.clusters.get(name) else { return };
        let has_other_shards = cluster.shards.len() > 1;
        for (index, shard) in cluster.map.shards.iter().enumerate() {
            if let Some(group) = self.groups.get_mut(&shard.name) {
                group.cluster =
                    Some(ClusterMembership { name: name.to_owned(), index: Some(index), has_other_shards });
                group.abandoned_in_layout = None;
            }
        }
        for cluster in self.clusters.values_mut() {
            let is_former =
                |name: &String| self.groups.get(name).is_some_and(|group| group.shard_of().is_none());
            cluster.former_shards.retain(is_former);
        }
    }
}

impl Cluster {
    /// A cluster without shards. `assign` completes it.
    fn new(name: &str, assignment: &Assignment, rebalance: RebalanceMode, move_rate: u64) -> Self {
        Cluster {
            map: ClusterMap {
                name: name.to_owned(),
                id: assignment.id.clone(),
                version: assignment.version,
                shards: Vec::new(),
                moves: Vec::new(),
            },
            shards: Vec::new(),
            former_shards: BTreeSet::new(),
            rebalance,
            move_rate,
            open_moves: Vec::new(),
            ended_moves: VecDeque::new(),
            pending_rebalance: BTreeSet::new(),
            next_move_id: 1,
            moves_committed: 0,
            moves_failed: 0,
            attempts_aborted: 0,
            config_epoch: 0,
            unverified: false,
            comparison: None,
            durability: Durability::default(),
            when_degraded: WhenDegraded::default(),
        }
    }

    /// Replaces the owners of all slots. Shards that the assignment omits stay, without slots.
    fn assign(&mut self, assignment: &Assignment, groups: &Groups, writer: &mut EventWriter<'_>) {
        self.abort_all_attempts("the slot map was taken over from the servers", writer);
        let is_adopted = assignment.version.revision > 0;
        let version = &mut self.map.version;
        version.layout = assignment.version.layout.max(1);
        version.revision = version.revision.max(assignment.version.revision);
        version.revision = version.revision.saturating_add(if is_adopted { REVISION_JUMP } else { 1 });
        self.config_epoch = self.config_epoch.max(assignment.config_epoch);

        let mut slots: BTreeMap<&String, &SlotSet> =
            assignment.shards.iter().map(|(name, slots)| (name, slots)).collect();
        for index in 0..self.map.shards.len() {
            let config_epoch = self.next_config_epoch();
            let shard = &mut self.map.shards[index];
            shard.slots = slots.remove(&shard.name).cloned().unwrap_or_default();
            shard.config_epoch = config_epoch;
            self.shards[index].required_revision = self.map.version.revision;
        }
        for (name, owned) in assignment.shards.iter().filter(|(name, _)| slots.contains_key(name)) {
            if let Some(group) = groups.get(name) {
                self.push_shard(group, owned.clone(), DEFAULT_WEIGHT);
            }
        }
        self.end_outdated_moves(writer);
        let origin = if is_adopted { " adopted" } else { "" };
        let text = format!("shards {}{origin}", self.shards.len());
        detail(self.emit(EventKind::ClusterCreated, "", &text, writer), "adopted", is_adopted);
    }

    /// Ends the open moves whose slots have left their source in an adopted map.
    pub(super) fn end_outdated_moves(&mut self, writer: &mut EventWriter<'_>) {
        for open in self.open_moves.clone() {
            let owns = |name| self.map.shard(name).is_some_and(|shard| open.slots.is_subset(&shard.slots));
            if owns(&open.target) {
                self.end_move(open.id, MoveState::Committed, None, writer);
            } else if !owns(&open.source) {
                self.cancel_move(open.id, Some("its slots have another owner in the servers' map"), writer);
            }
        }
    }

    fn change(&mut self, change: &Change, groups: &Groups, writer: &mut EventWriter<'_>) {
        if let Some(group) = change.add.as_ref().and_then(|name| groups.get(name)) {
            self.next_revision();
            self.push_shard(group, SlotSet::default(), DEFAULT_WEIGHT);
            self.emit(EventKind::ShardAdded, &group.name, &group.name, writer);
        }
        for (shard, state) in self.map.shards.iter().zip(&mut self.shards) {
            state.weight = change.weights.get(&shard.name).copied().unwrap_or(state.weight);
        }
        for id in &change.cancel {
            self.cancel_move(*id, Some("its target is being drained"), writer);
        }
        self.queue_moves(&change.moves, change.origin, writer);
        if let Some(pending) = &change.pending_rebalance {
            self.pending_rebalance =
                pending.iter().filter(|name| self.position(name).is_some()).cloned().collect();
        }
    }

    fn set(&mut self, rebalance: Option<RebalanceMode>, move_rate: Option<u64>) {
        self.rebalance = rebalance.unwrap_or(self.rebalance);
        if self.rebalance == RebalanceMode::Manual {
            self.pending_rebalance.clear();
        }
        let rate = move_rate.unwrap_or(self.move_rate);
        if std::mem::replace(&mut self.move_rate, rate) != rate && !self.map.moves.is_empty() {
            self.map.moves.iter_mut().for_each(|attempt| attempt.rate = rate);
            self.next_revision();
        }
    }

    /// Called by `vedette recover`. The lost majority may have ended any attempt and changed the map.
    pub(in crate::sentinel::ledger) fn recover(&mut self, writer: &mut EventWriter<'_>) {
        self.abort_all_attempts("interrupted by the loss of the sentinel majority", writer);
        self.map.version.revision = self.map.version.revision.saturating_add(REVISION_JUMP);
        self.unverified = true;
    }

    /// Emits an event whose payload is the cluster's name and `text`. `shard` may be empty.
    pub(super) fn emit<'w>(
        &self,
        kind: EventKind,
        shard: &str,
        text: &str,
        writer: &'w mut EventWriter<'_>,
    ) -> &'w mut Event {
        let event = writer.fleet(kind, format!("{} {text}", self.name()).trim_end().to_owned());
        if let Some(shard) = self.map.shard(shard) {
            event.group.clone_from(&shard.name);
            event.epoch = shard.epoch;
        }
        detail(event, "cluster", self.name());
        event
    }
}
