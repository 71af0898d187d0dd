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

use super::durability::DurabilityOptions;
use crate::base::model::drill::{SCENARIOS, Scenario};
use crate::client::flags::{Flag, GivenFlags};
use crate::client::progress::{note, warn};
use crate::client::{Failure, SentinelOptions, duration};
use crate::ops::drill::run::{DrillOutcome, MoveSide};
use crate::ops::drill::scoring::exit_status;
pub(super) use report::ReportOptions;
use std::path::PathBuf;

/// The default size of a temporary cluster: the two sides of a move, and a shard that takes no part.
pub(crate) const SHARDS: u8 = 3;

const USAGE: &str = "vedette drill [OPTIONS] <SCENARIO>...
       vedette drill [OPTIONS] <SCENARIO>... [NAME] --live
       vedette drill list [OPTIONS]";

/// Options of `vedette drill`.
#[derive(clap::Args, Clone, Debug)]
#[command(override_usage = USAGE, after_help = scenario_help())]
pub(crate) struct DrillOptions {
    #[command(flatten)]
    given: GivenFlags,
    /// Scenarios to run, in order. With --live, NAME follows them: the group, optional if the fleet has only one
    // clap allows no optional positional after a list, so `task` separates the name.
    #[arg(value_name = "SCENARIO", required_unless_present_any = ["all", "list"])]
    words: Vec<String>,
    /// Run every scenario, each on its own fleet
    #[arg(long, conflicts_with_all = ["words", "live"])]
    all: bool,
    /// Run on the live fleet of --sentinel instead of a temporary one (planned, hang, kill, kill-zone)
    #[arg(long, conflicts_with_all = ["durability", "when_degraded", "proxy"])]
    live: bool,
    /// The action `list`. List past and scheduled drills of the fleet of --sentinel
    #[arg(long, conflicts_with_all = ["words", "all", "live"])]
    list: bool,
    #[command(flatten)]
    to: SentinelOptions,
    #[command(flatten)]
    live_only: LiveOptions,
    #[command(flatten)]
    fleet: FleetOptions,
    #[command(flatten)]
    report: ReportOptions,
}

#[derive(clap::Args, Clone, Debug)]
struct LiveOptions {
    /// With --live: the same as NAME, and the way to name a group that is named like a scenario
    #[arg(long, value_name = "NAME")]
    group: Option<String>,
    /// With --live: do not ask for the group's name
    #[arg(long, short)]
    yes: bool,
    /// With --live: minimum time since the last failover and the last drill
    #[arg(long, value_name = "DURATION", value_parser = duration::seconds(0..=u64::from(u32::MAX)))]
    cool_down: Option<u64>,
    /// With --live: keep the new master instead of switching back to the old one
    #[arg(long)]
    stay: bool,
    /// With --live: print every raw event of the group during the drill
    #[arg(long, short)]
    verbose: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Task<'a> {
    List,
    Temporary(Vec<Scenario>),
    Live { scenarios: Vec<Scenario>, name: Option<&'a str> },
}

impl DrillOptions {
    fn is_list(&self) -> bool {
        self.list || (self.words == ["list"] && !self.live)
    }

    /// A warning for each flag of another mode, because the drill may test something else than intended.
    fn ignored_flags(&self) -> Vec<String> {
        let (for_live, for_temporary) = (self.given.of::<LiveOptions>(), self.given.of::<FleetOptions>());
        let (ignored, reason): (Vec<Flag>, _) = if self.is_list() {
            let reports = self.given.of::<ReportOptions>().into_iter().filter(|flag| flag.name != "--json");
            let all = for_live.into_iter().chain(for_temporary).chain(reports);
            (all.collect(), "does not apply to the list of drills")
        } else if self.live {
            (for_temporary, "applies only to a temporary fleet")
        } else {
            let all = self.given.of::<SentinelOptions>().into_iter().chain(for_live);
            (all.collect(), "applies only with --live")
        };
        let mut warnings = Vec::from_iter(
            ignored.iter().map(|flag| format!("{} is ignored, because it {reason}", flag.name)),
        );
        // A flag with several values is listed once for each.
        warnings.dedup();
        warnings
    }

    fn task(&self) -> Result<Task<'_>, Failure> {
        if self.is_list() {
            return Ok(Task::List);
        }
        if !self.live {
            return Ok(Task::Temporary(match self.all {
                true => SCENARIOS.iter().map(|row| row.scenario).collect(),
                false => parse_scenarios(&self.words, "; the name of a group needs --live")?,
            }));
        }
        let (words, name) = match (self.words.as_slice(), self.live_only.group.as_deref()) {
            ([words @ .., last], None) if !words.is_empty() && Scenario::parse(last).is_none() => {
                (words, Some(last.as_str()))
            }
            unchanged => unchanged,
        };
        Ok(Task::Live { scenarios: parse_scenarios(words, "")?, name })
    }
}

fn parse_scenarios(words: &[String], hint: &str) -> Result<Vec<Scenario>, Failure> {
    let parse = |word: &String| {
        scenario(word)
            .map_err(|expected| Failure::usage(format!("'{word}' is not a scenario; {expected}{hint}")))
    };
    words.iter().map(parse).collect()
}

/// Options of the temporary fleet.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct FleetOptions {
    /// Number of replicas of each master in the temporary fleet
    #[arg(long, default_value_t = 2, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=16))]
    pub(crate) replicas: u8,
    /// For kill-shard and interrupt-move: number of shards in the temporary fleet. If given, kill-zone also runs on a cluster
    #[arg(long, default_value_t = SHARDS, value_name = "N", value_parser = clap::value_parser!(u8).range(2..=32))]
    pub(crate) shards: u8,
    /// For interrupt-move: the side of the move whose master is killed
    #[arg(long, value_enum, default_value_t, value_name = "SIDE")]
    pub(crate) kill: MoveSide,
    /// Number of sentinels in the temporary fleet; must be odd
    #[arg(long, default_value_t = 3, value_name = "N", value_parser = sentinels)]
    pub(crate) sentinels: u8,
    /// Time without a reply after which a server of the temporary fleet is considered down; a plain number is milliseconds
    #[arg(long, default_value_t = 2000, value_name = "DURATION", value_parser = duration::down_after())]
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
        let live = match row.scenario {
            Scenario::KillZone => " (with --live, only the master)",
            _ if row.live => " (also --live)",
            _ => "",
        };
        text.push_str(&format!("  {:<18} {}{live}\n", row.name, row.summary));
    }
    text.push_str(
        "\nExit status: 0 if all drills passed, 1 if a guarantee was violated or --slo-gap-ms was exceeded, 2 if a drill could not be run",
    );
    text
}

pub(crate) fn run(options: &DrillOptions) -> Result<(), Failure> {
    let task = options.task()?;
    options.ignored_flags().iter().for_each(|warning| warn(warning));
    if task != Task::List {
        // Fail on an unwritable report file now, not after minutes of drills.
        options.report.check()?;
    }
    let outcomes = match task {
        Task::List => return live::list(&options.to, options.report.json),
        Task::Live { scenarios, name } => {
            let cards = live::run(options, &scenarios, name).map_err(could_not_run)?;
            cards.into_iter().map(DrillOutcome::from).collect()
        }
        Task::Temporary(scenarios) => {
            note("This drill runs on a temporary fleet. To test a running fleet, add --live.");
            let has_shards = options.given.of::<FleetOptions>().iter().any(|flag| flag.name == "--shards");
            run_on_temporary_fleet(&options.fleet, has_shards, &options.report, &scenarios)?
        }
    };
    conclude(&options.report, &outcomes)
}

/// `vedette up --drill`: runs one drill on the fleet that the options of `up` describe.
pub(crate) fn on_fleet(
    fleet: &FleetOptions,
    report: &ReportOptions,
    scenario: Scenario,
) -> Result<(), Failure> {
    report.check()?;
    let cards = run_on_temporary_fleet(fleet, false, report, &[scenario])?;
    conclude(report, &cards)
}

fn run_on_temporary_fleet(
    options: &FleetOptions,
    prefers_cluster: bool,
    report: &ReportOptions,
    scenarios: &[Scenario],
) -> Result<Vec<DrillOutcome>, Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let cards = runtime.block_on(fleet::drill(options, prefers_cluster, report.slo_gap_ms, scenarios));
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::flags::parse;

    fn options(line: &str) -> DrillOptions {
        parse(line).unwrap()
    }

    #[test]
    fn the_name_follows_the_scenarios_and_list_is_a_word() {
        let live = |name| Task::Live { scenarios: vec![Scenario::Planned], name };
        for (line, expected) in [
            ("list --json -s 127.0.0.1:1", Task::List),
            ("--list", Task::List),
            ("planned kill", Task::Temporary(vec![Scenario::Planned, Scenario::Kill])),
            ("planned --live", live(None)),
            ("planned m --live -y", live(Some("m"))),
            ("planned --live --group kill", live(Some("kill"))),
        ] {
            assert_eq!(options(line).task().unwrap(), expected, "{line}");
        }
    }

    #[test]
    fn flags_of_another_mode_are_ignored_with_a_warning() {
        for (line, expected) in [
            (
                "planned -s 127.0.0.1:1,127.0.0.1:2",
                "--sentinel is ignored, because it applies only with --live",
            ),
            ("--all --stay", "--stay is ignored, because it applies only with --live"),
            (
                "planned --live --replicas 2",
                "--replicas is ignored, because it applies only to a temporary fleet",
            ),
            ("list --html x", "--html is ignored, because it does not apply to the list of drills"),
        ] {
            assert!(options(line).task().is_ok(), "{line}");
            assert_eq!(options(line).ignored_flags(), [expected], "{line}");
        }
        assert_eq!(options("planned --live -y -s 127.0.0.1:1").ignored_flags(), [""; 0]);
    }

    #[test]
    fn a_drill_that_cannot_test_what_was_asked_is_refused() {
        for flag in ["--durability sync", "--proxy"] {
            assert!(parse::<DrillOptions>(&format!("planned --live {flag}")).is_err(), "{flag}");
        }
        for (line, expected) in [
            ("planned m", "the name of a group needs --live"),
            ("planned m --live --group n", "'m' is not a scenario"),
        ] {
            let failure = options(line).task().unwrap_err();
            assert!(failure.status == 2 && failure.message.contains(expected), "{line}: {failure:?}");
        }
    }

    #[test]
    fn durations_take_units() {
        let given = options("kill --cool-down 1m --down-after 3s --slo-gap-ms 500");
        assert_eq!(given.live_only.cool_down, Some(60));
        assert_eq!((given.fleet.down_after, given.report.slo_gap_ms), (3000, Some(500)));
    }
}
