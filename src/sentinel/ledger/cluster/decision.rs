//! The decisions about clusters. None carries a whole map, which could exceed the size of a log entry.

use super::MoveOrigin;
use crate::base::model::cluster::status::RebalanceMode;
use crate::base::model::cluster::{Announcement, MapVersion, SlotSet};
use crate::base::model::{Address, Durability, Epoch, GroupId, WhenDegraded};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClusterDecision {
    /// Records how a server presents itself to clients. `None`: it is not in cluster mode.
    Announce {
        group: String,
        address: Address,
        announced: Option<Announcement>,
    },
    /// `configured` marks the name as imported from the configuration file.
    Create {
        cluster: String,
        assignment: Assignment,
        rebalance: RebalanceMode,
        move_rate: u64,
        configured: bool,
        #[serde(default, skip_serializing_if = "Durability::is_async")]
        durability: Durability,
        #[serde(default, skip_serializing_if = "WhenDegraded::is_refuse")]
        when_degraded: WhenDegraded,
    },
    /// Takes over the slots of a newer map that the servers have.
    Adopt {
        cluster: String,
        assignment: Assignment,
    },
    /// After a recovery, no reachable server has a newer map.
    Verified {
        cluster: String,
    },
    Change {
        cluster: String,
        change: Change,
    },
    /// `force` allows removing the only shard, and with it the cluster.
    RemoveShard {
        cluster: String,
        shard: String,
        force: bool,
    },
    /// Cancels one move, or all of them and a pending automatic rebalance.
    Cancel {
        cluster: String,
        id: Option<u64>,
    },
    Set {
        cluster: String,
        rebalance: Option<RebalanceMode>,
        move_rate: Option<u64>,
    },
    /// Changes these settings of the cluster and of every shard.
    SetDurability {
        cluster: String,
        durability: Option<Durability>,
        when_degraded: Option<WhenDegraded>,
    },
    /// Begins an attempt at a move, if both groups still have these epochs.
    Start {
        cluster: String,
        id: u64,
        source_epoch: Epoch,
        target_epoch: Epoch,
    },
    /// Gives the slots of a sealed attempt to its target.
    Commit {
        cluster: String,
        attempt: u64,
        keys: u64,
        bytes: u64,
    },
    /// Ends an attempt. Its move is retried unless `permanent` is set.
    Abort {
        cluster: String,
        attempt: u64,
        reason: String,
        permanent: bool,
    },
}

/// The owners of all slots.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    pub id: GroupId,
    /// The version of the servers' map that this comes from. Zero for a new cluster.
    pub version: MapVersion,
    /// The highest config epoch in that map.
    pub config_epoch: u64,
    pub shards: Vec<(String, SlotSet)>,
}

/// A change of shards, weights and queued moves. Its parts are applied in the order of the fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// A group that joins without slots.
    pub add: Option<String>,
    pub weights: BTreeMap<String, u32>,
    /// IDs of open moves to cancel.
    pub cancel: Vec<u64>,
    pub moves: Vec<NewMove>,
    pub origin: MoveOrigin,
    /// Replaces the set of shards that await an automatic rebalance.
    pub pending_rebalance: Option<BTreeSet<String>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewMove {
    pub slots: SlotSet,
    pub source: String,
    pub target: String,
}

impl ClusterDecision {
    /// The cluster that it concerns. An announcement concerns only a group.
    pub(crate) fn cluster(&self) -> Option<&str> {
        match self {
            ClusterDecision::Announce { .. } => None,
            ClusterDecision::Create { cluster, .. }
            | ClusterDecision::Adopt { cluster, .. }
            | ClusterDecision::Verified { cluster }
            | ClusterDecision::Change { cluster, .. }
            | ClusterDecision::RemoveShard { cluster, .. }
            | ClusterDecision::Cancel { cluster, .. }
            | ClusterDecision::Set { cluster, .. }
            | ClusterDecision::SetDurability { cluster, .. }
            | ClusterDecision::Start { cluster, .. }
            | ClusterDecision::Commit { cluster, .. }
            | ClusterDecision::Abort { cluster, .. } => Some(cluster),
        }
    }

    pub(crate) fn group(&self) -> Option<&str> {
        match self {
            ClusterDecision::Announce { group, .. } => Some(group),
            _ => None,
        }
    }
}
