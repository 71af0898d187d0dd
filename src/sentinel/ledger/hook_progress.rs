//! The replicated record of which scripts and hooks have run, so that a new leader does not repeat them.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The purpose of a job. An event has at most one job per purpose, so this identifies the job even if
/// configurations differ between sentinels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Purpose {
    Notification,
    ClientReconfig,
    Hook,
}

/// Fleet-wide progress: the jobs of all events up to `up_to` have run, except those in `left`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Done {
    pub up_to: u64,
    /// Event ID and purpose of each unfinished job. Bounded by the queue size.
    pub left: BTreeSet<(u64, Purpose)>,
}
