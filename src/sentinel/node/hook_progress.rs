//! Commits which scripts and hooks have run, and the events about those that failed.

use super::Sentinel;
use crate::model::event::EventKind;
use crate::sentinel::Action;
use crate::sentinel::hooks::queue::Done;
use crate::sentinel::ledger::decision::Decision;
use crate::stdx::time::{Duration, Now};

const PROGRESS_PACE: Duration = Duration::from_secs(1);
/// Limit on pending events about failed scripts. More would add no information.
const PENDING_EVENTS_MAX: usize = 64;

impl Sentinel {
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
