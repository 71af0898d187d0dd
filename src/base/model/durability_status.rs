//! The durability of one group, as the status, the metrics and `vedette explain` report it.

use super::commit_stats::{CommitLatency, CommitState};
use super::durability::{Durability, WhenDegraded};
use super::event::{Event, EventKind};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DurabilityStatus {
    /// The mode in force.
    #[serde(deserialize_with = "crate::base::model::reply::or_default")]
    pub mode: Durability,
    /// The configured mode.
    #[serde(deserialize_with = "crate::base::model::reply::or_default")]
    pub wanted: Durability,
    /// Why `wanted` is not in force or, if it is, why a replica is excluded from it. `None` while a change is
    /// only in progress.
    pub refusal: Option<String>,
    #[serde(deserialize_with = "crate::base::model::reply::or_default")]
    pub when_degraded: WhenDegraded,
    /// The group is synchronous, and its sync set has fewer members than the sync quorum.
    pub degraded: bool,
    /// Milliseconds since the Unix epoch.
    pub degraded_since_ms: Option<u64>,
    /// Total length of the degraded periods that have ended.
    pub degraded_total_ms: u64,
    /// As the master reports it. `None` while it does not answer.
    pub commit_state: Option<CommitState>,
    pub commit_latency: Option<CommitLatency>,
}

impl DurabilityStatus {
    /// Whether the group is asynchronous and configured to be. Such a group reports nothing about durability.
    pub(crate) fn is_async(&self) -> bool {
        self.mode.is_async() && self.wanted.is_async()
    }

    pub(crate) fn refuses_writes(&self) -> bool {
        self.commit_state == Some(CommitState::Refusing) || (self.degraded && self.when_degraded.is_refuse())
    }

    /// Total time degraded, including the current period.
    pub(crate) fn time_degraded_ms(&self, now_ms: u64) -> u64 {
        let current = self.degraded_since_ms.map_or(0, |since| now_ms.saturating_sub(since));
        self.degraded_total_ms.saturating_add(current)
    }

    /// Whether `mode` is configured and in force, and the master has reported that it commits in that mode.
    pub(crate) fn is_ready_in(&self, mode: Durability) -> bool {
        (self.mode, self.wanted) == (mode, mode)
            && (mode.is_async() || (!self.degraded && self.commit_state == Some(CommitState::Protected)))
    }
}

impl Event {
    /// A summary of a durability event that includes its details. `None` for other events.
    pub(crate) fn durability_summary(&self) -> Option<String> {
        Some(match self.kind {
            EventKind::Durability => {
                format!(
                    "durability changed from {} to {}",
                    self.detail("previous")?,
                    self.detail("durability")?
                )
            }
            EventKind::Degraded => {
                let effect = match self.detail("writes")? {
                    "refused" => "refused",
                    _ => "acknowledged without the sync quorum",
                };
                format!("writes are {effect}, because too few replicas are in sync")
            }
            EventKind::DegradedEnd => {
                let length_ms: u64 = self.detail("degraded_ms")?.parse().ok()?;
                format!("no longer degraded after {:.1} s", length_ms as f64 / 1000.0)
            }
            _ => return None,
        })
    }
}
