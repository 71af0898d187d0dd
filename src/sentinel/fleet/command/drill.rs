//! Drill commands: `SENTINEL DRILL START | ABORT` from clients, and results between sentinels.

use crate::base::config::drills::{SLO_GAP_MS_MAX, cool_down_seconds};
use crate::base::model::drill::{SCENARIOS, Scenario, Scorecard};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DrillCommand {
    Start {
        group: String,
        scenario: Scenario,
        slo_gap_ms: Option<u64>,
        cool_down_s: u64,
        go_back: bool,
        /// Only check whether the drill could start.
        dry_run: bool,
    },
    Abort,
    /// Sent by the sentinel that ran the drill, never by a client.
    End {
        card: Box<Scorecard>,
    },
}

/// The error reply for invalid arguments.
type ParseError = String;

impl DrillCommand {
    /// Encodes the arguments that follow DRILL, for forwarding to the leader.
    pub(crate) fn words(&self) -> Vec<String> {
        match self {
            DrillCommand::Start { group, scenario, slo_gap_ms, cool_down_s, go_back, dry_run } => {
                let mut args = vec!["START".to_owned(), group.clone(), scenario.name().to_owned()];
                if let Some(slo) = slo_gap_ms {
                    args.extend(["SLO-GAP-MS".to_owned(), slo.to_string()]);
                }
                args.extend(["COOL-DOWN-SECONDS".to_owned(), cool_down_s.to_string()]);
                if !go_back {
                    args.push("STAY".to_owned());
                }
                if *dry_run {
                    args.push("DRYRUN".to_owned());
                }
                args
            }
            DrillCommand::Abort => vec!["ABORT".to_owned()],
            DrillCommand::End { card } => {
                // All map keys in a scorecard are strings, so serialization cannot fail.
                vec!["END".to_owned(), serde_json::to_string(card).unwrap_or_default()]
            }
        }
    }

    /// Parses the output of `words`.
    pub(crate) fn parse(args: &[&str]) -> Option<Self> {
        match args {
            ["END", card] => Some(DrillCommand::End { card: serde_json::from_str(card).ok()? }),
            args => Self::from_client(args).ok(),
        }
    }

    /// `START group scenario [SLO-GAP-MS n] [COOL-DOWN-SECONDS n] [STAY] [DRYRUN]` or `ABORT`.
    pub(crate) fn from_client(args: &[&str]) -> Result<Self, ParseError> {
        let usage = "ERR expected START <group> <scenario> [SLO-GAP-MS <ms>] [COOL-DOWN-SECONDS <s>] [STAY] [DRYRUN], ABORT, STATUS, LIST or REPORT <id>";
        match args {
            [verb] if verb.eq_ignore_ascii_case("ABORT") => Ok(DrillCommand::Abort),
            [verb, group, scenario, options @ ..] if verb.eq_ignore_ascii_case("START") => {
                let scenario = parse_live_scenario(scenario)?;
                let (mut slo_gap_ms, mut cool_down_s) = (None, cool_down_seconds());
                let (mut go_back, mut dry_run) = (true, false);
                let mut rest = options;
                while let [option, after @ ..] = rest {
                    rest = after;
                    let mut number = |name: &str, max: u64| match rest {
                        [value, after @ ..] => {
                            rest = after;
                            value
                                .parse()
                                .ok()
                                .filter(|value| *value <= max)
                                .ok_or_else(|| format!("ERR {name} needs a number up to {max}"))
                        }
                        [] => Err(format!("ERR {name} needs a number")),
                    };
                    match option.to_ascii_uppercase().as_str() {
                        "SLO-GAP-MS" => slo_gap_ms = Some(number("SLO-GAP-MS", SLO_GAP_MS_MAX)?),
                        "COOL-DOWN-SECONDS" => {
                            cool_down_s = number("COOL-DOWN-SECONDS", u64::from(u32::MAX))?
                        }
                        "STAY" => go_back = false,
                        "DRYRUN" => dry_run = true,
                        _ => return Err(usage.to_owned()),
                    }
                }
                let group = (*group).to_owned();
                Ok(DrillCommand::Start { group, scenario, slo_gap_ms, cool_down_s, go_back, dry_run })
            }
            _ => Err(usage.to_owned()),
        }
    }
}

fn parse_live_scenario(name: &str) -> Result<Scenario, ParseError> {
    let names: Vec<&str> = SCENARIOS.iter().filter(|row| row.live).map(|row| row.name).collect();
    match Scenario::parse(name) {
        Some(scenario) if scenario.row().live => Ok(scenario),
        Some(scenario) => Err(format!(
            "ERR '{}' needs access to the servers' hosts; scenarios for a live fleet: {} (run the others \
             with vedette drill on a temporary fleet)",
            scenario.name(),
            names.join(", ")
        )),
        None => Err(format!("ERR there is no such scenario; one of: {}", names.join(", "))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_round_trip_and_errors_are_specific() {
        let start = DrillCommand::from_client(&["start", "m", "KILL", "slo-gap-ms", "900", "STAY"]).unwrap();
        let args = start.words();
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        assert_eq!(DrillCommand::parse(&args), Some(start));
        assert_eq!(DrillCommand::parse(&["ABORT"]), Some(DrillCommand::Abort));
        for (bad, expected) in [
            (vec!["START", "m", "isolate"], "hosts"),
            (vec!["START", "m", "dance"], "kill"),
            (vec!["START", "m", "kill", "SLO-GAP-MS"], "number"),
            (vec!["START", "m", "kill", "LOUD"], "expected START"),
            (vec!["END", "{}"], "expected START"),
        ] {
            let error = DrillCommand::from_client(&bad).unwrap_err();
            assert!(error.contains(expected), "{bad:?}: {error}");
        }
    }
}
