//! Writes scorecards to the terminal, and as JSON, JUnit XML or HTML.

use crate::base::model::drill::Scorecard;
use crate::client::{Failure, duration, print};
use crate::ops::drill::run::DrillOutcome;
use crate::ops::drill::scoring::{html, junit, text};
use std::path::{Path, PathBuf};

#[derive(clap::Args, Clone, Debug, Default)]
pub(crate) struct ReportOptions {
    /// The longest acceptable time without an acknowledged write; a plain number is milliseconds
    #[arg(long, value_name = "DURATION", value_parser = duration::millis(1..=600_000))]
    pub(crate) slo_gap_ms: Option<u64>,
    /// Print the scorecards as JSON; progress goes to stderr
    #[arg(long)]
    pub(crate) json: bool,
    /// Also write the scorecards as JUnit XML, for CI
    #[arg(long, value_name = "FILE")]
    pub(crate) junit: Option<PathBuf>,
    /// Also write the scorecards as one self-contained HTML file
    #[arg(long, value_name = "FILE")]
    pub(crate) html: Option<PathBuf>,
}

impl ReportOptions {
    /// Checks that the report files are writable.
    pub(super) fn check(&self) -> Result<(), Failure> {
        check_writable([&self.junit, &self.html])
    }

    pub(super) fn write(&self, outcomes: &[DrillOutcome]) -> Result<(), Failure> {
        let cards = &scorecards(outcomes);
        write_file(self.junit.as_deref(), || junit::document(cards))?;
        write_file(self.html.as_deref(), || html::document(cards))?;
        if self.json {
            let text =
                serde_json::to_string_pretty(outcomes).map_err(|error| Failure::new(error.to_string()))?;
            return print(text + "\n");
        }
        for outcome in outcomes {
            print(format!("\n{}", text::card(&outcome.card, outcome.proxy.as_ref())))?;
        }
        if cards.len() > 1 {
            print(format!("\n{}", text::table(cards)))?;
        }
        if let Some(path) = &self.html {
            print(format!("\nreport: {}\n", path.display()))?;
        }
        Ok(())
    }
}

pub(super) fn scorecards(outcomes: &[DrillOutcome]) -> Vec<Scorecard> {
    outcomes.iter().map(|outcome| outcome.card.clone()).collect()
}

pub(super) fn check_writable(paths: [&Option<PathBuf>; 2]) -> Result<(), Failure> {
    for path in paths.into_iter().flatten() {
        std::fs::File::options().create(true).append(true).open(path).map_err(|e| write_failure(path, &e))?;
    }
    Ok(())
}

pub(super) fn write_file(path: Option<&Path>, render: impl FnOnce() -> String) -> Result<(), Failure> {
    path.map_or(Ok(()), |path| std::fs::write(path, render()).map_err(|e| write_failure(path, &e)))
}

fn write_failure(path: &Path, error: &std::io::Error) -> Failure {
    Failure::usage(format!("cannot write {}: {error}", path.display()))
}
