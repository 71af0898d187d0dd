//! Drills on a live fleet. The CLI requests the drill, the leader runs it, and the CLI polls until the
//! scorecard is ready.

use super::DrillOptions;
use crate::base::model::drill::{Scenario, Scorecard};
use crate::base::model::event::{Event, EventKind};
use crate::base::model::message::Message;
use crate::base::model::status::Status;
use crate::base::stdx::calendar::rfc3339;
use crate::base::stdx::time::Wall;
use crate::client::dataset::groups_named;
use crate::client::fleet::FleetClient;
use crate::client::interrupt::Interrupt;
use crate::client::output::events::{self, EventCursor};
use crate::client::progress;
use crate::client::sentinel::client::Client;
use crate::client::{Failure, SentinelOptions, print, print_json};
use crate::ops::drill::run::require_survival;
use crate::ops::drill::scoring::figure;
use std::io::{BufRead, IsTerminal};
use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_millis(200);
/// Longer than the fleet's own time limit for a drill.
const DRILL_TIMEOUT: Duration = Duration::from_secs(16 * 60);
/// Give up when no sentinel has replied for this long.
const NO_REPLY_TIMEOUT: Duration = Duration::from_secs(60);
const BEGINS_WITHIN: Duration = Duration::from_secs(10);

pub(super) fn run(
    options: &DrillOptions,
    scenarios: &[Scenario],
    name: Option<&str>,
) -> Result<Vec<Scorecard>, Failure> {
    let mut sentinels = FleetClient::open(&options.to, None, Interrupt::default())?;
    let status = sentinels.status()?;
    let group = group(&status, name)?;
    let mut cards = Vec::new();
    for requested in scenarios {
        // Only a master accepts a fault command, so the rest of its zone is covered by the forecast alone.
        let scenario = match requested {
            Scenario::KillZone => {
                check_zone_forecast(&mut sentinels, &group)?;
                Scenario::Kill
            }
            other => *other,
        };
        // Do a dry run first, so that the user is not asked to confirm a drill that would be refused.
        start(&mut sentinels, options, &group, scenario, true)?;
        if !options.live_only.yes {
            confirm(options, &status, &group, scenario)?;
        }
        let before = sentinels.status()?;
        start(&mut sentinels, options, &group, scenario, false)?;
        cards.push(follow(&mut sentinels, options, &group, scenario, &before)?);
    }
    Ok(cards)
}

/// Fails unless the fleet is forecast to survive the loss of the zone of this group's master.
fn check_zone_forecast(sentinels: &mut FleetClient, group: &str) -> Result<(), Failure> {
    let known = sentinels.status()?.groups.into_iter().find(|known| known.name == group);
    let zone = known.and_then(|known| known.master.zone).ok_or_else(|| {
        Failure::usage(format!("the master of {group} has no zone; set availability-zone on every server"))
    })?;
    let reply = sentinels.call(&["SENTINEL", "FORECAST", &zone])?;
    require_survival(&zone, &reply).map_err(|why| {
        let explain = sentinels.command(&["explain", "--lose", &zone]);
        Failure::usage(format!("{why}; nothing was done. For details, run: {explain}"))
    })?;
    progress::note(&format!(
        "The forecast says that the fleet survives the loss of {zone}.\nA live drill cannot stop replicas or \
         sentinels, so it kills only the master of {group} and is recorded as 'kill'."
    ));
    Ok(())
}

/// The named group or shard, or the only one.
fn group(status: &Status, name: Option<&str>) -> Result<String, Failure> {
    let names = Vec::from_iter(groups_named(status, name)?.into_iter().map(|group| group.name.as_str()));
    match names.as_slice() {
        [only] => Ok((*only).to_owned()),
        _ => Err(Failure::usage(format!("a drill runs on one shard; name one of: {}", names.join(", ")))),
    }
}

fn start(
    sentinels: &mut FleetClient,
    options: &DrillOptions,
    group: &str,
    scenario: Scenario,
    dry_run: bool,
) -> Result<(), Failure> {
    let mut args: Vec<String> =
        ["SENTINEL", "DRILL", "START", group, scenario.name()].map(str::to_owned).to_vec();
    if let Some(slo) = options.report.slo_gap_ms {
        args.extend(["SLO-GAP-MS".to_owned(), slo.to_string()]);
    }
    if let Some(seconds) = options.live_only.cool_down {
        args.extend(["COOL-DOWN-SECONDS".to_owned(), seconds.to_string()]);
    }
    if options.live_only.stay {
        args.push("STAY".to_owned());
    }
    if dry_run {
        args.push("DRYRUN".to_owned());
    }
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let result = sentinels.with_client(|client| {
        let reply = client.call_raw(&args)?;
        let Some(error) = reply.error() else { return Ok(()) };
        let Some(Message::DrillUnsafe { reasons }) = Message::parse(error) else {
            return Err(client.error_reply(error, &args));
        };
        let lines: String = reasons.split("; ").map(|reason| format!("\n  - {reason}")).collect();
        Err(Failure::new(format!("a {} drill on {group} is not safe now:{lines}", scenario.name())))
    });
    result.map_err(|failure| Failure::usage(failure.message))
}

/// Requires the user to type the group's name, because a drill is a deliberate outage.
fn confirm(options: &DrillOptions, status: &Status, group: &str, scenario: Scenario) -> Result<(), Failure> {
    let master = status.groups.iter().find(|known| known.name == group).map(|known| &known.master.address);
    if !std::io::stdin().is_terminal()
        && options.to.resolve()?.password_file.is_none()
        && std::env::var_os("CI").is_some()
    {
        return Err(Failure::usage(
            "no terminal to confirm the drill on; pass --yes to run it without confirmation",
        ));
    }
    progress::note(&format!(
        "This runs '{}' on a live fleet: {}.\nGroup {group}, master {}. All safety checks passed.\nClients \
         will briefly have no master. Type the group's name to begin:",
        scenario.name(),
        scenario.row().summary,
        master.map_or("unknown".to_owned(), |address| address.to_string())
    ));
    let mut typed = String::new();
    std::io::stdin().lock().read_line(&mut typed)?;
    if typed.trim() == group {
        Ok(())
    } else {
        Err(Failure::usage(format!("'{}' is not {group}; nothing was done", typed.trim())))
    }
}

/// The progress line of an event, if it is one of the main steps.
fn summary(event: &Event) -> Option<String> {
    let text = match (event.kind, &event.instance) {
        (EventKind::SwitchMaster, Some(master)) => format!("{master} is the master now"),
        (EventKind::DrillStart, _) => format!("the drill on {} has begun", event.group),
        (kind, _) if kind == EventKind::ODown || kind.ends_attempt() => {
            kind.short_summary().unwrap_or(kind.row().summary).to_owned()
        }
        _ => return None,
    };
    Some(format!("{}  {text}", events::clock(event.at_ms)))
}

/// Prints the drill's progress until the scorecard is ready. The drill is in the Raft log, so if the sentinel
/// dies, any other one can continue to report it.
fn follow(
    sentinels: &mut FleetClient,
    options: &DrillOptions,
    group: &str,
    scenario: Scenario,
    before: &Status,
) -> Result<Scorecard, Failure> {
    let list_command = options.to.command(&["drill", "list"]);
    let mut cursor = EventCursor::from_now(before);
    let last = before.drills.results.last().map_or(0, |result| result.id);
    let began = Instant::now();
    let mut last_reply = began;
    let mut drill_id: Option<u64> = None;
    while began.elapsed() < DRILL_TIMEOUT {
        match sentinels.status_once() {
            Err(failure) if last_reply.elapsed() > NO_REPLY_TIMEOUT => {
                return Err(Failure::new(format!(
                    "no sentinel has answered for {} s ({}); for the drill's result, run: {list_command}",
                    NO_REPLY_TIMEOUT.as_secs(),
                    failure.message
                )));
            }
            Err(_) => {}
            Ok(status) => {
                last_reply = Instant::now();
                for event in cursor.take_new(&status).into_iter().filter(|event| event.group == group) {
                    let line =
                        if options.live_only.verbose { Some(events::line(event)) } else { summary(event) };
                    if let Some(line) = line {
                        progress::note(&line);
                    }
                }
                let drills = &status.drills;
                let running = drills.running.iter().map(|run| (run.id, &run.group, run.scenario, &run.name));
                // A short drill may finish without ever being seen as running.
                let ended = drills.results.iter().map(|end| (end.id, &end.group, end.scenario, &end.name));
                let mut all = ended.chain(running);
                drill_id = drill_id.or_else(|| {
                    let found = all.find(|(id, of, what, schedule)| {
                        *id > last && *of == group && *what == scenario && schedule.is_empty()
                    });
                    found.map(|(id, ..)| id)
                });
                let over = drill_id.filter(|id| drills.results.iter().any(|result| result.id == *id));
                if let Some(card) = over.and_then(|id| report(sentinels, id).transpose()) {
                    return card;
                }
            }
        }
        if drill_id.is_none() && last_reply.duration_since(began) > BEGINS_WITHIN {
            return Err(Failure::new(format!(
                "the drill was committed but did not start; see: {list_command}"
            )));
        }
        std::thread::sleep(POLL);
    }
    Err(Failure::new(format!("the drill did not end in time; see: {list_command}")))
}

/// Returns `None` if this sentinel lacks the scorecard or is unreachable. The next call tries another one.
fn report(sentinels: &mut FleetClient, id: u64) -> Result<Option<Scorecard>, Failure> {
    let reply = sentinels.call(&["SENTINEL", "DRILL", "REPORT", &id.to_string()]);
    let Some(card) = reply.ok().and_then(|reply| reply.as_bytes().map(<[u8]>::to_vec)) else {
        return Ok(None);
    };
    serde_json::from_slice(&card)
        .map(Some)
        .map_err(|error| Failure::new(format!("the scorecard of drill {id} cannot be read: {error}")))
}

/// `vedette drill list`.
pub(super) fn list(to: &SentinelOptions, json: bool) -> Result<(), Failure> {
    let drills = Client::connect(to)?.status()?.drills;
    if json {
        return print_json(&drills);
    }
    let mut text = String::new();
    if let Some(run) = &drills.running {
        text.push_str(&format!(
            "running: drill {} {} on {}, run by sentinel {}\n\n",
            run.id,
            run.scenario.name(),
            run.group,
            run.by
        ));
    }
    let day = |ms: u64| rfc3339(Wall(ms)).chars().take(16).collect::<String>();
    for schedule in &drills.scheduled {
        let next = schedule.next_ms.map_or("never".to_owned(), day);
        let skipped = if schedule.skipped.is_empty() {
            String::new()
        } else {
            format!("  (skipped: {})", schedule.skipped)
        };
        text.push_str(&format!(
            "scheduled: {} {} on {}, next {next}{skipped}\n",
            schedule.name,
            schedule.scenario.name(),
            schedule.group
        ));
    }
    for result in &drills.results {
        text.push_str(&format!(
            "{:>4}  {}  {:<10} {:<10} {:<14} gap {:<9} lost {}\n",
            result.id,
            day(result.started_ms),
            result.verdict.name(),
            result.scenario.name(),
            result.group,
            result.gap_us.map_or("-".to_owned(), figure),
            result.writes.lost
        ));
    }
    if text.is_empty() {
        text.push_str("no drills have been run or scheduled\n");
    }
    print(text)
}
