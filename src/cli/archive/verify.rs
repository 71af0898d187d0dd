//! `vedette archive verify`: replays an archive without a fleet.

use super::list::Summary;
use super::source::SourceOptions;
use crate::client::output::summary::counted;
use crate::client::progress::{Progress, warn};
use crate::client::{Failure, print_result};
use serde::Serialize;

#[derive(clap::Args, Debug)]
pub(in crate::cli) struct VerifyOptions {
    #[command(flatten)]
    source: SourceOptions,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Report {
    #[serde(flatten)]
    summary: Summary,
    problems: Vec<String>,
    warnings: Vec<String>,
}

pub(crate) fn run(options: &VerifyOptions) -> Result<(), Failure> {
    let mut reports = Vec::new();
    for archive in options.source.open_all()? {
        for timeline in archive.timelines() {
            let summary = Summary::new(&archive, timeline)?;
            summary.warnings().iter().for_each(|warning| warn(warning));
            let progress = Progress::of_bytes(&format!("verifying {}", archive.name()), Some(summary.bytes));
            let findings = archive.verify(timeline, |bytes| progress.advance(bytes))?;
            drop(progress);
            findings.warnings.iter().for_each(|warning| warn(warning));
            let warnings = [summary.warnings(), findings.warnings].concat();
            reports.push(Report { summary, problems: findings.problems, warnings });
        }
    }
    let problems = Vec::from_iter(reports.iter().flat_map(|report| &report.problems).map(String::as_str));
    let json = serde_json::json!({ "ok": problems.is_empty(), "archives": reports });
    if problems.is_empty() {
        let summaries = Vec::from_iter(reports.iter().map(|report| report.summary.render())).join("\n");
        return print_result(
            options.json,
            &json,
            summaries + "All objects are intact, and the replay succeeded.\n",
        );
    }
    // A closed pipe must not turn the failure into a success.
    let _ = print_result(options.json, &json, "");
    Err(Failure::new(format!(
        "the archive has {}:\n  {}",
        counted(problems.len(), "problem"),
        problems.join("\n  ")
    )))
}
