//! Defers the reply to a plain `SENTINEL FAILOVER` until the outcome is known, because container stop hooks
//! take OK to mean that the master has changed. With TO, TIMEOUT or FORCE the reply is sent when the
//! switchover begins, and the caller follows its events.

use crate::base::model::Epoch;
use crate::base::model::event::{Event, EventKind};
use crate::base::model::message::Message;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::fleet::proposals::ReplyTo;
use crate::sentinel::ledger::Ledger;
use crate::sentinel::ledger::decision::{Cause, Decision};

/// A follower waits 5 s for the leader's reply. A switchover that is still under way after this time is answered with OK.
const WAIT_LIMIT: Duration = Duration::from_millis(4500);

#[derive(Debug)]
struct Waiting {
    group: String,
    epoch: Epoch,
    reply_to: ReplyTo,
    until: Instant,
    error: Option<String>,
}

/// Deferred replies. There is at most one per group, because a group runs one failover at a time.
#[derive(Debug, Default)]
pub(crate) struct FailoverReplies {
    waiting: Vec<Waiting>,
}

impl FailoverReplies {
    /// Takes over the reply to an applied command if it began a plain switchover. Returns whether it did.
    pub(crate) fn defer(
        &mut self,
        now: Instant,
        ledger: &Ledger,
        decisions: &[Decision],
        reply_to: ReplyTo,
        commit_latency: Duration,
    ) -> bool {
        let begun = decisions.iter().find_map(|decision| match decision {
            Decision::Begin { group, cause: Cause::Manual, target: None, timeout_ms: 0, .. } => {
                Some((group.clone(), ledger.group(group)?.failover.as_ref()?.epoch))
            }
            _ => None,
        });
        let Some((group, epoch)) = begun else { return false };
        // The follower's timeout also covers this commit and a round trip, and a round trip takes no longer
        // than a commit.
        let until = now + WAIT_LIMIT.saturating_sub(commit_latency * 2);
        self.waiting.push(Waiting { group, epoch, reply_to, until, error: None });
        true
    }

    /// Removes and returns the replies that are due, each with its error if the switchover failed.
    pub(crate) fn take_due(&mut self, now: Instant, ledger: &Ledger) -> Vec<(ReplyTo, Option<String>)> {
        let mut due = Vec::new();
        for waiting in std::mem::take(&mut self.waiting) {
            let group = ledger.group(&waiting.group).filter(|group| group.failing_over());
            let open =
                group.and_then(|group| group.failover.as_ref()).is_some_and(|f| f.epoch == waiting.epoch);
            if open && now < waiting.until {
                self.waiting.push(waiting);
            } else {
                due.push((waiting.reply_to, waiting.error));
            }
        }
        due
    }

    /// Records the reason if this event ends a switchover without a new master.
    pub(crate) fn note(&mut self, event: &Event) {
        // After `AbortCaughtUp`, another attempt follows at once.
        if !event.kind.ends_attempt() || event.kind == EventKind::AbortCaughtUp {
            return;
        }
        for waiting in self.waiting.iter_mut().filter(|waiting| waiting.group == event.group) {
            let reason = event.detail("reason").unwrap_or(event.kind.row().summary);
            waiting.error.get_or_insert_with(|| Message::FailoverAborted { reason }.to_string());
        }
    }
}
