//! A master that restarted from data files that changed while it was stopped. The change may be an operator's rescue
//! or damage, and the sentinels cannot tell which. While a replica has unchanged data, they leave both copies alone
//! until an operator forces a failover.

use super::attempt::FailoverAttempt;
use crate::base::model::remedy::{Finding, Step};
use crate::sentinel::ledger::decision::{AbortKind, Cause, Decision};
use crate::sentinel::ledger::{Failover, Group};
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::{Instance, Registry};
use crate::sentinel::roles::RoleSender;
use crate::sentinel::rule::{GroupView, Output};

fn is_modified(view: &GroupView) -> bool {
    !view.master_is_foreign() && view.master_info().is_some_and(InstanceInfo::holds_modified_data)
}

fn has_unmodified_replica(group: &Group, registry: &Registry) -> bool {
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

/// Why no automatic failover may choose between the copies.
pub(crate) fn refusal(group: &Group, registry: &Registry) -> Option<Finding> {
    let (name, master) = (&group.name, &group.master);
    (group.settings.safe() && has_modified_keys(group, registry) && has_unmodified_replica(group, registry))
        .then(|| {
            let evidence = format!(
                "the data files of {master} changed while it was stopped, so its replicas have other data"
            );
            let keep_theirs =
                Step::force("Or keep theirs with", name, None).losing("the changes in its files");
            Finding::new(evidence).about([master]).step(keep_step(group)).step(keep_theirs)
        })
}

/// The step that accepts the master's modified data.
pub(crate) fn keep_step(group: &Group) -> Step {
    Step::force("Keep its data with", &group.name, Some(&group.master))
        .losing("the writes that only the replicas have")
}

impl FailoverAttempt {
    /// Returns whether the usual selection must not run in this check.
    pub(super) fn handle_modified_master(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        roles: &mut RoleSender,
        failover: &Failover,
    ) -> bool {
        let address = &view.group.master;
        let has_other_history =
            self.stopped_master.as_ref().is_some_and(|copy| copy.synced && copy.holds(view.group).is_none());
        if has_other_history && view.master_info().is_some_and(|info| info.loading) {
            // Its last INFO is from before it had checked its files.
            out.ensure_info_requested(view, address);
            return true;
        }
        let is_chosen = failover.target.as_ref() == Some(address);
        let reason = match failover.cause {
            _ if is_chosen && !is_modified(view) => {
                Some(format!("{address} no longer reports modified data files"))
            }
            Cause::Forced => None,
            _ => refusal(view.group, view.registry).map(|finding| finding.to_string()),
        };
        if let Some(reason) = reason {
            self.abort(view, out, failover, AbortKind::NoGoodReplica, reason);
            return true;
        }
        if is_chosen {
            self.read_restarted_master(view, out, roles);
        }
        let Some(master) = self.stopped_master.as_ref().filter(|_| is_modified(view)) else {
            return is_chosen;
        };
        let has_no_alternative = failover.cause == Cause::Restarted
            && master.keys > 0
            && !has_unmodified_replica(view.group, view.registry)
            && !self.coverage(view).awaits_replicas();
        if !is_chosen && !has_no_alternative {
            return false;
        }
        let reason = if is_chosen { "an operator chose its data" } else { "no replica has unmodified data" };
        out.propose(Decision::Reconfirm {
            group: view.group.name.clone(),
            epoch: failover.epoch,
            run_id: master.run_id.clone(),
            reason: reason.to_owned(),
            lost: None,
            risk: Some("its data files changed while it was stopped".to_owned()),
        });
        true
    }
}
