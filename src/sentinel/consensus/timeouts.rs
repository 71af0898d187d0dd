//! The shortest election timeout that the measured latencies allow. The configured value is the floor.
//!
//! Timeouts affect only liveness: no Raft safety property depends on them.

use crate::base::stdx::time::{Duration, Instant};

/// Neither measurements nor back-off raise a timeout beyond this.
const TIMEOUT_MAX: Duration = Duration::from_secs(6);
/// A lost TCP segment delays the heartbeats behind it by more than one round trip.
const ROUND_TRIPS: u32 = 3;

pub(super) struct Timeouts {
    floor: Duration,
    round_trip: Duration,
    backoff: Duration,
    /// The term of the last vote request, and when it was sent.
    vote_request: Option<(u64, Instant)>,
    /// Round trip plus the voter's log write, as seen in the current series of elections.
    vote_latency: Duration,
    /// Consecutive candidacies that timed out.
    failed_elections: u32,
}

impl Timeouts {
    pub(super) fn new(floor: Duration) -> Self {
        let zero = Duration::ZERO;
        Timeouts {
            floor,
            round_trip: zero,
            backoff: zero,
            vote_request: None,
            vote_latency: zero,
            failed_elections: 0,
        }
    }

    pub(super) fn set_round_trip(&mut self, round_trip: Duration) {
        self.round_trip = round_trip;
        self.vote_latency = Duration::ZERO;
    }

    pub(super) fn set_backoff(&mut self, backoff: Duration) {
        self.backoff = backoff;
    }

    pub(super) fn vote_requested(&mut self, now: Instant, term: u64) {
        self.vote_request = Some((term, now));
    }

    /// A response that arrives too late for its election still adjusts the timeout of the next one.
    pub(super) fn vote_answered(&mut self, now: Instant, term: u64) {
        if let Some((_, sent_at)) = self.vote_request.filter(|(requested, _)| *requested == term) {
            self.vote_latency = self.vote_latency.max(now.since(sent_at));
        }
    }

    pub(super) fn election_failed(&mut self) {
        self.failed_elections = self.failed_elections.saturating_add(1);
    }

    /// A new leader keeps the vote latency: it is its only measurement until heartbeats are answered.
    pub(super) fn leader_elected(&mut self, is_self: bool) {
        self.failed_elections = 0;
        self.vote_request = None;
        if !is_self {
            self.vote_latency = Duration::ZERO;
        }
    }

    pub(super) fn follower(&self) -> Duration {
        self.bounded((self.round_trip * ROUND_TRIPS).max(self.backoff))
    }

    /// How long a leader waits for responses from a majority before it steps down.
    pub(super) fn leader(&self) -> Duration {
        self.follower().max(self.bounded(self.vote_latency * 3 / 2))
    }

    /// `write` is this node's last log write, taken as an estimate of the voters'. The first retry does not back off,
    /// because a split vote is normal.
    pub(super) fn candidate(&self, write: Duration) -> Duration {
        let base = self.leader().max((write + self.round_trip) * 3 / 2);
        self.bounded(base * (1 << self.failed_elections.saturating_sub(1).min(4)))
    }

    fn bounded(&self, timeout: Duration) -> Duration {
        timeout.min(TIMEOUT_MAX).max(self.floor)
    }
}
