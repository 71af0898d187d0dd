//! `vedette incidents` and `vedette incident`: the fleet's failover records, as a list or as one timeline.
//! Every sentinel returns the same records.

use crate::base::model::incident::{Incident, Outcome, SLOW_CAUSE, Step};
use crate::base::model::loss::Loss;
use crate::base::model::reply::{IncidentReply, IncidentsReply};
use crate::base::stdx::calendar;
use crate::base::stdx::time::Wall;
use crate::client::dataset::Selection;
use crate::client::output::render::{indent, table};
use crate::client::output::wrap;
use crate::client::sentinel::client::Client;
use crate::client::{Failure, SentinelOptions, print, print_json};

pub(in crate::cli) fn list(options: &SentinelOptions, name: Option<&str>, json: bool) -> Result<(), Failure> {
    let mut client = Client::connect(options)?;
    let status = client.status_if_permitted()?;
    let selection = name.map(|name| Selection::find(status.as_ref(), Some(name), None)).transpose()?;
    let groups = selection.as_ref().map(|selection| selection.groups.as_slice());
    let mut args = vec!["SENTINEL", "INCIDENTS"];
    if let Some([group]) = groups {
        args.push(group);
    }
    let IncidentsReply(mut incidents) = client.call_json(&args, "a record")?;
    incidents.retain(|incident| groups.is_none_or(|groups| groups.contains(&incident.group)));
    if json {
        return print_json(&incidents);
    }
    let Some(newest) = incidents.first() else { return print("No failover has been recorded.\n") };
    let mut table = table(&["id", "when (UTC)", "cause", "master", "outcome", "outage", "data loss"]);
    for incident in &incidents {
        table.add_row([
            incident.id.clone(),
            format_utc(incident.from_ms()),
            cause(incident),
            incident.headline(),
            outcome(incident.outcome).to_owned(),
            incident.outage_ms.map_or_else(|| "-".to_owned(), |ms| format!("{ms} ms")),
            Loss::of_record(incident).map_or_else(|| "-".to_owned(), |loss| loss.brief()),
        ]);
    }
    let command = options.command(&["incident", &newest.id]);
    print(format!("{}For the timeline of the newest, run: {command}\n", wrap::to_terminal(indent(&table))))
}

pub(in crate::cli) fn show(options: &SentinelOptions, id: &str, json: bool) -> Result<(), Failure> {
    let IncidentReply(incident) =
        Client::connect(options)?.call_json(&["SENTINEL", "INCIDENT", id], "a record")?;
    if json { print_json(&incident) } else { print(wrap::to_terminal(timeline(&incident))) }
}

fn format_utc(ms: u64) -> String {
    calendar::rfc3339(Wall(ms)).replace('T', " ").chars().take(19).collect()
}

fn cause(incident: &Incident) -> String {
    match incident.earlier_attempts {
        0 => incident.cause.clone(),
        earlier => format!("{} (attempt {})", incident.cause, u64::from(earlier) + 1),
    }
}

fn outcome(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Open => "in progress",
        Outcome::Published => "clients notified, replicas pending",
        Outcome::Ended => "done",
        Outcome::EndedLate => "done, replicas missing",
        Outcome::Aborted => "aborted",
        Outcome::Kept => "master kept",
    }
}

fn timeline(incident: &Incident) -> String {
    let mut text = format!(
        "{}  {}  {}\n  {}\n",
        incident.id,
        cause(incident),
        outcome(incident.outcome),
        incident.headline()
    );
    let from = incident.from_ms();
    text.push_str(&format!("  {} UTC\n\n", calendar::rfc3339(Wall(from)).replace('T', " ").replace('Z', "")));
    for step in &incident.steps {
        text.push_str(&line(step, from));
    }
    if incident.steps_dropped > 0 {
        text.push_str(&format!("  and {} more steps that were not recorded\n", incident.steps_dropped));
    }
    text.push('\n');
    let mut fact = |name: &str, value: String| text.push_str(&format!("  {name:<12} {value}\n"));
    if let Some(ms) = incident.outage_ms {
        let of = if incident.was_lost() { "from the last valid reply" } else { "from the start" };
        let until = if incident.outcome == Outcome::Kept {
            "the master was confirmed"
        } else {
            "clients were notified"
        };
        fact("outage", format!("{ms} ms {of} until {until}"));
    }
    if let Some(ms) = incident.repair_ms {
        fact("repair", format!("{ms} ms from the start until the last replica was reconfigured"));
    }
    if let Some(loss) = Loss::of_record(incident) {
        fact("data loss", loss.to_string());
    }
    if let Some(reason) = &incident.reason {
        fact("reason", reason.clone());
    }
    let leaders: Vec<String> = incident.leaders.iter().map(|id| format!("sentinel {id}")).collect();
    fact("decided by", leaders.join(", then "));
    if let Some(evidence) = &incident.evidence {
        let votes: Vec<String> = evidence.votes.iter().map(u64::to_string).collect();
        if !votes.is_empty() && incident.cause != SLOW_CAUSE {
            fact("down votes", format!("sentinels {} ({} needed)", votes.join(", "), evidence.needed));
        }
        if let Some(last_error) = &evidence.complaint {
            fact("last reply", last_error.clone());
        }
        for witness in &evidence.witnesses {
            let link = match (witness.reachable, witness.link_up) {
                (false, _) => "was unreachable".to_owned(),
                (true, Some(true)) => "was still replicating from the master".to_owned(),
                (true, Some(false)) => "had lost its link to the master".to_owned(),
                (true, None) => "had not answered yet".to_owned(),
            };
            let last_contact =
                witness.heard_ms_ago.map_or(String::new(), |ms| format!(", last contact {ms} ms earlier"));
            fact("replica", format!("{} {link}{last_contact}", witness.address));
        }
    }
    for copy in &incident.copies {
        let chosen = if incident.successor.as_ref() == Some(&copy.address) { ", chosen" } else { "" };
        let counts = if copy.counts { "" } else { ", not a synced copy" };
        fact("frozen", format!("{} offset {}{counts}{chosen}", copy.address, copy.offset));
    }
    text
}

/// `  +1043 ms  quorum      127.0.0.1:6379  quorum 2/2`
fn line(step: &Step, from: u64) -> String {
    let instance = step.instance.as_ref().map(ToString::to_string).unwrap_or_default();
    let line = format!(
        "  {:>8} ms  {:<11} {:<21} {}",
        format!("+{}", step.at_ms.saturating_sub(from)),
        step.step.name(),
        instance,
        step.text
    );
    format!("{}\n", line.trim_end())
}
