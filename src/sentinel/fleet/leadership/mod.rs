//! [`Leadership`]: whether this sentinel may act as leader, its heartbeats, and the timers of the leader's
//! periodic duties.

pub(crate) mod liveness;
pub(crate) mod reachability;
pub(crate) mod state_check;
pub(crate) mod takeover;

use super::heartbeat::HeartbeatTracker;
use crate::base::config::sentinel::{RaftConfig, SentinelConfig};
use crate::base::model::NodeId;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::consensus::{Consensus, Role};
use crate::sentinel::{Action, PeerMessage};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug)]
pub(crate) struct Leadership {
    heartbeats: HeartbeatTracker,
    next_heartbeat: Instant,
    /// When to send the next state digest.
    next_digest: Instant,
    /// Time of the next peer liveness check.
    next_peer_check: Instant,
    /// When this node became leader, while it is.
    since: Option<Instant>,
    /// The last term in which this node proposed its `Lead` entry.
    announced_term: u64,
    /// The leader is active only once it has applied this index.
    active_from: u64,
    /// When this node last offered leadership to another sentinel.
    offered_at: Option<Instant>,
    /// The voters that reach more servers than this leader, and since when.
    better_since: BTreeMap<NodeId, Instant>,
}

impl Leadership {
    pub(crate) fn new(now: Instant) -> Self {
        Leadership {
            heartbeats: HeartbeatTracker::default(),
            next_heartbeat: now,
            next_digest: now,
            next_peer_check: now,
            since: None,
            announced_term: 0,
            active_from: 0,
            offered_at: None,
            better_since: BTreeMap::new(),
        }
    }

    /// Whether this node is the leader, has applied all earlier terms, and has proposed its `Lead` entry.
    pub(crate) fn is_active(&self, consensus: &Consensus) -> bool {
        consensus.leads_and_is_current()
            && self.announced_term == consensus.term()
            && consensus.applied() >= self.active_from
    }

    /// When this node became leader, while it is.
    pub(crate) fn since(&self) -> Option<Instant> {
        self.since
    }

    pub(crate) fn heartbeats(&self) -> &HeartbeatTracker {
        &self.heartbeats
    }

    pub(crate) fn next_deadline(&self, consensus: &Consensus) -> Option<Instant> {
        (consensus.role() == Role::Leader).then_some(self.next_heartbeat)
    }

    /// Discards the state of the previous term or role. Returns whether this node has stepped down.
    pub(crate) fn role_changed(&mut self, now: Instant, role: Role) -> bool {
        self.heartbeats.reset();
        self.better_since.clear();
        self.next_heartbeat = now;
        let was_leader = self.since.is_some();
        self.since = (role == Role::Leader).then_some(now);
        was_leader && role != Role::Leader
    }

    /// Called when this sentinel is removed from the fleet.
    pub(crate) fn leave(&mut self) {
        self.since = None;
    }

    /// A pause of this process does not count as time in which the leader could hear its peers.
    pub(crate) fn on_process_pause(&mut self, pause: Duration) {
        self.since = self.since.map(|at| at + pause);
    }

    /// Whether this node is the leader and has applied all earlier terms, but has not proposed its `Lead` entry.
    pub(crate) fn must_announce(&self, consensus: &Consensus) -> bool {
        consensus.leads_and_is_current() && self.announced_term != consensus.term()
    }

    /// Records that the `Lead` entry of this term was proposed.
    pub(crate) fn announced(&mut self, term: u64, active_from: u64) {
        (self.announced_term, self.active_from) = (term, active_from);
    }

    /// As leader, sends a heartbeat to every member if one is due. Returns whether it was.
    pub(crate) fn send_heartbeat(
        &mut self,
        now: Instant,
        config: &SentinelConfig,
        consensus: &Consensus,
        actions: &mut Vec<Action>,
    ) -> bool {
        if consensus.role() != Role::Leader || now < self.next_heartbeat {
            return false;
        }
        // Aligned with the Raft heartbeat, so that both cost one write here and one wakeup on the
        // follower.
        let half = Duration::from_millis(config.raft.heartbeat_milliseconds) / 2;
        self.next_heartbeat = consensus.next_heartbeat().max(now + half);
        let alone = consensus.members().is_majority(&BTreeSet::from([config.id]));
        let sequence = self.heartbeats.send(now, alone);
        let confirmed_ms_ago = self.heartbeats.confirmed_ms_ago(now);
        let (term, commit) = (consensus.term(), consensus.commit_index());
        self.heartbeats.note_commit(now, commit);
        for to in consensus.members().ids().into_iter().filter(|id| *id != config.id) {
            let echo_us = self.heartbeats.stamp_of(to);
            let message = PeerMessage::Heartbeat { term, sequence, confirmed_ms_ago, commit, echo_us };
            actions.push(Action::SendPeer { to, message });
        }
        true
    }

    /// As follower, records a heartbeat of the current leader. Returns the estimated round trip to it.
    pub(crate) fn on_heartbeat(
        &mut self,
        now: Instant,
        echo_us: u64,
        confirmed_ms_ago: u64,
        commit: u64,
        raft: &RaftConfig,
    ) -> Duration {
        // A timestamp from before a reboot can be in the future, and would keep this sentinel fresh until
        // then.
        self.heartbeats.heard(echo_us.min(now.as_micros()), confirmed_ms_ago, commit);
        self.heartbeats.measure_lag(now);
        // Each of the two round trips in the lag also waits for the next heartbeat.
        (self.heartbeats.lag() / 2).saturating_sub(Duration::from_millis(raft.heartbeat_milliseconds))
    }

    /// As leader, records an acknowledgement in the current term and passes a new round trip to Raft. Returns
    /// the heartbeat's send time. The sender's views get that timestamp, because the acknowledgement may have
    /// been queued in a socket.
    pub(crate) fn on_heartbeat_ack(
        &mut self,
        now: Instant,
        from: NodeId,
        sequence: u64,
        stamp_us: u64,
        own: NodeId,
        consensus: &mut Consensus,
    ) -> Option<Instant> {
        let members = consensus.members();
        let is_majority = |from: &BTreeSet<NodeId>| {
            let with_us = from.iter().copied().chain([own]).collect();
            members.is_majority(&with_us)
        };
        let confirmed_before = self.heartbeats.confirmed_at();
        let sent_at = self.heartbeats.acknowledged(from, sequence, stamp_us, is_majority);
        if self.heartbeats.confirmed_at() > confirmed_before {
            self.heartbeats.measure_round_trip(now);
            consensus.set_round_trip(self.heartbeats.round_trip());
        }
        sent_at
    }

    /// As leader: whether a majority confirmed this node recently enough for it to act.
    pub(crate) fn is_confirmed(&self, now: Instant, raft: &RaftConfig) -> bool {
        self.heartbeats.leads(now, self.leader_limit(raft))
    }

    /// Whether the index `applied` covers a commit index that a majority confirmed recently.
    pub(super) fn is_caught_up(&self, now: Instant, raft: &RaftConfig, applied: u64) -> bool {
        self.heartbeats.follows(now, self.staleness_limit(raft), applied)
    }

    /// How long a confirmation by the majority lets the leader act. It is one round trip old when it arrives. Leases do
    /// not rely on this limit: each is shortened by the age of the confirmation.
    pub(crate) fn leader_limit(&self, raft: &RaftConfig) -> Duration {
        let floor = Duration::from_millis(raft.election_milliseconds_min);
        capped(raft, floor.max(self.heartbeats.round_trip() * 2 + floor / 2))
    }

    /// How old the newest applied state that a majority confirmed may be.
    fn staleness_limit(&self, raft: &RaftConfig) -> Duration {
        let floor = Duration::from_millis(raft.election_milliseconds_max);
        let slack = Duration::from_millis(raft.election_milliseconds_min);
        capped(raft, floor.max(self.heartbeats.lag() + slack))
    }
}

/// Guarantee P7 (no stale answers without quorum contact) has a fixed bound, whatever latency is
/// measured.
fn capped(raft: &RaftConfig, limit: Duration) -> Duration {
    limit.min(Duration::from_millis(raft.election_milliseconds_max) * 2)
}
