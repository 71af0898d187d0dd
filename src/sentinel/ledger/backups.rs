//! When each group or cluster was last backed up.

use super::Ledger;
use crate::base::model::backup_status::BackupStatus;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BackupRecord {
    at_ms: u64,
    interval_ms: u64,
}

impl Ledger {
    pub(super) fn apply_backup(&mut self, name: &str, at_ms: u64) {
        let interval_ms = self.backups.get(name).map_or(0, |last| at_ms.saturating_sub(last.at_ms));
        self.backups.insert(name.to_owned(), BackupRecord { at_ms, interval_ms });
        // Bounds the snapshot.
        self.backups.retain(|name, _| self.groups.contains_key(name) || self.clusters.contains_key(name));
    }

    /// Oldest first.
    pub(crate) fn backup_statuses(&self) -> Vec<BackupStatus> {
        let current = self.backups.iter().filter(|(name, _)| self.has_group_or_cluster(name));
        let mut statuses = Vec::from_iter(current.map(|(name, &BackupRecord { at_ms, interval_ms })| {
            BackupStatus { name: name.clone(), at_ms, interval_ms }
        }));
        statuses.sort_by_key(|status| status.at_ms);
        statuses
    }
}
