//! Failover types stored in the log: cause, abort reason and replica reconfiguration stage.

use crate::base::model::event::EventKind;
use serde::{Deserialize, Serialize};

/// Why a failover began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// A quorum had no valid reply for down-after, and no replica had contact with the master either.
    Silent,
    /// The master refused connections from a quorum, and the replicas lost their links too.
    Crashed,
    /// Another process, or one without a role, answers at its address.
    Restarted,
    /// The master reports that it is a replica.
    WrongRole,
    /// An operator asked.
    Manual,
    /// An operator requested it and accepts possible data loss.
    Forced,
}

impl Cause {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Cause::Silent => "silent",
            Cause::Crashed => "crashed",
            Cause::Restarted => "restarted",
            Cause::WrongRole => "wrong-role",
            Cause::Manual => "manual",
            Cause::Forced => "forced",
        }
    }

    /// Whether the old master may be asked to hand over its remaining writes.
    pub(crate) fn planned(self) -> bool {
        matches!(self, Cause::Manual | Cause::Forced)
    }
}

/// Why a failover was aborted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AbortKind {
    NoGoodReplica,
    ReplicaTimeout,
    MasterBack,
    /// A planned switchover was rolled back before any server was promoted.
    RolledBack,
    /// The pre-failover hook vetoed it.
    Vetoed,
    /// An eligible replica copied writes that only an ineligible one had, so the failover restarts.
    CaughtUp,
}

impl AbortKind {
    #[cfg(test)]
    pub(crate) const ALL: [AbortKind; 6] = [
        AbortKind::NoGoodReplica,
        AbortKind::ReplicaTimeout,
        AbortKind::MasterBack,
        AbortKind::RolledBack,
        AbortKind::Vetoed,
        AbortKind::CaughtUp,
    ];

    pub(crate) fn event(self) -> EventKind {
        match self {
            AbortKind::NoGoodReplica => EventKind::AbortNoGoodReplica,
            AbortKind::ReplicaTimeout => EventKind::AbortReplicaTimeout,
            AbortKind::MasterBack => EventKind::AbortMasterBack,
            AbortKind::RolledBack => EventKind::RolledBack,
            AbortKind::Vetoed => EventKind::AbortVetoed,
            AbortKind::CaughtUp => EventKind::AbortCaughtUp,
        }
    }
}

/// Progress of a replica's reconfiguration to the new master.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Stage {
    Sent,
    InProgress,
    Done,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Code that waits for the end of a failover relies on these events.
    #[test]
    fn every_abort_event_ends_the_attempt() {
        for kind in AbortKind::ALL {
            assert!(kind.event().ends_attempt(), "{kind:?}");
        }
        assert!(!EventKind::FailoverEnd.ends_attempt() && !EventKind::ScheduledRefused.ends_attempt());
    }
}
