//! Status of the maintenance pauses and guards that hold a group's failovers.

use serde::{Deserialize, Serialize};

/// A group's maintenance and guards at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PolicyStatus {
    /// The whole group is in maintenance: no automatic failover or replica reconfiguration.
    pub paused: Option<PauseStatus>,
    /// The guard that is holding back a pending action, if any.
    pub held: Option<HeldStatus>,
    /// Automatic failovers that count against `failovers_max` now.
    pub failovers_counted: u64,
    /// 0: no limit.
    pub failovers_max: u64,
    pub failovers_window_ms: u64,
    /// The limit was reached: one automatic failover per window, until acknowledged.
    pub flapping: bool,
    /// The preferred replica that becomes master once it has caught up.
    pub handover_to: Option<crate::base::model::Address>,
}

/// Maintenance of a group or an instance. Times are milliseconds since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PauseStatus {
    pub owner: String,
    pub reason: String,
    pub since_ms: u64,
    /// `None`: until resumed.
    pub until_ms: Option<u64>,
}

/// An action held back by a guard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HeldStatus {
    /// `pause`, `anti-flap` or `blast-radius`.
    pub guard: String,
    pub reason: String,
    pub since_ms: u64,
    /// When it ends by itself, if that is known.
    pub until_ms: Option<u64>,
}

/// The maintenance of one sentinel or replica. It is stored with a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PausedProcess {
    pub group: String,
    pub address: crate::base::model::Address,
    #[serde(flatten)]
    pub pause: PauseStatus,
}
