//! Preflight check that a drill's canary can connect and authenticate. The replicated state does not record
//! this, and a rejected canary would raise a false alarm. The sentinel that would run the drill checks first,
//! and requests wait for the result.

use super::interlocks::DrillRequest;
use super::{DrillCommand, DrillCoordinator, DrillView};
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::sentinel::Action;
use crate::sentinel::fleet::proposals::ReplyTo;
use std::collections::BTreeMap;

/// How long a result stays valid, and the longest wait for one.
pub(super) const PREFLIGHT_TTL: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Preflight {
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

impl Preflight {
    /// The group's preflight result, if it is still valid.
    pub(super) fn result(&self, now: Instant, group: &str) -> Option<&Outcome> {
        self.outcome.as_ref().filter(|known| known.group == group && now.since(known.at) < PREFLIGHT_TTL)
    }
}

impl DrillCoordinator {
    /// Queues the request and starts a preflight check if the drill could otherwise start and no valid result
    /// exists. Returns whether the request was queued.
    pub(crate) fn defer_for_preflight(
        &mut self,
        now: Now,
        view: &DrillView<'_>,
        reply_to: ReplyTo,
        command: &DrillCommand,
        actions: &mut Vec<Action>,
    ) -> bool {
        let DrillCommand::Start { group, scenario, cool_down_s, .. } = command else { return false };
        let request =
            DrillRequest { group, scenario: *scenario, cool_down: Duration::from_secs(*cool_down_s) };
        if self.preflight.result(now.mono, group).is_some() || !self.blockers(now, view, request).is_empty() {
            return false;
        }
        let waiting = self.preflight.waiting.entry(group.clone()).or_default();
        if waiting.is_empty() {
            actions.push(Action::CheckPreflight { group: group.clone() });
        }
        waiting.push((reply_to, command.clone()));
        true
    }

    /// Records a preflight result and triggers a check of the schedules. Returns the requests that waited for it.
    pub(crate) fn on_preflight_result(
        &mut self,
        now: Instant,
        group: String,
        error: Option<String>,
    ) -> Vec<(ReplyTo, DrillCommand)> {
        let waiting = self.preflight.waiting.remove(&group).unwrap_or_default();
        self.preflight.outcome = Some(Outcome { group, at: now, error });
        self.next_check = now;
        waiting
    }
}
