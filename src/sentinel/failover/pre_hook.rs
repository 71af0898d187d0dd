//! The pre-failover hook. It is called as soon as a failover begins, in parallel with the freeze, so a quick
//! answer costs no time. Its verdict is applied before a successor is chosen. A new leader calls it again.

use super::FailoverAttempt;
use super::preview::preview_failover;
use crate::config::hooks::{Forced, HookConfig, OnError};
use crate::model::event::EventKind;
use crate::model::{Address, Epoch};
use crate::sentinel::Action;
use crate::sentinel::group::Work;
use crate::sentinel::hooks::queue::Done;
use crate::sentinel::ledger::Failover;
use crate::sentinel::ledger::decision::{AbortKind, Cause, Decision};
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::node::{Sentinel, Timer};
use crate::stdx::time::{Duration, Instant, Now};
use serde_json::json;

/// A hook's verdict on a failover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Allow,
    /// With its reason.
    Deny(String),
    /// The hook could not be run, failed, or timed out, for this reason.
    Failed(String),
}

/// The state of the hook call in one failover attempt.
#[derive(Debug, Default)]
pub(crate) struct HookCall {
    asked_at: Option<Instant>,
    verdict: Option<Verdict>,
}

/// Grace period beyond the hook's deadline, which the shell enforces, in case the shell's report is lost.
const DEADLINE_GRACE: Duration = Duration::from_secs(1);
const PROGRESS_PACE: Duration = Duration::from_secs(1);
const REASON_CHARS_MAX: usize = 300;
/// Limit on pending events about failed scripts. More would add no information.
const PENDING_EVENTS_MAX: usize = 64;

impl Sentinel {
    pub(crate) fn hook_answered(&mut self, now: Instant, group: &str, epoch: Epoch, verdict: Verdict) {
        let Some(runtime) = self.groups.get_mut(group) else { return };
        if let Some(attempt) = runtime.attempt.as_mut().filter(|attempt| attempt.epoch == epoch) {
            attempt.hook.verdict = Some(verdict);
            self.schedule.sooner(&Timer::Group(group.to_owned()), now);
        }
    }

    pub(crate) fn assign_hook_jobs(&mut self, ours: bool, actions: &mut Vec<Action>) {
        // Progress reported in an earlier term is out of date.
        self.hook_progress = self.ledger.errands_done();
        actions.push(Action::Errands { done: ours.then(|| self.hook_progress.clone()) });
    }

    pub(crate) fn on_hook_progress(&mut self, now: Now, done: Done) {
        self.hook_progress = done;
        self.next_hook_commit.get_or_insert(now.mono + PROGRESS_PACE);
    }

    pub(crate) fn queue_hook_event(&mut self, now: Now, kind: EventKind, payload: String) {
        if self.pending_hook_events.len() < PENDING_EVENTS_MAX {
            self.pending_hook_events.push((kind, payload));
        }
        self.next_hook_commit.get_or_insert(now.mono + PROGRESS_PACE);
    }

    /// Periodically commits which scripts and hooks have run, so that the next leader does not run them
    /// again.
    pub(crate) fn commit_hook_progress(&mut self, now: Now, actions: &mut Vec<Action>) {
        if !self.is_active_leader() || self.next_hook_commit.is_none_or(|at| at > now.mono) {
            return;
        }
        self.next_hook_commit = None;
        let events = std::mem::take(&mut self.pending_hook_events);
        let done = self.hook_progress.clone();
        let advanced = done.up_to >= self.ledger.errands && done != self.ledger.errands_done();
        if events.is_empty() && !advanced {
            return;
        }
        let decision = Decision::Errands { up_to: done.up_to, left: done.left, told: events.clone() };
        if self.propose(now, vec![decision], actions).is_err() {
            self.pending_hook_events = events;
            self.next_hook_commit = Some(now.mono + PROGRESS_PACE);
        }
    }
}

impl Work<'_> {
    /// Whether the failover must wait for its hook or was aborted by it. `waits`: nothing may proceed before
    /// the hook has answered.
    pub(crate) fn blocked_by_hook(
        &mut self,
        failover: &Failover,
        attempt: &mut FailoverAttempt,
        waits: bool,
    ) -> bool {
        let Some(hook) = self.hook.clone() else { return false };
        if failover.cause == Cause::Forced && hook.forced == Forced::Skip {
            return false;
        }
        let asked_at = match attempt.hook.asked_at {
            Some(at) => at,
            None => {
                attempt.hook.asked_at = Some(self.now);
                self.ask_hook(failover, &hook);
                self.now
            }
        };
        let late = self.now.since(asked_at) > hook.deadline() + DEADLINE_GRACE;
        let verdict = match &attempt.hook.verdict {
            None if late => Verdict::Failed("no answer".to_owned()),
            None => return waits,
            Some(verdict) => verdict.clone(),
        };
        let reason = match verdict {
            Verdict::Allow => return false,
            Verdict::Failed(_) if hook.on_error == OnError::Allow => return false,
            Verdict::Deny(reason) => reason,
            Verdict::Failed(why) => format!("the hook failed and on-error is deny: {why}"),
        };
        let reason: String = reason.chars().filter(|c| !c.is_control()).take(REASON_CHARS_MAX).collect();
        self.abort(failover, attempt, AbortKind::Vetoed, reason);
        true
    }

    fn ask_hook(&mut self, failover: &Failover, hook: &HookConfig) {
        let group = self.group;
        let members = &group.sync_set().members;
        let seen = |address: &Address| {
            let facts = self.registry.get(address).and_then(Instance::current);
            json!({
                "address": address.to_string(),
                "reachable": facts.is_some(),
                "offset": facts.map(|facts| facts.offset),
                "priority": facts.map(|facts| facts.priority),
                "in_sync": members.contains_key(address),
            })
        };
        let replicas: Vec<_> = group.replicas.iter().map(seen).collect();
        let rule = preview_failover(group, self.registry, &self.runtime.offset_history, self.now).rule;
        let body = json!({
            "hook": "pre-failover",
            "group": group.name,
            "epoch": failover.epoch,
            "cause": failover.cause.name(),
            "mode": crate::sentinel::ledger::settings::group::mode_name(group.settings.mode),
            "master": group.master.to_string(),
            "target": failover.target.as_ref().map(Address::to_string),
            "promotion_rule": rule.explain(),
            "replicas": replicas,
        });
        // Every key is text, so writing it cannot fail.
        let body = serde_json::to_vec(&body).unwrap_or_default();
        let (group, epoch) = (group.name.clone(), failover.epoch);
        self.push(Action::AskHook { group, epoch, hook: hook.clone(), body });
    }
}
