//! What a server in cluster mode reports to sentinels, as JSON in the `vedette_cluster` field of `INFO`.

use super::{Announcement, MapVersion, SlotSet};
use crate::base::model::GroupId;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerReport {
    pub announced: Announcement,
    /// The ID of the cluster whose map the server has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<GroupId>,
    /// The version of that map; zero without one.
    pub version: MapVersion,
    /// A sentinel has sent this map since the process started. Otherwise it comes from disk.
    pub confirmed: bool,
    /// Keys that clients can see.
    pub keys: u64,
    /// The slots that hold keys. Reported only without a map, so that joining a cluster never hides a key.
    #[serde(default, skip_serializing_if = "SlotSet::is_empty")]
    pub key_slots: SlotSet,
    /// Memory used by keys and values.
    pub data_bytes: u64,
    /// Memory left for imported keys, if it is limited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub free_bytes: Option<u64>,
    /// Set on a master that is the source of an attempt in its map.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub export: Option<ExportReport>,
}

/// The progress of one move attempt, as its source sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportReport {
    pub attempt: u64,
    pub phase: ExportPhase,
    pub keys_sent: u64,
    /// Keys in the moving slots when the attempt began.
    pub keys_total: u64,
    pub bytes_sent: u64,
    /// Why the phase is `Failed` or `Refused`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ExportPhase {
    Connecting,
    /// Sending the keys, and the writes to slots that are already sent.
    Copying,
    /// All keys are sent. The target is catching up with the writes.
    Streaming,
    /// Commands for the slots wait, and the target has yet to confirm the last write.
    Frozen,
    /// The target and its sync quorum have everything. The leader may commit. This phase never changes.
    Sealed,
    /// The attempt cannot finish. Another attempt may succeed.
    Failed,
    /// Another attempt would fail too, as when the target lacks memory.
    Refused,
}

impl ServerReport {
    /// The value of the `INFO` field. `=` is escaped, because client libraries split values that contain it.
    pub fn encode(&self) -> String {
        serde_json::to_string(self).unwrap_or_default().replace('=', "\\u003d")
    }

    pub fn decode(text: &str) -> Option<Self> {
        serde_json::from_str(text).ok().filter(|report: &Self| report.announced.is_valid())
    }
}
