//! The commit statistics in the INFO of a synchronous master. No text from the server is kept.

use super::durability::COMMIT_LATENCY_BOUNDS_US;
use super::info::Info;
use serde::{Deserialize, Serialize};

/// How a synchronous master currently handles writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CommitState {
    /// It waits for the full sync quorum.
    Protected,
    /// It waits for fewer replicas than the sync quorum.
    Degraded,
    /// New writes wait unexecuted.
    Waiting,
    /// New writes get `-NOREPLICAS`.
    Refusing,
    /// A state that this release does not know.
    #[serde(other)]
    Unknown,
}

/// Percentiles of the master's most recent commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitLatency {
    pub p50_us: u64,
    pub p99_us: u64,
}

/// The latency of all commits since the server started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitHistogram {
    pub count: u64,
    pub sum_us: u64,
    /// One count per bound, then the count above the last bound. They are not cumulative and add up to `count`.
    pub buckets: Vec<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitStats {
    pub state: CommitState,
    /// Replica acknowledgements that a commit needs.
    pub required_acks: Option<u64>,
    pub pending_bytes: Option<u64>,
    pub timeouts_total: Option<u64>,
    /// Total time in a state other than `protected`.
    pub degraded_ms: Option<u64>,
    /// `None` before the first commit.
    pub latency: Option<CommitLatency>,
    pub histogram: Option<CommitHistogram>,
}

impl CommitStats {
    /// Needs only the `vedette` section. `None` unless the server is a synchronous master.
    pub(crate) fn read(info: &Info<'_>) -> Option<Self> {
        let state = match info.get("vedette_commit_state")? {
            "protected" => CommitState::Protected,
            "degraded" => CommitState::Degraded,
            "waiting" => CommitState::Waiting,
            "refusing" => CommitState::Refusing,
            _ => CommitState::Unknown,
        };
        Some(CommitStats {
            state,
            required_acks: info.offset("vedette_commit_acks"),
            pending_bytes: info.offset("vedette_commit_pending_bytes"),
            timeouts_total: info.offset("vedette_commit_timeouts"),
            degraded_ms: info.offset("vedette_degraded_ms"),
            latency: info.get("vedette_commit_latency_usec").and_then(CommitLatency::parse),
            histogram: info.get("vedette_commit_latency").and_then(CommitHistogram::parse),
        })
    }
}

impl CommitLatency {
    /// `p50=180,p99=900`
    fn parse(line: &str) -> Option<Self> {
        Some(CommitLatency {
            p50_us: value(line, "p50")?.parse().ok()?,
            p99_us: value(line, "p99")?.parse().ok()?,
        })
    }
}

impl CommitHistogram {
    /// `count=3,sum_usec=700,buckets=0/2/1/...`. Inconsistent counts are rejected, because they would yield
    /// wrong quantiles.
    fn parse(line: &str) -> Option<Self> {
        let expected = COMMIT_LATENCY_BOUNDS_US.len() + 1;
        let counts = value(line, "buckets")?.split('/').take(expected + 1);
        let buckets: Vec<u64> = counts.map(|count| count.parse().ok()).collect::<Option<_>>()?;
        let total = buckets.iter().try_fold(0_u64, |sum, count| sum.checked_add(*count))?;
        let count = value(line, "count")?.parse().ok()?;
        let sum_us = value(line, "sum_usec")?.parse().ok()?;
        (buckets.len() == expected && total == count).then_some(CommitHistogram { count, sum_us, buckets })
    }

    /// Each upper bound in microseconds, with the number of commits that took at most that long.
    pub(crate) fn cumulative(&self) -> impl Iterator<Item = (u64, u64)> {
        COMMIT_LATENCY_BOUNDS_US.into_iter().zip(&self.buckets).scan(0_u64, |sum, (bound, count)| {
            *sum = sum.saturating_add(*count);
            Some((bound, *sum))
        })
    }
}

fn value<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.split(',').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(fields: &str) -> Option<CommitStats> {
        CommitStats::read(&Info::parse(&fields.replace(' ', "\r\n")))
    }

    #[test]
    fn only_a_synchronous_master_has_commit_stats() {
        assert_eq!(read("vedette_durability:sync"), None);
        let stats = read("vedette_commit_state:refusing vedette_commit_latency_usec:p50=7,p99=90").unwrap();
        assert_eq!(stats.state, CommitState::Refusing);
        assert_eq!(stats.latency, Some(CommitLatency { p50_us: 7, p99_us: 90 }));
        assert_eq!(read("vedette_commit_state:new").unwrap().state, CommitState::Unknown);
    }

    #[test]
    fn inconsistent_histograms_are_rejected() {
        let parse = |count: u64, buckets: &str| {
            CommitHistogram::parse(&format!("count={count},sum_usec=5,buckets={buckets}"))
        };
        let valid = "1/2/0/0/0/0/0/0/0/0/0/0/0/4";
        let cumulative: Vec<_> = parse(7, valid).unwrap().cumulative().collect();
        assert_eq!((cumulative[1], cumulative[12]), ((250, 3), (1_000_000, 3)));
        assert_eq!(parse(8, valid), None);
        assert_eq!(parse(3, "1/2"), None);
        assert_eq!(parse(7, &format!("{valid}/0")), None);
        assert_eq!(parse(5, &valid.replacen('1', &u64::MAX.to_string(), 1)), None);
    }
}
