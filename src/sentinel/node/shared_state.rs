//! Routes replies and push messages to the rules for shared users and settings, and proposes their changes.

use super::Sentinel;
use crate::base::model::Address;
use crate::base::model::shared_state::SharedStatus;
use crate::base::resp::Reply;
use crate::base::stdx::time::{Instant, Now};
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::{Action, Request, shared_state};

/// The `Context` of a sentinel. It is a macro for the same reason as `view!`.
macro_rules! shared_context {
    ($sentinel:ident, $now:expr, $actions:expr) => {
        $crate::sentinel::shared_state::Context {
            now: $now,
            leader_since: $sentinel.leadership.since().filter(|_| $sentinel.is_active_leader()),
            is_fresh: $sentinel.is_fresh($now),
            ledger: &$sentinel.ledger,
            monitor: &mut $sentinel.monitor,
            actions: $actions,
        }
    };
}
pub(super) use shared_context;

impl Sentinel {
    pub(crate) fn shared_status(&self, name: &str) -> Option<SharedStatus> {
        shared_state::status(&self.ledger, self.monitor.registry(), name)
    }

    /// Returns whether any work was due.
    pub(super) fn run_shared_states(&mut self, now: Now, actions: &mut Vec<Action>) -> bool {
        if self.shared_states.next_deadline().is_none_or(|at| at > now.mono) {
            return false;
        }
        let mut context = shared_context!(self, now.mono, actions);
        // A refused proposal is repeated at the next run.
        if let Some((scope, change)) = self.shared_states.run(&mut context)
            && let Ok(index) =
                self.propose(now, vec![Decision::Shared { scope: scope.clone(), change }], actions)
        {
            self.shared_states.proposed(&scope, index);
        }
        true
    }

    /// Handles the reply to INFO, which the monitor has already recorded, or to a `Request::Shared`.
    pub(super) fn on_shared_reply(
        &mut self,
        now: Instant,
        address: &Address,
        request: &Request,
        reply: &Reply,
        actions: &mut Vec<Action>,
    ) {
        let mut context = shared_context!(self, now, actions);
        match request {
            Request::Shared { request, .. } => {
                self.shared_states.on_reply(&mut context, address, request, reply)
            }
            _ => self.shared_states.on_info(&mut context, address),
        }
    }

    pub(super) fn on_shared_push(
        &mut self,
        now: Instant,
        address: &Address,
        message: &[Reply],
        actions: &mut Vec<Action>,
    ) {
        let mut context = shared_context!(self, now, actions);
        self.shared_states.on_push_message(&mut context, address, message);
    }
}
