//! The shared users and settings of a restore.
//!
//! They are set when an option asks for them, and in a disaster recovery. All are set before the commit, so a restore
//! that finishes without its command lacks none of them.

mod apply;
mod compare;
mod recovery;

pub(super) use apply::{before_commit, before_data, give_up, undo};
pub(super) use compare::plan;

use super::report::RestoreReport;
use crate::base::model::Address;
use crate::base::stdx::text::{one_line, shell_word};
use crate::client::output::summary::counted;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

const MEMORY_LIMIT: &str = "maxmemory";

type Users = BTreeMap<String, Vec<String>>;
type Settings = BTreeMap<String, String>;

#[derive(clap::Args, Clone, Copy, Debug)]
pub(super) struct SharedOptions {
    /// Set the backup's shared users; this can bring back revoked logins
    #[arg(long)]
    pub(super) restore_users: bool,
    /// Set the backup's shared settings
    #[arg(long)]
    pub(super) restore_settings: bool,
    /// Restore no users and no settings, even from an archive into a new group
    #[arg(long, conflicts_with_all = ["restore_users", "restore_settings"])]
    data_only: bool,
}

impl SharedOptions {
    pub(super) fn is_explicit(self) -> bool {
        self.restore_users || self.restore_settings
    }

    /// Whether the restore sets the backup's users and settings, or names those that it leaves out.
    pub(super) fn needs_record(self, replaces_all: bool) -> bool {
        self.is_explicit() || (replaces_all && !self.data_only)
    }
}

/// What the restore is to set, and what it has set so far.
#[derive(Default)]
pub(super) struct SharedPlan {
    changes: Changes,
    applied: Changes,
    is_recovery: bool,
    /// The backup's users.
    users: Users,
    /// The servers that get ACL SETUSER.
    receivers: Vec<Address>,
    /// The group's shared settings before the restore. `None` if the login may not read them.
    previous: Option<Settings>,
    /// The backup's limit is the stricter one. It follows the data, because it must not make the restore fail.
    defers_memory_limit: bool,
    warnings: Vec<String>,
    result_warnings: Vec<String>,
}

impl SharedPlan {
    pub(super) fn changes(&self) -> &Changes {
        &self.changes
    }

    pub(super) fn warnings(&self) -> &[String] {
        &self.warnings
    }

    pub(super) fn is_recovery(&self) -> bool {
        self.is_recovery
    }

    /// The backup's `maxmemory`, if the restore sets it.
    fn memory_limit(&self) -> Option<u64> {
        self.changes.settings.get(MEMORY_LIMIT)?.parse().ok()
    }

    /// The `maxmemory` under which the data will load, if the restore is yet to set it.
    pub(super) fn pending_memory_limit(&self) -> Option<u64> {
        let is_pending = !self.defers_memory_limit && !self.applied.settings.contains_key(MEMORY_LIMIT);
        self.memory_limit().filter(|_| is_pending)
    }

    /// Replaces the plan in `report` with what was set.
    pub(super) fn report_result(&self, report: &mut RestoreReport) {
        report.shared = self.applied.clone();
        report.warnings.extend_from_slice(&self.result_warnings);
    }
}

/// What a restore would change, or has changed.
#[derive(Clone, Default, Serialize)]
pub(super) struct Changes {
    added_users: BTreeSet<String>,
    replaced_users: BTreeSet<String>,
    settings: Settings,
    /// The group may have deleted the added users on purpose.
    #[serde(skip)]
    may_revive: bool,
}

impl Changes {
    fn user_count(&self) -> usize {
        self.added_users.len() + self.replaced_users.len()
    }

    fn is_empty(&self) -> bool {
        self.user_count() == 0 && self.settings.is_empty()
    }

    pub(super) fn describe_plan(&self) -> String {
        let added = match self.may_revive {
            true => "These users COME BACK, even if they were deleted on purpose",
            false => "These users are added",
        };
        let replaced = "These users get their EARLIER passwords and permissions back, even revoked ones";
        let is_default = |name: &&String| *name == "default";
        let others = self.replaced_users.iter().filter(|name| !is_default(name));
        let settings = self.settings.iter().map(|(name, value)| format!("{name} {}", shell_word(value)));
        let lines = [
            (added, Vec::from_iter(self.added_users.iter().cloned())),
            (replaced, others.cloned().collect()),
            (
                "This user gets its EARLIER permissions back, and keeps its passwords",
                self.replaced_users.iter().filter(is_default).cloned().collect(),
            ),
            ("These settings are set", settings.collect()),
        ];
        let mut text = String::new();
        for (label, names) in lines.iter().filter(|(_, names)| !names.is_empty()) {
            text += &format!("{label}: {}.\n", one_line(&names.join(", ")));
        }
        text
    }

    pub(super) fn describe_result(&self) -> String {
        if self.is_empty() {
            return String::new();
        }
        let (users, settings) = (counted(self.user_count(), "user"), counted(self.settings.len(), "setting"));
        format!("Restored {users} and {settings}.\n")
    }
}
