//! The state of a cluster and the plan of a change, as sentinels show them to operators.

use super::SlotSet;
use crate::base::model::Address;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterStatus {
    pub name: String,
    pub id: String,
    /// The revision of the slot map.
    pub revision: u64,
    /// Every shard that has slots is serving.
    pub serving: bool,
    /// Every reachable server in cluster mode has this revision of the map.
    pub converged: bool,
    #[serde(deserialize_with = "crate::base::model::reply::or_default")]
    pub rebalance: RebalanceMode,
    /// Limit on each move, in bytes per second. 0 means no limit.
    pub move_rate: u64,
    /// Slots that a rebalance would move now.
    pub unbalanced_slots: usize,
    pub shards: Vec<ShardStatus>,
    /// Open moves and the most recently ended ones, in order of ID.
    pub moves: Vec<MoveStatus>,
    /// The ID that the next move gets.
    pub next_move_id: u64,
    pub moves_committed: u64,
    pub moves_failed: u64,
    /// Attempts that were aborted and led to a retry.
    pub attempts_aborted: u64,
    /// One sentence each, with the remedy.
    pub warnings: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RebalanceMode {
    /// Slots move when a shard is added or its weight changes.
    Auto,
    /// Slots move only on request.
    #[default]
    Manual,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardStatus {
    pub name: String,
    pub slots: SlotSet,
    /// Its share of the slots after a rebalance. A drained shard has 0.
    pub weight: u32,
    pub master: Address,
    pub replicas: Vec<Address>,
    /// The master is up and, in cluster mode, has a map that names it.
    pub serving: bool,
    /// As the master last reported to this sentinel.
    pub keys: Option<u64>,
    pub data_bytes: Option<u64>,
    /// The master and all its replicas share one host or zone.
    pub colocated: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveStatus {
    pub id: u64,
    pub slots: SlotSet,
    pub source: String,
    pub target: String,
    #[serde(deserialize_with = "crate::base::model::reply::move_state")]
    pub state: MoveState,
    /// Attempts begun so far.
    pub attempts: u32,
    pub keys_sent: u64,
    pub keys_total: u64,
    pub bytes_sent: u64,
    /// Why the move waits or failed, or why its last attempt was aborted.
    pub reason: Option<String>,
    /// Milliseconds since the Unix epoch.
    pub queued_ms: u64,
    pub ended_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MoveState {
    /// Waiting for its first or next attempt.
    Queued,
    Copying,
    /// All keys are sent.
    Handover,
    Committed,
    Failed,
    Cancelled,
}

impl MoveState {
    pub fn is_open(self) -> bool {
        matches!(self, MoveState::Queued | MoveState::Copying | MoveState::Handover)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            MoveState::Queued => "queued",
            MoveState::Copying => "copying",
            MoveState::Handover => "handover",
            MoveState::Committed => "committed",
            MoveState::Failed => "failed",
            MoveState::Cancelled => "cancelled",
        }
    }
}

/// What a `SENTINEL CLUSTER` command would do: the reply to `DRYRUN`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Plan {
    pub cluster: String,
    /// The shards after the change and all its moves.
    pub shards: Vec<PlannedShard>,
    /// The moves that would be queued or, for `CANCEL`, cancelled.
    pub moves: Vec<PlannedMove>,
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedShard {
    pub name: String,
    pub slots: SlotSet,
    pub weight: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedMove {
    pub slots: SlotSet,
    pub source: String,
    pub target: String,
    /// Assumes that the source's data is spread evenly over its slots.
    pub estimated_bytes: Option<u64>,
}
