//! SIMULATE-FAILURE: exits the leader's process at a chosen failover step, so that an operator can test
//! recovery. The step is committed by then, so the other sentinels know of it, but this node sends nothing
//! further.

use super::Sentinel;
use crate::base::model::event::EventKind;
use crate::sentinel::Action;
use crate::sentinel::api::debug::{CRASH_AFTER_ELECTION, CRASH_AFTER_PROMOTION};
use crate::sentinel::consensus::Role;

/// The exit status of Redis Sentinel in this case.
const STATUS: i32 = 99;

impl Sentinel {
    /// Sets the crash points. 0 clears them. They are not persisted.
    pub fn simulate_failure(&mut self, flags: u8) {
        self.simulated_failures = flags;
    }

    pub(super) fn crash_after(&self, kind: EventKind) -> Option<Action> {
        let (flag, why) = match kind {
            EventKind::ElectedLeader => (CRASH_AFTER_ELECTION, "crash-after-election"),
            EventKind::PromotedReplica => (CRASH_AFTER_PROMOTION, "crash-after-promotion"),
            _ => return None,
        };
        let leads = self.consensus.role() == Role::Leader;
        (leads && self.simulated_failures & flag != 0).then_some(Action::Exit { status: STATUS, why })
    }
}
