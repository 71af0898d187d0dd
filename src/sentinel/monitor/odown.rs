//! Objective failure detection: counts the sentinels' reports on a master against the quorum. Silence must
//! last for down-after. A refused connection needs only the crash grace period, and a lost host only host-timeout,
//! but the replicas must have lost the master too. While a replica still receives data from it, the master is
//! unreachable, not down.

use super::instances::{Instance, Registry};
use super::peer_reports::{Peer, View};
use super::sdown;
use crate::base::model::{Address, NodeId};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::Group;
use std::collections::BTreeMap;

/// Older reports are ignored.
const REPORT_AGE_MAX: Duration = Duration::from_secs(1);
/// Data that a master sent before its crash can reach a replica this long after the first refusal.
const STREAM_SLACK: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Well,
    /// Unhealthy, without enough evidence for another verdict.
    Suspect,
    /// The sentinels cannot reach it, but replicas still stream from it.
    Unreachable,
    /// A quorum has had no valid reply for down-after, or has lost the host together with the replicas.
    Down {
        votes: usize,
    },
    /// It refuses a quorum's connections, and its replicas have lost it.
    Crashed {
        votes: usize,
    },
}

/// Fresh reports of other sentinels about one instance.
fn reports<'a>(
    peers: &'a BTreeMap<NodeId, Peer>,
    group: &'a Group,
    instance: &'a Address,
    now: Instant,
) -> impl Iterator<Item = &'a View> {
    reports_by_peer(peers, group, instance, now).map(|(_, view)| view)
}

/// The other sentinels whose reports are fresh. Learners are excluded because they have no vote.
pub(crate) fn reporting_voters(
    peers: &BTreeMap<NodeId, Peer>,
    now: Instant,
) -> impl Iterator<Item = (&NodeId, &Peer)> {
    peers.iter().filter(move |(_, peer)| {
        !peer.learner && peer.views_at.is_some_and(|at| now.since(at) < REPORT_AGE_MAX)
    })
}

/// Fresh reports with their senders.
fn reports_by_peer<'a>(
    peers: &'a BTreeMap<NodeId, Peer>,
    group: &'a Group,
    instance: &'a Address,
    now: Instant,
) -> impl Iterator<Item = (NodeId, &'a View)> {
    reporting_voters(peers, now)
        .flat_map(|(id, peer)| peer.views.iter().map(|view| (*id, view)))
        .filter(move |(_, view)| view.instance == *instance && view.group == group.name)
}

/// The other sentinels whose fresh report says that this instance is down or refused.
pub(crate) fn down_voters(
    peers: &BTreeMap<NodeId, Peer>,
    group: &Group,
    instance: &Address,
    now: Instant,
) -> Vec<NodeId> {
    reports_by_peer(peers, group, instance, now)
        .filter(|(_, view)| view.sdown || view.absent_ms.is_some())
        .map(|(id, _)| id)
        .collect()
}

/// Whether a fresh report of another sentinel says that this instance is not down.
pub(crate) fn is_reported_up(
    peers: &BTreeMap<NodeId, Peer>,
    group: &Group,
    instance: &Address,
    now: Instant,
) -> bool {
    reports(peers, group, instance, now).any(|view| !view.sdown)
}

pub(crate) fn evaluate(
    group: &Group,
    registry: &Registry,
    peers: &BTreeMap<NodeId, Peer>,
    now: Instant,
) -> Verdict {
    let Some(master) = registry.get(&group.master) else { return Verdict::Well };
    if !sdown::suspect(master, group, now) && !sdown::down(master, group, now) {
        return Verdict::Well;
    }
    // As in Redis, a quorum above the number of sentinels is never reached. CKQUORUM and the status report
    // that.
    let needed = group.settings.quorum.max(1);
    // A master that only the standby site reaches serves no client of the main site.
    let replicas = || group.local_replicas().filter_map(|a| registry.get(a).map(|instance| (a, instance)));
    // The votes, if this sentinel and a quorum have missed the master for `limit`.
    let absence_votes = |since: Instant, limit: Duration| {
        let is_long = |view: &&View| view.absent_ms.is_some_and(|ms| Duration::from_millis(ms) >= limit);
        let votes = 1 + reports(peers, group, &group.master, now).filter(is_long).count();
        (now.since(since) >= limit && votes >= needed).then_some(votes)
    };
    let is_stream_reported = |within: Duration| {
        let mut views = replicas().flat_map(|(address, _)| reports(peers, group, address, now));
        views.any(|view| has_streamed(view, within))
    };
    if let Some(since) = master.refused_since
        && let Some(votes) = absence_votes(since, group.crash_grace())
        && !group.crash_grace().is_zero()
        && !is_stream_reported(now.since(since).saturating_sub(STREAM_SLACK))
        && replicas().all(|(_, replica)| lost_master(replica, group, since, now))
    {
        return Verdict::Crashed { votes };
    }
    if let Some(limit) = group.settings.host_timeout()
        && let Some(since) = master.host_silence.lost_since(now)
        && let Some(votes) = absence_votes(since, limit)
        // What is known of the replicas is up to one INFO interval old.
        && let quiet = limit * 3 / 4
        && !is_stream_reported(quiet)
        && replicas().all(|(_, it)| lost_master(it, group, since, now) || has_heard_nothing(it, since, quiet))
    {
        return Verdict::Down { votes };
    }
    if !sdown::down(master, group, now) {
        return Verdict::Suspect;
    }
    let votes = 1 + reports(peers, group, &group.master, now).filter(|view| view.sdown).count();
    if votes < needed {
        return Verdict::Suspect;
    }
    let down_after_ms = group.settings.down_after_ms;
    let seen_by_others = group.local_replicas().any(|replica| {
        reports(peers, group, replica, now)
            .any(|v| v.link_up == Some(true) && v.streamed_ms.is_some_and(|ms| ms < down_after_ms))
    });
    // A master that answers with an error such as LOADING or BUSY is down, not unreachable.
    let witnessed = || replicas().any(|(_, replica)| sdown::hears_master(replica, group, now));
    if !sdown::is_refusing_service(master) && (seen_by_others || witnessed()) {
        return Verdict::Unreachable;
    }
    Verdict::Down { votes }
}

/// Whether the replica is unreachable, or has reported since the refusal that it lost its master too.
fn lost_master(replica: &Instance, group: &Group, since: Instant, now: Instant) -> bool {
    if !replica.up() || sdown::suspect(replica, group, now) {
        return true;
    }
    replica.since(since).is_some_and(|facts| !facts.link_up || !facts.follows(&group.master))
}

/// Whether the replica has reported after `since` that its master had sent nothing for `quiet`. A lost host closes no
/// connection, so the link stays up.
fn has_heard_nothing(replica: &Instance, since: Instant, quiet: Duration) -> bool {
    replica
        .since(since)
        .is_some_and(|info| replica.streamed_at.is_none_or(|at| info.asked_at.since(at) >= quiet))
}

/// Whether the reported replica received data from its master less than `within` ago.
fn has_streamed(view: &View, within: Duration) -> bool {
    view.link_up == Some(true) && view.streamed_ms.is_some_and(|ms| Duration::from_millis(ms) < within)
}

#[cfg(test)]
#[path = "odown_tests.rs"]
mod tests;
