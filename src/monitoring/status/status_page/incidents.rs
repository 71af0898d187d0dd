//! Past failovers, each with a bar of its phases drawn to scale, its steps, evidence and data loss.

use super::{fold, plural, span};
use crate::base::model::incident::{Incident, Outcome, StepKind, Witness};
use crate::base::model::loss::Loss;
use crate::base::model::status::Status;
use crate::base::stdx::calendar;
use crate::base::stdx::time::Wall;
use crate::monitoring::status::usage::with_sizes;
use crate::monitoring::status::view::{Element, el};

const SHOWN: usize = 6;
const BAR: u64 = 1000;
/// Minimum width, so that a zero-length phase stays visible.
const PHASE_WIDTH_MIN: u64 = 8;

pub(super) fn card(status: &Status) -> Option<Element> {
    if status.incidents.is_empty() {
        return None;
    }
    let total = status.incidents.len();
    let list = status.incidents.iter().take(SHOWN).map(|incident| entry(incident));
    let mut card = el("section", "card incidents")
        .attr("aria-labelledby", "incidents")
        .child(el("h3", "").attr("id", "incidents").text("Failovers"))
        .child(fold::list("failovers", "older failover", list.collect(), 1));
    if total > SHOWN {
        let more = el("p", "dim more")
            .text(format!("Showing the newest {SHOWN} of {total}. See all "))
            .child(el("a", "").attr("href", "/api/incidents").text("as JSON"))
            .text(", or run: vedette incidents");
        card = card.child(more);
    }
    Some(card)
}

fn entry(incident: &Incident) -> Element {
    let (tone, label) = match incident.outcome {
        Outcome::Open => ("busy", "in progress"),
        Outcome::Published => ("busy", "reconfiguring replicas"),
        Outcome::Ended if incident.receipt.risk.is_some() => ("warn", "done, data at risk"),
        Outcome::Ended => ("ok", "done"),
        Outcome::EndedLate => ("warn", "done, replicas missing"),
        Outcome::Aborted => ("bad", "aborted"),
        Outcome::Kept if incident.receipt.risk.is_some() => ("warn", "master kept, data at risk"),
        Outcome::Kept => ("ok", "master kept"),
    };
    let from = incident.from_ms();
    let when: String = calendar::rfc3339(Wall(from)).replace('T', " ").chars().take(19).collect();
    let mut cause = incident.cause.clone();
    if incident.earlier_attempts > 0 {
        cause.push_str(&format!(", attempt {}", u64::from(incident.earlier_attempts) + 1));
    }
    let head = el("div", "line")
        .child(el("strong", "").text(incident.id.clone()))
        .child(el("span", &format!("pill {tone}")).text(label))
        .child(el("span", "dim").text(cause))
        .child(el("time", "id dim").attr("datetime", calendar::rfc3339(Wall(from))).text(when));
    let mut summary = incident.headline();
    if let Some(ms) = incident.outage_ms {
        summary.push_str(&format!(", outage {}", span(ms)));
    }
    let mut item = el("li", "story")
        .attr("data-key", incident.epoch.to_string())
        .child(head)
        .child(el("p", "headline").text(format!("{summary}.")));
    let phases = phases(incident);
    if !phases.is_empty() {
        item = item.child(bar(incident, &phases)).child(legend(&phases));
    }
    if let Some(loss) = Loss::of_record(incident) {
        let label = el("span", "dim").text("Data loss: ");
        item = item.child(el("p", "lost").child(label).text(with_sizes(&loss.to_string())));
    }
    item.child(details(incident, from))
}

struct Phase {
    name: &'static str,
    class: &'static str,
    from_ms: u64,
    to_ms: u64,
}

/// The intervals between the main steps of a failover.
fn phases(incident: &Incident) -> Vec<Phase> {
    let at = |kind| incident.step(kind).map(|step| step.at_ms);
    let ended_early = at(StepKind::Aborted).or(at(StepKind::Kept));
    let began = at(StepKind::Began);
    let ended = at(StepKind::Ended).or_else(|| incident.in_sync().last().map(|step| step.at_ms));
    let first = incident.steps.first().map(|step| step.at_ms);
    let chosen = at(StepKind::Chosen);
    let published = at(StepKind::Published);
    let mut all = Vec::new();
    let mut add_phase = |name, class, from: Option<u64>, to: Option<u64>| {
        if let (Some(from_ms), Some(to_ms)) = (from, to) {
            all.push(Phase { name, class, from_ms, to_ms: to_ms.max(from_ms) });
        }
    };
    if incident.was_lost() {
        add_phase("detect", "detect", first, began);
    }
    let choosing = if incident.planned { "catch up" } else { "freeze and select" };
    add_phase(choosing, "choose", began, chosen.or(ended_early));
    add_phase("promote", "promote", chosen, published.or(ended_early));
    add_phase("reconfigure", "repoint", published, ended);
    all
}

fn bar(incident: &Incident, phases: &[Phase]) -> Element {
    let from = phases.first().map_or(0, |phase| phase.from_ms);
    let to = phases.last().map_or(from, |phase| phase.to_ms);
    let whole = to.saturating_sub(from).max(1);
    let x = |ms: u64| ms.saturating_sub(from).min(whole) * BAR / whole;
    let mut picture = el("svg", "bar")
        .attr("viewBox", format!("0 0 {BAR} 30"))
        .attr("preserveAspectRatio", "none")
        .attr("aria-hidden", "true");
    for phase in phases {
        let (start, end) = (x(phase.from_ms), x(phase.to_ms));
        let width = (end - start).max(PHASE_WIDTH_MIN);
        let start = start.min(BAR - PHASE_WIDTH_MIN);
        picture = picture.child(
            el("rect", phase.class)
                .attr("x", start.to_string())
                .attr("y", "6")
                .attr("width", width.to_string())
                .attr("height", "18"),
        );
    }
    let marks = incident.steps.iter().filter(|step| {
        matches!(step.step, StepKind::Suspected | StepKind::Quorum | StepKind::Published | StepKind::InSync)
            && (from..=to).contains(&step.at_ms)
    });
    for step in marks {
        let class = if step.step == StepKind::Published { "mark told" } else { "mark" };
        let at = x(step.at_ms).clamp(1, BAR - 1);
        picture = picture.child(el("path", class).attr("d", format!("M{at} 0 V30")));
    }
    picture
}

fn legend(phases: &[Phase]) -> Element {
    let items = phases.iter().map(|phase| {
        el("li", phase.class)
            .child(el("span", "").text(phase.name))
            .text(" ")
            .child(el("strong", "").text(span(phase.to_ms - phase.from_ms)))
    });
    el("ul", "legend").children(items)
}

fn details(incident: &Incident, from: u64) -> Element {
    let steps = incident.steps.iter().map(|step| {
        let instance = step.instance.as_ref().map(ToString::to_string).unwrap_or_default();
        el("li", "")
            .child(el("span", "at mono").text(format!("+{} ms", step.at_ms.saturating_sub(from))))
            .child(el("strong", "").text(step.step.name().replace('-', " ")))
            .child(el("span", "mono dim").text(instance))
            .child(el("span", "what").text(with_sizes(&step.text)))
    });
    let leaders: Vec<String> = incident.leaders.iter().map(|id| format!("sentinel {id}")).collect();
    let mut facts = vec![("Decided by", leaders.join(", then "))];
    if let Some(evidence) = &incident.evidence {
        if !evidence.votes.is_empty() {
            let votes: Vec<String> = evidence.votes.iter().map(u64::to_string).collect();
            let many = plural(evidence.votes.len());
            facts.push((
                "Reported down by",
                format!("sentinel{many} {}, {} needed", votes.join(", "), evidence.needed),
            ));
        }
        facts.extend(evidence.complaint.iter().map(|complaint| ("Last reply", complaint.clone())));
        facts.extend(evidence.witnesses.iter().take(8).map(|w| ("Replica", witness(w))));
    }
    facts.extend(incident.copies.iter().take(8).map(|copy| {
        let chosen = if incident.successor.as_ref() == Some(&copy.address) { ", chosen" } else { "" };
        let counts = if copy.counts { "" } else { ", not a synced copy" };
        ("Frozen", format!("{} at offset {}{counts}{chosen}", copy.address, copy.offset))
    }));
    if let Some(reason) = &incident.reason {
        facts.push(("Reason", reason.clone()));
    }
    let facts = facts
        .into_iter()
        .map(|(name, value)| el("div", "").child(el("dt", "").text(name)).child(el("dd", "").text(value)));
    fold::closed(&format!("timeline {}", incident.id), "Timeline".to_owned())
        .child(el("ol", "steplist").children(steps))
        .child(el("dl", "evidence").children(facts))
}

fn witness(witness: &Witness) -> String {
    let link = match (witness.reachable, witness.link_up) {
        (false, _) => "was unreachable",
        (true, Some(true)) => "was still replicating from the master",
        (true, Some(false)) => "had lost its link to the master",
        (true, None) => "had not answered yet",
    };
    match witness.heard_ms_ago {
        Some(ms) => format!("{} {link}, last contact {ms} ms earlier", witness.address),
        None => format!("{} {link}", witness.address),
    }
}
