//! Connects the list of problems with the Raft log and with webhook delivery.

use super::Sentinel;
use crate::base::model::alert::{AlertUpdate, OCCASION, OUTCOME, RESOLUTION};
use crate::base::model::event::{Event, EventKind};
use crate::base::model::incident::Outcome;
use crate::base::model::incident_summary::{
    Naming, SummaryContext, is_planned_switchover, settled_at_ms, summarize,
};
use crate::base::model::policy::Mode;
use crate::base::model::webhook_path::TEST_SENDER;
use crate::base::stdx::time::Now;
use crate::sentinel::Action;
use crate::sentinel::hooks::alerts::resolution;

impl Sentinel {
    /// The input for `Delivery::update`, if anything has changed. Call it after executing the actions of an input.
    pub fn take_alert_update(&mut self, now: Now) -> Option<AlertUpdate> {
        self.hooks.alerts.take_update(&view!(self), now)
    }

    /// Adds the summary of a failover to the event that ends it, and the present state to the end of a problem. These
    /// are not committed, so their wording is free to change.
    pub fn event_for_webhooks(&self, mut event: Event) -> Event {
        if matches!(event.kind, EventKind::SwitchMaster | EventKind::Reconfirmed) {
            // First, because chats show only some details.
            let mut details = self.failover_details(&event).unwrap_or_default();
            details.append(&mut event.details);
            event.details = details;
        }
        // A sentinel that replays its log at startup does not know the present state yet.
        if event.kind == EventKind::ProblemEnd && self.hooks.alerts.has_majority() {
            let state = resolution(&self.ledger, &event, self.problems.open());
            event.details.extend(state.map(|text| (RESOLUTION.to_owned(), text)));
        }
        if event.kind == EventKind::WebhookTest {
            event.details.push((TEST_SENDER.to_owned(), self.config.id.to_string()));
        }
        event
    }

    fn failover_details(&self, event: &Event) -> Option<Vec<(String, String)>> {
        // A kept master gets a later epoch than its incident has.
        let incident = self.ledger.incidents.of(&event.group).find(|it| it.epoch <= event.epoch)?;
        if incident.outcome == Outcome::Aborted || settled_at_ms(incident)? < event.at_ms {
            return None;
        }
        let is_safe = self.ledger.group(&event.group)?.settings.mode == Mode::Safe;
        let context = SummaryContext { naming: Naming::HostAndPort, is_safe, reported_risk: None };
        let mut details = vec![(OUTCOME.to_owned(), summarize(incident, context)?)];
        let drill = self.ledger.drills.running.as_ref();
        if drill.is_some_and(|drill| drill.plan.group == event.group && drill.started_ms <= event.at_ms) {
            details.push((OCCASION.to_owned(), "drill".to_owned()));
        } else if is_planned_switchover(incident) {
            details.push((OCCASION.to_owned(), "planned".to_owned()));
        }
        Some(details)
    }

    pub(super) fn check_alerts(&mut self, now: Now, actions: &mut Vec<Action>) {
        let decision =
            self.hooks.alerts.check(&view!(self), self.monitor.registry(), now, self.problems.open());
        // If the proposal is lost, a later check repeats it.
        if let Some(Ok(index)) = decision.map(|decision| self.propose(now, vec![decision], actions)) {
            self.hooks.alerts.proposed(self.consensus.term(), index);
        }
    }
}
