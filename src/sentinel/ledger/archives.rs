//! The archives that the fleet expects. A record changes with an archive's state, and not with each report.

use super::Ledger;
use crate::base::model::archive_status::{ArchiveGap, ArchiveState};
use serde::{Deserialize, Serialize};

/// Bounds the snapshot.
pub(crate) const ARCHIVES_MAX: usize = 1024;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ArchiveId {
    /// The group or cluster.
    pub(crate) name: String,
    pub(crate) destination: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveRecord {
    pub(crate) id: ArchiveId,
    pub(crate) state: ArchiveState,
    pub(crate) since_ms: u64,
    /// Whether it has ever had a snapshot.
    pub(crate) has_data: bool,
    /// The newest restorable moment of a stopped archive. In other states it would soon be out of date.
    pub(crate) ends_ms: Option<u64>,
    pub(crate) error: Option<String>,
    pub(crate) gap: Option<ArchiveGap>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ArchiveDecision {
    Register(ArchiveRecord),
    /// Has no effect if the archive was forgotten meanwhile.
    Update(ArchiveRecord),
    Forget(ArchiveId),
}

impl Ledger {
    pub(crate) fn archive(&self, id: &ArchiveId) -> Option<&ArchiveRecord> {
        self.archives.get(self.archive_index(id).ok()?)
    }

    pub(crate) fn has_group_or_cluster(&self, name: &str) -> bool {
        self.groups.contains_key(name) || self.clusters.contains_key(name)
    }

    pub(super) fn apply_archive(&mut self, decision: &ArchiveDecision) {
        match decision {
            ArchiveDecision::Register(record) => {
                if let Err(index) = self.archive_index(&record.id)
                    && self.archives.len() < ARCHIVES_MAX
                {
                    self.archives.insert(index, record.clone());
                }
            }
            ArchiveDecision::Update(record) => {
                if let Ok(index) = self.archive_index(&record.id) {
                    self.archives[index] = record.clone();
                }
            }
            ArchiveDecision::Forget(id) => self.archives.retain(|record| record.id != *id),
        }
    }

    fn archive_index(&self, id: &ArchiveId) -> Result<usize, usize> {
        self.archives.binary_search_by(|record| record.id.cmp(id))
    }
}
