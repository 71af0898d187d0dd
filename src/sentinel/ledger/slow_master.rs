//! The committed finding that a group's master is slow, and the servers that lost the role for that reason.

use super::Group;
use super::decision::Cause;
use crate::base::model::incident::SLOW_CAUSE;
use crate::base::model::{Address, Epoch};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlowMaster {
    pub(crate) address: Address,
    pub(crate) evidence: String,
    pub(crate) last_attempt: Option<Attempt>,
}

/// A switchover that was begun to replace a slow master.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attempt {
    /// Counts from 1.
    pub number: u32,
    pub at_ms: u64,
    epoch: Epoch,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SlowMasterChange {
    /// A quorum finds the master slow. With `switchover`, one begins in the same entry.
    Found { evidence: String, switchover: bool },
    /// The master has recovered or was replaced.
    Ended,
    /// A replaced master is no longer avoided as a successor.
    Expired,
}

impl Group {
    /// The finding about the current master.
    pub(crate) fn slow_master(&self) -> Option<&SlowMaster> {
        self.policy.slow_master.as_ref().filter(|slow| slow.address == self.master)
    }

    /// The finding for which the open failover was begun.
    pub(crate) fn slow_switchover(&self) -> Option<&SlowMaster> {
        let epoch = self.failover.as_ref().filter(|failover| failover.cause == Cause::Manual)?.epoch;
        self.policy
            .slow_master
            .as_ref()
            .filter(|slow| slow.last_attempt.is_some_and(|last| last.epoch == epoch))
    }

    /// The name under which the open failover's cause is shown. The log has `Manual` for every lossless switchover.
    pub(crate) fn cause_name(&self, cause: Cause) -> &'static str {
        if self.slow_switchover().is_some() { SLOW_CAUSE } else { cause.name() }
    }

    /// Whether this server recently lost the master role for being slow.
    pub(crate) fn was_slow(&self, address: &Address) -> bool {
        self.policy.slow_replicas.contains_key(address)
    }

    /// `epoch` and `at_ms` are those of the log entry.
    pub(super) fn apply_slow_master(
        &mut self,
        epoch: Epoch,
        at_ms: u64,
        address: &Address,
        change: &SlowMasterChange,
    ) {
        match change {
            SlowMasterChange::Found { .. } if *address != self.master || self.failover.is_some() => {}
            SlowMasterChange::Found { evidence, switchover } => {
                let earlier = self.slow_master().and_then(|slow| slow.last_attempt);
                let number = earlier.map_or(1, |attempt| attempt.number.saturating_add(1));
                let last_attempt = switchover.then_some(Attempt { number, at_ms, epoch }).or(earlier);
                self.policy.slow_master =
                    Some(SlowMaster { address: address.clone(), evidence: evidence.clone(), last_attempt });
            }
            SlowMasterChange::Ended => _ = self.policy.slow_master.take_if(|slow| slow.address == *address),
            SlowMasterChange::Expired => _ = self.policy.slow_replicas.remove(address),
        }
    }
}
