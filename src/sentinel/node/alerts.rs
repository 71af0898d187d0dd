//! Connects the list of problems with the Raft log and with webhook delivery.

use super::Sentinel;
use crate::base::model::alert::AlertUpdate;
use crate::base::stdx::time::Now;
use crate::sentinel::Action;

impl Sentinel {
    /// The input for `Delivery::update`, if anything has changed. Call it after executing the actions of an input.
    #[doc(hidden)]
    pub fn take_alert_update(&mut self, now: Now) -> Option<AlertUpdate> {
        self.hooks.alerts.take_update(&view!(self), now)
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
