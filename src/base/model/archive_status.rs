//! The health of an archive, as the sentinels report it.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ArchiveState {
    /// The configuration expects an archive, and no archiver has reported.
    #[default]
    Missing,
    /// Nothing can be restored yet.
    Starting,
    Ok,
    Late,
    Failing,
    Stopped,
}

impl ArchiveState {
    pub(crate) fn name(self) -> &'static str {
        match self {
            ArchiveState::Missing => "missing",
            ArchiveState::Starting => "starting",
            ArchiveState::Ok => "ok",
            ArchiveState::Late => "late",
            ArchiveState::Failing => "failing",
            ArchiveState::Stopped => "stopped",
        }
    }
}

/// A period that cannot be restored, in milliseconds since the Unix epoch. Ordered by its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ArchiveGap {
    pub to_ms: u64,
    pub from_ms: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ArchiveStatus {
    /// The group or cluster.
    pub name: String,
    pub is_cluster: bool,
    /// Empty while the archive is missing.
    pub destination: String,
    pub state: ArchiveState,
    /// When the state began, in milliseconds since the Unix epoch.
    pub since_ms: u64,
    /// The age of the newest moment that can be restored, if it is known.
    pub age_ms: Option<u64>,
    /// The ids of the active archivers.
    pub archivers: Vec<String>,
    pub standbys: Vec<String>,
    pub error: Option<String>,
    /// The newest one.
    pub gap: Option<ArchiveGap>,
    /// What the running archivers report about their options, such as a difference between them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notices: Vec<String>,
}
