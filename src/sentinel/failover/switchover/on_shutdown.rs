//! Starts a planned switchover for a bundled master that is shutting down, or tells it that there will be none.
//!
//! The master repeats its request until it exits, so nothing about it is in the ledger. One attempt is made.

use crate::model::{Epoch, RunId};
use crate::sentinel::group::Work;
use crate::sentinel::ledger::decision::{Cause, Decision};
use crate::sentinel::monitor::odown::Verdict;
use crate::sentinel::monitor::request::Request;
use crate::stdx::time::{Duration, Instant};

/// The master repeats the request every 100 ms. Without it, the shutdown was aborted or is over.
const REQUEST_VALID_FOR: Duration = Duration::from_secs(1);
/// Time to get fresh INFO from the replicas before the request is declined for lack of a successor.
const SUCCESSOR_WAIT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct SwitchoverRequest {
    run_id: RunId,
    first_at: Instant,
    last_at: Instant,
    /// The group's last epoch when the switchover was first proposed.
    proposed_after: Option<Epoch>,
}

impl SwitchoverRequest {
    pub(crate) fn note(known: Option<Self>, now: Instant, run_id: RunId) -> Self {
        match known.filter(|known| known.run_id == run_id && known.is_valid(now)) {
            Some(known) => SwitchoverRequest { last_at: now, ..known },
            None => SwitchoverRequest { run_id, first_at: now, last_at: now, proposed_after: None },
        }
    }

    fn is_valid(&self, now: Instant) -> bool {
        now.since(self.last_at) < REQUEST_VALID_FOR
    }
}

impl Work<'_> {
    pub(crate) fn switch_over_for_shutdown(&mut self, verdict: Verdict) {
        let (now, group) = (self.now, self.group);
        self.runtime
            .switchover_request
            .take_if(|r| !r.is_valid(now) || group.run_id.as_ref() != Some(&r.run_id));
        let Some(request) = &self.runtime.switchover_request else { return };
        if group.failover.is_some() || group.confirm {
            return;
        }
        let was_rolled_back = request.proposed_after.is_some_and(|after| after != group.last_epoch);
        if was_rolled_back || group.policy.pause.is_some() {
            return self.decline_switchover();
        }
        if self.switchover_obstacle(verdict, None).is_some() {
            if now.since(request.first_at) >= SUCCESSOR_WAIT {
                return self.decline_switchover();
            }
            return group.instances().for_each(|address| self.ensure_info_requested(address));
        }
        if let Some(request) = &mut self.runtime.switchover_request {
            request.proposed_after = Some(group.last_epoch);
        }
        self.decisions.push(Decision::Begin {
            group: group.name.clone(),
            after: group.last_epoch,
            cause: Cause::Manual,
            target: None,
            timeout_ms: 0,
        });
    }

    fn decline_switchover(&mut self) {
        let group = self.group;
        self.send_correction(
            &group.master,
            Request::NoSwitchover { group: group.name.clone(), epoch: group.epoch },
        );
    }
}
