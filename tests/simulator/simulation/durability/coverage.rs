//! Decides when the durability guarantee does not cover a group.
//!
//! The decision rests on the faults that were injected and on committed decisions. It ignores `+data-loss-risk`,
//! so that the sentinels cannot excuse a loss by reporting it.

use std::collections::BTreeSet;
use vedette::base::model::Durability;
use vedette::sentinel::ledger::{Group, SyncSet};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// The master and as many other servers as the sync quorum have lost their data.
    TooManyLosses,
    /// The master has lost its data, and a committed degradation had lowered the required acknowledgements.
    LossWhileDegraded,
    ForcedFailover,
    /// A failover followed the removal of a replica, whose copy no longer counts.
    RemovedReplica,
    /// A failover began while an operator had selected `async`.
    Asynchronous,
}

/// What has weakened a group since its acknowledged writes were last known to be on a full sync quorum.
pub struct Coverage {
    /// Servers that have lost their data.
    lost: BTreeSet<usize>,
    /// The lowest number of replicas that an acknowledged write is known to have reached.
    copies: usize,
    weakest_mode: Durability,
    was_degraded: bool,
    has_removed_replica: bool,
    /// Only then does `async` exempt anything, so a group that drops its mode by itself fails the check.
    operator_selected_async: bool,
}

/// Whether the group has a settled sync set with a full quorum, and no failover.
pub fn is_protected(group: &Group) -> bool {
    let is_full = |set: &SyncSet| !set.degraded && set.members.len() >= set.quorum;
    matches!(&group.sets[..], [set] if is_full(set)) && !has_failover(group)
}

fn has_failover(group: &Group) -> bool {
    group.failover.is_some() || group.confirm
}

impl Coverage {
    pub fn new() -> Self {
        Coverage {
            lost: BTreeSet::new(),
            copies: 0,
            weakest_mode: Durability::Async,
            was_degraded: false,
            has_removed_replica: false,
            operator_selected_async: false,
        }
    }

    pub fn record_loss(&mut self, node: usize) {
        self.lost.insert(node);
    }

    pub fn record_removed_replica(&mut self) {
        self.has_removed_replica = true;
    }

    pub fn record_async_selected(&mut self) {
        self.operator_selected_async = true;
    }

    /// Whether every acknowledgement that still matters came after an fsync.
    pub fn survives_power_cut(&self) -> bool {
        self.weakest_mode == Durability::SyncDisk
    }

    /// The data of this master is the new starting point, and only the master is known to have it.
    pub fn restart_from(&mut self, master: usize) {
        self.lost.remove(&master);
        self.copies = 0;
    }

    /// Follows a committed state. `is_counted_on` tells whether that state still relies on a process of this
    /// server that has ended.
    pub fn update(&mut self, group: &Group, is_counted_on: impl Fn(usize) -> bool) {
        if is_protected(group) {
            self.lost.retain(|node| is_counted_on(*node));
            // A change from `sync` is in force before the earlier writes are fsynced, which full disks can delay.
            let reached = if group.sets[0].on_disk { Durability::SyncDisk } else { Durability::Sync };
            (self.copies, self.weakest_mode) = (usize::MAX, self.weakest_mode.max(reached));
            (self.was_degraded, self.has_removed_replica) = (false, false);
        }
        for set in &group.sets {
            self.weakest_mode = self.weakest_mode.min(set.durability);
            self.was_degraded |= set.degraded;
            self.copies =
                self.copies.min(if set.degraded { set.members.len() } else { usize::MAX }).min(set.quorum);
        }
    }

    /// `masters` are the committed master and its successor, if one is chosen.
    pub fn exemption(&self, group: &Group, masters: &[usize]) -> Option<Reason> {
        let is_async = self.operator_selected_async && self.weakest_mode.is_async();
        let has_master_lost_data = masters.iter().any(|master| self.lost.contains(master));
        if is_async && (has_failover(group) || has_master_lost_data) {
            Some(Reason::Asynchronous)
        } else if has_master_lost_data && self.lost.len() > self.copies {
            Some(if self.was_degraded { Reason::LossWhileDegraded } else { Reason::TooManyLosses })
        } else {
            (self.has_removed_replica && has_failover(group)).then_some(Reason::RemovedReplica)
        }
    }
}
