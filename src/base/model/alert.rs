//! The alert of a listed problem, its events, and what a sentinel tells its webhook delivery.

use super::Address;
use super::event::{Event, EventKind};
use super::event_pairs::id::OpenProblems;
use super::named::Name;
use super::problems::{Problem, ProblemKind, Severity, without_write_availability};
use crate::base::stdx::time::{Instant, Now};
use serde::{Deserialize, Serialize};

/// The key and kind of the one problem that cannot be committed.
pub(crate) const NO_MAJORITY: &str = "no-majority";
/// Details of the event that ends a failover: its summary, and `drill` or `planned` if it was intended.
pub(crate) const OUTCOME: &str = "outcome";
pub(crate) const OCCASION: &str = "occasion";
/// A detail of `-problem` for webhooks: the state after the problem.
pub(crate) const RESOLUTION: &str = "resolution";
// Alerts are part of the Raft snapshot, which has a size limit.
const EVIDENCE_BYTES: usize = 400;
const REMEDY_BYTES: usize = 800;
const SERVERS_KEPT: usize = 4;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Alert {
    pub(crate) key: String,
    pub(crate) kind: String,
    pub(crate) severity: Severity,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) group: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) cluster: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) servers: Vec<Address>,
    pub(crate) evidence: String,
    pub(crate) remedy: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) shares: Option<SharedKey>,
}

/// An event such as `+odown` that reports the same outage. The alert uses its dedup key, so it pages once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SharedKey {
    pub event: EventKind,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server: Option<Address>,
    /// A sentinel's id, a refused command or a webhook's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
}

impl Alert {
    pub(crate) fn new(problem: &Problem, shares: Option<SharedKey>) -> Alert {
        Alert {
            key: problem.key.clone(),
            kind: problem.kind.to_string(),
            severity: problem.severity,
            group: problem.group.clone().unwrap_or_default(),
            cluster: problem.cluster.clone().unwrap_or_default(),
            servers: problem.servers.iter().take(SERVERS_KEPT).cloned().collect(),
            evidence: shorten(&problem.evidence, EVIDENCE_BYTES),
            remedy: shorten(&problem.remedy, REMEDY_BYTES),
            shares,
        }
    }

    /// For an alert that concerns no group, and has the usual remedy of its kind.
    pub(crate) fn fleet_problem(&self) -> Problem {
        let subject = self.key.split_once('/').map_or("", |(_, subject)| subject);
        let steps = ProblemKind::named(&self.kind).map(|kind| kind.steps(subject));
        let problem = Problem {
            key: self.key.clone(),
            kind: self.kind.as_str().into(),
            severity: self.severity,
            evidence: without_write_availability(&self.evidence).to_owned(),
            ..Problem::default()
        };
        problem.with_steps(steps.unwrap_or_default())
    }

    /// An alert about the whole fleet, without texts.
    pub(crate) fn critical(kind: &str) -> Alert {
        Alert {
            key: kind.to_owned(),
            kind: kind.to_owned(),
            severity: Severity::Critical,
            ..Alert::default()
        }
    }

    /// Whether `problem` now needs another response. Evidence is ignored, because its figures change constantly.
    pub(crate) fn is_outdated_by(&self, problem: &Problem) -> bool {
        let is_new = |command: &String| !self.remedy.contains(command.as_str());
        self.severity != problem.severity
            || self.servers.iter().ne(problem.servers.iter().take(SERVERS_KEPT))
            || (problem.remedy.len() <= REMEDY_BYTES && problem.commands.iter().any(is_new))
    }

    /// The event that `sender` sends without committing it.
    pub(crate) fn local(&self, kind: EventKind, now: Now, sender: &str, pagers_only: bool) -> LocalAlert {
        let mut event = self.event(kind, 0, now.wall.as_millis());
        event.details.push(("sender".to_owned(), sender.to_owned()));
        LocalAlert { event, pagers_only }
    }

    /// `kind` is `+problem` or `-problem`. An event that is not committed has the id 0.
    pub(crate) fn event(&self, kind: EventKind, id: u64, at_ms: u64) -> Event {
        let (evidence, remedy) = match kind {
            EventKind::Problem => (self.evidence.as_str(), self.remedy.as_str()),
            _ => ("", ""),
        };
        let shares = self.shares.as_ref();
        let details = [
            ("evidence", evidence),
            ("remedy", remedy),
            ("problem", &self.key),
            ("kind", &self.kind),
            ("severity", self.severity.name()),
            ("cluster_name", &self.cluster),
            ("alert", shares.map_or("", |shared| shared.event.name())),
            ("alert_subject", shares.and_then(|shared| shared.subject.as_deref()).unwrap_or_default()),
        ];
        let details = details.into_iter().filter(|(_, value)| !value.is_empty());
        Event {
            id,
            at_ms,
            kind,
            group: self.group.clone(),
            epoch: 0,
            instance: shares.and_then(|shared| shared.server.as_ref()).or(self.servers.first()).cloned(),
            payload: format!("{} {} {evidence} {remedy}", self.severity.name(), self.key)
                .trim_end()
                .to_owned(),
            details: details.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        }
    }
}

impl Event {
    /// The sentence for a `-problem` of which nothing more is known.
    pub(crate) fn problem_has_ended(&self) -> String {
        let key = self.detail("problem").unwrap_or_default();
        if key == NO_MAJORITY {
            return "The sentinels have a majority again.".to_owned();
        }
        let (kind, subject) = key.split_once('/').unwrap_or((key, ""));
        let subject = match &self.instance {
            Some(server) => format!(" of {server}"),
            None if subject.is_empty() || subject == self.group => String::new(),
            None => format!(" ({subject})"),
        };
        format!("The problem {kind}{subject} has ended.")
    }
}

fn shorten(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text.to_owned();
    }
    let end = (0..=bytes_max).rev().find(|end| text.is_char_boundary(*end)).unwrap_or(0);
    // A command without its last arguments could do something else, so the cut is after a sentence.
    let end = text[..end].rfind(". ").map_or(end, |dot| dot + 1);
    format!("{} (`vedette status` has the rest.)", &text[..end])
}

/// An event that one sentinel sends without committing it.
#[derive(Clone, Debug)]
pub(crate) struct LocalAlert {
    pub event: Event,
    /// It repeats the start of an alert, which only receivers with dedup keys can ignore.
    pub pagers_only: bool,
}

/// The state of a sentinel that its webhook delivery needs besides events.
#[derive(Clone, Debug)]
pub struct AlertUpdate {
    pub(crate) cluster: String,
    pub(crate) majority_lost: Option<Instant>,
    pub(crate) open: Option<OpenProblems>,
    pub(crate) local: Option<LocalAlert>,
}
