//! Detects silent sentinels. The leader hears from every peer with each heartbeat, so this needs no extra
//! messages, and no log entries while all are healthy.
//!
//! Invariant: time during which the leader was not yet leader, was paused, or had no quorum contact does not
//! count as a peer's silence.

use super::Leadership;
use crate::base::config::sentinel::RaftConfig;
use crate::base::model::NodeId;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::consensus::Consensus;
use crate::sentinel::fleet::view::NodeView;
use crate::sentinel::ledger::Group;
use crate::sentinel::ledger::decision::Decision;

const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Grace period for a peer not heard from since this process started, because it may still be starting too.
pub(crate) const STARTUP_GRACE: Duration = Duration::from_secs(10);

impl Leadership {
    /// Whether a liveness check is to run now. If so, schedules the next one.
    pub(crate) fn begin_peer_check(
        &mut self,
        now: Instant,
        consensus: &Consensus,
        raft: &RaftConfig,
    ) -> bool {
        let due = self.next_peer_check <= now;
        if !due || !self.is_active(consensus) || !self.is_confirmed(now, raft) {
            return false;
        }
        self.next_peer_check = now + CHECK_INTERVAL;
        true
    }
}

/// One decision for each sentinel whose liveness has changed.
pub(crate) fn changes(node: &NodeView<'_>, now: Instant) -> Vec<Decision> {
    let known = node.ledger.voters.iter().filter(|(_, voter)| voter.address.is_some());
    known.filter_map(|(id, _)| liveness_change(node, *id, now)).collect()
}

/// The decision that updates this sentinel's liveness in the groups, if it has changed.
fn liveness_change(node: &NodeView<'_>, id: NodeId, now: Instant) -> Option<Decision> {
    let reported = |group: &Group| group.silent.contains(&id);
    let mut groups = node.ledger.groups.values();
    let silence = if id == node.config.id { Duration::ZERO } else { silence_of(node, id, now)? };
    if silence < node.leader_limit() {
        return groups.any(reported).then_some(Decision::Silence { node: id, silent_ms: 0 });
    }
    let silent_ms = silence.as_millis() as u64;
    let newly_down = groups.any(|group| !reported(group) && silent_ms >= group.settings.down_after_ms);
    newly_down.then_some(Decision::Silence { node: id, silent_ms })
}

/// How long this peer has been silent while this leader could have heard it. `None` if it is too early to
/// tell.
fn silence_of(node: &NodeView<'_>, id: NodeId, now: Instant) -> Option<Duration> {
    let (peer, leader_since) = (node.peers.get(&id)?, node.leadership.since()?);
    // Messages from a peer whose id is bound to another data directory do not count.
    let heard = peer.heard_at.filter(|_| !peer.rejected);
    if let Some(at) = heard.filter(|at| *at > leader_since) {
        return Some(now.since(at));
    }
    let since = leader_since.max(heard.unwrap_or(node.local.started_at() + STARTUP_GRACE));
    Some(now.since(since)).filter(|silence| *silence >= node.leader_limit())
}
