//! Prints a line for each finished test, and the totals.

use crate::costs::Costs;
use crate::options::Options;
use crate::outcome::Outcome;
use crate::process::print;
use crate::targets::Test;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub(crate) const NO_MATCH: &str = "no test matches; `tests/run --list` prints all names";

#[derive(Default)]
pub(crate) struct Report {
    total: usize,
    sweeps_left_out: usize,
    quiet: bool,
    passed: usize,
    costs: Costs,
    /// Each name with the start of its panic message.
    failed: Vec<(String, String)>,
    not_run: Vec<(Test, BTreeMap<String, String>)>,
}

impl Report {
    pub(crate) fn new(quiet: bool) -> Report {
        Report { quiet, ..Report::default() }
    }

    pub(crate) fn add_tests(&mut self, count: usize, sweeps_left_out: usize) {
        self.total += count;
        self.sweeps_left_out += sweeps_left_out;
    }

    pub(crate) fn reason_for_no_tests(&self) -> Option<&'static str> {
        match (self.total, self.sweeps_left_out) {
            (0, 0) => Some(NO_MATCH),
            (0, _) => Some("only long sweeps match; add --sweeps to run them"),
            _ => None,
        }
    }

    fn finished(&self) -> usize {
        self.passed + self.failed.len() + self.not_run.len()
    }

    pub(crate) fn record(&mut self, test: &Test, outcome: Outcome, time: Duration, cpu_time: Duration) {
        self.costs.add(test, cpu_time);
        let (number, total, seconds) = (self.finished() + 1, self.total, time.as_secs_f64());
        let line =
            |result: &str| format!("[{number:>4}/{total}] {result:<7} {seconds:>5.1} s  {}", test.name);
        match outcome {
            Outcome::Passed => {
                if !self.quiet {
                    print(&line("ok"));
                }
                self.passed += 1;
            }
            Outcome::NotRun(missing) => {
                print(&line("not run"));
                self.not_run.push((test.clone(), missing));
            }
            Outcome::Failed(output) => {
                print(&format!("{}\n{}\n", line("FAILED"), output.trim()));
                let start = output.find("panicked at ").or(output.rfind('\n')).unwrap_or(0);
                let cause = output[start..].trim().lines().take(4).map(|line| format!("\n    {line:.300}"));
                self.failed.push((test.name.clone(), cause.collect()));
            }
        }
    }

    pub(crate) fn missing_requirements(&self) -> BTreeSet<String> {
        self.not_run.iter().flat_map(|(_, missing)| missing.keys().cloned()).collect()
    }

    /// Forgets the results of the tests that lacked one of these requirements, so that they can run again.
    pub(crate) fn take_tests_lacking(&mut self, names: &BTreeSet<String>) -> Vec<Test> {
        let taken =
            self.not_run.extract_if(.., |(_, missing)| missing.keys().any(|name| names.contains(name)));
        taken.map(|(test, _)| test).collect()
    }

    /// Prints the summary and returns whether the run passed.
    pub(crate) fn finish(mut self, options: &Options) -> bool {
        if options.costs {
            std::mem::take(&mut self.costs).print();
        }
        let mut by_requirement: BTreeMap<_, BTreeSet<&str>> = BTreeMap::new();
        for (test, missing) in &self.not_run {
            for requirement in missing {
                by_requirement.entry(requirement).or_default().insert(&test.name);
            }
        }
        for ((name, _), tests) in &by_requirement {
            print(&format!("\nNot run, or only in part, without {name}:"));
            tests.iter().for_each(|test| print(&format!("    {test}")));
        }
        print("");
        for ((name, remedy), tests) in &by_requirement {
            print(&format!("{:>4} not run without {name}: {remedy}", tests.len()));
        }
        if options.is_first_tier() {
            print("This was the first tier of the tests. `tests/run` runs all of them.");
        } else if self.sweeps_left_out > 0 {
            print(&format!(
                "The {} tests in tests/runner/long-sweeps.txt run only with --sweeps.",
                self.sweeps_left_out
            ));
        }
        for (name, cause) in &self.failed {
            print(&format!("FAILED {name}{cause}"));
        }
        let unfinished = self.total - self.finished();
        if unfinished > 0 {
            print(&format!("Interrupted before {unfinished} of the tests had finished."));
        }
        let (mut failed, mut not_run) = (self.failed.len(), self.not_run.len() + unfinished);
        if options.require_all && not_run > 0 {
            print("With --require-all, a test that did not run counts as failed.");
            failed += std::mem::take(&mut not_run);
        }
        let not_run = if not_run > 0 { format!(", {not_run} not run") } else { String::new() };
        print(&format!("{} passed, {failed} failed{not_run}", self.passed));
        failed + unfinished == 0
    }
}
