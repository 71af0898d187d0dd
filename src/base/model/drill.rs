//! Failover drill types: scenarios, running drills and scorecards. The drill evaluation and the ledger
//! produce them; the status page and the CLI display them.

use crate::base::model::durability::Durability;
use crate::base::model::{Address, NodeId};
use serde::{Deserialize, Serialize};

/// The fault that a drill injects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Scenario {
    Kill,
    Hang,
    Isolate,
    Planned,
    LeaderAndMaster,
    RestartEmpty,
    Flap,
    KillShard,
    InterruptMove,
    Slow,
    KillZone,
}

/// An entry in the scenario table.
#[derive(Clone, Copy, Debug)]
pub struct ScenarioRow {
    pub scenario: Scenario,
    pub name: &'static str,
    pub summary: &'static str,
    /// Can run on a live fleet, without access to its hosts.
    pub live: bool,
    /// The expected outcome is a new master.
    pub switches: bool,
}

const fn row(
    scenario: Scenario,
    name: &'static str,
    live: bool,
    switches: bool,
    summary: &'static str,
) -> ScenarioRow {
    ScenarioRow { scenario, name, summary, live, switches }
}

/// In the order of the enum.
pub const SCENARIOS: &[ScenarioRow] = &[
    row(Scenario::Kill, "kill", true, true, "the master's process is killed (kill -9)"),
    row(Scenario::Hang, "hang", true, true, "the master hangs with its connections open (SIGSTOP)"),
    row(
        Scenario::Isolate,
        "isolate",
        false,
        true,
        "the master's host loses its network: every packet to it is dropped",
    ),
    row(Scenario::Planned, "planned", true, true, "a switchover requested by an operator"),
    row(
        Scenario::LeaderAndMaster,
        "leader-and-master",
        false,
        true,
        "the master and the sentinel leader are killed together (kill -9)",
    ),
    row(
        Scenario::RestartEmpty,
        "restart-empty",
        false,
        true,
        "the master is killed and restarts immediately without its data or its directory",
    ),
    row(
        Scenario::Flap,
        "flap",
        false,
        false,
        "the master repeatedly stops responding for less than down-after: no replica may be promoted",
    ),
    row(
        Scenario::KillShard,
        "kill-shard",
        false,
        true,
        "the master of one shard of a cluster is killed (kill -9): other shards must keep serving",
    ),
    row(
        Scenario::InterruptMove,
        "interrupt-move",
        false,
        true,
        "a master is killed (kill -9) during a slot move: the move must finish by itself",
    ),
    row(
        Scenario::Slow,
        "slow",
        false,
        true,
        "the master runs only 4% of the time, but is never silent for long",
    ),
    // Sentinels never run or store it. With `--live`, the CLI checks the forecast and requests `kill`.
    row(
        Scenario::KillZone,
        "kill-zone",
        false,
        true,
        "every server and sentinel in the master's zone is killed (kill -9): the forecast must hold",
    ),
];

impl Scenario {
    pub(crate) fn row(self) -> &'static ScenarioRow {
        &SCENARIOS[self as usize]
    }

    pub(crate) fn name(self) -> &'static str {
        self.row().name
    }

    /// Whether the scenario runs only on a cluster.
    pub(crate) fn needs_cluster(self) -> bool {
        matches!(self, Scenario::KillShard | Scenario::InterruptMove)
    }

    pub(crate) fn parse(name: &str) -> Option<Self> {
        SCENARIOS.iter().find(|row| row.name.eq_ignore_ascii_case(name)).map(|row| row.scenario)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    Passed,
    /// All guarantees held, but the write gap exceeded the SLO.
    SloMissed,
    /// A guarantee was violated, or the fleet did not stabilize.
    Failed,
    /// The drill did not run to completion, so it says nothing about the fleet.
    Aborted,
}

impl Verdict {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Verdict::Passed => "passed",
            Verdict::SloMissed => "slo-missed",
            Verdict::Failed => "failed",
            Verdict::Aborted => "aborted",
        }
    }
}

/// The result of one check in a drill.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    /// For example `no-loss`.
    pub name: String,
    pub passed: bool,
    /// One sentence with the figures.
    pub detail: String,
}

/// A milestone in the drill's timeline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// `fault`, `suspected`, `agreed`, `begun`, `chosen`, `promoted`, `published`, `first-write`,
    /// `in-sync`.
    pub name: String,
    /// Microseconds after the fault.
    pub at_us: i64,
}

/// The canary's write results in one time slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slot {
    pub acknowledged: u32,
    pub promised: u32,
    pub failed: u32,
}

/// The canary's writes over time: slots of equal length, the first beginning at `from_us` (relative to
/// the fault).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lane {
    pub from_us: i64,
    pub slot_us: u64,
    pub slots: Vec<Slot>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteCounts {
    pub attempted: u64,
    /// Writes that got a success reply.
    pub acknowledged: u64,
    /// Writes that must survive: those that WAIT confirmed on the sync quorum, or in a synchronous group all
    /// acknowledged ones.
    pub promised: u64,
    /// Writes that got an error or no reply.
    pub failed: u64,
    /// Promised writes that were lost.
    pub lost: u64,
    /// Lost writes that WAIT had not confirmed. Asynchronous replication allows this.
    pub lost_unpromised: u64,
}

/// The complete result of a drill.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scorecard {
    /// Number of the drill in its fleet.
    pub id: u64,
    /// The schedule that started the drill. Empty for a manual drill.
    pub name: String,
    pub group: String,
    pub scenario: Scenario,
    /// Whether it ran on a live fleet rather than a temporary one.
    pub live: bool,
    pub verdict: Verdict,
    /// One sentence: the verdict with its reason.
    pub summary: String,
    /// Milliseconds since the Unix epoch.
    pub started_ms: u64,
    pub fault_ms: Option<u64>,
    pub ended_ms: u64,
    /// The longest time between two acknowledged writes that ended after the fault.
    pub gap_us: Option<u64>,
    /// Start of the gap, in microseconds after the fault. Often negative, and rarely exactly 0.
    pub gap_from_us: Option<i64>,
    /// The longest gap between promised writes.
    pub promised_gap_us: Option<u64>,
    pub slo_gap_ms: Option<u64>,
    pub old_master: Option<Address>,
    pub new_master: Option<Address>,
    pub steps: Vec<Step>,
    pub writes: WriteCounts,
    /// Distinct errors that the canary received, with their counts.
    pub errors: Vec<(String, u64)>,
    pub checks: Vec<Check>,
    pub lane: Lane,
    /// Committed events after the fault, as (microseconds since the fault, name, payload).
    pub events: Vec<(i64, String, String)>,
    pub down_after_ms: u64,
    pub sync_quorum: usize,
    /// The group's mode. It decides which writes count as promised.
    #[serde(default, skip_serializing_if = "Durability::is_async")]
    pub durability: Durability,
    pub replicas: usize,
    pub sentinels: usize,
    pub version: String,
}

impl Scorecard {
    /// The scorecard of a drill that did not run to completion. It records only the reason.
    pub(crate) fn aborted(group: &str, scenario: Scenario, id: u64, reason: &str) -> Self {
        Scorecard {
            id,
            name: String::new(),
            group: group.to_owned(),
            scenario,
            live: false,
            verdict: Verdict::Aborted,
            summary: format!("not run to its end: {reason}"),
            started_ms: 0,
            fault_ms: None,
            ended_ms: 0,
            gap_us: None,
            gap_from_us: None,
            promised_gap_us: None,
            slo_gap_ms: None,
            old_master: None,
            new_master: None,
            steps: Vec::new(),
            writes: WriteCounts::default(),
            errors: Vec::new(),
            checks: Vec::new(),
            lane: Lane::default(),
            events: Vec::new(),
            down_after_ms: 0,
            sync_quorum: 0,
            durability: Durability::Async,
            replicas: 0,
            sentinels: 0,
            version: env!("CARGO_PKG_VERSION").to_owned(),
        }
    }
}

/// The drill section of a status snapshot.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct DrillsStatus {
    #[serde(default, deserialize_with = "crate::base::model::reply::or_default")]
    pub running: Option<DrillRun>,
    #[serde(deserialize_with = "crate::base::model::reply::known_items")]
    pub scheduled: Vec<DrillSchedule>,
    /// Oldest first; the whole scorecard is `SENTINEL DRILL REPORT id`.
    #[serde(deserialize_with = "crate::base::model::reply::known_items")]
    pub results: Vec<DrillResult>,
}

/// The drill that is currently running.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DrillRun {
    pub id: u64,
    pub name: String,
    pub group: String,
    pub scenario: Scenario,
    /// The sentinel that runs the drill.
    pub by: NodeId,
    pub started_ms: u64,
    pub slo_gap_ms: Option<u64>,
}

/// A drill scheduled in `sentinel.yaml`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DrillSchedule {
    pub name: String,
    pub group: String,
    pub scenario: Scenario,
    /// Cron in UTC.
    pub schedule: String,
    /// Milliseconds since the Unix epoch.
    pub next_ms: Option<u64>,
    /// Why it did not run when it was last due; empty when it did.
    pub skipped: String,
}

/// A summary of a scorecard.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DrillResult {
    pub id: u64,
    pub name: String,
    pub group: String,
    pub scenario: Scenario,
    pub verdict: Verdict,
    pub summary: String,
    pub started_ms: u64,
    pub ended_ms: u64,
    pub gap_us: Option<u64>,
    pub slo_gap_ms: Option<u64>,
    pub old_master: Option<Address>,
    pub new_master: Option<Address>,
    pub steps: Vec<Step>,
    pub writes: WriteCounts,
    pub checks: Vec<Check>,
}

impl From<&Scorecard> for DrillResult {
    fn from(card: &Scorecard) -> Self {
        DrillResult {
            id: card.id,
            name: card.name.clone(),
            group: card.group.clone(),
            scenario: card.scenario,
            verdict: card.verdict,
            summary: card.summary.clone(),
            started_ms: card.started_ms,
            ended_ms: card.ended_ms,
            gap_us: card.gap_us,
            slo_gap_ms: card.slo_gap_ms,
            old_master: card.old_master.clone(),
            new_master: card.new_master.clone(),
            steps: card.steps.clone(),
            writes: card.writes,
            checks: card.checks.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_in_enum_order() {
        for (index, row) in SCENARIOS.iter().enumerate() {
            assert_eq!(row.scenario as usize, index);
            assert_eq!(Scenario::parse(row.name), Some(row.scenario));
            assert_eq!(serde_json::to_value(row.scenario).unwrap(), row.name);
        }
        assert_eq!(Scenario::parse("dance"), None);
    }
}
