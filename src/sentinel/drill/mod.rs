//! Failover drills on a live fleet: admission, mutual exclusion and results.
//!
//! The log holds the lease (one drill at a time in the whole fleet), the scorecards, and the last due time
//! handled for each schedule. The leader runs the drill, and its daemon runs the canary. Scoring (`drill`)
//! and I/O happen elsewhere.

mod command;
mod coordinator;
mod interlocks;
mod preflight;
mod schedule;

pub use command::DrillCommand;
pub(super) use preflight::Preflight;

use crate::model::drill::{Scenario, Scorecard};
use crate::model::{Address, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

/// Scorecards kept in the replicated state: 3 months of weekly drills, plus some manual ones.
pub const CARDS_MAX: usize = 20;
/// A drill that takes longer is aborted, because the sentinel that runs it is stuck or gone.
pub const LIMIT_MS: u64 = 15 * 60 * 1000;

/// The replicated state of drills.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drills {
    pub last_id: u64,
    pub running: Option<Drill>,
    /// Oldest first.
    pub cards: VecDeque<Scorecard>,
    /// The last due time handled for each schedule.
    pub considered: BTreeMap<String, Considered>,
    pub last_ended_ms: u64,
}

/// The lease of the running drill.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drill {
    pub id: u64,
    pub started_ms: u64,
    /// The master at the start. It may be switched back to afterwards.
    pub master: Address,
    pub plan: Plan,
}

/// The parameters of a drill.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The schedule's name, or empty for a manual drill.
    pub name: String,
    pub group: String,
    pub scenario: Scenario,
    pub slo_gap_ms: Option<u64>,
    /// Switch back to the old master afterwards with a planned switchover.
    pub go_back: bool,
    /// The node that runs the drill. `run_id` identifies its process, because a restart loses the drill.
    pub by: NodeId,
    pub run_id: String,
}

/// A due time of a schedule. Each is handled once, even across leader changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Considered {
    pub due_ms: u64,
    /// Why it was not run; empty when it was.
    pub skipped: String,
}

/// Log decisions about drills.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DrillDecision {
    /// `due_ms` is the scheduled time, if this is a scheduled drill.
    Begin {
        plan: Plan,
        due_ms: Option<u64>,
    },
    Skip {
        name: String,
        group: String,
        due_ms: u64,
        reason: String,
    },
    End {
        card: Box<Scorecard>,
    },
    /// An operator requested a stop. The sentinel that runs the drill ends it with a scorecard.
    Abort {
        id: u64,
        reason: String,
    },
}
