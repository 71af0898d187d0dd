//! Turns an operator's cluster command into a decision and a plan. `DRYRUN` returns the plan, and the leader
//! proposes the decision, so both pass the same checks.

use super::admission;
use super::adoption::{ServerMaps, assignment_of};
use super::durability;
use super::planner::{self, PlanShard};
use super::protection;
use super::view::{ClusterView, abandon_advice, apply_moves, projected};
use crate::base::config::clusters::{ClusterConfig, DEFAULT_MOVE_RATE};
use crate::base::model::cluster::status::{Plan, PlannedMove, PlannedShard, RebalanceMode};
use crate::base::model::cluster::{ClusterMap, MapVersion, MoveAttempt, SlotSet};
use crate::base::model::message::Message;
use crate::base::model::{Durability, GroupId, WhenDegraded};
use crate::sentinel::fleet::command::{ClusterCommand, ClusterOperation};
use crate::sentinel::ledger::Group;
use crate::sentinel::ledger::cluster::{
    Assignment, Change, Cluster, ClusterDecision, DEFAULT_WEIGHT, MoveOrigin, NewMove, no_such_cluster,
    no_such_shard,
};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};

/// Bounds the size of the map and of `CLUSTER SLOTS`.
const RANGES_MAX: usize = 4096;
/// The ledger must fit a snapshot of 8 MiB. The rest is left for what failovers add to it.
const LEDGER_BYTES_MAX: usize = 6 << 20;

/// What a command comes to.
pub(super) struct Prepared {
    /// `None` if the command changes nothing.
    pub decision: Option<ClusterDecision>,
    pub plan: Plan,
}

pub(super) struct Commands<'a> {
    pub view: ClusterView<'a>,
    pub server_maps: &'a ServerMaps,
    pub configured: &'a [ClusterConfig],
}

impl<'a> Commands<'a> {
    /// Returns the error reply if the command is refused.
    pub(super) fn prepare(&self, command: &ClusterCommand) -> Result<Prepared, String> {
        let name = &command.cluster;
        let find = || self.view.ledger.clusters.get(name).ok_or_else(|| no_such_cluster(name));
        let cluster = name.clone();
        let prepared = match &command.operation {
            ClusterOperation::Create { shards, rebalance } => self.create(name, shards, *rebalance)?,
            ClusterOperation::AddShard { shard, weight } => self.add_shard(find()?, shard, *weight)?,
            ClusterOperation::DrainShard { shard } => {
                self.rebalance(find()?, &[(shard.clone(), 0)], Some(shard))?
            }
            ClusterOperation::Rebalance { weights } => self.rebalance(find()?, weights, None)?,
            ClusterOperation::Move { slots, target } => self.move_slots(find()?, slots, target)?,
            ClusterOperation::Cancel { id } => self.cancel(find()?, *id),
            ClusterOperation::RemoveShard { shard, force } => {
                let map = &find()?.map;
                let has_slots = map.shard(shard).is_some_and(|shard| !shard.slots.is_empty());
                if has_slots && map.shards.len() > 1 && self.view.is_lost_shard(shard) {
                    return Err(format!(
                        "ERR '{shard}' still owns slots; {}",
                        abandon_advice(find()?, shard)
                    ));
                }
                let decision = ClusterDecision::RemoveShard { cluster, shard: shard.clone(), force: *force };
                let mut prepared = self.without_moves(find()?, decision);
                prepared.plan.shards.retain(|planned| planned.name != *shard);
                prepared
            }
            ClusterOperation::SetRebalance(mode) => self.without_moves(
                find()?,
                ClusterDecision::Set { cluster, rebalance: Some(*mode), move_rate: None },
            ),
            ClusterOperation::SetMoveRate(rate) => self.without_moves(
                find()?,
                ClusterDecision::Set { cluster, rebalance: None, move_rate: Some(*rate) },
            ),
            ClusterOperation::SetDurability(mode) => self.set_durability(find()?, Some(*mode), None)?,
            ClusterOperation::SetWhenDegraded(policy) => self.set_durability(find()?, None, Some(*policy))?,
        };
        if let Some(decision) = &prepared.decision {
            self.view.ledger.check_cluster_decision(decision)?;
        }
        if let Some(ClusterDecision::Change { change, .. }) = &prepared.decision {
            durability::check_change(self.view, find()?, change)?;
        }
        Ok(prepared)
    }

    /// The decision that creates a cluster of the configuration file.
    pub(super) fn create_configured(
        &self,
        config: &ClusterConfig,
    ) -> Result<Option<ClusterDecision>, String> {
        let groups = self.configured_groups(config);
        // The file may still list shards that were removed since, and lack those that were added.
        let shards = match self.stored_map(&config.name, &groups)? {
            Some(map) => {
                let monitored = map.shards.iter().filter_map(|shard| self.view.ledger.group(&shard.name));
                monitored.map(|group| (group.name.clone(), None)).collect()
            }
            None => {
                let unlisted =
                    groups.iter().map(|group| &group.name).filter(|it| !config.shards.contains(it));
                config.shards.iter().chain(unlisted).map(|shard| (shard.clone(), None)).collect()
            }
        };
        let operation = ClusterOperation::Create { shards, rebalance: config.rebalance };
        Ok(self.prepare(&ClusterCommand { cluster: config.name.clone(), operation })?.decision)
    }

    /// The groups that the file lists as shards, and those that a server's map of that cluster names. The listed ones
    /// may all have lost that map.
    pub(super) fn configured_groups(&self, config: &ClusterConfig) -> Vec<&'a Group> {
        let ledger = self.view.ledger;
        let maps = self.server_maps.unknown(ledger).filter(|map| map.name == config.name);
        let named = maps.flat_map(|map| &map.shards).map(|shard| &shard.name);
        let unlisted = BTreeSet::from_iter(named.filter(|name| !config.shards.contains(name)));
        config.shards.iter().chain(unlisted).filter_map(|name| ledger.group(name)).collect()
    }

    /// The decision that gives added shards the slots that were still moving when they joined.
    pub(super) fn finish_automatic_rebalance(&self, cluster: &Cluster) -> ClusterDecision {
        let shards = projected(cluster, |_| true);
        let moves = planner::plan(&shards, |_| true, |shard| cluster.pending_rebalance.contains(&shard.name));
        let moves = protection::share_snapshots(self.view, cluster, moves);
        let pending_rebalance = Some(BTreeSet::new());
        let change = Change { moves, origin: MoveOrigin::Automatic, pending_rebalance, ..Change::default() };
        ClusterDecision::Change { cluster: cluster.name().to_owned(), change }
    }

    fn create(
        &self,
        name: &str,
        shards: &[(String, Option<SlotSet>)],
        rebalance: RebalanceMode,
    ) -> Result<Prepared, String> {
        let (view, ledger) = (self.view, self.view.ledger);
        ledger.check_new_cluster(name)?;
        shards.iter().try_for_each(|(shard, _)| ledger.check_new_shard(shard))?;
        let mut groups: Vec<&Group> = shards.iter().filter_map(|(shard, _)| ledger.group(shard)).collect();
        let config = self.configured.iter().find(|config| config.name == name);
        let (durability, when_degraded) =
            config.map(|config| (config.durability, config.when_degraded)).unwrap_or_default();
        let decision = |assignment| ClusterDecision::Create {
            cluster: name.to_owned(),
            assignment,
            rebalance,
            move_rate: config.map_or(DEFAULT_MOVE_RATE, |config| config.move_rate),
            configured: config.is_some(),
            durability,
            when_degraded,
        };
        let slots = shards.iter().zip(planner::even_split(shards.len()));
        let mut assignment = Assignment {
            id: self.new_id(name, &groups),
            version: MapVersion::default(),
            config_epoch: 0,
            shards: slots
                .map(|((shard, given), even)| (shard.clone(), given.clone().unwrap_or(even)))
                .collect(),
        };
        // A mistake in the command is reported before any condition that may pass.
        ledger.check_cluster_decision(&decision(assignment.clone()))?;
        check_range_count(assignment.shards.iter().map(|(_, slots)| slots))?;

        let stored = self.stored_map(name, &groups)?;
        let unlisted = stored.iter().flat_map(|map| &map.shards).map(|shard| &shard.name);
        let unlisted = unlisted.filter(|name| shards.iter().all(|(listed, _)| listed != *name));
        groups.extend(
            unlisted.filter_map(|name| ledger.group(name)).filter(|group| group.shard_of().is_none()),
        );
        // A shard of the stored map may be down, because the cluster then starts unverified.
        let is_compared_later = |group: &Group| stored.is_some_and(|map| map.shard(&group.name).is_some());
        for group in groups.iter().filter(|group| !is_compared_later(group)) {
            admission::check_servers(view, group, groups.len() > 1)?;
        }

        let mut warnings = Vec::new();
        if let Some(map) = stored {
            assignment = Self::adopt(map, &groups)?;
            warnings
                .push("The servers already have a slot map of this cluster. Its slots are kept.".to_owned());
        }
        for (group, (_, slots)) in groups.iter().zip(&assignment.shards) {
            admission::check_cluster_id(view, group, &assignment.id)?;
            admission::check_keys(view, group, slots)?;
            if self.server_maps.get(&assignment.id).is_some_and(|map| map.shard(&group.name).is_none()) {
                admission::check_no_keys(&group.name, view.report(&group.master))?;
            }
        }
        self.check_ledger_size()?;
        warnings.extend(super::warnings::sentences(&super::warnings::about_shards(view, &groups)));
        let planned = |(name, slots): (String, SlotSet)| PlannedShard { name, slots, weight: DEFAULT_WEIGHT };
        let shards = assignment.shards.iter().cloned().map(planned).collect();
        let plan = Plan { cluster: name.to_owned(), shards, moves: Vec::new(), warnings };
        Ok(Prepared { decision: Some(decision(assignment)), plan })
    }

    /// The newest map that the servers of `groups` have. `None` if they have none, or that of another cluster.
    pub(super) fn stored_map(&self, name: &str, groups: &[&Group]) -> Result<Option<&'a ClusterMap>, String> {
        let Some((version, id)) = admission::newest_reported(self.view, groups) else { return Ok(None) };
        if self.view.ledger.clusters.values().any(|cluster| cluster.map.id == *id || cluster.name() == name) {
            return Ok(None);
        }
        let is_newest = |map: &&ClusterMap| {
            map.version >= version && groups.iter().all(|group| self.view.has_probed(group))
        };
        let Some(map) = self.server_maps.get(id).filter(is_newest) else {
            return Err("TRYAGAIN the servers already have a slot map, which is being fetched".to_owned());
        };
        Ok((map.name == name).then_some(map))
    }

    /// The slots of `groups` in the servers' own map.
    fn adopt(map: &ClusterMap, groups: &[&Group]) -> Result<Assignment, String> {
        let name = &map.name;
        let mut assignment = assignment_of(map);
        let mut owned: BTreeMap<String, SlotSet> =
            std::mem::take(&mut assignment.shards).into_iter().collect();
        for group in groups {
            assignment.shards.push((group.name.clone(), owned.remove(&group.name).unwrap_or_default()));
        }
        match missing_shard(&owned, &map.moves) {
            Some(missing) => Err(format!(
                "ERR the servers' slot map of '{name}' gives or moves slots to '{missing}'; monitor that group and list it as a shard"
            )),
            None => Ok(assignment),
        }
    }

    /// The core has no randomness of its own, but replication IDs are random.
    fn new_id(&self, name: &str, groups: &[&Group]) -> GroupId {
        let mut hash = Sha256::new().chain_update(name).chain_update(self.view.ledger.applied.to_be_bytes());
        hash.update(&self.view.ledger.cluster_id);
        groups.iter().filter_map(|group| group.history.as_ref()).for_each(|id| hash.update(id.as_str()));
        GroupId::from_bytes(hash.finalize().first_chunk().copied().unwrap_or_default())
    }

    fn add_shard(&self, cluster: &Cluster, name: &str, weight: u32) -> Result<Prepared, String> {
        let view = self.view;
        view.ledger.check_new_shard(name)?;
        let group = view.ledger.group(name).ok_or_else(|| no_such_shard(cluster.name(), name))?;
        // Only a cluster of one shard can have servers that are not in cluster mode yet.
        for only in view.groups(cluster).filter(|group| !group.requires_cluster_mode()) {
            if !(view.is_lost(only) && only.announced.contains_key(&only.master)) {
                admission::check_servers(view, only, true)?;
            }
        }
        admission::check_servers(view, group, true)?;
        admission::check_cluster_id(view, group, &cluster.map.id)?;
        admission::check_keys(view, group, &SlotSet::default())?;
        admission::check_no_keys(name, view.report(&group.master))?;
        self.check_ledger_size()?;

        let mut shards = projected(cluster, |_| true);
        let (slots, incoming) = (SlotSet::default(), SlotSet::default());
        shards.push(PlanShard { name: name.to_owned(), slots, incoming, weight });
        let weights = BTreeMap::from([(name.to_owned(), weight)]);
        let mut change = Change { add: Some(name.to_owned()), weights, ..Change::default() };
        if cluster.rebalance == RebalanceMode::Auto {
            // Only the new shard gains slots, so that manual moves between the others are not undone.
            change.moves =
                planner::plan(&shards, |shard| !view.is_lost_shard(&shard.name), |shard| shard.name == name);
            change.origin = MoveOrigin::Automatic;
            let planned: usize = change.moves.iter().map(|new| new.slots.len()).sum();
            if planner::shares(&shards).last().is_some_and(|share| planned < *share) {
                let pending = cluster.pending_rebalance.iter().cloned();
                change.pending_rebalance = Some(pending.chain([name.to_owned()]).collect());
            }
        }
        let mut prepared = self.change(cluster, shards, change);
        prepared
            .plan
            .warnings
            .extend(super::warnings::sentences(&super::warnings::about_shards(view, &[group])));
        Ok(prepared)
    }

    /// Sets weights and queues the moves that follow. With `only_source`, other shards lose slots only if they are
    /// being drained and one of their moves is cancelled.
    fn rebalance(
        &self,
        cluster: &Cluster,
        weights: &[(String, u32)],
        only_source: Option<&String>,
    ) -> Result<Prepared, String> {
        let mut change = Change { origin: MoveOrigin::Rebalance, ..Change::default() };
        for (shard, weight) in weights {
            if change.weights.insert(shard.clone(), *weight).is_some() {
                return Err(Message::DuplicateShard { shard }.to_string());
            }
        }
        // Slots must not keep arriving at a shard that is being drained.
        let to_drained =
            cluster.open_moves.iter().filter(|open| change.weights.get(&open.target) == Some(&0));
        change.cancel = to_drained.map(|open| open.id).collect();
        let mut shards = projected(cluster, |open| !change.cancel.contains(&open.id));
        for shard in &mut shards {
            shard.weight = change.weights.get(&shard.name).copied().unwrap_or(shard.weight);
        }
        let cancelled_moves = change.cancel.iter().filter_map(|id| cluster.open_move(*id));
        let interrupted: BTreeSet<&String> = cancelled_moves.map(|open| &open.source).collect();
        let gives = |shard: &PlanShard| {
            only_source.is_none_or(|only| shard.name == *only)
                || (shard.weight == 0 && interrupted.contains(&shard.name))
        };
        // A move of a lost shard would wait for ever, so it is queued only to drain that shard.
        let is_skipped = |shard: &&PlanShard| shard.weight > 0 && self.view.is_lost_shard(&shard.name);
        let lost: BTreeSet<String> =
            shards.iter().filter(is_skipped).map(|shard| shard.name.clone()).collect();
        change.moves = planner::plan_without(&shards, &lost, gives);
        let planned: usize = change.moves.iter().map(|new| new.slots.len()).sum();
        let left = planner::unbalanced_slots(&shards).saturating_sub(planned);
        let cancelled = change.cancel.len();
        let mut prepared = self.change(cluster, shards, change);
        if cancelled > 0 {
            prepared.plan.warnings.push(format!("Open moves to a drained shard are cancelled: {cancelled}."));
        }
        let remedy = "rebalance again when they are back";
        prepared.plan.warnings.extend(super::warnings::sentence(
            "Shards that are down are left out",
            lost.iter(),
            remedy,
        ));
        if left > 0 && only_source.is_none() && lost.is_empty() {
            let warning =
                format!("{left} slots are still moving and stay unbalanced. Rebalance again afterwards.");
            prepared.plan.warnings.push(warning);
        }
        Ok(prepared)
    }

    fn move_slots(&self, cluster: &Cluster, slots: &SlotSet, target: &str) -> Result<Prepared, String> {
        let name = cluster.name();
        let index = cluster.position(target).ok_or_else(|| no_such_shard(name, target))?;
        if let Some(open) = cluster.open_moves.iter().find(|open| !open.slots.intersection(slots).is_empty())
        {
            return Err(format!(
                "ERR slots {} are part of the open move {1}; wait for it, or use SENTINEL CLUSTER CANCEL {name} {1}",
                open.slots.intersection(slots),
                open.id
            ));
        }
        let sources = cluster.map.shards.iter().filter(|shard| shard.name != target);
        let moves = sources.map(|source| NewMove {
            slots: source.slots.intersection(slots),
            source: source.name.clone(),
            target: target.to_owned(),
        });
        let change =
            Change { moves: moves.filter(|new| !new.slots.is_empty()).collect(), ..Change::default() };
        let shards = projected(cluster, |_| true);
        let ranges_before: usize = shards.iter().map(|shard| shard.slots.ranges().len()).sum();
        let mut prepared = self.change(cluster, shards, change);
        let after = prepared.plan.shards.iter().map(|shard| &shard.slots);
        if after.clone().map(|slots| slots.ranges().len()).sum::<usize>() > ranges_before {
            check_range_count(after)?;
        }
        self.check_ledger_size()?;
        if cluster.shards[index].weight == 0 {
            let warning =
                format!("'{target}' has weight 0, so the next rebalance moves these slots away again.");
            prepared.plan.warnings.push(warning);
        }
        Ok(prepared)
    }

    fn cancel(&self, cluster: &Cluster, id: Option<u64>) -> Prepared {
        let is_cancelled = |open: u64| id.is_none_or(|id| id == open);
        let cancelled = cluster.open_moves.iter().filter(|open| is_cancelled(open.id));
        let moves = cancelled.map(|open| self.planned_move(cluster, &open.slots, &open.source, &open.target));
        let shards = planned_shards(projected(cluster, |open| !is_cancelled(open.id)));
        let name = cluster.name().to_owned();
        let plan = Plan { cluster: name.clone(), shards, moves: moves.collect(), warnings: Vec::new() };
        Prepared { decision: Some(ClusterDecision::Cancel { cluster: name, id }), plan }
    }

    fn set_durability(
        &self,
        cluster: &Cluster,
        mode: Option<Durability>,
        when_degraded: Option<WhenDegraded>,
    ) -> Result<Prepared, String> {
        let changes = durability::check_settings(self.view, cluster, mode, when_degraded)?;
        let decision = ClusterDecision::SetDurability {
            cluster: cluster.name().to_owned(),
            durability: mode,
            when_degraded,
        };
        let mut prepared = self.without_moves(cluster, decision);
        prepared.decision.take_if(|_| !changes);
        Ok(prepared)
    }

    fn without_moves(&self, cluster: &Cluster, decision: ClusterDecision) -> Prepared {
        let shards = planned_shards(projected(cluster, |_| true));
        Prepared {
            decision: Some(decision),
            plan: Plan { cluster: cluster.name().to_owned(), shards, ..Plan::default() },
        }
    }

    /// `shards` has the change's shards and weights, but not its moves.
    fn change(&self, cluster: &Cluster, mut shards: Vec<PlanShard>, mut change: Change) -> Prepared {
        change.moves = protection::share_snapshots(self.view, cluster, change.moves);
        apply_moves(&mut shards, change.moves.iter().map(|new| (&new.slots, &new.source, &new.target)));
        let planned = |new: &NewMove| self.planned_move(cluster, &new.slots, &new.source, &new.target);
        let moves: Vec<PlannedMove> = change.moves.iter().map(planned).collect();
        let mut warnings = super::warnings::about_memory(self.view, &moves);
        warnings.extend(protection::warning(self.view, &moves));
        let name = cluster.name().to_owned();
        let plan = Plan { cluster: name.clone(), shards: planned_shards(shards), moves, warnings };
        let is_empty = change == Change { origin: change.origin, ..Change::default() };
        Prepared { decision: (!is_empty).then_some(ClusterDecision::Change { cluster: name, change }), plan }
    }

    fn planned_move(&self, cluster: &Cluster, slots: &SlotSet, source: &str, target: &str) -> PlannedMove {
        let estimated_bytes = self.view.estimate_bytes(cluster, source, slots);
        PlannedMove {
            slots: slots.clone(),
            source: source.to_owned(),
            target: target.to_owned(),
            estimated_bytes,
        }
    }

    fn check_ledger_size(&self) -> Result<(), String> {
        if self.view.ledger.encode().len() <= LEDGER_BYTES_MAX {
            return Ok(());
        }
        Err(format!(
            "ERR the replicated state exceeds {} MiB; remove groups, or use another fleet of sentinels",
            LEDGER_BYTES_MAX >> 20
        ))
    }
}

/// A shard among the `unlisted` ones that may own slots. The target of an attempt may be the only shard that has
/// received the commit.
fn missing_shard<'a>(unlisted: &'a BTreeMap<String, SlotSet>, attempts: &[MoveAttempt]) -> Option<&'a str> {
    let is_target = |name: &str| attempts.iter().any(|attempt| attempt.target == name);
    unlisted.iter().find(|(name, slots)| !slots.is_empty() || is_target(name)).map(|(name, _)| name.as_str())
}

fn planned_shards(shards: Vec<PlanShard>) -> Vec<PlannedShard> {
    shards
        .into_iter()
        .map(|PlanShard { name, slots, weight, .. }| PlannedShard { name, slots, weight })
        .collect()
}

fn check_range_count<'s>(shards: impl Iterator<Item = &'s SlotSet>) -> Result<(), String> {
    let count: usize = shards.map(|slots| slots.ranges().len()).sum();
    if count <= RANGES_MAX {
        return Ok(());
    }
    Err(format!(
        "ERR the cluster would have {count} slot ranges, and the limit is {RANGES_MAX}; use contiguous ranges"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adoption_needs_the_target_of_a_running_attempt() {
        let unlisted = BTreeMap::from([("new".to_owned(), SlotSet::default())]);
        let (source, target) = ("old".to_owned(), "new".to_owned());
        let attempt =
            MoveAttempt { attempt: 5, slots: SlotSet::range(0, 9), source, target, acks: 0, rate: 0 };
        assert_eq!(missing_shard(&unlisted, &[]), None);
        assert_eq!(missing_shard(&unlisted, &[attempt]), Some("new"));
    }
}
