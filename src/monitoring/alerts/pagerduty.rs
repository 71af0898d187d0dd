//! PagerDuty Events API v2. A problem is triggered and resolved under one dedup key (at most 255 characters),
//! so repeats form one incident. A master switch resolves the old master's open alert. Limits: 1024
//! characters per summary, 512 KB per event.

use super::AlertContext;
use super::render::{self, facts, fit, fit_sentences, plain};
use crate::base::model::event::{Event, EventKind};
use crate::base::model::event_pairs::ProblemTransition;
use crate::base::model::event_pairs::id::{ProblemId, Scope};
use crate::base::stdx::calendar::rfc3339;
use crate::base::stdx::time::Wall;
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};

const SUMMARY: usize = 1024;
const KEY: usize = 255;
const DETAIL: usize = 1024;
const TRIGGER: &str = "trigger";
const RESOLVE: &str = "resolve";

pub(super) fn body(context: &AlertContext<'_>) -> Result<Vec<u8>, String> {
    let event = context.event;
    let (action, key) =
        match opened(event).map(|id| (TRIGGER, id)).or_else(|| Some((RESOLVE, resolved(event)?))) {
            Some((action, id)) => (action, dedup_key(context, &id)),
            None => (TRIGGER, context.id()),
        };
    let mut body = envelope(context, action, &key)?;
    if action == TRIGGER {
        let details: Map<String, Value> = facts(event, context.cluster)
            .into_iter()
            .map(|(name, value)| (name, Value::String(fit(&value, DETAIL, plain))))
            .collect();
        let source = event.instance.as_ref().map_or_else(|| context.cluster.to_owned(), ToString::to_string);
        // A call or a text message has only the summary.
        let summary = [Some(render::title(event, context.target)), render::advice(event)];
        let summary = Vec::from_iter(summary.into_iter().flatten()).join(" ");
        body["client"] = "Vedette".into();
        body["payload"] = json!({
            "summary": fit_sentences(&summary, SUMMARY),
            "source": fit(&source, KEY, plain),
            "severity": render::vendor_severity(event),
            "timestamp": rfc3339(Wall(event.at_ms)),
            "component": "redis",
            "group": event.group,
            "class": event.detail("kind").filter(|_| event.kind.is_listed()).unwrap_or(event.kind.name()),
            "custom_details": details,
        });
        if let Some(name) = &context.target.installation {
            body["payload"]["custom_details"]["installation"] = name.to_string().into();
        }
    }
    Ok(body.to_string().into_bytes())
}

/// The API takes one key per request, so each additional resolved problem needs its own request.
pub(super) fn resolve_body(context: &AlertContext<'_>, id: &ProblemId) -> Result<Vec<u8>, String> {
    Ok(envelope(context, RESOLVE, &dedup_key(context, id))?.to_string().into_bytes())
}

/// Resolves the incident that a `+webhook-test` triggers.
pub(super) fn resolve_test_body(context: &AlertContext<'_>) -> Result<Vec<u8>, String> {
    Ok(envelope(context, RESOLVE, &context.id())?.to_string().into_bytes())
}

/// The problem that the event's own request resolves.
pub(super) fn resolved(event: &Event) -> Option<ProblemId> {
    let kind = match event.kind.turn() {
        ProblemTransition::Ends(begun) => begun,
        ProblemTransition::Begins | ProblemTransition::Moment => *event.kind.also_ends().first()?,
    };
    Some(ProblemId::new(kind, event))
}

/// The problem that the event's request triggers.
pub(super) fn opened(event: &Event) -> Option<ProblemId> {
    let kind = match event.kind {
        // A failover that cannot be done keeps the dead master's alert open.
        EventKind::AbortNoGoodReplica | EventKind::AbortReplicaTimeout => EventKind::ODown,
        kind if kind.turn() == ProblemTransition::Begins => kind,
        _ => return None,
    };
    Some(ProblemId::new(kind, event))
}

fn envelope(context: &AlertContext<'_>, action: &str, dedup_key: &str) -> Result<Value, String> {
    let key = context.target.key.as_ref().ok_or("it has no key-file")?;
    Ok(json!({ "routing_key": key.reveal(), "event_action": action, "dedup_key": dedup_key }))
}

fn dedup_key(context: &AlertContext<'_>, id: &ProblemId) -> String {
    let group = &id.group;
    let subject = match &id.scope {
        Scope::Whole => group.clone(),
        Scope::Sentinel(sentinel) => format!("sentinel/{sentinel}"),
        Scope::Server(server) => format!("{group}/{server}"),
        Scope::Command(server, command) => format!("{group}/{server}/{}", command.replace(' ', "-")),
        Scope::Listed { key, .. } => key.clone(),
        Scope::Webhook(name) => format!("webhook/{name}"),
    };
    let name = id.kind.name().trim_start_matches(['+', '-']);
    let key = format!("vedette/{}/{subject}/{name}", context.plain_cluster());
    // Truncation could make two of these keys equal, so they get a hash suffix.
    let is_hashed = match id.kind {
        EventKind::ForeignData | EventKind::CommandRefused | EventKind::WebhookDisabled => {
            id.scope != Scope::Whole
        }
        kind => kind == EventKind::Problem,
    };
    if key.len() <= KEY || !is_hashed {
        return fit(&key, KEY, plain);
    }
    let hash = Sha256::digest(&key).iter().take(8).fold(0_u64, |hash, byte| hash << 8 | u64::from(*byte));
    format!("{}{hash:016x}", fit(&key, KEY - 16, plain))
}
