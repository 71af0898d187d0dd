//! Detects silent sentinels. The leader hears from every peer with each heartbeat, so this needs no extra
//! messages, and no log entries while all are healthy.
//!
//! Invariant: time during which the leader was not yet leader, was paused, or had no quorum contact does not
//! count as a peer's silence.

use crate::model::NodeId;
use crate::sentinel::Action;
use crate::sentinel::ledger::Group;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::node::Sentinel;
use crate::stdx::time::{Duration, Instant, Now};

const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Grace period for a peer not heard from since this process started, because it may still be starting too.
const STARTUP_GRACE: Duration = Duration::from_secs(10);

impl Sentinel {
    pub(crate) fn check_peer_liveness(&mut self, now: Now, actions: &mut Vec<Action>) {
        let due = self.next_peer_check <= now.mono;
        if !due || !self.is_active_leader() || !self.heartbeats.leads(now.mono, self.leader_limit()) {
            return;
        }
        self.next_peer_check = now.mono + CHECK_INTERVAL;
        let known = self.ledger.voters.iter().filter(|(_, voter)| voter.address.is_some());
        let mut decisions: Vec<Decision> =
            known.filter_map(|(id, _)| self.liveness_change(*id, now.mono)).collect();
        decisions.extend(self.shorten_lease_decision(now.mono));
        if !decisions.is_empty() {
            // If the proposal is lost, the next check repeats it.
            let _ = self.propose(now, decisions, actions);
        }
    }

    /// The decision that updates this sentinel's liveness in the groups, if it has changed.
    fn liveness_change(&self, id: NodeId, now: Instant) -> Option<Decision> {
        let reported = |group: &Group| group.silent.contains(&id);
        let mut groups = self.ledger.groups.values();
        let silence = if id == self.config.id { Duration::ZERO } else { self.silence_of(id, now)? };
        if silence < self.leader_limit() {
            return groups.any(reported).then_some(Decision::Silence { node: id, silent_ms: 0 });
        }
        let silent_ms = silence.as_millis() as u64;
        let decisions = groups.any(|group| !reported(group) && silent_ms >= group.settings.down_after_ms);
        decisions.then_some(Decision::Silence { node: id, silent_ms })
    }

    /// How long this peer has been silent while this leader could have heard it. `None` if it is too early to
    /// tell.
    fn silence_of(&self, id: NodeId, now: Instant) -> Option<Duration> {
        let (peer, led) = (self.peers.get(&id)?, self.leader_since?);
        // Messages from a peer whose id is bound to another data directory do not count.
        let heard = peer.heard_at.filter(|_| !peer.rejected);
        if let Some(at) = heard.filter(|at| *at > led) {
            return Some(now.since(at));
        }
        let since = led.max(heard.unwrap_or(self.started_at + STARTUP_GRACE));
        Some(now.since(since)).filter(|silence| *silence >= self.leader_limit())
    }
}
