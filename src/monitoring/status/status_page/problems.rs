//! The verdict and the list of problems at the top of the page.

use super::{actions, counted, fleet, fold};
use crate::base::model::problems::{Problem, ProblemKind, Severity};
use crate::base::model::status::Status;
use crate::monitoring::status::overview;
use crate::monitoring::status::view::{Element, el};

const SHOWN_MAX: usize = 4;
/// Bounds the size of each live update.
const FOLDED_MAX: usize = 100;

/// The CSS class for a severity. `None` stands for no problem.
pub(super) fn tone(severity: Option<Severity>) -> &'static str {
    match severity {
        Some(Severity::Critical) => "bad",
        Some(Severity::Warning) => "warn",
        Some(Severity::Notice) => "idle",
        None => "ok",
    }
}

/// The page shows a planned switchover as progress, not as a problem.
pub(super) fn is_switchover(problem: &Problem) -> bool {
    problem.is(ProblemKind::SwitchingOver)
}

/// The highest severity of the problems that make the status unhealthy.
pub(super) fn worst<'a>(problems: impl IntoIterator<Item = &'a Problem>) -> Option<Severity> {
    problems
        .into_iter()
        .filter(|problem| problem.fails_status() && !is_switchover(problem))
        .map(|problem| problem.severity)
        .max()
}

pub(super) fn verdict(status: &Status, problems: &[Problem]) -> Element {
    let count = |(severity, noun)| {
        let count = problems.iter().filter(|problem| problem.severity == severity).count();
        (count > 0).then(|| counted(count as u64, noun))
    };
    let nouns = [(Severity::Critical, "critical problem"), (Severity::Warning, "warning")];
    let (class, title) = match worst(problems) {
        None if status.groups.is_empty() => ("idle", "No groups to monitor".to_owned()),
        None if problems.iter().any(is_switchover) => ("busy", "Switching over".to_owned()),
        None => ("ok", "The fleet is healthy".to_owned()),
        Some(Severity::Notice) => ("warn", "The fleet needs attention".to_owned()),
        severity => (tone(severity), nouns.into_iter().filter_map(count).collect::<Vec<_>>().join(", ")),
    };
    let replicas: usize = status.groups.iter().map(|group| group.replicas.len()).sum();
    let text = format!(
        "{}, {}. {}{}",
        counted(status.groups.len() as u64, "group"),
        counted(replicas as u64, "replica"),
        fleet::connectivity_summary(status),
        if status.fresh { "" } else { " This page shows the last committed state, which may be outdated." }
    );
    el("section", &format!("verdict {class}"))
        .attr("role", "status")
        .child(el("span", "beacon"))
        .child(el("div", "").child(el("h1", "").text(title)).child(el("p", "").text(text)))
}

pub(super) fn card(status: &Status, problems: &[Problem]) -> Option<Element> {
    let problems = &Vec::from_iter(problems.iter().filter(|problem| !is_switchover(problem)).cloned());
    if problems.is_empty() {
        return None;
    }
    let unhealthy = problems.iter().filter(|problem| problem.fails_status()).count();
    let (shown, rest) = overview::select(problems, unhealthy.min(SHOWN_MAX));
    let entries = |problems: &[&Problem]| {
        el("ul", "").children(problems.iter().take(FOLDED_MAX).map(|problem| entry(problem, status.time_ms)))
    };
    let folded = (!rest.is_empty()).then(|| {
        let count = counted(rest.len() as u64, if unhealthy > SHOWN_MAX { "more problem" } else { "notice" });
        let kinds = overview::tally(rest.iter().map(|problem| problem.kind.name()));
        let hint = (rest.len() > FOLDED_MAX)
            .then(|| el("p", "dim more").text("To list the others, run: vedette status --verbose"));
        fold::closed("problems", format!("{count}: {kinds}")).child(entries(&rest)).children(hint)
    });
    let release = status
        .held
        .as_ref()
        .map(|_| el("div", "actions").child(actions::button("acknowledge-fleet", "Resume failovers")));
    let card = el("section", "card problems").attr("aria-label", "Problems");
    Some(card.child(entries(&shown)).children(folded).children(release))
}

fn entry(problem: &Problem, now_ms: u64) -> Element {
    let head = el("div", "line")
        .child(el("span", &format!("pill {}", tone(Some(problem.severity)))).text(problem.severity.name()))
        .child(el("strong", "").text(problem.kind.name()))
        .children(overview::subject(problem).map(|subject| el("span", "").text(subject)))
        .children(overview::since(problem, now_ms).map(|since| el("span", "id dim").text(since)));
    el("li", "problem")
        .attr("data-key", fold::id(&problem.key))
        .child(head)
        .child(with_code(el("p", ""), &overview::evidence(problem)))
        .child(with_code(el("p", "remedy").child(el("strong", "").text("Remedy: ")), &problem.remedy))
}

/// Appends text whose commands are in backticks.
pub(super) fn with_code(paragraph: Element, text: &str) -> Element {
    let parts = text.split('`').enumerate().filter(|(_, part)| !part.is_empty());
    parts.fold(paragraph, |paragraph, (index, part)| match index % 2 {
        0 => paragraph.text(part),
        _ => paragraph.child(el("code", "").text(part)),
    })
}
