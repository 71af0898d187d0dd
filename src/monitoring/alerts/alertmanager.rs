//! Alertmanager's API v2: a list of alerts, identified by their labels. The alert of a problem expires unless
//! it is renewed (`delivery::renewal`), so a lost resolve message cannot leave it firing for long.

use super::AlertContext;
use super::Target;
use super::problems::{Problem, Problems};
use super::render::{self, facts, fit, plain};
use crate::base::model::event::{Event, EventKind};
use crate::base::model::event_pairs::ProblemTransition;
use crate::base::model::event_pairs::id::{ProblemId, Scope};
use crate::base::model::problems::Severity;
use crate::base::stdx::calendar::rfc3339;
use crate::base::stdx::time::Wall;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// How long a problem's alert fires without renewal. It outlasts elections and rolling restarts.
pub(super) const LIFETIME_MS: u64 = 8 * 60 * 1000;
/// How long the alert of a one-off event fires after it is sent.
const ONE_OFF_LIFETIME_MS: u64 = 15 * 60 * 1000;
/// A test ends by itself. An alert that is resolved within `group_wait`, 30 s by default, would notify nobody.
const TEST_LIFETIME_MS: u64 = 60 * 1000;
/// Alertmanager ignores an end time that is still in the future on its own clock, so end times are backdated.
/// Repeating the resolved alert covers a larger clock skew.
const BACKDATE_MS: u64 = 5000;
/// The heartbeat alert expires after this many intervals.
const HEARTBEATS_MISSED: u32 = 3;
const LABEL: usize = 256;
const ANNOTATION: usize = 4096;

#[derive(Clone, Copy)]
enum State {
    Firing {
        since_ms: u64,
        for_ms: u64,
    },
    /// If the start time is omitted, Alertmanager keeps the one it has, but only while the alert is firing.
    Ended {
        since_ms: Option<u64>,
        at_ms: u64,
    },
}

pub(super) fn body(context: &AlertContext<'_>) -> Result<Vec<u8>, String> {
    Ok(body_at(context, &BTreeSet::new(), &Problems::default(), Wall(context.event.at_ms)))
}

/// `further_ends` are resolved in the same request. An alert that another problem keeps open is not resolved.
pub(super) fn body_at(
    context: &AlertContext<'_>,
    further_ends: &BTreeSet<ProblemId>,
    problems: &Problems,
    now: Wall,
) -> Vec<u8> {
    let event = context.event;
    let ended = State::Ended { since_ms: None, at_ms: event.at_ms };
    let (kind, state) = match event.kind.turn() {
        ProblemTransition::Begins => {
            (event.kind, State::Firing { since_ms: event.at_ms, for_ms: LIFETIME_MS })
        }
        ProblemTransition::Ends(begun) => (begun, ended),
        ProblemTransition::Moment if event.kind == EventKind::WebhookTest => {
            (event.kind, State::Firing { since_ms: event.at_ms, for_ms: TEST_LIFETIME_MS })
        }
        ProblemTransition::Moment => {
            let heartbeat = context.target.filter.heartbeat().map(|every| every * HEARTBEATS_MISSED);
            let for_ms = heartbeat.map_or(ONE_OFF_LIFETIME_MS, |lifetime| lifetime.as_millis() as u64);
            (event.kind, State::Firing { since_ms: event.at_ms, for_ms })
        }
    };
    let mut body = Body::new(problems, context.target, context.cluster, now);
    body.add(&ProblemId::new(kind, event), state, event);
    let always: Vec<_> = event.kind.also_ends().iter().map(|kind| ProblemId::new(*kind, event)).collect();
    let ends = always.iter().chain(further_ends.iter().filter(|id| !always.contains(id)));
    for id in ends.filter(|id| !problems.keeps_open(id, &context.target.filter)) {
        body.add(id, ended, event);
    }
    body.into_bytes()
}

pub(super) fn resolve_body(
    context: &AlertContext<'_>,
    id: &ProblemId,
    problems: &Problems,
    now: Wall,
) -> Vec<u8> {
    let mut body = Body::new(problems, context.target, context.cluster, now);
    body.add(id, State::Ended { since_ms: None, at_ms: now.as_millis() }, context.event);
    body.into_bytes()
}

pub(super) fn renewal(
    due: &[(&ProblemId, &Problem)],
    problems: &Problems,
    target: &Target,
    cluster: &str,
    now: Wall,
) -> Vec<u8> {
    let mut body = Body::new(problems, target, cluster, now);
    for (id, problem) in due {
        let since_ms = problem.opened_by.at_ms;
        let state = match problem.ended_ms {
            None => State::Firing { since_ms, for_ms: LIFETIME_MS },
            Some(at_ms) => State::Ended { since_ms: Some(since_ms), at_ms },
        };
        body.add(id, state, &problem.opened_by);
    }
    body.into_bytes()
}

/// The alerts of one request.
struct Body<'a> {
    problems: &'a Problems,
    target: &'a Target,
    cluster: &'a str,
    now: Wall,
    alerts: Vec<Value>,
}

impl<'a> Body<'a> {
    fn new(problems: &'a Problems, target: &'a Target, cluster: &'a str, now: Wall) -> Self {
        Body { problems, target, cluster, now, alerts: Vec::new() }
    }

    /// The severity is a label, so a change of it makes another alert for Alertmanager. The alerts with the earlier
    /// severities are ended, so that only one fires.
    fn add(&mut self, id: &ProblemId, state: State, event: &Event) {
        let mut severities = self.problems.recent_severities(id, &self.target.filter, self.now);
        let current = match state {
            State::Firing { .. } => self.problems.open_severity(id, &self.target.filter),
            State::Ended { .. } => severities.last().copied(),
        };
        let current = current.unwrap_or_else(|| render::severity(id, event));
        severities.remove(&current);
        self.alerts.push(alert(id, current, state, event, self));
        for earlier in severities {
            let ended = State::Ended { since_ms: None, at_ms: self.now.as_millis() };
            self.alerts.push(alert(id, earlier, ended, event, self));
        }
    }

    fn into_bytes(self) -> Vec<u8> {
        Value::Array(self.alerts).to_string().into_bytes()
    }
}

fn alert(id: &ProblemId, severity: Severity, state: State, event: &Event, body: &Body<'_>) -> Value {
    let Body { target, cluster, now, .. } = *body;
    let mut annotations: Map<String, Value> = facts(event, cluster)
        .into_iter()
        // An event that was rebuilt from the ledger has no id.
        .filter(|(name, _)| name != "id" || event.id != 0)
        .map(|(name, value)| (annotation_name(&name), Value::String(fit(&value, ANNOTATION, plain))))
        .collect();
    annotations.insert("summary".to_owned(), fit(&render::title(event, target), ANNOTATION, plain).into());
    // Common notification templates show `summary` and `description`.
    annotations.extend(
        render::advice(event).map(|text| ("description".to_owned(), fit(&text, ANNOTATION, plain).into())),
    );
    // As a label, it would change the identity of the alerts that an earlier release has opened.
    annotations.extend(
        target.installation.as_ref().map(|name| ("installation".to_owned(), name.to_string().into())),
    );
    annotations.insert("payload".to_owned(), fit(&event.payload, ANNOTATION, plain).into());
    // Alertmanager rejects an alert that starts after its end.
    let (starts, ends) = match state {
        State::Firing { since_ms, for_ms } => {
            (Some(since_ms), now.as_millis().max(since_ms).saturating_add(for_ms))
        }
        State::Ended { since_ms, at_ms } => {
            let ends = at_ms.min(now.as_millis().saturating_sub(BACKDATE_MS));
            (since_ms.map(|since| since.min(ends)), ends)
        }
    };
    let mut alert = json!({ "labels": labels(id, severity, event, cluster), "annotations": annotations, "endsAt": rfc3339(Wall(ends)) });
    if let Some(starts) = starts {
        alert["startsAt"] = rfc3339(Wall(starts)).into();
    }
    alert
}

fn labels(id: &ProblemId, severity: Severity, event: &Event, cluster: &str) -> Map<String, Value> {
    let mut labels = Map::new();
    let mut label = |name: &str, value: &str| {
        // Alertmanager treats an empty label as absent.
        if !value.is_empty() {
            labels.insert(name.to_owned(), Value::String(fit(value, LABEL, plain)));
        }
    };
    label("alertname", &alert_name(id.kind));
    label("cluster", cluster);
    label("source", "vedette");
    label("severity", render::severity_name(severity));
    // Without these, Alertmanager would merge events of different clusters or moves. `cluster` is the fleet's ID.
    label("cluster_name", event.detail("cluster").unwrap_or_default());
    label("move", event.detail("move").unwrap_or_default());
    label("group", if matches!(id.scope, Scope::Sentinel(_)) { "" } else { &id.group });
    label("instance", &id.server().map(ToString::to_string).unwrap_or_default());
    match &id.scope {
        Scope::Sentinel(sentinel) => label("sentinel", sentinel),
        Scope::Command(_, command) => label("command", command),
        Scope::Webhook(name) => label("webhook", name),
        Scope::Listed { key, .. } => {
            label("problem", key);
            label("kind", key.split('/').next().unwrap_or_default());
        }
        Scope::Whole | Scope::Server(_) => {}
    }
    labels
}

/// `+lease-lost` is `VedetteLeaseLost`.
fn alert_name(kind: EventKind) -> String {
    let mut name = "Vedette".to_owned();
    for word in kind.name().trim_start_matches(['+', '-']).split('-') {
        let mut letters = word.chars();
        name.extend(letters.next().map(|c| c.to_ascii_uppercase()));
        name.push_str(letters.as_str());
    }
    name
}

/// Letters, digits and underscores only.
fn annotation_name(name: &str) -> String {
    let mut name: String = name.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect();
    if !name.starts_with(|c: char| c.is_ascii_alphabetic()) {
        name.insert(0, '_');
    }
    name
}
