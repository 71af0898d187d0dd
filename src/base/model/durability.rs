//! A group's durability mode: what a master waits for before it acknowledges a write (guarantee P12).

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// Ordered from the weakest to the strongest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Durability {
    /// The master replies without waiting for replicas.
    #[default]
    Async,
    /// The master replies once the sync quorum has applied the write.
    Sync,
    /// The master replies once it and the sync quorum have fsynced the write.
    SyncDisk,
}

impl Durability {
    pub(crate) const ALL: [Durability; 3] = [Durability::Async, Durability::Sync, Durability::SyncDisk];

    pub fn name(self) -> &'static str {
        match self {
            Durability::Async => "async",
            Durability::Sync => "sync",
            Durability::SyncDisk => "sync-disk",
        }
    }

    pub fn is_async(&self) -> bool {
        *self == Durability::Async
    }
}

impl FromStr for Durability {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let named = Durability::ALL.into_iter().find(|mode| mode.name().eq_ignore_ascii_case(text));
        named.ok_or("expected async, sync or sync-disk")
    }
}

impl fmt::Display for Durability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// What a synchronous group does while its sync set has fewer members than the sync quorum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WhenDegraded {
    /// Acknowledge no writes.
    #[default]
    Refuse,
    /// Commit the degradation to the Raft log, then acknowledge writes with the members that are left.
    Continue,
}

impl WhenDegraded {
    pub(crate) fn name(self) -> &'static str {
        match self {
            WhenDegraded::Refuse => "refuse",
            WhenDegraded::Continue => "continue",
        }
    }

    pub fn is_refuse(&self) -> bool {
        *self == WhenDegraded::Refuse
    }
}

impl FromStr for WhenDegraded {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let all = [WhenDegraded::Refuse, WhenDegraded::Continue];
        all.into_iter()
            .find(|policy| policy.name().eq_ignore_ascii_case(text))
            .ok_or("expected refuse or continue")
    }
}

impl fmt::Display for WhenDegraded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// Upper bounds of the commit latency histogram in `INFO`, in microseconds.
pub(crate) const COMMIT_LATENCY_BOUNDS_US: [u64; 13] =
    [100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_match_the_serialized_form() {
        for mode in Durability::ALL {
            assert_eq!(serde_json::to_string(&mode).unwrap(), format!("\"{mode}\""));
            assert_eq!(mode.name().to_uppercase().parse(), Ok(mode));
        }
        for policy in [WhenDegraded::Refuse, WhenDegraded::Continue] {
            assert_eq!(serde_json::to_string(&policy).unwrap(), format!("\"{policy}\""));
            assert_eq!(policy.name().parse(), Ok(policy));
        }
        assert!("sync_disk".parse::<Durability>().is_err() && "".parse::<WhenDegraded>().is_err());
    }
}
