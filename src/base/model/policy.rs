//! Status of the maintenance pauses and guards that hold a group's failovers.

use super::named::{Name, Named};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// Refuse to fail over rather than lose a write that WAIT acknowledged.
    #[default]
    Safe,
    /// Promote the best replica seen and mark the event.
    Available,
}

impl Name for Mode {
    const ALL: &'static [Self] = &[Mode::Safe, Mode::Available];

    fn name(self) -> &'static str {
        match self {
            Mode::Safe => "safe",
            Mode::Available => "available",
        }
    }
}

/// The guard that blocks an automatic action.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Guard {
    Pause,
    AntiFlap,
    BlastRadius,
    /// An unelected master has more data than the elected one.
    RogueMaster,
    /// Another fleet supervises the group too.
    RivalFleet,
}

impl Name for Guard {
    const ALL: &'static [Self] =
        &[Guard::Pause, Guard::AntiFlap, Guard::BlastRadius, Guard::RogueMaster, Guard::RivalFleet];

    fn name(self) -> &'static str {
        match self {
            Guard::Pause => "pause",
            Guard::AntiFlap => "anti-flap",
            Guard::BlastRadius => "blast-radius",
            Guard::RogueMaster => "rogue-master",
            Guard::RivalFleet => "rival-fleet",
        }
    }
}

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

/// The owner of the maintenance that `vedette host drain` begins.
pub(crate) const HOST_DRAIN_OWNER: &str = "host-drain";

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
    pub guard: Named<Guard>,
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
