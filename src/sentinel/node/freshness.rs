//! Decides whether this sentinel has quorum contact, so that its replies reflect the committed state.

use super::Sentinel;
use crate::consensus::Role;
use crate::stdx::time::{Duration, Instant};

impl Sentinel {
    /// Whether this sentinel had quorum contact within an election timeout, so that replies from the ledger
    /// reflect the committed state.
    pub fn is_fresh(&self, now: Instant) -> bool {
        // A rolling restart goes on when this sentinel answers, and by then the fleet needs its vote.
        if self.removed || self.ledger.admissions.rejoining.contains(&self.config.id) {
            return false;
        }
        if self.bugs.stale_answers {
            return true;
        }
        let leads =
            || self.consensus.leads_and_is_current() && self.heartbeats.leads(now, self.leader_limit());
        let applied = if self.bugs.behind_is_fresh { u64::MAX } else { self.consensus.applied() };
        (self.consensus.role() != Role::Leader || leads())
            && self.heartbeats.follows(now, self.staleness_limit(), applied)
    }

    /// How long a confirmation by the majority lets the leader act. It is one round trip old when it arrives. Leases do
    /// not rely on this limit: each is shortened by the age of the confirmation.
    pub(crate) fn leader_limit(&self) -> Duration {
        let floor = Duration::from_millis(self.config.raft.election_milliseconds_min);
        self.capped(floor.max(self.heartbeats.round_trip() * 2 + floor / 2))
    }

    /// How old the newest applied state that a majority confirmed may be.
    fn staleness_limit(&self) -> Duration {
        let floor = Duration::from_millis(self.config.raft.election_milliseconds_max);
        let slack = Duration::from_millis(self.config.raft.election_milliseconds_min);
        self.capped(floor.max(self.heartbeats.lag() + slack))
    }

    /// Guarantee P7 (no stale answers without quorum contact) has a fixed bound, whatever latency is
    /// measured.
    fn capped(&self, limit: Duration) -> Duration {
        limit.min(Duration::from_millis(self.config.raft.election_milliseconds_max) * 2)
    }
}
