//! The reply to a plain `SENTINEL FAILOVER`. Stop hooks take OK to mean that the master moves, so the reply waits for the
//! outcome. With TO, TIMEOUT or FORCE the reply comes when the switchover begins, and the caller follows its events.

use crate::model::Epoch;
use crate::model::event::{Event, EventKind};
use crate::model::status::FAILOVER_GIVEN_UP;
use crate::sentinel::Action;
use crate::sentinel::ledger::decision::{Cause, Decision};
use crate::sentinel::node::{ReplyTo, Sentinel};
use crate::stdx::time::{Duration, Instant};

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

/// At most one per group, since a group has one failover at a time.
#[derive(Debug, Default)]
pub(crate) struct FailoverReplies {
    waiting: Vec<Waiting>,
}

impl FailoverReplies {
    pub fn note(&mut self, event: &Event) {
        // After `AbortCaughtUp`, another attempt follows at once.
        if !event.kind.ends_attempt() || event.kind == EventKind::AbortCaughtUp {
            return;
        }
        for waiting in self.waiting.iter_mut().filter(|waiting| waiting.group == event.group) {
            let reason = event.detail("reason").unwrap_or(event.kind.row().summary);
            waiting.error.get_or_insert_with(|| format!("ERR {FAILOVER_GIVEN_UP}: {reason}"));
        }
    }
}

impl Sentinel {
    /// Answers a command whose entry was applied, unless it began a plain switchover.
    pub(crate) fn answer_applied(
        &mut self,
        now: Instant,
        reply_to: ReplyTo,
        decisions: &[Decision],
        actions: &mut Vec<Action>,
    ) {
        let begun = decisions.iter().find_map(|decision| match decision {
            Decision::Begin { group, cause: Cause::Manual, target: None, timeout_ms: 0, .. } => {
                Some((group.clone(), self.ledger.group(group)?.failover.as_ref()?.epoch))
            }
            _ => None,
        });
        let Some((group, epoch)) = begun else { return self.answer(reply_to, None, actions) };
        // The follower's wait also covers this commit and a round trip, which takes no longer.
        let until = now + WAIT_LIMIT.saturating_sub(self.commits.latest() * 2);
        let waiting = Waiting { group, epoch, reply_to, until, error: None };
        self.failover_replies.waiting.push(waiting);
    }

    pub(crate) fn answer_failovers(&mut self, now: Instant, actions: &mut Vec<Action>) {
        for waiting in std::mem::take(&mut self.failover_replies.waiting) {
            let group = self.ledger.group(&waiting.group).filter(|group| group.failing_over());
            let open =
                group.and_then(|group| group.failover.as_ref()).is_some_and(|f| f.epoch == waiting.epoch);
            if open && now < waiting.until {
                self.failover_replies.waiting.push(waiting);
            } else {
                self.answer(waiting.reply_to, waiting.error.as_deref(), actions);
            }
        }
    }
}
