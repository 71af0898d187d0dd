//! Preflight check that a drill's canary can connect and authenticate. The replicated state does not record
//! this, and a rejected canary would raise a false alarm. The sentinel that would run the drill checks first,
//! and requests wait for the result.

use super::DrillCommand;
use super::interlocks::DrillRequest;
use crate::sentinel::Action;
use crate::sentinel::fleet::command::Command;
use crate::sentinel::node::{ReplyTo, Sentinel};
use crate::stdx::time::{Duration, Instant, Now};
use std::collections::BTreeMap;

/// How long a result stays valid, and the longest wait for one.
pub(super) const PREFLIGHT_TTL: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct Preflight {
    /// Requests that wait for the result, by group.
    waiting: BTreeMap<String, Vec<(ReplyTo, DrillCommand)>>,
    /// The latest result.
    outcome: Option<Outcome>,
}

#[derive(Debug)]
pub(super) struct Outcome {
    group: String,
    at: Instant,
    pub(super) error: Option<String>,
}

impl Sentinel {
    /// The group's preflight result, if it is still valid.
    pub(super) fn preflight_result(&self, now: Instant, group: &str) -> Option<&Outcome> {
        self.drill_preflight
            .outcome
            .as_ref()
            .filter(|known| known.group == group && now.since(known.at) < PREFLIGHT_TTL)
    }

    /// Queues the request and starts a preflight check if the drill could otherwise start and no valid result
    /// exists. Returns whether the request was queued.
    pub(crate) fn defer_for_preflight(
        &mut self,
        now: Now,
        reply_to: ReplyTo,
        command: &DrillCommand,
        actions: &mut Vec<Action>,
    ) -> bool {
        let DrillCommand::Start { group, scenario, cool_down_s, .. } = command else { return false };
        let request =
            DrillRequest { group, scenario: *scenario, cool_down: Duration::from_secs(*cool_down_s) };
        if self.preflight_result(now.mono, group).is_some() || !self.drill_blockers(now, request).is_empty() {
            return false;
        }
        let waiting = self.drill_preflight.waiting.entry(group.clone()).or_default();
        if waiting.is_empty() {
            actions.push(Action::Rehearse { group: group.clone() });
        }
        waiting.push((reply_to, command.clone()));
        true
    }

    /// Records a preflight result, then processes waiting requests and triggers a check of the schedules.
    pub(crate) fn on_preflight_result(
        &mut self,
        now: Now,
        group: String,
        error: Option<String>,
        actions: &mut Vec<Action>,
    ) {
        let waiting = self.drill_preflight.waiting.remove(&group).unwrap_or_default();
        self.drill_preflight.outcome = Some(Outcome { group, at: now.mono, error });
        self.next_drill_check = now.mono;
        for (reply_to, command) in waiting {
            self.submit_command(now, reply_to, Command::Drill(command), actions);
        }
    }
}
