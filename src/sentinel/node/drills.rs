//! Routes drill commands, preflight results and scorecards.

use super::Sentinel;
use crate::base::stdx::time::Now;
use crate::sentinel::drill::{DrillCommand, DrillDecision, DrillView};
use crate::sentinel::fleet::proposals::{ReplyTo, notify};
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::{Action, Command};

/// The [`DrillView`] of a sentinel. It is a macro for the same reason as `view!`.
macro_rules! drill_view {
    ($sentinel:ident) => {
        DrillView {
            node: view!($sentinel),
            registry: $sentinel.monitor.registry(),
            groups: &$sentinel.groups,
        }
    };
}

impl Sentinel {
    /// Returns whether the command has to wait for a preflight check.
    pub(super) fn defer_for_preflight(
        &mut self,
        now: Now,
        reply_to: ReplyTo,
        command: &DrillCommand,
        actions: &mut Vec<Action>,
    ) -> bool {
        self.drills.defer_for_preflight(now, &drill_view!(self), reply_to, command, actions)
    }

    /// Returns the decisions to commit for a drill command, or the error reply.
    pub(super) fn drill_decisions(&self, now: Now, command: &DrillCommand) -> Result<Vec<Decision>, String> {
        self.drills.decide(now, &drill_view!(self), command)
    }

    pub(super) fn on_preflight_result(
        &mut self,
        now: Now,
        group: String,
        error: Option<String>,
        actions: &mut Vec<Action>,
    ) {
        for (reply_to, command) in self.drills.on_preflight_result(now.mono, group, error) {
            self.submit_command(now, reply_to, Command::Drill(command), actions);
        }
    }

    pub(super) fn tick_drills(&mut self, now: Now, actions: &mut Vec<Action>) {
        if !self.drills.begin_check(now.mono) {
            return;
        }
        self.submit_scorecard(now, actions);
        if self.is_active_leader()
            && let Some(decision) = self.drills.next_decision(now, &drill_view!(self), actions)
        {
            // A failed proposal is retried at the next check.
            let _ = self.propose(now, vec![Decision::Drill(decision)], actions);
        }
    }

    fn submit_scorecard(&mut self, now: Now, actions: &mut Vec<Action>) {
        let Some(card) = self.drills.take_scorecard(&self.ledger) else { return };
        if self.is_active_leader() {
            let decision = Decision::Drill(DrillDecision::End { card: card.clone() });
            let _ = self.propose(now, vec![decision], actions);
        } else if let Some(to) = view!(self).remote_leader() {
            // No reply is needed: the log shows when the scorecard is committed.
            let message = notify(&Command::Drill(DrillCommand::End { card: card.clone() }));
            actions.push(Action::SendPeer { to, message });
        }
        self.drills.keep_scorecard(card, &self.ledger);
    }
}
