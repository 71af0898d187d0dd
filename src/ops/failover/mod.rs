//! `vedette failover`: requests a switchover, waits until it ends and prints the outcome in one line.

pub(crate) mod takeover;
mod zone;

use crate::base::model::Address;
use crate::base::model::event::EventKind;
use crate::base::model::message::Message;
use crate::base::model::problems::ProblemKind;
use crate::base::model::status::ReportedRole;
use crate::base::model::status::{GroupStatus, Status};
use crate::base::model::switchover::{self, Progress, Watcher};
use crate::base::stdx::calendar::rfc3339;
use crate::base::stdx::time::Wall;
use crate::client::dataset::{Selection, find_group};
use crate::client::fleet::{FleetClient, list};
use crate::client::interrupt::Interrupt;
use crate::client::output::events::{self, EventCursor};
use crate::client::sentinel::options::Target;
use crate::client::{Failure, SentinelOptions, duration, print, print_result};
use serde_json::json;
use std::io::Write;
use std::time::{Duration, Instant};

/// Once there is a leader, a request whose reply was lost is committed within this time, if it arrived.
const COMMIT_WAIT: Duration = Duration::from_secs(5);
const FOLLOW_SECONDS: u64 = 180;

#[derive(clap::Args, Clone, Debug)]
pub(crate) struct FailoverOptions {
    /// A group, or a shard of a cluster [default: the only group]
    name: Option<String>,
    #[command(flatten)]
    sentinel: SentinelOptions,
    #[command(flatten)]
    request: Request,
    /// Move the master of the group, of each shard of the cluster or, without a name, of every group to this zone. A zone of the standby site switches sites
    #[arg(long, value_name = "ZONE", conflicts_with_all = ["successor", "force", "at", "cancel", "scheduled"])]
    to_zone: Option<String>,
    /// Print the result as JSON
    #[arg(long, conflicts_with = "verbose")]
    json: bool,
}

#[derive(clap::Args, Clone, Debug, Default)]
struct Request {
    /// The replica to promote; by default the best one is chosen
    #[arg(long = "to", visible_alias = "server", value_name = "HOST:PORT")]
    successor: Option<Address>,
    /// Roll back if writes stay paused for this long, from 10ms to 60s; a plain number is milliseconds [default: 2s]
    #[arg(long, value_name = "DURATION", value_parser = duration::millis(10..=60_000))]
    timeout: Option<u64>,
    /// Schedule the switchover for this time: Unix seconds, or for example 2030-11-22T03:00:00Z
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with = "force")]
    at: Option<String>,
    /// Cancel the scheduled switchover
    #[arg(long, conflicts_with_all = ["at", "force", "successor", "timeout"])]
    cancel: bool,
    /// Show the scheduled switchover
    #[arg(long, conflicts_with_all = ["at", "force", "successor", "timeout", "cancel"])]
    scheduled: bool,
    /// Fail over even if acknowledged writes may be lost
    #[arg(long)]
    force: bool,
    /// Stop waiting after this long (the failover itself continues)
    #[arg(long, default_value_t = FOLLOW_SECONDS, value_name = "DURATION")]
    #[arg(value_parser = duration::seconds(0..=u64::MAX))]
    follow: u64,
    /// Also print the raw events while waiting
    #[arg(long, short)]
    verbose: bool,
}

/// The result as a line of text and as JSON.
type Output = (String, serde_json::Value);

pub(crate) fn run(options: &FailoverOptions) -> Result<(), Failure> {
    let mut session = FleetClient::open(&options.sentinel, None, Interrupt::default())?;
    if let Some(zone) = &options.to_zone {
        return zone::move_masters(&mut session, options, zone);
    }
    let (text, result) = execute(&mut session, options.name.as_deref(), &options.request)?;
    print_result(options.json, &result, text)
}

/// Runs a planned switchover and returns the line that describes its outcome. Without a `successor`, the leader chooses.
pub(crate) fn switch_over(
    target: &Target,
    name: &str,
    successor: Option<&Address>,
) -> Result<String, Failure> {
    let request = Request { successor: successor.cloned(), follow: FOLLOW_SECONDS, ..Request::default() };
    Ok(execute(&mut FleetClient::new(target.clone()), Some(name), &request)?.0)
}

fn execute(session: &mut FleetClient, name: Option<&str>, options: &Request) -> Result<Output, Failure> {
    let before = if options.scheduled { session.status_once()? } else { session.status()? };
    let selection = Selection::find(Some(&before), name, None)?;
    let [name] = selection.groups.as_slice() else {
        return Err(Failure::usage(format!(
            "{} is a cluster, and each shard fails over separately; name one of: {}",
            selection.name,
            list(selection.groups.iter().map(String::as_str))
        )));
    };
    let name = name.as_str();
    let group = find_group(&before, name)?;
    if options.scheduled {
        return Ok((
            format!("{}\n", scheduled(group)),
            json!({ "group": name, "scheduled_ms": group.scheduled_ms }),
        ));
    }
    if options.cancel {
        session.request_once(&["SENTINEL", "FAILOVER", name, "CANCEL"])?;
        return Ok((
            format!("{name}: cancelled {}\n", scheduled(group)),
            json!({ "group": name, "cancelled_ms": group.scheduled_ms }),
        ));
    }
    let old_master = group.master.address.clone();
    if options.successor.as_ref() == Some(&old_master) && is_settled(options, &before, group) {
        return Ok((
            format!("{name}: {old_master} is already the master\n"),
            json!({ "group": name, "master": old_master, "epoch": group.epoch, "incident": null }),
        ));
    }
    check_successor(options, group)?;
    let mut watcher = Watcher::new(&before, group, options.force);
    let mut cursor = EventCursor::from_now(&before);
    let mut args = vec!["SENTINEL".to_owned(), "FAILOVER".to_owned(), name.to_owned()];
    if let Some(successor) = &options.successor {
        args.extend(["TO".to_owned(), successor.to_string()]);
    }
    if let Some(timeout) = options.timeout {
        args.extend(["TIMEOUT".to_owned(), timeout.to_string()]);
    }
    if let Some(at) = &options.at {
        args.extend(["AT".to_owned(), at.clone()]);
    }
    if options.force {
        args.push("FORCE".to_owned());
    }
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    // A switchover that started and was rolled back is reported below, with its reason.
    if let Err(failure) = session.request_once(&args)
        && !matches!(session.last_refusal(), Some(Message::FailoverAborted { .. }))
        && !(session.is_outcome_unknown() && was_committed(session, &before, group, options))
    {
        return Err(failure);
    }
    if let Some(at) = &options.at {
        let cancel = session.command(&["failover", name, "--cancel"]);
        let text = format!("{name}: scheduled; cancel it with: {cancel}\n");
        return Ok((text, json!({ "group": name, "scheduled_ms": unix_ms(at) })));
    }
    let timeout = Duration::from_secs(options.follow);

    let started = Instant::now();
    let mut is_notified = false;
    loop {
        // Retry on errors: the failover is in the Raft log and does not depend on this sentinel.
        if let Ok(status) = session.status_once()
            && status.raft_applied >= before.raft_applied
        {
            if options.verbose {
                for event in cursor.take_new(&status).into_iter().filter(|event| event.group == name) {
                    print(events::line(event) + "\n")?;
                }
            }
            let group = find_group(&status, name)?;
            match watcher.observe(&status, group, started.elapsed()) {
                Progress::Done => return Ok(outcome(&status, group)),
                Progress::Aborted(text) => return Err(Failure::new(text)),
                Progress::AwaitsReplicas(text) if !is_notified => {
                    is_notified = true;
                    let _ =
                        writeln!(std::io::stderr(), "{name}: {text} (see {})", session.command(&["status"]));
                }
                Progress::AwaitsReplicas(_) | Progress::Running => {}
            }
        }
        if started.elapsed() > timeout {
            let watch = session.command(&["watch"]);
            return Err(Failure::new(format!("{}, follow it with: {watch}", watcher.unfinished(timeout))));
        }
        session.pause(started)?;
    }
}

/// Whether the status shows a request whose reply was lost, as when leadership moves. Repeating it instead could move
/// the master twice.
fn was_committed(session: &mut FleetClient, before: &Status, group: &GroupStatus, options: &Request) -> bool {
    let mut cursor = EventCursor::from_now(before);
    let cause = if options.force { "forced" } else { "manual" };
    let shows_request = |status: &Status| match &options.at {
        Some(at) => find_group(status, &group.name).is_ok_and(|now| {
            now.scheduled_ms != group.scheduled_ms && now.scheduled_ms.map(u64::cast_signed) == unix_ms(at)
        }),
        None => cursor.take_new(status).iter().any(|event| {
            event.group == group.name
                && event.kind == EventKind::TryFailover
                && event.detail("cause") == Some(cause)
        }),
    };
    session.status().is_ok() && session.poll(COMMIT_WAIT, shows_request).is_ok_and(|(_, is_shown)| is_shown)
}

fn outcome(status: &Status, group: &GroupStatus) -> Output {
    let (incident, line) = switchover::outcome(status, group);
    let result = json!({ "group": group.name, "master": group.master.address, "epoch": group.epoch, "incident": incident });
    (format!("{line}\n"), result)
}

fn unix_ms(time: &str) -> Option<i64> {
    match time.parse::<f64>() {
        Ok(seconds) => Some((seconds * 1000.0).round() as i64),
        Err(_) => chrono::DateTime::parse_from_rfc3339(time).ok().map(|time| time.timestamp_millis()),
    }
}

/// Accepts the same time formats as the sentinels.
fn parse_time(text: &str) -> Result<String, String> {
    let is_seconds = text.parse::<f64>().is_ok() && text.bytes().all(|b| b.is_ascii_digit() || b == b'.');
    if is_seconds || chrono::DateTime::parse_from_rfc3339(text).is_ok() {
        return Ok(text.to_owned());
    }
    Err("expected Unix seconds, or a time with Z or an offset, for example 2030-11-22T03:00:00Z".to_owned())
}

/// Whether a request for the present master is already met, so that a script can repeat its command.
fn is_settled(options: &Request, status: &Status, group: &GroupStatus) -> bool {
    let is_serving =
        group.master.reachable && group.master.role == ReportedRole::Master && group.failover.is_none();
    status.fresh && is_serving && !options.force && options.at.is_none()
}

fn check_successor(options: &Request, group: &GroupStatus) -> Result<(), Failure> {
    let (name, old_master) = (&group.name, &group.master.address);
    let Some(wanted) = &options.successor else { return Ok(()) };
    if wanted == old_master {
        let is_modified =
            group.missing_conditions.iter().any(|missing| missing.name == ProblemKind::UnmodifiedMaster);
        if options.force && is_modified {
            return Ok(());
        }
        let hint = if !options.force {
            ""
        } else if !group.master.reachable {
            ", but does not answer; start it, wait until it has loaded its data, and repeat the command"
        } else if group.master.bundled {
            ", and reports no edited data files"
        } else {
            ", and a stock server cannot report edited data files; load them in a separate server, run SAVE there, \
             and pass its dump.rdb to `vedette restore`"
        };
        return Err(Failure::usage(format!("{old_master} is already the master of {name}{hint}")));
    }
    if group.replicas.iter().any(|replica| replica.address == *wanted) {
        return Ok(());
    }
    let known: Vec<String> = group.replicas.iter().map(|replica| replica.address.to_string()).collect();
    Err(Failure::usage(format!("{wanted} is not a replica of {name}; choose one of: {}", known.join(", "))))
}

fn scheduled(group: &GroupStatus) -> String {
    match group.scheduled_ms {
        Some(at_ms) => format!("a switchover at {}", rfc3339(Wall(at_ms))),
        None => "no switchover is scheduled".to_owned(),
    }
}
