//! Slows a sentinel down when it gets less CPU time than its servers need.
//!
//! Late replies make servers suspect, and suspect servers are probed and checked more often, which delays the
//! replies further. A backoff that grows with the sentinel's own lateness breaks that loop.

use crate::base::stdx::time::{Duration, Instant};

/// Fewer servers cause too little work for a backoff to help, and it would only delay their failovers.
const SERVERS_MIN: usize = 256;
const BACKOFF_MAX: Duration = Duration::from_secs(4);
/// Together, these keep the backoff rising while the sentinel is late for more than 3% of the time.
const GROWTH: u32 = 3;
const DECAY_DIVISOR: u32 = 10;

#[derive(Debug, Default)]
pub(crate) struct Overload {
    /// The backoff at `late_at`.
    peak: Duration,
    late_at: Instant,
}

impl Overload {
    /// Records a late wakeup, and returns the time that does not count as silence of a server. That is never the
    /// whole delay, so that a sentinel that is always late still detects failures.
    pub(super) fn record(&mut self, now: Instant, late: Duration, servers: usize) -> Duration {
        if servers < SERVERS_MIN {
            return Duration::ZERO;
        }
        // The same delay is reported with every reply that arrived during it.
        let late = late.min(now.since(self.late_at));
        self.peak = (self.backoff(now) + late * GROWTH).min(BACKOFF_MAX);
        self.late_at = now;
        late * 3 / 4
    }

    /// Zero unless the sentinel has been late recently.
    pub(crate) fn backoff(&self, now: Instant) -> Duration {
        self.peak.saturating_sub(now.since(self.late_at) / DECAY_DIVISOR)
    }

    /// The shortest interval of a group's probes and periodic checks.
    pub(crate) fn interval_min(&self, now: Instant, down_after: Duration) -> Duration {
        self.backoff(now).min(down_after / 2)
    }
}
