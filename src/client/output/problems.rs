//! Renders the list of problems, for printed output and for the live screen.

use super::wrap;
use crate::base::model::problems::{Problem, Severity};
use crate::monitoring::status::overview;
use ratatui::style::{Color, Modifier};
use ratatui::text::Line;

const SHOWN_MAX: usize = 10;
const NOTICES_SHOWN_MAX: usize = 5;

/// A paragraph for each problem. Unless `all` is set, a long list ends with a count of the rest.
pub(super) fn text(problems: &[Problem], now_ms: u64, all: bool) -> String {
    let count = if all { problems.len() } else { SHOWN_MAX.min(unhealthy(problems) + NOTICES_SHOWN_MAX) };
    let (shown, rest) = overview::select(problems, count);
    let mut text: String =
        shown.iter().map(|problem| paragraph(problem, now_ms).join("\n") + "\n\n").collect();
    if !rest.is_empty() {
        text.push_str(&format!("Not shown: {}. List all with: vedette status --verbose\n\n", kinds(&rest)));
    }
    text
}

/// At most `rows` rows of `columns` columns. Notices are only named, to leave room for the servers.
pub(super) fn screen_lines(
    problems: &[Problem],
    now_ms: u64,
    columns: usize,
    rows: usize,
) -> Vec<Line<'static>> {
    let (selected, mut rest) = overview::select(problems, SHOWN_MAX.min(unhealthy(problems)));
    let mut lines = Vec::new();
    for problem in selected {
        let [heading, evidence, remedy] = paragraph(problem, now_ms);
        lines.push(Line::styled(heading, colour(Some(problem.severity))));
        lines.extend([evidence, remedy].iter().flat_map(|text| wrap::line(text, columns)).map(Line::raw));
        if lines.len() >= rows {
            rest.push(problem);
        }
    }
    if !rest.is_empty() {
        lines.truncate(rows.saturating_sub(1));
        lines.push(Line::styled(format!("see vedette status for: {}", kinds(&rest)), Modifier::DIM));
    }
    lines
}

pub(super) fn colour(severity: Option<Severity>) -> Color {
    match severity {
        Some(Severity::Critical) => Color::Red,
        Some(Severity::Warning | Severity::Notice) => Color::Yellow,
        None => Color::Green,
    }
}

fn unhealthy(problems: &[Problem]) -> usize {
    problems.iter().filter(|problem| problem.fails_status()).count()
}

fn kinds(problems: &[&Problem]) -> String {
    overview::tally(problems.iter().map(|problem| problem.kind.name()))
}

fn paragraph(problem: &Problem, now_ms: u64) -> [String; 3] {
    let mut heading = vec![problem.severity.name().to_uppercase(), problem.kind.to_string()];
    heading.extend(overview::subject(problem));
    heading.extend(overview::since(problem, now_ms));
    heading.extend(problem.silenced.then(|| "(unhealthy, but no alert)".to_owned()));
    // Evidence can quote a server or a webhook receiver, which must not control the terminal.
    [
        heading.join("  "),
        format!("  {}", overview::evidence(problem)),
        format!("  Remedy: {}", problem.remedy),
    ]
    .map(|line| line.replace(char::is_control, " "))
}
