//! Commit latency: the time from the end of a batch's turn to its commit.

use crate::base::model::durability::COMMIT_LATENCY_BOUNDS_US;
use crate::base::model::info::InfoWriter;
use crate::base::stdx::time::Duration;
use std::collections::VecDeque;

/// Number of commits from which the percentiles are computed.
const RECENT_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct CommitLatency {
    /// One count for each bound, then the count above the last bound.
    buckets: [u64; COMMIT_LATENCY_BOUNDS_US.len() + 1],
    sum_us: u64,
    recent_us: VecDeque<u64>,
}

impl CommitLatency {
    pub(super) fn record(&mut self, took: Duration) {
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.buckets[COMMIT_LATENCY_BOUNDS_US.partition_point(|&bound| bound < us)] += 1;
        self.sum_us = self.sum_us.saturating_add(us);
        if self.recent_us.len() == RECENT_MAX {
            self.recent_us.pop_front();
        }
        self.recent_us.push_back(us);
    }

    pub(super) fn info(&self, out: &mut InfoWriter) {
        let mut recent = Vec::from(self.recent_us.clone());
        recent.sort_unstable();
        if !recent.is_empty() {
            let [p50, p99] = [50, 99].map(|percent| recent[(recent.len() * percent).div_ceil(100) - 1]);
            out.field("vedette_commit_latency_usec", format!("p50={p50},p99={p99}"));
        }
        let count: u64 = self.buckets.iter().sum();
        let buckets = self.buckets.map(|count| count.to_string()).join("/");
        out.field(
            "vedette_commit_latency",
            format!("count={count},sum_usec={},buckets={buckets}", self.sum_us),
        );
    }
}
