//! The wanted state of each server outside a failover attempt: a pure table, in which the first matching row wins.
//!
//! Invariant: no server becomes a [`Wanted::Replica`] of a master whose state differs from the ledger, because that
//! could wipe its data.

use super::outage::Outage;
use super::wanted::{Wanted, follows_master};
use crate::base::model::Address;
use crate::base::model::policy::HOST_DRAIN_OWNER;
use crate::sentinel::ledger::{Failover, Phase};
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::servers::naming;
use crate::sentinel::replicas::foreign_data::is_old_master;
use crate::sentinel::replicas::refusals::Refusals;
use crate::sentinel::rule::GroupView;

/// Why a server is left as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Untouched {
    Unread,
    /// The attempt's current step names the wanted states.
    OpenAttempt,
    /// If the master has lost its role, `failover::trigger` decides whether it gets it back.
    Master,
    MasterDiffersFromLedger,
    /// It is the master under another configured name, and cannot follow itself.
    Alias,
    InjectedBug,
    ServerInMaintenance,
    /// A sync would overwrite data that is unread, foreign, or held nowhere else.
    ProtectedData,
    GroupInMaintenance,
    /// Clients are waiting on the old master, and some sentinel cannot give them the new address yet.
    SwitchPropagating,
}

/// Everything that the wanted states depend on.
pub(crate) struct RoleTable<'a> {
    pub view: &'a GroupView<'a>,
    pub refusals: &'a Refusals,
    pub outage: Option<Outage>,
}

impl RoleTable<'_> {
    pub(super) fn wanted(&self, address: &Address) -> Result<Wanted, Untouched> {
        let wanted = self.first_matching_row(address);
        debug_assert!(
            wanted != Ok(Wanted::Replica) || has_working_master(self.view),
            "{address} could be wiped"
        );
        wanted
    }

    fn first_matching_row(&self, address: &Address) -> Result<Wanted, Untouched> {
        let (view, group) = (self.view, self.view.group);
        let info = view.info(address).ok_or(Untouched::Unread)?;
        let is_master = *address == group.master;
        let is_master_process = info.run_id == group.run_id;
        let outage = self.outage.as_ref().filter(|outage| outage.covers(address));
        // Maintenance does not keep a failover from finishing.
        let switched = switched_failover(view);
        let honors_maintenance = switched.is_none() && !info.is_frozen();
        match () {
            () if group.failing_over() => Err(Untouched::OpenAttempt),

            // The master.
            () if is_master && is_master_process && regains_role(view, info) => {
                Ok(Wanted::Master { epoch: group.epoch })
            }
            // With the lowest epoch, the replicas still reject this empty server as an outdated master.
            () if is_master && takes_writes_without_data(view, info) => Ok(Wanted::Fenced { epoch: 1 }),

            () if is_master && info.is_frozen() && outage.is_some_and(Outage::master_may_serve) => {
                Ok(Wanted::Master { epoch: group.epoch })
            }

            // Stock servers that could lose writes or data.
            () if view.unread_since_master_returned(address).is_some() => Err(Untouched::Unread),
            () if info.is_frozen() && outage.is_some_and(Outage::master_may_serve) => {
                Ok(Wanted::TemporaryReplica { of: group.master.clone(), epoch: group.epoch })
            }
            () if outage.is_some_and(|outage| outage.freezes(view, address, info)) => Ok(Wanted::Frozen),
            () if self.is_unrecognized_old_master(address, info) => Ok(Wanted::Frozen),

            // Every other server follows the master.
            () if is_master => Err(Untouched::Master),
            () if !has_working_master(view) => Err(Untouched::MasterDiffersFromLedger),
            () if is_master_process => Err(Untouched::Alias),
            () if follows_master(view, info) => Ok(Wanted::Replica),
            () if view.bugs.strays_left_alone && (info.is_master() || info.awaiting()) => {
                Err(Untouched::InjectedBug)
            }
            () if honors_maintenance && may_have_manual_role(view, address, info) => {
                Err(Untouched::ServerInMaintenance)
            }
            () if !view.standing(address).may_be_overwritten() => Err(Untouched::ProtectedData),
            () if honors_maintenance && group.policy.pause.is_some() && !only_lacks_role(view, info) => {
                Err(Untouched::GroupInMaintenance)
            }
            () if view.switch_propagating && info.bundled.is_some() && has_handed_over(view, address) => {
                Err(Untouched::SwitchPropagating)
            }
            () => Ok(Wanted::Replica),
        }
    }

    /// Whether a master with unrecognized data runs at an old master's address (guarantee P3). The key count of an old
    /// master can differ from its successor's by any amount.
    ///
    /// `+foreign-data` must be committed first. Without it, a sentinel that restarts would take the frozen server for
    /// a member and overwrite its data.
    fn is_unrecognized_old_master(&self, address: &Address, info: &InstanceInfo) -> bool {
        let (view, group) = (self.view, self.view.group);
        group.foreign.contains(address)
            && is_old_master(group, address)
            && info.is_master()
            && view.standing(address).holds_foreign_data()
            && group.policy.pause.is_none()
            && !view.in_maintenance(address)
            // A recovered ledger may have missed a failover back to the old master.
            && !group.has_recovered_sync_set()
            && self.refusals.replicaof_refusal(address).is_none()
    }
}

/// The open failover, if its new master is committed and only the replicas are left.
pub(super) fn switched_failover<'a>(view: &GroupView<'a>) -> Option<&'a Failover> {
    view.group.failover.as_ref().filter(|failover| failover.phase == Phase::Switched)
}

/// Whether this is the old master of a planned switchover that has just been committed.
pub(super) fn has_handed_over(view: &GroupView, address: &Address) -> bool {
    switched_failover(view).is_some_and(|it| it.cause.planned() && it.old_master == *address)
}

pub(super) fn has_working_master(view: &GroupView) -> bool {
    !view.group.confirm && view.master_matches_ledger()
}

/// Whether an operator may have given a server in maintenance its role. A drained host is only restarted, after which
/// a stock server has the role in its file, which may be that of a master.
fn may_have_manual_role(view: &GroupView, address: &Address, info: &InstanceInfo) -> bool {
    let pause = view.group.policy.instances.get(address);
    pause.is_some_and(|pause| pause.owner != HOST_DRAIN_OWNER) && !info.awaiting()
}

/// Whether the committed master process gets its role back without a failover.
fn regains_role(view: &GroupView, info: &InstanceInfo) -> bool {
    let group = view.group;
    match info.bundled {
        // A reconfirmed master needs its new epoch.
        Some(_) => group.confirm,
        // A rollback leaves it frozen, and so does a command that an abandoned connection still delivers. Only a fleet
        // uses the freeze address, so undoing it is safe, also in maintenance.
        None if info.is_frozen() => true,
        // A configuration file from before the last failover made it a replica of the previous master.
        None => group.confirm && group.policy.pause.is_none() && holds_all_writes(view, info),
    }
}

/// Whether the committed master, a stock server, holds all acknowledged writes. That is so if the sync set is empty
/// (its confirmation found no server with more), or if it still has the committed replication ID and no reachable
/// replica is ahead of it.
fn holds_all_writes(view: &GroupView, info: &InstanceInfo) -> bool {
    if info.syncing || info.loading {
        return false;
    }
    if view.group.sync_set().members.is_empty() {
        return true;
    }
    let holds =
        |info: &InstanceInfo| FrozenReplica::from_facts(info).and_then(|frozen| frozen.holds(view.group));
    let replicas = view.group.replicas.iter().filter_map(|a| view.info(a));
    holds(info).is_some() && replicas.map(holds).max().flatten() <= holds(info)
}

/// Whether a bundled master has lost its data directory, and so accepts writes like a new server, while its failover
/// is held or refused. Clients that cached its address would write to it, and those writes would be discarded.
fn takes_writes_without_data(view: &GroupView, info: &InstanceInfo) -> bool {
    let group = view.group;
    info.bundled.is_some()
        && info.supervised().is_none()
        && (group.policy.held.is_some() || group.refused.is_some())
        && group.policy.pause.is_none()
        && naming::is_emptied(group, view.registry)
}

/// Whether this is a fenced or restarted server with the group's data.
fn only_lacks_role(view: &GroupView, info: &InstanceInfo) -> bool {
    info.awaiting() && info.history.as_ref().is_some_and(|id| view.group.has_had(id))
}
