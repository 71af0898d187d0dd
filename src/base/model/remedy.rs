//! The steps of a remedy, and the findings that carry them from the rule that knows the cause to the list of
//! problems. Text is only rendered from these values, never read back.

use super::Address;
use crate::base::stdx::text::shell_line;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// What a step asks the operator to do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    Wait,
    /// Read a log or a report. It changes nothing.
    Inspect,
    /// Start a stopped process with its directory.
    Start,
    Stop,
    RepairNetwork,
    RepairDisk,
    RaiseMemory,
    /// Start a new server or sentinel, with an empty directory.
    Replace,
    /// Discard the data of a running server.
    Wipe,
    /// Start each server at the address that it had before.
    RestoreAddresses,
    /// Send `REPLICAOF NO ONE`.
    Promote,
    /// Force a failover.
    Force,
    /// Remove the group, and add it with the step's server as its master.
    AddAgain,
    /// Give up a group or shard together with its data.
    Abandon,
    /// Rebuild the fleet from one sentinel.
    Recover,
    /// Start all sentinels with empty directories.
    Reinstall,
    /// Change a setting, a file or the fleet's state.
    Configure,
    /// Also an action of a later release.
    #[default]
    #[serde(other)]
    Other,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Step {
    pub action: Action,
    /// One sentence without its period. It includes the commands.
    pub text: String,
    /// Empty if the step concerns the servers of its problem.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub servers: Vec<Address>,
    /// The arguments of each `vedette` command that is complete.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub commands: Vec<Vec<String>>,
    /// The arguments of each command in which the operator must replace a placeholder, such as `HOST:PORT`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub templates: Vec<Vec<String>>,
    /// The data that the step can destroy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub loses: Option<String>,
}

impl Step {
    pub(crate) fn new(action: Action, text: impl Into<String>) -> Step {
        Step { action, text: text.into(), ..Step::default() }
    }

    /// Continues the sentence with a `vedette` command.
    pub(crate) fn command<Word: AsRef<str>>(mut self, arguments: &[Word]) -> Step {
        let arguments = Vec::from_iter(arguments.iter().map(|word| word.as_ref().to_owned()));
        self.text.push_str(&format!(" `{}`", command_line(&arguments)));
        self.commands.push(arguments);
        self
    }

    /// Like [`Self::command`], for one with a placeholder.
    pub(crate) fn template(self, arguments: &[&str]) -> Step {
        let mut step = self.command(arguments);
        step.templates.extend(step.commands.pop());
        step
    }

    /// Continues the sentence.
    pub(crate) fn then(mut self, text: &str) -> Step {
        self.text.push_str(text);
        self
    }

    pub(crate) fn on<'a>(self, servers: impl IntoIterator<Item = &'a Address>) -> Step {
        Step { servers: servers.into_iter().cloned().collect(), ..self }
    }

    pub(crate) fn losing(self, data: impl Into<String>) -> Step {
        Step { loses: Some(data.into()), ..self }
    }

    /// A forced failover of `group`, after `lead`.
    pub(crate) fn force(lead: &str, group: &str, to: Option<&Address>) -> Step {
        let mut arguments = ["failover", group, "--force"].map(str::to_owned).to_vec();
        arguments.extend(to.into_iter().flat_map(|to| ["--to".to_owned(), to.to_string()]));
        Step::new(Action::Force, lead).command(&arguments).losing("the writes that the new master lacks")
    }

    pub(crate) fn abandon_shard(cluster: &str, shard: &str) -> Step {
        Step::new(Action::Abandon, "If its servers are gone for good, give up its keys with")
            .command(&["cluster", "abandon-shard", cluster, shard])
            .losing(format!("every key of {shard}"))
    }

    pub(crate) fn sentence(&self) -> String {
        match &self.loses {
            Some(data) => format!("{}. That can lose {data}.", self.text),
            None => format!("{}.", self.text),
        }
    }

    /// The text for the middle of a sentence.
    pub(crate) fn clause(&self) -> String {
        let mut letters = self.text.chars();
        letters.next().map(|first| first.to_ascii_lowercase()).into_iter().chain(letters).collect()
    }
}

/// The command with these arguments, quoted for a shell.
pub fn command_line(arguments: &[String]) -> String {
    format!("vedette {}", shell_line(arguments))
}

/// A cause that a rule has found, with what to do about it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Finding {
    /// Without a final period.
    pub(crate) evidence: String,
    pub(crate) servers: Vec<Address>,
    pub(crate) steps: Vec<Step>,
}

impl Finding {
    pub(crate) fn new(evidence: impl Into<String>) -> Finding {
        Finding { evidence: evidence.into(), ..Finding::default() }
    }

    pub(crate) fn about<'a>(mut self, servers: impl IntoIterator<Item = &'a Address>) -> Finding {
        self.servers.extend(servers.into_iter().cloned());
        self
    }

    pub(crate) fn step(mut self, step: Step) -> Finding {
        self.steps.push(step);
        self
    }

    /// Makes the evidence the end of a longer sentence.
    pub(crate) fn after(self, lead: &str) -> Finding {
        Finding { evidence: format!("{lead}: {}", self.evidence), ..self }
    }
}

/// One sentence without its period, for the replies, events and log entries that have no place for steps.
impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.evidence)?;
        self.steps.iter().try_for_each(|step| write!(f, "; {}", step.clause()))
    }
}

/// The values from which a sentinel renders a group's `summary`.
#[derive(Clone, Debug, Default)]
pub struct Diagnosis {
    pub(crate) situation: Finding,
    /// Facts that hold beside the situation.
    pub(crate) notes: Vec<Finding>,
    /// The replicas that cannot back up the master.
    pub(crate) replicas: BTreeMap<Address, Finding>,
    /// The step that ignores the replicas that follow the master although the sentinels cannot reach them.
    pub(crate) ignore_step: Option<Step>,
    /// The master answers as a replica. It counts as down, but the advice for lost servers does not apply.
    pub(crate) master_is_replica: bool,
    /// A server that answers has keys of the group.
    pub(crate) has_copy: bool,
    /// If the newest failover is a planned switchover: when it began or, once it has, when it moved the master.
    pub(crate) planned_switchover_ms: Option<u64>,
}

impl Diagnosis {
    pub(crate) fn summary(&self) -> String {
        let findings = std::iter::once(&self.situation).chain(&self.notes);
        Vec::from_iter(findings.map(|finding| format!("{finding}."))).join(" ")
    }
}

/// A warning about a cluster. The id ends the key of its problem.
#[derive(Clone, Debug)]
pub struct ClusterWarning {
    pub(crate) id: String,
    pub(crate) finding: Finding,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_keeps_its_arguments_and_is_quoted_in_the_text() {
        let step = Step::new(Action::Configure, "Run").command(&["resume", "a;$(b)"]).then(" now");
        assert_eq!(step.commands, [["resume", "a;$(b)"]]);
        assert_eq!(step.sentence(), "Run `vedette resume 'a;$(b)'` now.");
        assert_eq!(
            Finding::new("paused").step(step).to_string(),
            "paused; run `vedette resume 'a;$(b)'` now"
        );
    }

    #[test]
    fn an_action_of_a_later_release_is_readable() {
        let step: Step = serde_json::from_str(r#"{"action": "later", "text": "Do it", "more": 1}"#).unwrap();
        assert_eq!((step.action, step.sentence().as_str()), (Action::Other, "Do it."));
    }
}
