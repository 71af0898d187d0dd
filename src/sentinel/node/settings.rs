//! Compares this sentinel's configuration file with the replicated settings.

use super::Sentinel;
use crate::base::model::settings::{FileReport, SettingsReport};
use crate::base::stdx::time::Instant;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::settings::file::{FileSettings, replicated_values};

impl Sentinel {
    /// Records the edited file, or `None` if it no longer loads. The running configuration does not change.
    pub(crate) fn note_edited_file(&mut self, file: Option<FileSettings>) {
        match file {
            Some(file) => {
                self.durability.loaded.drop_withdrawn(file.durability());
                self.file = file;
            }
            None => self.file.mark_invalid(),
        }
    }

    pub(crate) fn file_report(&self, now: Instant) -> FileReport {
        self.file.report(self.config.id, self.is_fresh(now).then_some(&self.ledger))
    }

    pub(crate) fn settings_report(&self, now: Instant) -> SettingsReport {
        let groups = || self.ledger.groups.values();
        let lowered = groups().filter(|group| group.configured_quorum() != group.settings.quorum);
        let removed = self.ledger.configured.iter().filter(|name| self.ledger.group(name).is_none());
        SettingsReport {
            fresh: self.is_fresh(now),
            raft_applied: self.consensus.applied(),
            voters: self.consensus.members().voters.len(),
            replicated: replicated_values(&self.ledger, groups()),
            lowered_quorums: lowered.map(|group| (group.name.clone(), group.settings.quorum)).collect(),
            removed_groups: removed.cloned().collect(),
            file: self.file_report(now),
            file_values: self.file.values_for(&self.ledger),
            omits_defaults: true,
        }
    }

    /// A group that was added by a command and later written into the files is not marked as imported, so the
    /// next leader would import it again after its removal. For an existing group, `Monitor` only sets that mark.
    pub(super) fn prevent_import_after_removal(&self, decisions: &mut Vec<Decision>) {
        let [Decision::Remove { group: name }] = decisions.as_slice() else { return };
        let is_in_file = self.file.has_group(name) || self.config.masters.iter().any(|m| m.name == *name);
        if let Some(group) = self.ledger.group(name).filter(|_| is_in_file)
            && !self.ledger.configured.contains(name)
        {
            let (address, settings) = (group.master.clone(), group.settings.clone());
            decisions.insert(
                0,
                Decision::Monitor { group: group.name.clone(), address, settings, configured: true },
            );
        }
    }
}
