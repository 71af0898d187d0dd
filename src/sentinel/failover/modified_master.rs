//! Recognizes a master that restarted from data files that changed while it was stopped.

use crate::sentinel::ledger::Group;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::monitor::instances::{Instance, Registry};
use crate::sentinel::rule::{GroupView, Output};

pub(super) fn has_unmodified_replica(group: &Group, registry: &Registry) -> bool {
    let mut replicas = group.replicas.iter().filter_map(|address| registry.get(address)?.current_info());
    replicas.any(|info| info.loading || (info.holds_data() && !info.holds_modified_data()))
}

/// Whether the master has keys from modified files. While it is down or loading, its last committed report applies.
pub(crate) fn has_modified_keys(group: &Group, registry: &Registry) -> bool {
    let master = registry.get(&group.master).filter(|master| master.ownership.foreign().is_none());
    match master.and_then(Instance::current_info).filter(|info| !info.loading) {
        Some(info) => info.holds_modified_data() && info.keys > 0,
        None => group.master_modified,
    }
}

/// Commits the master's report, so that the refusal outlasts restarts of the master and of the sentinels.
pub(super) fn record(view: &GroupView, out: &mut Output) {
    let modified = has_modified_keys(view.group, view.registry);
    // An accepted master reports modified files until it has received its role.
    let is_accepted = view.master_info().is_some_and(|info| info.run_id == view.group.run_id);
    if modified != view.group.master_modified && !(modified && is_accepted) {
        out.propose(Decision::MasterModified {
            group: view.group.name.clone(),
            epoch: view.group.epoch,
            modified,
        });
    }
}
