//! Combined worlds draw their shape, durability, persistence, faults and operator commands independently. This folder
//! has the plan, the schedule and the checks of P15 to P18. `world/cluster/combined` runs such a world.

pub mod checker;
mod corruption;
mod defects;
pub mod draw;
pub mod features;
pub mod health;
mod lasting;
pub mod safeguards;
pub mod settings;
mod sweep;
mod waits;

use super::process::Persistence;
pub use defects::Defect;
use std::collections::BTreeMap;
use std::fmt;
use vedette::base::model::safeguard::Safeguard;
use vedette::base::model::{Durability, WhenDegraded};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CombinedPlan {
    /// The mode in the sentinels' files.
    pub mode: Durability,
    pub when_degraded: WhenDegraded,
    pub persistence: Persistence,
    /// Some keys have a TTL, and are evicted at `maxmemory`.
    pub is_cache: bool,
    /// Full syncs use two connections, and replicas free their data before they load.
    pub has_large_syncs: bool,
    /// The configuration has an installation name.
    pub is_named: bool,
    /// The fleet stays at the feature level of the last release.
    pub is_level_held: bool,
    /// Stock servers are configured by arguments, so they restart in their original roles.
    pub has_fixed_config: bool,
    /// The schedule begins with the first start, before any group has formed.
    pub has_early_faults: bool,
    /// The `failovers-max` of every group. 0 is no limit.
    pub failovers_max: u64,
    /// Set if the world has a pager, and ends with an operator who follows the remedies for the lasting faults.
    pub operator: Option<Preference>,
    pub features: features::Features,
    pub disabled: Option<Safeguard>,
    pub defect: Option<Defect>,
}

/// What the operator tries first if a remedy offers both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Preference {
    Repairs,
    Commands,
}

/// What an operator can do to a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Repair {
    Network,
    Start,
    Disk,
    Memory,
    /// A new, empty host takes the place of one that is gone.
    Replace,
    /// A server restarts with an empty directory.
    Wipe,
}

impl CombinedPlan {
    pub const OPTIONS: &[&str] = &[
        "features",
        "operator",
        "file-mode",
        "file-degraded",
        "persistence",
        "cache",
        "large-syncs",
        "named",
        "level-held",
        "fixed-config",
        "early-faults",
        "failovers-max",
    ];

    /// Reads one `NAME=VALUE` of a schedule's plan line.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let invalid = |expected: &str| format!("`{name}={value}`: {expected}");
        let truth = || value.parse::<bool>().map_err(|_| invalid("true or false"));
        match name {
            "features" => self.features = value.parse().map_err(invalid)?,
            "file-mode" => self.mode = value.parse().map_err(invalid)?,
            "file-degraded" => self.when_degraded = value.parse().map_err(invalid)?,
            "persistence" => self.persistence = value.parse().map_err(invalid)?,
            "operator" => {
                self.operator = Some(match value {
                    "repairs" => Preference::Repairs,
                    "commands" => Preference::Commands,
                    _ => return Err(invalid("repairs or commands")),
                })
            }
            "cache" => self.is_cache = truth()?,
            "large-syncs" => self.has_large_syncs = truth()?,
            "level-held" => self.is_level_held = truth()?,
            "named" => self.is_named = truth()?,
            "fixed-config" => self.has_fixed_config = truth()?,
            "early-faults" => self.has_early_faults = truth()?,
            "failovers-max" => self.failovers_max = value.parse().map_err(|_| invalid("a number"))?,
            _ => return Err(format!("a plan has no `{name}`")),
        }
        Ok(())
    }
}

impl fmt::Display for CombinedPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.features.is_empty() {
            write!(f, "features={} ", self.features)?;
        }
        match self.operator {
            Some(Preference::Repairs) => f.write_str("operator=repairs ")?,
            Some(Preference::Commands) => f.write_str("operator=commands ")?,
            None => {}
        }
        if self.has_large_syncs {
            f.write_str("large-syncs=true ")?;
        }
        if self.is_level_held {
            f.write_str("level-held=true ")?;
        }
        if self.failovers_max > 0 {
            write!(f, "failovers-max={} ", self.failovers_max)?;
        }
        let Self { mode, when_degraded, persistence, .. } = self;
        write!(f, "file-mode={mode} file-degraded={when_degraded} persistence={persistence} ")?;
        let Self { is_cache, is_named, has_fixed_config, has_early_faults, .. } = self;
        write!(
            f,
            "cache={is_cache} named={is_named} fixed-config={has_fixed_config} early-faults={has_early_faults}"
        )
    }
}

/// Why a confirmed write may vanish.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exemption {
    /// A fault destroyed the last copy in the group that owns the key.
    Environment,
    /// An operator flushed the write, or cut it from a file.
    Deleted,
    ForcedFailover,
    /// Only servers that an operator removed from the group, or whose file an operator edited, had a copy.
    RemovedServer,
    Recovery,
    /// In `available` mode, only servers had a copy that were absent when the group chose its master.
    Available,
    /// Only stock servers had a copy that had loaded an append-only file, which leaves no offset to compare.
    StockWithoutOffset,
    /// A stock replica copied a restarted master before the sentinels froze either of them, or knew the replica.
    StockResync,
    /// A stock master counted a replica that it had not yet reported to the leader.
    StockUnreportedReplica,
    /// Only a stock replica had it that was unreachable while a new one joined, as if it had moved to that address.
    StockReplaced,
    /// Only a replica had it that the sentinels had no chance to discover, or that synced after they last read it and its master.
    UndiscoveredReplica,
}

/// How an observer of only the reachable servers can know that they hold every confirmed write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Proof {
    /// R - n + 1 of the R members of the sync set have run without a restart.
    RunningReplicas,
    /// In `sync-disk`: the undamaged disks of the master and a member, or those of R - n + 1 members.
    SyncedDisks,
    /// Every server of the group, with undamaged files.
    AllServers,
    /// The undamaged files from a clean shutdown of the master, or of those among R - n + 1 members that restarted.
    SavedFiles,
    /// `available` mode needs only some server.
    NotNeeded,
}

/// Totals that show whether a run tested what it was meant to test.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Count {
    Confirmed,
    /// Confirmed writes that no exemption covered, and that still had a copy at the end.
    Verified,
    Exempt(Exemption),
    VerifiedOnDisk,
    /// Sent while their slot was moving, so possibly after the target's snapshot. I33 does not cover them.
    WrittenDuringMove,
    /// Missing on the final master, and intact on a server that the sentinels could not discover or recognize.
    LeftToOperator,
    ComparedPositions,
    /// Requests that were answered during or after a planned change, before any fault.
    PlannedRequests,
    Clones,
    RetiredServers,
    /// Retired servers that returned without a replication ID of the group, and so look like foreign servers.
    RetiredServersExempt,
    /// Worlds in which every group had a master at the end.
    Serving,
    /// Periods without a master that I50 timed, because this proof held.
    Proved(Proof),
    /// Impairments that lasted beyond the deadline of P16, and were in every status and at the receiver.
    Reported(health::Impairment),
    ResolvedAlerts,
    /// Alerts of a fleet that was reinstalled. The new fleet cannot know them.
    OrphanedAlerts,
    CalmWorlds,
    RestoredWithoutOperator,
    RestoredByRemedies,
    Repaired(Repair),
    /// Servers that had to return to their old address.
    MovedBack,
    /// Printed commands, by name.
    Ran(&'static str),
    /// Keys that were served when a remedy was applied, and so had to stay served.
    ServedDuringRemedy,
    Feature(features::FeatureCount),
}

#[derive(Clone, Debug, Default)]
pub struct Counts(BTreeMap<Count, u64>);

impl Counts {
    pub fn get(&self, count: Count) -> u64 {
        self.0.get(&count).copied().unwrap_or(0)
    }

    pub fn increase(&mut self, count: Count, by: u64) {
        *self.0.entry(count).or_default() += by;
    }

    pub fn add(&mut self, other: &Counts) {
        other.0.iter().for_each(|(count, by)| self.increase(*count, *by));
    }
}
