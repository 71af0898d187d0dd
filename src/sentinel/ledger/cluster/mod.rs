//! The replicated state of clusters: slot maps, shard weights and slot moves.
//!
//! Invariants: every map passes `ClusterMap::validate`; every shard is a monitored group; the slots of an open
//! move belong to its source and to no other open move.
//!
//! | file | job |
//! |---|---|
//! | `decision` | the changes that a log entry can make |
//! | `check` | their preconditions and limits |
//! | `apply` | creation, adoption and changes of the shard list |
//! | `moves` | the move queue and the attempts |
//! | `lost_shards` | shards that a recovery still waits for, and abandoned shards |
//! | `shard` | keeps each map entry in line with its group |

mod apply;
mod check;
mod decision;
mod lost_shards;
mod moves;
mod shard;
#[cfg(test)]
mod tests;

pub(crate) use check::{MOVE_RANGES_MAX, no_such_cluster, no_such_shard};
pub use decision::Change;
pub(crate) use decision::{Assignment, ClusterDecision, NewMove};
pub(crate) use lost_shards::ShardDecision;
pub(crate) use lost_shards::{Comparison, NewOwners};
pub use moves::Move;
pub(crate) use moves::MoveOrigin;
pub(crate) use shard::ClusterMembership;

use super::{Group, Ledger};
use crate::base::model::cluster::status::RebalanceMode;
use crate::base::model::cluster::{ClusterMap, MoveAttempt};
use crate::base::model::{Durability, RunId, WhenDegraded};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};

pub(crate) const DEFAULT_WEIGHT: u32 = 100;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    pub map: ClusterMap,
    /// One for each shard of the map, in the same order.
    pub(crate) shards: Vec<ShardState>,
    /// Groups that left the cluster. Their servers still get the map, so that they redirect clients correctly.
    pub(crate) former_shards: BTreeSet<String>,
    pub rebalance: RebalanceMode,
    /// Bytes per second for each move. 0 means no limit.
    pub move_rate: u64,
    /// In order of ID.
    pub open_moves: Vec<Move>,
    /// The most recently ended moves, oldest first.
    pub ended_moves: VecDeque<Move>,
    /// Added shards that get the rest of their share automatically when the open moves have ended.
    pub(crate) pending_rebalance: BTreeSet<String>,
    pub next_move_id: u64,
    pub moves_committed: u64,
    pub moves_failed: u64,
    pub attempts_aborted: u64,
    /// The highest config epoch assigned so far.
    config_epoch: u64,
    /// Set by a recovery or reinstall until the leader has read the maps of the reachable servers. No map is sent
    /// meanwhile, because it could unfreeze the source of a move that the lost majority committed.
    pub(crate) unverified: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) comparison: Option<Comparison>,
    /// This and the next setting are given to every shard that joins.
    #[serde(default, skip_serializing_if = "Durability::is_async")]
    pub durability: Durability,
    #[serde(default, skip_serializing_if = "WhenDegraded::is_refuse")]
    pub when_degraded: WhenDegraded,
}

/// What the ledger keeps about a shard in addition to its map entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ShardState {
    pub weight: u32,
    /// The master process when the map entry was last refreshed.
    run_id: Option<RunId>,
    /// The first revision that names the current master and epoch.
    pub master_revision: u64,
    /// The last revision that changed its master, epoch, slots or move attempt. Its servers wait for such a map.
    pub required_revision: u64,
}

impl Cluster {
    pub(crate) fn name(&self) -> &str {
        &self.map.name
    }

    pub(crate) fn position(&self, shard: &str) -> Option<usize> {
        self.map.shards.iter().position(|known| known.name == shard)
    }

    /// The state of the shard that this group is.
    pub(crate) fn state_of(&self, group: &Group) -> Option<&ShardState> {
        self.shards.get(group.cluster.as_ref()?.index?)
    }

    pub(crate) fn open_move(&self, id: u64) -> Option<&Move> {
        self.open_moves.iter().find(|open| open.id == id)
    }

    pub(crate) fn attempt(&self, number: u64) -> Option<&MoveAttempt> {
        self.map.moves.iter().find(|attempt| attempt.attempt == number)
    }

    fn next_revision(&mut self) -> u64 {
        self.map.version.revision = self.map.version.revision.saturating_add(1);
        self.map.version.revision
    }

    fn next_config_epoch(&mut self) -> u64 {
        self.config_epoch = self.config_epoch.saturating_add(1);
        self.config_epoch
    }

    /// Records that the servers of this shard need the current revision.
    fn require_current_map(&mut self, shard: &str) {
        if let Some(state) = self.position(shard).and_then(|index| self.shards.get_mut(index)) {
            state.required_revision = self.map.version.revision;
        }
    }
}

impl Ledger {
    /// The cluster that this group is, or last was, a shard of.
    pub(crate) fn cluster_of(&self, group: &Group) -> Option<&Cluster> {
        self.clusters.get(&group.cluster.as_ref()?.name)
    }
}
