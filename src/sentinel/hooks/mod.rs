//! Scripts, hooks and webhooks: which of them an event triggers, and how far they have run. The leader's daemon
//! runs scripts and hooks, and `senders` says who delivers each webhook. `Hooks` commits the progress, so that it
//! survives a change of leader.

pub(crate) mod alerts;
pub(crate) mod job;
pub(crate) mod queue;
mod senders;
pub(crate) mod webhooks;

use super::Action;
use super::fleet::view::NodeView;
use super::ledger::decision::Decision;
use super::ledger::{Done, Ledger};
use crate::base::model::event::EventKind;
use crate::base::stdx::time::{Duration, Instant};
use webhooks::WebhookCursors;

/// Delay before reported progress is proposed, so that one entry covers many jobs.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
/// Limit on pending events about failed scripts. More would add no information.
const PENDING_EVENTS_MAX: usize = 64;

/// The progress of scripts, hooks and webhooks that is not committed yet.
#[derive(Debug, Default)]
pub(crate) struct Hooks {
    progress: Done,
    /// Events about failed scripts and hooks.
    pending_events: Vec<(EventKind, String)>,
    next_commit: Option<Instant>,
    webhooks: WebhookCursors,
    pub(crate) senders: senders::Senders,
    pub(crate) alerts: alerts::Alerts,
}

impl Hooks {
    /// Tells the daemon whether this node runs scripts and hooks. The one that does also chooses the senders of the
    /// webhooks.
    pub(crate) fn assign(&mut self, node: &NodeView<'_>, is_owner: bool, actions: &mut Vec<Action>) {
        self.senders.set_leading(node, is_owner, actions);
        // Progress reported in an earlier term is out of date.
        self.progress = node.ledger.hook_progress();
        actions.push(Action::HookJobs { done: is_owner.then(|| self.progress.clone()) });
    }

    pub(crate) fn on_job_progress(&mut self, now: Instant, done: Done) {
        self.progress = done;
        self.next_commit.get_or_insert(now + COMMIT_INTERVAL);
    }

    pub(crate) fn queue_event(&mut self, now: Instant, kind: EventKind, payload: String) {
        if self.pending_events.len() < PENDING_EVENTS_MAX {
            self.pending_events.push((kind, payload));
        }
        self.next_commit.get_or_insert(now + COMMIT_INTERVAL);
    }

    /// As leader, takes the decision that records the jobs' progress, if one is due.
    pub(crate) fn take_job_progress(&mut self, now: Instant, ledger: &Ledger) -> Option<Decision> {
        if self.next_commit.is_none_or(|at| at > now) {
            return None;
        }
        self.next_commit = None;
        let events = std::mem::take(&mut self.pending_events);
        let done = self.progress.clone();
        let advanced = done.up_to >= ledger.hook_jobs_up_to && done != ledger.hook_progress();
        if events.is_empty() && !advanced {
            return None;
        }
        Some(Decision::HookJobs { up_to: done.up_to, left: done.left, events })
    }

    /// Keeps the events of a decision that could not be proposed, and schedules a retry.
    pub(crate) fn restore_job_progress(&mut self, now: Instant, decision: Decision) {
        if let Decision::HookJobs { events, .. } = decision {
            self.pending_events = events;
            self.next_commit = Some(now + COMMIT_INTERVAL);
        }
    }

    /// When the leader has progress to propose next.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.next_commit.into_iter().chain(self.webhooks.due).min()
    }
}
