//! How long health checks may rely on the published snapshot.
//!
//! HTTP is served on its own thread, so it keeps answering while the sentinel loop is blocked. The loop
//! therefore renews a deadline, and a snapshot counts as fresh only until that deadline (guarantee P7: no
//! stale answer is presented as current).

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

pub(crate) struct Freshness {
    origin: Instant,
    /// Microseconds after `origin`. An atomic, so that no request can make the sentinel loop wait.
    until_us: AtomicU64,
    /// How long after the deadline a health check waits for a renewal, which covers an election.
    renewal_wait: Duration,
}

impl Freshness {
    /// Starts as just expired, so that checks wait for the first contact with the majority.
    pub(crate) fn new(renewal_wait: Duration) -> Self {
        Freshness { origin: Instant::now(), until_us: AtomicU64::new(0), renewal_wait }
    }

    pub(crate) fn renew(&self, valid_for: Duration) {
        self.until_us.store(self.micros_after(valid_for), Ordering::Release);
    }

    pub(crate) fn expire(&self) {
        self.until_us.fetch_min(self.micros_after(Duration::ZERO), Ordering::AcqRel);
    }

    pub(super) fn is_valid(&self) -> bool {
        self.origin.elapsed() < self.until()
    }

    pub(super) fn may_soon_be_renewed(&self) -> bool {
        self.origin.elapsed() < self.until() + self.renewal_wait
    }

    fn until(&self) -> Duration {
        Duration::from_micros(self.until_us.load(Ordering::Acquire))
    }

    fn micros_after(&self, duration: Duration) -> u64 {
        u64::try_from((self.origin.elapsed() + duration).as_micros()).unwrap_or(u64::MAX)
    }
}
