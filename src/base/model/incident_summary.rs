//! Describes one failover or switchover in one line: its cause, result, duration and data loss. The command line and
//! the webhooks use the same line.

use super::Address;
use super::event::EventKind;
use super::incident::{FORCED_CAUSE, Incident, Outcome, SLOW_CAUSE, StepKind};
use super::loss::Loss;
use super::status::Status;
use crate::base::model::policy::Mode;

/// How a summary names a server.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Naming {
    HostAndPort,
    /// For a fleet whose servers all run on one host.
    Port,
}

impl Naming {
    pub(crate) fn of(self, address: &Address) -> String {
        match self {
            Naming::HostAndPort => address.to_string(),
            Naming::Port => address.port.to_string(),
        }
    }
}

/// What a summary needs besides the incident record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SummaryContext<'a> {
    pub naming: Naming,
    /// The group's mode is `safe`.
    pub is_safe: bool,
    /// The risk of loss at a kept master, which the records of old logs lack.
    pub reported_risk: Option<&'a str>,
}

/// `6380 died; 6379 took over after 0.4 s; data loss: none`. `None` while the outcome is open.
pub(crate) fn summarize(incident: &Incident, context: SummaryContext<'_>) -> Option<String> {
    let SummaryContext { naming, is_safe, reported_risk } = context;
    let loss = Loss::of_incident(incident, is_safe, reported_risk)?;
    let old = naming.of(&incident.old_master);
    let took = |preposition: &str| {
        incident.outage_ms.map_or(String::new(), |ms| format!(" {preposition} {}", duration(ms)))
    };
    Some(match incident.outcome {
        Outcome::Open => return None,
        Outcome::Aborted => {
            let reason = incident.reason.as_deref().unwrap_or("no reason was recorded");
            match master_failure(incident) {
                Some(failure) => format!("{old} {failure}, but the failover was aborted: {reason}"),
                None => format!("the switchover was aborted: {reason}; the master did not change"),
            }
        }
        Outcome::Kept => {
            let failure = master_failure(incident).map_or(String::new(), |failure| format!(" {failure} and"));
            format!("{old}{failure} was confirmed as master{}; data loss: {loss}", took("after"))
        }
        Outcome::Published | Outcome::Ended | Outcome::EndedLate => {
            let new = naming.of(incident.successor.as_ref()?);
            let result = match master_failure(incident) {
                Some(failure) => format!("{old} {failure}; {new} took over{}", took("after")),
                None if incident.cause == SLOW_CAUSE => {
                    format!("{old} was slow; switched over to {new}{}", took("in"))
                }
                None => format!("switched over from {old} to {new}{}", took("in")),
            };
            let late = match incident.outcome {
                Outcome::EndedLate => "; some replicas were not reconfigured in time",
                _ => "",
            };
            format!("{result}; data loss: {loss}{late}")
        }
    })
}

/// [`summarize`], with the context from a status snapshot.
pub(crate) fn outcome(incident: &Incident, status: &Status, naming: Naming) -> Option<String> {
    let is_safe = status.groups.iter().any(|group| group.name == incident.group && group.mode == Mode::Safe);
    summarize(incident, SummaryContext { naming, is_safe, reported_risk: reported_risk(incident, status) })
}

fn reported_risk<'a>(incident: &Incident, status: &'a Status) -> Option<&'a str> {
    // The event has the new epoch that the kept master was given.
    let later = status.incidents.iter().filter(|i| i.group == incident.group && i.epoch > incident.epoch);
    let epochs = incident.epoch..later.map(|i| i.epoch).min().unwrap_or(u64::MAX);
    let risk = status.events.iter().find(|event| {
        event.kind == EventKind::DataLossRisk
            && event.group == incident.group
            && epochs.contains(&event.epoch)
    });
    risk?.detail("reason")
}

/// The Unix time at which the new master was published, the old one was kept, or the attempt was aborted.
pub(crate) fn settled_at_ms(incident: &Incident) -> Option<u64> {
    let mut kinds = [StepKind::Published, StepKind::Kept, StepKind::Aborted].into_iter();
    kinds.find_map(|kind| incident.step(kind)).map(|step| step.at_ms)
}

/// Whether a healthy master gave up its role on request, without force.
pub(crate) fn is_planned_switchover(incident: &Incident) -> bool {
    master_failure(incident).is_none() && ![SLOW_CAUSE, FORCED_CAUSE].contains(&incident.cause.as_str())
}

/// Describes how the old master failed. Returns `None` if it was still serving when an operator requested the
/// switchover.
pub(super) fn master_failure(incident: &Incident) -> Option<&'static str> {
    let evidence = incident.evidence.as_ref();
    let was_lost = incident.was_lost() || evidence.is_some_and(|evidence| evidence.was_lost);
    if !was_lost || incident.cause == SLOW_CAUSE {
        return None;
    }
    Some(match incident.cause.as_str() {
        "crashed" => "died",
        "silent" if evidence.is_some_and(|evidence| evidence.complaint.is_some()) => "replied with errors",
        "silent" => "stopped responding",
        "restarted" => "restarted",
        "wrong-role" => "lost the master role",
        _ => "was not serving",
    })
}

/// `58 ms`, `0.4 s`.
fn duration(ms: u64) -> String {
    if ms < 100 { format!("{ms} ms") } else { format!("{:.1} s", ms as f64 / 1000.0) }
}
