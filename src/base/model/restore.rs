//! What the sentinels record about a restore, and what a bundled server reports about its part.

use serde::{Deserialize, Serialize};

/// Grows with the Raft log, like an epoch.
pub(crate) type RestoreId = u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RestorePhase {
    /// The servers receive and verify the data. Clients see the old data.
    Staging,
    /// Committed. The sentinels finish it without the command.
    Switching,
    /// The command replaces the data with ordinary writes, as stock servers require.
    Writing,
    Done,
    /// The data is as it was before.
    Aborted,
    /// Clients may see a part of the backup.
    Incomplete,
}

impl RestorePhase {
    pub(crate) fn is_open(self) -> bool {
        matches!(self, Self::Staging | Self::Switching | Self::Writing)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Staging => "staging",
            Self::Switching => "switching",
            Self::Writing => "writing",
            Self::Done => "done",
            Self::Aborted => "aborted",
            Self::Incomplete => "incomplete",
        }
    }
}

/// The data that clients get.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Served {
    Old,
    /// Clients wait, and then get the restored data.
    Pending,
    Restored,
    Partial,
}

/// The running or last restore of a group. All shards of a cluster have the same.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreStatus {
    pub id: RestoreId,
    /// The group or cluster.
    pub name: String,
    /// Chosen by the command, so that it recognizes its restore.
    pub token: String,
    pub source: String,
    /// Only the keys of the backup are replaced.
    pub merges: bool,
    pub phase: RestorePhase,
    pub serves: Served,
    /// When the phase began, in Unix milliseconds.
    pub since_ms: u64,
    /// Why it was aborted, is incomplete, or cannot finish switching.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Where the command saved the old data before it began to write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saved: Option<String>,
}

impl RestoreStatus {
    pub(crate) fn summary(&self) -> String {
        let serves = match self.serves {
            Served::Old => "the old data is served",
            Served::Pending => "clients wait for the restored data",
            Served::Restored => "the restored data is served",
            Served::Partial => "partial data may be served",
        };
        let reason = self.reason.as_ref().map(|reason| format!(" ({reason})")).unwrap_or_default();
        format!("restore from {} is {}{reason}; {serves}", self.source, self.phase.name())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ServerPhase {
    Receiving,
    /// Verified and on disk.
    Staged,
    /// The server has no usable copy.
    Failed,
    Loading,
    /// The data set is the restored one, but the snapshot or AOF is not yet.
    Saving,
    Switched,
}

/// The INFO field `vedette_restore`, and the reply to `VEDETTE RESTORE STATUS`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ServerReport {
    pub id: RestoreId,
    pub phase: ServerPhase,
    pub holds_clients: bool,
    /// The figures of the staged file are 0 after a restart. `keys` includes `expired`.
    pub keys: u64,
    pub expired: u64,
    pub libraries: u64,
    pub memory_bytes: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}
