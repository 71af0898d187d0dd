//! Decides whether an unelected master holds writes that the elected one lacks.
//!
//! Invariant: once that is committed, it holds while the server is unreachable, in maintenance, or overtaken by the
//! elected master, until it is seen to be empty or no longer master.

use super::Standing;
use crate::base::model::ReplId;
use crate::sentinel::monitor::info::InstanceInfo;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UniqueWrites {
    Yes,
    No,
    /// A newer INFO of the elected master will tell.
    Unknown,
}

pub(super) fn unique_writes(standing: Standing<'_>) -> UniqueWrites {
    let is_committed = standing.group.policy.spared.contains(standing.address);
    let has_any = match standing.info() {
        None => is_committed,
        Some(info) if info.loading => is_committed,
        Some(info) if !info.is_master() || info.awaiting() => false,
        Some(info) if is_committed => info.keys > 0,
        Some(info) => return is_ahead_of_master(standing, info),
    };
    if has_any { UniqueWrites::Yes } else { UniqueWrites::No }
}

/// Checks a stock server that was promoted externally after it followed the committed master. A returning
/// old master does not qualify: its epoch is over and its replication ID is known. Neither does a replica
/// restarted from its snapshot: its replication ID is new but has no writes.
fn is_ahead_of_master(standing: Standing<'_>, rogue: &InstanceInfo) -> UniqueWrites {
    let Some(master) = standing.master_info() else { return UniqueWrites::No };
    // The master may have handed its role over with FAILOVER since it was last asked.
    let promoted_at = standing.server.map(|instance| instance.role_since);
    if !standing.group.bundled && promoted_at.is_some_and(|at| master.asked_at < at) {
        return UniqueWrites::Unknown;
    }
    // With a takeover, the operator has given up the writes of the other site.
    if holds_missed_writes(standing, rogue) && !standing.group.is_standby(standing.address) {
        return UniqueWrites::Yes;
    }
    // If two servers continued the same replication ID before this fleet existed, either may be the older
    // one.
    let before = |id: &ReplId| standing.group.ancestors.iter().any(|ancestor| ancestor.history == *id);
    let before_us = standing.group.failovers == 0 && rogue.history2.as_ref().is_some_and(before);
    let promoted_externally = rogue.bundled.is_none()
        && standing.group.history.is_some()
        && (rogue.history2 == standing.group.history || before_us)
        && (rogue.offset > rogue.offset2 || rogue.lacks_backlog)
        && !rogue.untouched;
    if promoted_externally && rogue.lacks_backlog {
        return UniqueWrites::Yes;
    }
    match promoted_externally && rogue.offset > master.offset {
        false => UniqueWrites::No,
        // The master's INFO is older, so it may have caught up since.
        true if master.asked_at < rogue.asked_at => UniqueWrites::Unknown,
        true => UniqueWrites::Yes,
    }
}

/// Whether this is a stock master that the lost sentinel majority may have promoted, and that has accepted
/// writes. It is protected even if it becomes reachable only after another master was chosen.
fn holds_missed_writes(standing: Standing<'_>, info: &InstanceInfo) -> bool {
    let known = standing.group.recovered.as_ref().and_then(|recovered| recovered.history.as_ref());
    known.is_some()
        && info.bundled.is_none()
        && info.history2.as_ref() == known
        && info.history.as_ref().is_some_and(|history| !standing.group.has_had(history))
        && info.offset > info.offset2
        && !info.untouched
}
