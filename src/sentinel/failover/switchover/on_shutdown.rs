//! Starts a planned switchover for a bundled master that is shutting down, or tells it that there will be none.
//!
//! The master repeats its request until it exits, so nothing about it is in the ledger. One attempt is made.

use super::admission::{Starter, admit};
use crate::base::model::{Epoch, RunId};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::monitor::odown::Verdict;
use crate::sentinel::roles::RoleSender;
use crate::sentinel::rule::{GroupView, Output};

/// The master repeats its request every 100 ms. If none arrives for this long, the shutdown was aborted or
/// has finished.
const REQUEST_VALID_FOR: Duration = Duration::from_secs(1);
/// Time to get fresh INFO from the replicas before the request is declined for lack of a successor.
const SUCCESSOR_WAIT: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct SwitchoverRequest {
    run_id: RunId,
    first_at: Instant,
    last_at: Instant,
    /// The group's last epoch when the switchover was first proposed.
    proposed_after: Option<Epoch>,
}

impl SwitchoverRequest {
    fn note(known: Option<Self>, now: Instant, run_id: RunId) -> Self {
        match known.filter(|known| known.run_id == run_id && known.is_valid(now)) {
            Some(known) => SwitchoverRequest { last_at: now, ..known },
            None => SwitchoverRequest { run_id, first_at: now, last_at: now, proposed_after: None },
        }
    }

    fn is_valid(&self, now: Instant) -> bool {
        now.since(self.last_at) < REQUEST_VALID_FOR
    }
}

#[derive(Debug, Default)]
pub(crate) struct ShutdownSwitchover {
    request: Option<SwitchoverRequest>,
}

impl ShutdownSwitchover {
    /// Records that the master process with this run id asked for a switchover.
    pub(crate) fn note_request(&mut self, now: Instant, run_id: RunId) {
        self.request = Some(SwitchoverRequest::note(self.request.take(), now, run_id));
    }

    /// Whether the master is shutting down and waits for a switchover.
    pub(crate) fn is_requested(&self) -> bool {
        self.request.is_some()
    }

    pub(crate) fn tick(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        roles: &mut RoleSender,
        verdict: Verdict,
    ) {
        let (now, group) = (view.now, view.group);
        self.request.take_if(|r| !r.is_valid(now) || group.run_id.as_ref() != Some(&r.run_id));
        let Some(request) = &self.request else { return };
        if let Some(previous) = &group.failover {
            // A slow sync can keep it open for longer than the master waits.
            if previous.switched() && now.since(request.first_at) >= SUCCESSOR_WAIT {
                out.propose(Decision::End {
                    group: group.name.clone(),
                    epoch: previous.epoch,
                    timeout: true,
                });
            }
            return;
        }
        if group.confirm {
            return;
        }
        let was_rolled_back = request.proposed_after.is_some_and(|after| after != group.last_epoch);
        if was_rolled_back || group.policy.pause.is_some() {
            return roles.decline_switchover(view, out);
        }
        let Ok(admitted) = admit(view, verdict, Starter::Shutdown, None) else {
            if now.since(request.first_at) >= SUCCESSOR_WAIT {
                return roles.decline_switchover(view, out);
            }
            return group.instances().for_each(|address| out.ensure_info_requested(view, address));
        };
        if let Some(request) = &mut self.request {
            request.proposed_after = Some(group.last_epoch);
        }
        admitted.begin(view, out, 0);
    }
}
