//! `vedette drill`: failover drills on a temporary or live fleet, with a scorecard.
//!
//! A temporary fleet leaves no processes or files behind. A live fleet is touched only after all safety
//! checks pass and the operator types the group's name. The exit status is 0 if all drills passed, 1 if a
//! guarantee was violated or an objective missed, and 2 if a drill could not be run.

pub(crate) mod archive;
mod faults;
mod fleet;
mod live;
mod progress;
mod proxy;
mod report;
mod sentinels;

use super::durability::DurabilityOptions;
use crate::base::model::drill::{SCENARIOS, Scenario};
use crate::client::{Failure, SentinelOptions};
use crate::ops::drill::run::{DrillOutcome, MoveSide};
use crate::ops::drill::scoring::exit_status;
pub(super) use report::ReportOptions;
use std::path::PathBuf;

/// The default size of a temporary cluster: the two sides of a move, and a shard that takes no part.
pub(crate) const SHARDS: u8 = 3;

/// Options of `vedette drill`.
#[derive(clap::Args, Clone, Debug)]
#[command(after_help = scenario_help())]
pub(crate) struct DrillOptions {
    /// Scenarios to run, in order
    #[arg(value_name = "SCENARIO", value_parser = scenario, required_unless_present_any = ["all", "list"])]
    scenarios: Vec<Scenario>,
    /// Run every scenario, each on its own fleet
    #[arg(long, conflicts_with_all = ["scenarios", "live"])]
    all: bool,
    /// Run on the live fleet of --sentinel instead of a temporary one (planned, hang, kill)
    #[arg(long, conflicts_with_all = ["durability", "when_degraded", "proxy"])]
    live: bool,
    /// List past and scheduled drills of the fleet of --sentinel
    #[arg(long, conflicts_with_all = ["scenarios", "all", "live"])]
    list: bool,
    #[command(flatten)]
    to: SentinelOptions,
    /// With --live: the group to run the drill on
    #[arg(long, value_name = "NAME", requires = "live")]
    group: Option<String>,
    /// Do not ask for the group's name before a live drill
    #[arg(long, requires = "live")]
    yes: bool,
    /// With --live: minimum time since the last failover and the last drill
    #[arg(long, value_name = "SECONDS", requires = "live")]
    cool_down: Option<u64>,
    /// With --live: keep the new master instead of switching back to the old one
    #[arg(long, requires = "live")]
    stay: bool,
    #[command(flatten)]
    fleet: FleetOptions,
    #[command(flatten)]
    report: ReportOptions,
}

/// Options of the temporary fleet.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct FleetOptions {
    /// Number of replicas of each master in the temporary fleet
    #[arg(long, default_value_t = 2, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=16))]
    pub(crate) replicas: u8,
    /// For kill-shard and interrupt-move: number of shards in the temporary fleet
    #[arg(long, default_value_t = SHARDS, value_name = "N", value_parser = clap::value_parser!(u8).range(2..=32))]
    pub(crate) shards: u8,
    /// For interrupt-move: the side of the move whose master is killed
    #[arg(long, value_enum, default_value_t, value_name = "SIDE")]
    pub(crate) kill: MoveSide,
    /// Number of sentinels in the temporary fleet; must be odd
    #[arg(long, default_value_t = 3, value_name = "N", value_parser = sentinels)]
    pub(crate) sentinels: u8,
    /// Time without a reply after which a server of the temporary fleet is considered down
    #[arg(long, default_value_t = 2000, value_name = "MILLISECONDS", value_parser = crate::client::duration::down_after())]
    pub(crate) down_after: u64,
    #[command(flatten)]
    pub(crate) durability: DurabilityOptions,
    /// Also write through a transparent proxy, and score its errors, closed connections and doubled writes
    #[arg(long)]
    pub(crate) proxy: bool,
    /// Keep the temporary fleet's files and logs under DIR; by default they are removed at the end
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
    /// Port of the temporary fleet's first server [default: a free port]
    #[arg(long, value_name = "PORT", value_parser = port_base())]
    pub(crate) port_base: Option<u16>,
}

/// Parses `--port-base`. The upper bound leaves room for the sentinels' ports.
pub(crate) fn port_base() -> clap::builder::RangedI64ValueParser<u16> {
    clap::value_parser!(u16).range(1..=45_000)
}

/// Parses the number of sentinels. It must be odd: an even count tolerates no more failures than the odd
/// count below it.
pub(crate) fn sentinels(text: &str) -> Result<u8, String> {
    text.parse()
        .ok()
        .filter(|n| matches!(n, 1 | 3 | 5 | 7 | 9))
        .ok_or_else(|| "expected one of: 1, 3, 5, 7, 9".to_owned())
}

/// Validated here so that a typo lists the valid names.
pub(crate) fn scenario(text: &str) -> Result<Scenario, String> {
    Scenario::parse(text).ok_or_else(|| {
        let names: Vec<&str> = SCENARIOS.iter().map(|row| row.name).collect();
        format!("expected one of: {}", names.join(", "))
    })
}

fn scenario_help() -> String {
    let mut text = String::from("Scenarios:\n");
    for row in SCENARIOS {
        let live = if row.live { " (also --live)" } else { "" };
        text.push_str(&format!("  {:<18} {}{live}\n", row.name, row.summary));
    }
    text.push_str(
        "\nExit status: 0 if all drills passed, 1 if a guarantee was violated or --slo-gap-ms was exceeded, 2 if a drill could not be run",
    );
    text
}

pub(crate) fn run(options: &DrillOptions) -> Result<(), Failure> {
    if options.list {
        return live::list(&options.to, options.report.json);
    }
    let scenarios = if options.all {
        SCENARIOS.iter().map(|row| row.scenario).collect()
    } else {
        options.scenarios.clone()
    };
    // Fail on an unwritable report file now, not after minutes of drills.
    options.report.check()?;
    let cards = if options.live {
        live::run(options, &scenarios).map_err(could_not_run)?.into_iter().map(DrillOutcome::from).collect()
    } else {
        run_on_temporary_fleet(&options.fleet, &options.report, &scenarios)?
    };
    conclude(&options.report, &cards)
}

/// `vedette up --drill`: runs one drill on the fleet that the options of `up` describe.
pub(crate) fn on_fleet(
    fleet: &FleetOptions,
    report: &ReportOptions,
    scenario: Scenario,
) -> Result<(), Failure> {
    report.check()?;
    let cards = run_on_temporary_fleet(fleet, report, &[scenario])?;
    conclude(report, &cards)
}

fn run_on_temporary_fleet(
    options: &FleetOptions,
    report: &ReportOptions,
    scenarios: &[Scenario],
) -> Result<Vec<DrillOutcome>, Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let cards = runtime.block_on(fleet::drill(options, report.slo_gap_ms, scenarios));
    cards.map_err(could_not_run)
}

fn conclude(report: &ReportOptions, outcomes: &[DrillOutcome]) -> Result<(), Failure> {
    report.write(outcomes)?;
    match exit_status(&report::scorecards(outcomes)) {
        0 => Ok(()),
        status => Err(Failure::silent(status)),
    }
}

/// No drill was scored, so the exit status is 2 regardless of the cause.
fn could_not_run(failure: Failure) -> Failure {
    Failure { status: 2, ..failure }
}
