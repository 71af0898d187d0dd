//! Combined worlds draw their shape, durability, persistence, faults and operator commands independently. This folder
//! has the plan, the schedule and the checks of P15 to P18. `world/combined` runs such a world.
//!
//! When a server restarts from truncated files or an earlier volume snapshot, the operator deletes the writer file, as
//! the assumptions of the guarantees require.
//!
//! Each write creates its own key. It is *confirmed* if `WAIT` counted half of the group's servers, rounded down, or if
//! it was acknowledged after a synchronous mode was in the file or accepted with `OK`. The world reads every server's
//! memory and disk every 400 ms, and before and after each destructive fault. A write that vanishes at any other time
//! was discarded by an automatic step. Files of divergent writes do not count as copies, and `+data-loss-risk` exempts
//! nothing.
//!
//! A *promised* world draws only what the guarantees cover. `Exemption` has the cases in which a confirmed write may
//! vanish there: a fault or an operator destroyed the last copy, a forced failover or `available` mode gave up an
//! unreachable one, or a documented limit of stock servers applied. The totals count each of them.
//!
//! A *disaster* world adds reinstalls, `vedette recover`, clones, changed addresses, lost or outdated directories, and
//! faults during the first start. All checks still apply, with these differences:
//!
//! - A group may serve without the writes of a server that had moved or was unreachable when the master was chosen. It
//!   must not erase them, unless that server has no state file and the fleet has never reached it.
//! - If all bundled servers are present with their addresses and directories, nothing more is excused than in a
//!   promised world.
//! - Each printed command must be accepted.
//!
//! Only the world's own record opens an exemption; the sentinels' log can narrow one. A saved schedule is judged as a
//! promised world unless its plan says `disaster=true`.
//!
//! A sweep fails unless each exemption stays within its limit (`exemption_limits`), three quarters of the worlds end
//! with a master in each group, and each check has run often enough. A single world need not converge, because a group
//! may rightly wait for an operator.
//!
//! These worlds have no cloned sentinels, and no groups that mix stock and bundled servers. A clone without an
//! installation name runs only while its original is reachable. I33 to I35 cover bundled servers only.
//!
//! Some combined worlds end with faults that stay, to test P16 and P17. Each sentinel runs the production delivery
//! core, which sends to a modelled PagerDuty service. The world compares its open alerts, and every sentinel's status,
//! with the true *impairments*, such as a slot that accepts no write. The *deadline* for a report is down-after plus
//! 10 s.
//!
//! After the deadline, a simulated operator follows the problems' typed steps, and repairs a host only if a step says
//! so. A printed command must pass the production parser.
//!
//! Alerts about past events stay open, as do those of a fleet that was reinstalled. One sentinel and one group of a
//! cluster always survive, and the receiver is always reachable. Stock servers get no lasting disk or memory faults,
//! and no server is a cache.
//!
//! I50 checks P11 in combined worlds, with or without lasting faults. Once the timed faults have ended, a group without
//! a master must get one within down-after plus 15 s if an observer of only the reachable servers can prove that they
//! hold every confirmed write. That time covers the retry backoff of 10 s, and restarts when the reachable hosts
//! change. If the failover limit is reached during the wait, I50 and I43 allow 30 s more. Meanwhile the operator takes
//! no step and the world does not end, so neither `--force` nor a repair can hide the wait.
//!
//! `Proof` lists the proofs, which the world judges from its own record of processes, disks and links. The check needs
//! a connected majority of the sentinels, and each server either absent or fully working. It does not apply during
//! a pause, a fleet-wide hold, a recovery or a forced failover, while a clone runs, or while a master that has started
//! from changed files awaits an operator's choice. After a reinstall, an address change or a retirement, it needs all
//! servers until the group has been whole again.
//!
//! | ID | Invariant |
//! |---|---|
//! | I32 | No automatic step discards the last copy of a confirmed write, and no group ends up serving without it. |
//! | I33 | A confirmed write that was on disk stays on some disk. |
//! | I34 | Equal replication IDs and offsets mean equal keys. |
//! | I35 | Until the first fault, each request during a switchover, slot move or SIGTERM is answered or not executed. |
//! | I36 | A clone never joins its original's group. With another installation name, it dials no stored address. |
//! | I37 | A retired master that returns does not go on taking writes. |
//! | I38, I39 | An impairment that outlasts the deadline is in every status, and has an open alert. Failing writes are `critical`. |
//! | I40 | Problems without a command end within the deadline once everything works, and alerts once their problems have ended. A recurring alert gets 30 s more. |
//! | I41 | A world with only planned changes pages nobody. |
//! | I42 | After the remedies, every slot accepts writes, and no impairment, warning or alert is left. |
//! | I43 | A slot that was served when a remedy was applied is never unserved for down-after plus 5 s. |
//! | I50 | A group gets a master without an operator if the reachable servers provably hold every confirmed write and can form its quorum. |
//! | I66 | A stock master with an agent takes no writes once it has reached no sentinel for half of down-after. |
//! | I67 | Nor does it once it has been replaced for that long, plus the time for which an answer may be stale. |
//! | I68 | An agent does not keep a master fenced that every sentinel names. |

mod agents;
mod aof_restarts;
pub mod checker;
mod corruption;
mod defects;
pub mod draw;
mod exemption_limits;
pub mod features;
pub mod health;
mod lasting;
pub mod safeguards;
pub mod settings;
mod sweep;
mod waits;

use super::process::Persistence;
use super::schedule::Plan;
pub use defects::Defect;
use std::collections::BTreeMap;
use std::fmt;
use vedette::base::model::safeguard::Safeguard;
use vedette::base::model::{Durability, WhenDegraded};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CombinedPlan {
    /// The world may lose logs, directories and addresses, so the sentinels may not know a server.
    pub is_disaster: bool,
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
    /// Stock servers are configured by arguments, so they restart in their original roles.
    pub has_fixed_config: bool,
    /// Stock servers report whether they have a file, so the sentinels make the master start as a replica.
    pub has_start_roles: bool,
    /// Each stock server has an agent.
    pub has_agents: bool,
    /// No client calls `WAIT`, so an asynchronous group confirms no write.
    pub omits_wait: bool,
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
        "disaster",
        "features",
        "operator",
        "file-mode",
        "file-degraded",
        "persistence",
        "cache",
        "large-syncs",
        "named",
        "fixed-config",
        "start-roles",
        "agents",
        "no-wait",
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
            "disaster" => self.is_disaster = truth()?,
            "cache" => self.is_cache = truth()?,
            "large-syncs" => self.has_large_syncs = truth()?,
            "named" => self.is_named = truth()?,
            "fixed-config" => self.has_fixed_config = truth()?,
            "start-roles" => self.has_start_roles = truth()?,
            "no-wait" => self.omits_wait = truth()?,
            "agents" => self.has_agents = truth()?,
            "early-faults" => self.has_early_faults = truth()?,
            "failovers-max" => self.failovers_max = value.parse().map_err(|_| invalid("a number"))?,
            _ => return Err(format!("a plan has no `{name}`")),
        }
        Ok(())
    }
}

impl fmt::Display for CombinedPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_disaster {
            f.write_str("disaster=true ")?;
        }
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
        if self.has_start_roles {
            f.write_str("start-roles=true ")?;
        }
        if self.has_agents {
            f.write_str("agents=true ")?;
        }
        if self.omits_wait {
            f.write_str("no-wait=true ")?;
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

/// The worlds whose exemptions are limited together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shape {
    Stock,
    /// One group of bundled servers.
    Group,
    Cluster,
}

impl Shape {
    pub fn of(plan: &Plan) -> Self {
        match &plan.cluster {
            _ if !plan.bundled => Shape::Stock,
            Some(cluster) if cluster.shards > 0 => Shape::Cluster,
            _ => Shape::Group,
        }
    }
}

/// Why a confirmed write may vanish.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exemption {
    /// A fault destroyed the last copy in the group that owns the key.
    Environment,
    /// An operator flushed the write, or cut it from a file.
    Deleted,
    /// Only unreachable servers had a copy when a forced failover chose its master, or the operator named that master.
    ForcedFailover,
    /// Only servers that an operator removed from the group, or whose file an operator edited, had a copy.
    RemovedServer,
    /// The same after `vedette recover`.
    Recovery,
    /// In `available` mode, only servers had a copy that were unreachable when the group chose its master.
    Available,
    /// Only stock servers had a copy that had loaded an append-only file, which leaves no offset to compare.
    StockWithoutOffset,
    /// A stock replica copied a restarted master before the sentinels froze either of them, or knew the replica.
    StockResync,
    /// A stock master counted or synced a replica that it had not yet reported to the leader.
    StockUnreportedReplica,
    /// In a disaster world, only a server had it that the fleet had never reached and that has no state file, or it was
    /// passed over and its slot has moved since.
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
    ConfirmedIn(Shape),
    ExemptIn(Shape, Exemption),
    VerifiedOnDisk,
    /// Sent while their slot was moving, so possibly after the target's snapshot. I33 does not cover them.
    WrittenDuringMove,
    /// Missing on the final master, and intact on a server that was passed over in a disaster.
    LeftToOperator,
    /// Acknowledged writes, confirmed or not, that the final master has or lacks.
    Acknowledged {
        is_before_faults: bool,
        is_kept: bool,
    },
    ComparedPositions,
    /// Requests that were answered during or after a planned change, before any fault.
    PlannedRequests,
    /// Checks of a master that its agent had to have fenced.
    FencedProbes,
    /// Checks of a master that its agent had to leave unfenced.
    UnfencedProbes,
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
