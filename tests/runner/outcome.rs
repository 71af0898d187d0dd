//! Decides from a test's exit status and output whether it passed, failed or could not run.

use super::process::Finished;
use std::collections::BTreeMap;

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Passed,
    /// The test, or a part of it, lacks these requirements. The values say how to meet them.
    NotRun(BTreeMap<String, String>),
    Failed(String),
}

impl Outcome {
    /// `support::requirements` prints a line for each missing requirement, and unwinds without a panic message if
    /// the test cannot go on. A real panic is a failure even then.
    pub(crate) fn of(Finished { status, output, .. }: &Finished) -> Outcome {
        let Some(status) = status else {
            return Outcome::Failed(format!(
                "{output}\nKilled at the deadline; --deadline SECONDS changes it."
            ));
        };
        let missing: BTreeMap<String, String> = output
            .lines()
            .filter_map(|line| line.split_once("NOT RUN: needs ")?.1.split_once(": "))
            .map(|(name, remedy)| (name.to_owned(), remedy.to_owned()))
            .collect();
        let unwound_without_panic = status.code() == Some(101) && !has_own_panic(output);
        if !missing.is_empty() && (status.success() || unwound_without_panic) {
            Outcome::NotRun(missing)
        } else if status.success() && output.contains("test result: ok.") {
            Outcome::Passed
        } else {
            Outcome::Failed(format!("{output}\nThe test ended with {status}."))
        }
    }
}

/// Leaves out the panics that only pass on the end of another thread, which prints its own message if it has one.
fn has_own_panic(output: &str) -> bool {
    let mut messages = output.split(" panicked at ").skip(1).map(|rest| rest.lines().nth(1).unwrap_or(""));
    messages.any(|message| message != "a scoped thread panicked" && !message.ends_with("Any { .. }"))
}
