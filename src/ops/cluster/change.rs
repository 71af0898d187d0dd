//! A change to a cluster: its `SENTINEL CLUSTER` command, and how the status shows that it took effect.

use crate::base::model::cluster::SlotSet;
use crate::base::model::cluster::status::{ClusterStatus, MoveStatus, Plan, RebalanceMode, ShardStatus};
use crate::base::model::status::Status;
use crate::client::Failure;
use crate::client::fleet::{find_cluster, list};

#[derive(Clone, Debug)]
pub(crate) enum Change {
    /// Without slots, the sentinels split them evenly.
    Create {
        shards: Vec<(String, Option<SlotSet>)>,
        rebalance: Option<RebalanceMode>,
    },
    AddShard {
        shard: String,
        weight: Option<u32>,
        /// Makes the command repeatable, for automation. The sentinels refuse an existing shard.
        if_absent: bool,
    },
    DrainShard {
        shard: String,
    },
    RemoveShard {
        shard: String,
        force: bool,
    },
    AbandonShard {
        shard: String,
    },
    Move {
        slots: SlotSet,
        target: String,
    },
    Rebalance {
        weights: Vec<(String, u32)>,
    },
    Cancel {
        id: Option<u64>,
    },
    SetRebalance(RebalanceMode),
    /// Bytes per second.
    SetMoveRate(u64),
}

impl Change {
    pub(crate) fn command(&self, cluster: &str) -> Vec<String> {
        let option = |name: &str, value: Option<String>| value.map(|value| [name.to_owned(), value]);
        let (subcommand, args): (&str, Vec<String>) = match self {
            Change::Create { shards, rebalance } => {
                let shards = shards.iter().map(|(shard, slots)| match slots {
                    Some(slots) => format!("{shard}={slots}"),
                    None => shard.clone(),
                });
                let mode = option("REBALANCE", rebalance.map(|mode| mode_name(mode).to_owned()));
                ("CREATE", shards.chain(mode.into_iter().flatten()).collect())
            }
            Change::AddShard { shard, weight, .. } => {
                let weight = option("WEIGHT", weight.map(|weight| weight.to_string()));
                ("ADD-SHARD", [shard.clone()].into_iter().chain(weight.into_iter().flatten()).collect())
            }
            Change::AbandonShard { shard } => ("ABANDON-SHARD", vec![shard.clone()]),
            Change::DrainShard { shard } => ("DRAIN-SHARD", vec![shard.clone()]),
            Change::RemoveShard { shard, force } => {
                ("REMOVE-SHARD", [shard.clone()].into_iter().chain(force.then(|| "FORCE".into())).collect())
            }
            Change::Move { slots, target } => ("MOVE", vec![slots.to_string(), target.clone()]),
            Change::Rebalance { weights } => {
                ("REBALANCE", weights.iter().map(|(shard, weight)| format!("{shard}={weight}")).collect())
            }
            Change::Cancel { id } => ("CANCEL", id.iter().map(u64::to_string).collect()),
            Change::SetRebalance(mode) => ("SET", vec!["rebalance".into(), mode_name(*mode).into()]),
            Change::SetMoveRate(rate) => ("SET", vec!["move-rate".into(), rate.to_string()]),
        };
        ["SENTINEL", "CLUSTER", subcommand, cluster].into_iter().map(str::to_owned).chain(args).collect()
    }

    pub(crate) fn has_dry_run(&self) -> bool {
        !matches!(self, Change::AbandonShard { .. } | Change::SetRebalance(_) | Change::SetMoveRate(_))
    }

    /// Reports unknown names as usage errors. The sentinels check everything else.
    pub(crate) fn check_names(&self, name: &str, status: &Status) -> Result<(), Failure> {
        let group = |group: &str| {
            let names = || status.groups.iter().map(|group| group.name.as_str());
            if names().any(|known| known == group) {
                return Ok(());
            }
            Err(Failure::usage(format!("no group is named '{group}' (monitored groups: {})", list(names()))))
        };
        let shard = |shard: &str| {
            let cluster = find_cluster(status, name)?;
            find_shard(cluster, shard).map(drop).ok_or_else(|| {
                let known = list(cluster.shards.iter().map(|shard| shard.name.as_str()));
                Failure::usage(format!("cluster {name} has no shard named '{shard}' (shards: {known})"))
            })
        };
        if !matches!(self, Change::Create { .. }) {
            find_cluster(status, name)?;
        }
        match self {
            Change::Create { shards, .. } => shards.iter().try_for_each(|(name, _)| group(name)),
            Change::AddShard { shard: name, .. } => group(name),
            Change::DrainShard { shard: name }
            | Change::AbandonShard { shard: name }
            | Change::RemoveShard { shard: name, .. }
            | Change::Move { target: name, .. } => shard(name),
            Change::Rebalance { weights } => weights.iter().try_for_each(|(name, _)| shard(name)),
            Change::Cancel { .. } | Change::SetRebalance(_) | Change::SetMoveRate(_) => Ok(()),
        }
    }

    /// Whether `now` shows this change. `before` is the cluster before the command was first sent, and `plan`
    /// is the reply to its dry run.
    pub(crate) fn is_applied(
        &self,
        before: Option<&ClusterStatus>,
        plan: &Plan,
        now: Option<&ClusterStatus>,
    ) -> bool {
        let Some(now) = now else { return matches!(self, Change::RemoveShard { .. }) };
        let first_move_id = before.map_or(0, |before| before.next_move_id);
        let has_weight =
            |name: &str, weight: u32| find_shard(now, name).is_some_and(|shard| shard.weight == weight);
        let is_queued = plan.moves.is_empty() || now.next_move_id > first_move_id;
        match self {
            Change::Create { shards, .. } => shards.iter().all(|(name, _)| find_shard(now, name).is_some()),
            Change::AddShard { shard, .. } => find_shard(now, shard).is_some(),
            Change::DrainShard { shard } => has_weight(shard, 0) && is_queued,
            Change::AbandonShard { shard } | Change::RemoveShard { shard, .. } => {
                find_shard(now, shard).is_none()
            }
            Change::Move { slots, target } => {
                let new = now.moves.iter().filter(|new| new.id >= first_move_id && new.target == *target);
                let owned = find_shard(now, target).map(|shard| shard.slots.clone()).unwrap_or_default();
                slots.is_subset(&slots_of(new).union(&owned))
            }
            Change::Rebalance { weights } => {
                weights.iter().all(|(name, weight)| has_weight(name, *weight)) && is_queued
            }
            Change::Cancel { id } => !open_moves(now)
                .any(|open| open.id < first_move_id && id.is_none_or(|cancelled| cancelled == open.id)),
            Change::SetRebalance(mode) => now.rebalance == *mode,
            Change::SetMoveRate(rate) => now.move_rate == *rate,
        }
    }
}

pub(crate) fn mode_name(mode: RebalanceMode) -> &'static str {
    match mode {
        RebalanceMode::Auto => "auto",
        RebalanceMode::Manual => "manual",
    }
}

pub(crate) fn find_shard<'a>(cluster: &'a ClusterStatus, name: &str) -> Option<&'a ShardStatus> {
    cluster.shards.iter().find(|shard| shard.name == name)
}

pub(crate) fn open_moves(cluster: &ClusterStatus) -> impl Iterator<Item = &MoveStatus> {
    cluster.moves.iter().filter(|entry| entry.state.is_open())
}

pub(crate) fn slots_of<'a>(moves: impl IntoIterator<Item = &'a MoveStatus>) -> SlotSet {
    moves.into_iter().fold(SlotSet::default(), |slots, entry| slots.union(&entry.slots))
}
