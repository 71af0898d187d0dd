//! Measures commit latency: from a proposal by this leader until it is applied locally.

use crate::base::model::status::CommitStatus;
use crate::base::stdx::time::{Duration, Instant};
use std::collections::BTreeMap;

/// Limit on timed proposals in flight. Further ones are not measured.
const WAITING_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(crate) struct CommitLatency {
    waiting: BTreeMap<u64, Instant>,
    count: u64,
    total: Duration,
    latest: Duration,
}

impl CommitLatency {
    pub(crate) fn proposed(&mut self, index: u64, now: Instant) {
        if self.waiting.len() < WAITING_MAX {
            self.waiting.insert(index, now);
        }
    }

    pub(crate) fn applied(&mut self, index: u64, now: Instant) {
        if let Some(at) = self.waiting.remove(&index) {
            self.count += 1;
            self.latest = now.since(at);
            self.total += self.latest;
        }
    }

    /// How long the last commit of this term took.
    pub(crate) fn latest(&self) -> Duration {
        self.latest
    }

    /// Drops pending measurements, because proposals of an earlier term may never commit.
    pub(crate) fn reset(&mut self) {
        self.waiting.clear();
        self.latest = Duration::ZERO;
    }

    pub(crate) fn status(&self) -> CommitStatus {
        CommitStatus { count: self.count, total_us: self.total.as_micros() as u64 }
    }
}
