//! Tracks when a majority last confirmed the leader. Leases, commands to servers and replies to clients all
//! depend on this.
//!
//! Invariant: a time counts as confirmed only if a majority acknowledged a heartbeat *sent* at that time in
//! the current term, so no other leader can have been elected before it.

use crate::base::model::NodeId;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::monitor::latency::Latency;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Limit on heartbeats awaiting acknowledgement. Older ones add no information.
const SENT_MAX: usize = 64;
/// Limit on remembered leader heartbeats: more than are sent within any freshness limit.
const RECEIVED_MAX: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct HeartbeatTracker {
    sequence: u64,
    sent: VecDeque<SentHeartbeat>,
    /// As leader: send time of the newest heartbeat that a majority acknowledged.
    confirmed_at: Option<Instant>,
    /// As leader: each follower's latest timestamp, to be echoed back.
    stamps: BTreeMap<NodeId, u64>,
    /// As follower: the leader's heartbeats with their commit indexes, oldest first.
    received: VecDeque<ReceivedHeartbeat>,
    /// As leader: from sending a heartbeat to its confirmation by a majority.
    round_trip: Latency,
    /// As follower: the age of the leader's confirmation when a heartbeat arrives. It spans two round trips.
    lag: Latency,
}

#[derive(Debug)]
struct SentHeartbeat {
    sequence: u64,
    sent_at: Instant,
    confirmed: bool,
    from: BTreeSet<NodeId>,
}

#[derive(Clone, Copy, Debug)]
struct ReceivedHeartbeat {
    /// On this node's clock. A majority confirmed the leader at or after this time.
    confirmed_at: Instant,
    /// The leader's commit index.
    commit: u64,
}

impl HeartbeatTracker {
    /// Discards all state. Called when the term or role changes.
    pub(crate) fn reset(&mut self) {
        self.sent.clear();
        self.confirmed_at = None;
        self.stamps.clear();
        self.received.clear();
        (self.round_trip, self.lag) = Default::default();
    }

    /// Records a heartbeat sent now and returns its sequence number. `alone`: this node by itself is a
    /// majority.
    pub(crate) fn send(&mut self, now: Instant, alone: bool) -> u64 {
        self.sequence += 1;
        if alone {
            self.confirmed_at = Some(now);
        }
        if self.sent.len() == SENT_MAX {
            self.sent.pop_front();
        }
        self.sent.push_back(SentHeartbeat {
            sequence: self.sequence,
            sent_at: now,
            confirmed: false,
            from: BTreeSet::new(),
        });
        self.sequence
    }

    /// Records a member's acknowledgement in the current term, made at `stamp_us` on the member's clock.
    /// Returns the heartbeat's send time, or `None` if the heartbeat is too old to be tracked. `is_majority`
    /// reports whether the given nodes plus this one form a majority of the current members.
    pub(crate) fn acknowledged(
        &mut self,
        from: NodeId,
        sequence: u64,
        stamp_us: u64,
        is_majority: impl Fn(&BTreeSet<NodeId>) -> bool,
    ) -> Option<Instant> {
        // Not the maximum: the clock of a sentinel that returns on a rebooted or new machine starts lower.
        self.stamps.insert(from, stamp_us);
        let open = self.sent.iter_mut().find(|open| open.sequence == sequence)?;
        open.from.insert(from);
        if !open.confirmed && is_majority(&open.from) {
            open.confirmed = true;
            self.confirmed_at = self.confirmed_at.max(Some(open.sent_at));
        }
        Some(open.sent_at)
    }

    /// The timestamp to echo to this follower.
    pub(crate) fn stamp_of(&self, follower: NodeId) -> u64 {
        self.stamps.get(&follower).copied().unwrap_or(0)
    }

    /// Records a heartbeat from the current leader, sent after the leader saw this node's timestamp `echo_us`
    /// (0: none).
    pub(crate) fn heard(&mut self, echo_us: u64, confirmed_ms_ago: u64, commit: u64) {
        if echo_us == 0 || confirmed_ms_ago == u64::MAX {
            return;
        }
        let age_us = confirmed_ms_ago.saturating_mul(1000);
        let confirmed_at = Instant::from_micros(echo_us.saturating_sub(age_us));
        self.note_commit(confirmed_at, commit);
    }

    /// As follower, records the age of the leader's latest confirmation. Call after [`Self::heard`].
    pub(crate) fn measure_lag(&mut self, now: Instant) {
        if let Some(heard) = self.received.back() {
            self.lag.record(now, now.since(heard.confirmed_at));
        }
    }

    /// As leader, records the round trip to the majority. Call when [`Self::confirmed_at`] has just advanced.
    pub(crate) fn measure_round_trip(&mut self, now: Instant) {
        if let Some(sent_at) = self.confirmed_at {
            self.round_trip.record(now, now.since(sent_at));
        }
    }

    /// Zero on a follower.
    pub(crate) fn round_trip(&self) -> Duration {
        self.round_trip.get()
    }

    /// Zero on the leader.
    pub(crate) fn lag(&self) -> Duration {
        self.lag.get()
    }

    /// Records that the commit index was at most `commit` at `confirmed_at`. The leader records its own too,
    /// because its disk may be slower than the majority's.
    pub(crate) fn note_commit(&mut self, confirmed_at: Instant, commit: u64) {
        if self.received.len() == RECEIVED_MAX {
            // Keeps the first, which may be the only one that this node has caught up with.
            self.received.remove(1);
        }
        self.received.push_back(ReceivedHeartbeat { confirmed_at, commit });
    }

    pub(crate) fn confirmed_at(&self) -> Option<Instant> {
        self.confirmed_at
    }

    pub(crate) fn confirmed_ms_ago(&self, now: Instant) -> u64 {
        self.confirmed_at.map_or(u64::MAX, |at| now.since(at).as_millis() as u64)
    }

    /// As leader: a majority confirmed within `limit`.
    pub(crate) fn leads(&self, now: Instant, limit: Duration) -> bool {
        self.confirmed_at.is_some_and(|at| now.since(at) < limit)
    }

    /// Whether this node has applied everything that the leader had committed at a majority-confirmed time
    /// within `limit`. `applied` is this node's applied index.
    pub(crate) fn follows(&self, now: Instant, limit: Duration, applied: u64) -> bool {
        let caught_up = self.received.iter().rev().find(|heard| heard.commit <= applied);
        caught_up.is_some_and(|heard| now.since(heard.confirmed_at) < limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_millis(300);

    /// The leader counts among `voters` but sends no acknowledgement.
    fn of(voters: usize) -> impl Fn(&BTreeSet<NodeId>) -> bool {
        move |from| from.len() + 1 >= crate::base::stdx::tally::majority(voters)
    }

    #[test]
    fn rebooted_follower_timestamp_replaces_old_one() {
        let mut tracker = HeartbeatTracker::default();
        for stamp_us in [9_000_000_000, 7] {
            let sequence = tracker.send(Instant::ZERO, false);
            tracker.acknowledged(2, sequence, stamp_us, of(3));
        }
        assert_eq!(tracker.stamp_of(2), 7);
    }

    #[test]
    fn confirmation_uses_heartbeat_send_time() {
        let mut tracker = HeartbeatTracker::default();
        let at = Instant::from_millis;
        let first = tracker.send(at(100), false);
        let second = tracker.send(at(150), false);
        assert!(!tracker.leads(at(150), LIMIT));
        assert_eq!(tracker.acknowledged(2, second, 7, of(3)), Some(at(150)));
        assert_eq!(tracker.stamp_of(2), 7);
        assert_eq!(tracker.confirmed_at(), Some(at(150)));
        // A late acknowledgement of an older heartbeat does not move the time back.
        tracker.acknowledged(3, first, 7, of(3));
        assert_eq!(tracker.confirmed_at(), Some(at(150)));
        assert!(tracker.leads(at(449), LIMIT) && !tracker.leads(at(450), LIMIT));
    }

    #[test]
    fn five_voters_need_two_acks_and_one_needs_none() {
        let mut tracker = HeartbeatTracker::default();
        let sequence = tracker.send(Instant::from_millis(1), false);
        tracker.acknowledged(2, sequence, 1, of(5));
        tracker.acknowledged(2, sequence, 1, of(5));
        assert_eq!(tracker.confirmed_at(), None);
        tracker.acknowledged(4, sequence, 1, of(5));
        assert!(tracker.confirmed_at().is_some());

        let mut alone = HeartbeatTracker::default();
        alone.send(Instant::from_millis(7), true);
        assert_eq!(alone.confirmed_at(), Some(Instant::from_millis(7)));
    }

    #[test]
    fn a_follower_is_as_fresh_as_its_leader() {
        let mut tracker = HeartbeatTracker::default();
        let at = Instant::from_millis;
        tracker.heard(1_000_000, u64::MAX, 5);
        assert!(!tracker.follows(at(1000), LIMIT, 5));
        tracker.heard(1_000_000, 250, 5);
        assert!(tracker.follows(at(1010), LIMIT, 5));
        assert!(!tracker.follows(at(1060), LIMIT, 5), "the leader's own confirmation is too old");
    }

    /// A returning sentinel hears the leader at once, but must not answer from its outdated log.
    #[test]
    fn a_follower_that_is_behind_is_not_fresh() {
        let mut tracker = HeartbeatTracker::default();
        let at = Instant::from_millis;
        tracker.heard(1_000_000, 10, 9);
        assert!(!tracker.follows(at(1001), LIMIT, 8));
        assert!(tracker.follows(at(1001), LIMIT, 9));
        // A new commit does not make a follower stale that was caught up a moment ago.
        tracker.heard(1_050_000, 10, 10);
        assert!(tracker.follows(at(1051), LIMIT, 9));
        assert!(!tracker.follows(at(1300), LIMIT, 9));
    }

    /// A heartbeat queued in the socket of a stopped process is as old as the timestamp it echoes.
    #[test]
    fn delayed_heartbeat_does_not_refresh_follower() {
        let mut tracker = HeartbeatTracker::default();
        tracker.heard(1_000_000, 0, 1);
        assert!(!tracker.follows(Instant::from_millis(9000), LIMIT, 1));
        tracker.heard(0, 0, 1);
        assert!(!tracker.follows(Instant::from_millis(9000), LIMIT, 1));
    }
}
