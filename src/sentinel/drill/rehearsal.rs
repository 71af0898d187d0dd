//! Preflight check that a drill's canary can connect and authenticate. The replicated state does not record
//! this, and a rejected canary would raise a false alarm. The sentinel that would run the drill checks first,
//! and requests wait for the result.

use super::DrillCommand;
use super::interlocks::Wish;
use crate::sentinel::Action;
use crate::sentinel::command::Command;
use crate::sentinel::node::{Asker, Sentinel};
use crate::stdx::time::{Duration, Instant, Now};
use std::collections::BTreeMap;

/// How long a result stays valid, and the longest wait for one.
pub(super) const VALID: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(in crate::sentinel) struct Rehearsal {
    /// Requests that wait for the result, by group.
    waiting: BTreeMap<String, Vec<(Asker, DrillCommand)>>,
    /// The latest result.
    outcome: Option<Outcome>,
}

#[derive(Debug)]
pub(super) struct Outcome {
    group: String,
    at: Instant,
    pub(super) trouble: Option<String>,
}

impl Sentinel {
    /// The group's preflight result, if it is still valid.
    pub(super) fn rehearsal_of(&self, now: Instant, group: &str) -> Option<&Outcome> {
        self.rehearsal.outcome.as_ref().filter(|known| known.group == group && now.since(known.at) < VALID)
    }

    /// Queues the request and starts a preflight check if the drill could otherwise start and no valid result
    /// exists. Returns whether the request was queued.
    pub(in crate::sentinel) fn rehearses_first(
        &mut self,
        now: Now,
        asker: Asker,
        command: &DrillCommand,
        actions: &mut Vec<Action>,
    ) -> bool {
        let DrillCommand::Start { group, scenario, cool_down_s, .. } = command else { return false };
        let wish = Wish { group, scenario: *scenario, cool_down: Duration::from_secs(*cool_down_s) };
        if self.rehearsal_of(now.mono, group).is_some() || !self.against_drill(now, wish).is_empty() {
            return false;
        }
        let waiting = self.rehearsal.waiting.entry(group.clone()).or_default();
        if waiting.is_empty() {
            actions.push(Action::Rehearse { group: group.clone() });
        }
        waiting.push((asker, command.clone()));
        true
    }

    /// Records a preflight result, then processes waiting requests and triggers a check of the schedules.
    pub(in crate::sentinel) fn rehearsed(
        &mut self,
        now: Now,
        group: String,
        trouble: Option<String>,
        actions: &mut Vec<Action>,
    ) {
        let waiting = self.rehearsal.waiting.remove(&group).unwrap_or_default();
        self.rehearsal.outcome = Some(Outcome { group, at: now.mono, trouble });
        self.next_drill_look = now.mono;
        for (asker, command) in waiting {
            self.take(now, asker, Command::Drill(command), actions);
        }
    }
}
