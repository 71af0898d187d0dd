//! Renders events as text and truncates text to vendor limits. Lengths are counted in UTF-16 units, which is
//! the strictest measure that any vendor uses.

use super::AlertContext;
use super::Target;
use crate::base::model::alert::{OCCASION, OUTCOME, RESOLUTION};
use crate::base::model::event::{Event, EventKind};
use crate::base::model::event_pairs::ProblemTransition;
use crate::base::model::event_pairs::id::ProblemId;
use crate::base::model::problems::Severity;
use crate::base::stdx::calendar::rfc3339;
use crate::base::stdx::time::Wall;
use serde_json::{Map, Value, json};

/// Details shown by a chat message; the generic body has all.
const DETAILS_SHOWN: usize = 12;
/// A long list of slot ranges must not push the reason out of a headline.
const HEADLINE_SLOTS_MAX: usize = 24;
/// Nor must a long name of the installation.
const INSTALLATION_MAX: usize = 64;

/// Selects a message's colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tone {
    Bad,
    Good,
    Plain,
}

pub(super) fn tone(event: &Event) -> Tone {
    match event.kind.turn() {
        ProblemTransition::Begins => Tone::Bad,
        ProblemTransition::Ends(_) => Tone::Good,
        ProblemTransition::Moment if !event.kind.also_ends().is_empty() => Tone::Good,
        ProblemTransition::Moment if is_bad(event.kind) => Tone::Bad,
        ProblemTransition::Moment => Tone::Plain,
    }
}

/// Whether this kind of event opens a problem or is an alarm.
fn is_bad(kind: EventKind) -> bool {
    kind.turn() == ProblemTransition::Begins
        || (kind.turn() == ProblemTransition::Moment && kind.also_ends().is_empty() && kind.alarms())
}

/// The headline, after the name of the installation.
pub(super) fn title(event: &Event, target: &Target) -> String {
    let installation =
        target.installation.as_ref().map(|name| fit(&name.to_string(), INSTALLATION_MAX, plain));
    installation.map_or_else(|| headline(event), |name| format!("[{name}] {}", headline(event)))
}

/// What to do about the problem that the event opens.
pub(super) fn advice(event: &Event) -> Option<String> {
    event.detail("remedy").filter(|_| event.kind.is_listed()).map(|remedy| format!("What to do: {remedy}"))
}

/// The text of a chat message, below a title that is cut to `title_max`. An event other than a problem has its payload.
pub(super) fn chat_text(context: &AlertContext<'_>, title_max: usize) -> Option<String> {
    let event = context.event;
    if !event.kind.is_listed() {
        return Some(format!("{} {}", event.kind.name(), event.payload));
    }
    let is_cut = title(event, context.target).encode_utf16().count() > title_max;
    let parts = Vec::from_iter(is_cut.then(|| headline(event)).into_iter().chain(advice(event)));
    (!parts.is_empty()).then(|| parts.join(" "))
}

/// The fields of a chat message. Those of a problem leave out what its title and text say, and what only programs use.
pub(super) fn chat_facts(context: &AlertContext<'_>) -> Vec<(String, String)> {
    let mut facts = facts(context.event, context.cluster);
    if context.event.kind.is_listed() {
        facts.retain(|(name, _)| matches!(name.as_str(), "at" | "id" | "problem" | "severity"));
    }
    facts
}

/// One line with the group, the event summary and the instance.
pub(super) fn headline(event: &Event) -> String {
    if event.kind.is_listed() && event.detail("problem").is_some() {
        let subject =
            Some(event.group.as_str()).filter(|group| !group.is_empty()).or(event.detail("cluster_name"));
        let subject = subject.map_or_else(String::new, |name| format!("{name}: "));
        return match (event.kind, event.detail(RESOLUTION)) {
            (EventKind::Problem, _) => format!("{subject}{}", event.detail("evidence").unwrap_or_default()),
            (_, Some(state)) => format!("resolved: {subject}{state}"),
            (_, None) => format!("resolved: {subject}{}", event.problem_has_ended()),
        };
    }
    if matches!(event.kind, EventKind::Pause | EventKind::PauseEnd) {
        return maintenance(event);
    }
    if let Some(outcome) = event.detail(OUTCOME) {
        let occasion = event.detail(OCCASION).map_or_else(String::new, |occasion| format!(" ({occasion})"));
        return format!("{}{occasion}: {outcome}", event.group);
    }
    if let Some(id) = event.affected_sentinel() {
        let place = event.instance.as_ref().map_or_else(String::new, |at| format!(" ({at})"));
        let what = if event.kind == EventKind::SDown { "is down" } else { "answers again" };
        return format!("sentinel {id}{place} {what}");
    }
    let mut text = String::new();
    if let Some(cluster) = event.detail("cluster") {
        text.push_str(&format!("cluster {cluster}: "));
    } else if !event.group.is_empty() {
        text.push_str(&event.group);
        text.push_str(": ");
    }
    let specific = event.durability_summary();
    let summary = specific.as_deref().unwrap_or(event.kind.row().summary);
    let reason = event.detail("reason").or_else(|| event.detail("summary"));
    let reason = reason.or_else(|| Some(event.payload.split_once(" #")?.1));
    // Phone notifications show only this line, so it includes the reason.
    let with_reason = event.kind.short_summary().filter(|_| specific.is_none()).zip(reason);
    text.push_str(with_reason.map_or(summary, |(what, _)| what));
    match (event.kind, event.detail("from"), event.detail("to")) {
        (EventKind::SwitchMaster, Some(from), Some(to)) => text.push_str(&format!(" ({from} -> {to})")),
        (
            EventKind::WebhookDropped
            | EventKind::WebhookDisabled
            | EventKind::WebhookEnabled
            | EventKind::WebhookTest,
            ..,
        ) => {
            let name = event.payload.split(' ').next().unwrap_or_default();
            text.push_str(&format!(" ({name})"));
        }
        _ => {
            let subject = cluster_subject(event).or_else(|| event.instance.as_ref().map(ToString::to_string));
            if let Some(subject) = subject {
                text.push_str(&format!(" ({subject})"));
            }
        }
    }
    if let Some((_, reason)) = with_reason {
        text.push_str(&format!(": {reason}"));
    }
    text
}

fn maintenance(event: &Event) -> String {
    // The event of a group's maintenance has the master as its instance.
    let instance = event.instance.as_ref().filter(|_| !event.is_about_master());
    let subject = instance.map_or_else(|| event.group.clone(), |at| format!("{}: {at}", event.group));
    if event.kind == EventKind::PauseEnd {
        return format!("{subject} is no longer in maintenance");
    }
    let until_ms = event.detail("until_ms").and_then(|ms| ms.parse::<u64>().ok());
    let length = match until_ms.map(|until_ms| until_ms.saturating_sub(event.at_ms) / 1000) {
        None => "until it is resumed".to_owned(),
        Some(seconds) if seconds.is_multiple_of(60) => format!("for {} min", seconds / 60),
        Some(seconds) => format!("for {seconds} s"),
    };
    let effect = if instance.is_none() { ", without automatic failovers" } else { "" };
    let reason = event.detail("reason").map_or_else(String::new, |reason| format!(": {reason}"));
    let owner = event.detail("owner").map_or_else(String::new, |owner| format!(" ({owner})"));
    format!("{subject} is in maintenance {length}{effect}{reason}{owner}")
}

/// The move or the shard that a cluster event concerns.
fn cluster_subject(event: &Event) -> Option<String> {
    event.detail("cluster")?;
    match (event.detail("slots"), event.detail("source"), event.detail("target")) {
        (Some(slots), Some(source), Some(target)) => {
            Some(format!("{}, {source} -> {target}", fit(slots, HEADLINE_SLOTS_MAX, plain)))
        }
        _ => (!event.group.is_empty()).then(|| event.group.clone()),
    }
}

/// The event's fields as name and value pairs.
pub(super) fn facts(event: &Event, cluster: &str) -> Vec<(String, String)> {
    let mut facts = vec![("event".to_owned(), event.kind.name().to_owned())];
    if !event.group.is_empty() {
        facts.push(("group".to_owned(), event.group.clone()));
        facts.push(("epoch".to_owned(), event.epoch.to_string()));
    }
    if let Some(instance) = &event.instance {
        facts.push(("instance".to_owned(), instance.to_string()));
    }
    facts.push(("at".to_owned(), rfc3339(Wall(event.at_ms))));
    facts.push(("id".to_owned(), format!("{} of {cluster}", event.id)));
    facts.extend(event.details.iter().filter(|(_, value)| !value.is_empty()).take(DETAILS_SHOWN).cloned());
    facts
}

/// The event as JSON, for the generic body, CloudEvents data and templates.
pub(super) fn object(context: &AlertContext<'_>) -> Value {
    let AlertContext { event, cluster, target } = *context;
    let row = event.kind.row();
    let details: Map<String, Value> =
        event.details.iter().map(|(key, value)| (key.clone(), Value::String(value.clone()))).collect();
    let summary = match (event.kind, event.detail("problem")) {
        // Programs may match this released text.
        (EventKind::ProblemEnd, Some(key)) => format!("resolved: {key}"),
        (EventKind::Problem, _) => headline(event),
        _ => row.summary.to_owned(),
    };
    let mut object = json!({
        "id": event.id,
        "type": row.name,
        "at": rfc3339(Wall(event.at_ms)),
        "cluster": cluster,
        "group": event.group,
        "epoch": event.epoch,
        "instance": event.instance,
        "payload": event.payload,
        "severity": row.severity,
        "summary": summary,
        "details": details,
    });
    if let Some(name) = &target.installation {
        object["installation"] = name.to_string().into();
    }
    object
}

/// The severity of an alert at every receiver. A listed problem has its own. `event` opened the alert.
pub(super) fn severity(id: &ProblemId, event: &Event) -> Severity {
    id.listed_severity().unwrap_or_else(|| match id.kind {
        kind if !is_bad(kind) => Severity::Notice,
        // Clients are still served.
        EventKind::SDown | EventKind::WebhookDisabled | EventKind::DurabilityRefused => Severity::Warning,
        kind if kind.is_one_off_alarm() && !kind.is_critical_alarm() => Severity::Warning,
        EventKind::Degraded if event.detail("writes") == Some("unprotected") => Severity::Warning,
        _ if id.is_optional_command() => Severity::Warning,
        _ => Severity::Critical,
    })
}

/// The name that PagerDuty and Alertmanager use.
pub(super) fn severity_name(severity: Severity) -> &'static str {
    if severity == Severity::Notice { "info" } else { severity.name() }
}

pub(super) fn vendor_severity(event: &Event) -> &'static str {
    severity_name(severity(&ProblemId::new(event.kind, event), event))
}

/// Escapes `text` and truncates it to `most` UTF-16 units.
pub(super) fn fit(text: &str, most: usize, escape: impl Fn(char, &mut String)) -> String {
    let width = |text: &str| text.encode_utf16().count();
    let (mut out, mut used) = (String::new(), 0);
    // Last position at which the ellipsis still fits.
    let mut cut = 0;
    let mut piece = String::new();
    for c in text.chars() {
        piece.clear();
        // Line feeds are kept. Other control characters could be rejected by the receiver or mislead the
        // reader.
        escape(if c.is_control() && c != '\n' { '\u{fffd}' } else { c }, &mut piece);
        used += width(&piece);
        if used > most {
            out.truncate(cut);
            out.push('…');
            return out;
        }
        out.push_str(&piece);
        if used < most {
            cut = out.len();
        }
    }
    out
}

/// Like [`fit`], but cuts after a sentence, so that no command lacks its last arguments.
pub(super) fn fit_sentences(text: &str, most: usize) -> String {
    let fitted = fit(text, most, plain);
    let end = fitted.strip_suffix('…').and_then(|cut| cut.rfind(". "));
    end.map_or_else(|| fitted.clone(), |dot| format!("{}. …", &fitted[..dot]))
}

pub(super) fn plain(c: char, out: &mut String) {
    out.push(c);
}

/// Escapes the three special characters of Slack and Telegram markup.
pub(super) fn escape_markup(c: char, out: &mut String) {
    match c {
        '&' => out.push_str("&amp;"),
        '<' => out.push_str("&lt;"),
        '>' => out.push_str("&gt;"),
        c => out.push(c),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durability_headlines_state_the_effect() {
        let describe = |kind, details: &[(&str, &str)]| {
            let event = Event {
                id: 1,
                at_ms: 0,
                kind,
                group: "m".into(),
                epoch: 1,
                instance: "h:1".parse().ok(),
                payload: String::new(),
                details: details.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect(),
            };
            format!("{}: {}", vendor_severity(&event), headline(&event))
        };
        assert_eq!(
            describe(EventKind::Durability, &[("durability", "sync"), ("previous", "async")]),
            "info: m: durability changed from async to sync (h:1)"
        );
        assert_eq!(
            describe(EventKind::Degraded, &[("writes", "refused")]),
            "critical: m: writes are refused, because too few replicas are in sync (h:1)"
        );
        assert_eq!(
            describe(EventKind::Degraded, &[("writes", "unprotected")]),
            "warning: m: writes are acknowledged without the sync quorum, because too few replicas are in sync (h:1)"
        );
        assert_eq!(
            describe(EventKind::DegradedEnd, &[("degraded_ms", "12340")]),
            "info: m: no longer degraded after 12.3 s (h:1)"
        );
        let refused = describe(EventKind::DurabilityRefused, &[("reason", "h:2 is a stock server")]);
        assert!(
            refused.starts_with("warning: m: ") && refused.ends_with(": h:2 is a stock server"),
            "{refused}"
        );
    }

    #[test]
    fn truncation_is_marked_and_respects_escapes_and_limit() {
        assert_eq!(fit("short", 5, plain), "short");
        assert_eq!(fit("longer", 5, plain), "long…");
        assert_eq!(fit("a<b", 5, escape_markup), "a…");
        assert_eq!(fit("a<b", 6, escape_markup), "a&lt;b");
        assert_eq!(fit("a\u{7}\nb", 9, plain), "a\u{fffd}\nb");
        for most in 1..12 {
            let cut = fit("ä𝄞<&é>text", most, escape_markup);
            assert!(cut.encode_utf16().count() <= most, "{cut} in {most}");
        }
    }
}
