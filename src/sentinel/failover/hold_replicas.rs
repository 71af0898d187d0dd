//! Freezes stock servers while a failover is held or refused (guarantees P3 and P4).
//!
//! A restarted stock master serves whatever was on its disk, and its replicas resync from it before a sentinel can
//! inspect its data, so they are frozen as soon as it is lost. Frozen replicas fall behind, so a restarted master
//! either gets them back or is frozen too.
//!
//! `reconcile` unfreezes the servers once the master is back unchanged, confirmed or replaced.
//!
//! A frozen master serves no syncs, so replicas that have moved to new addresses cannot be discovered. If the
//! replicas are absent, the master is therefore frozen only if it is empty or the leader has seen a higher offset.

use super::loss::OffsetHistory;
use super::restarted_master::may_lack_writes;
use crate::base::model::{Address, RunId};
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::odown::Verdict;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::monitor::sdown;
use crate::sentinel::monitor::servers::naming;
use crate::sentinel::replicas::refusals::Refusals;
use crate::sentinel::rule::{Corrections, GroupView, Output};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(crate) struct ReplicaFreezer {
    /// The processes that were seen frozen during this wait.
    frozen: BTreeMap<Address, Option<RunId>>,
}

impl ReplicaFreezer {
    pub(crate) fn tick(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        corrections: &mut Corrections,
        refusals: &Refusals,
        offsets: &OffsetHistory,
        verdict: Verdict,
    ) {
        let group = view.group;
        let lost = matches!(verdict, Verdict::Down { .. } | Verdict::Crashed { .. });
        // `confirm` covers the backoff after an aborted attempt.
        let waits = out.hold().is_some() || group.refused.is_some() || group.confirm;
        if !waits || group.run_id.is_none() || !(lost || view.master_restarted()) {
            if view.master_matches_ledger() {
                self.frozen.clear();
            }
            return;
        }
        let master_serves = !lost && self.restarted_master_may_serve(view, offsets);
        for address in group.instances() {
            let Some(info) = reconfigurable_server(view, refusals, address) else { continue };
            let is_master = *address == group.master;
            if info.is_frozen() && master_serves {
                self.frozen.remove(address);
                corrections.send(view, out, address, Request::ReplicaOf { master: group.master.clone() });
            } else if info.is_frozen() {
                self.frozen.insert(address.clone(), info.run_id.clone());
            } else if !self.was_unfrozen_by_operator(view, address, info) {
                let must_freeze = match (is_master, info.is_master()) {
                    (true, accepts_writes) => accepts_writes && !master_serves,
                    (false, true) => is_returned_master(view, address, info),
                    (false, false) => info.follows(&group.master) && !master_serves,
                };
                if must_freeze && corrections.send(view, out, address, Request::Freeze) && info.is_master() {
                    // Its clients ask for the master again only when they reconnect.
                    out.send(view, address, Request::Disconnect { subscribers: false });
                }
            }
        }
    }

    fn restarted_master_may_serve(&self, view: &GroupView, offsets: &OffsetHistory) -> bool {
        let info =
            view.master_info().filter(|info| info.bundled.is_none() && info.is_master() && !info.loading);
        info.is_some_and(|info| {
            self.was_unfrozen_by_operator(view, &view.group.master, info)
                || FrozenReplica::from_facts(info)
                    .is_some_and(|master| !may_lack_writes(view, offsets, &master))
        })
    }

    /// A manual change is left in place during maintenance.
    fn was_unfrozen_by_operator(&self, view: &GroupView, address: &Address, info: &InstanceInfo) -> bool {
        is_paused(view, address) && self.frozen.get(address) == Some(&info.run_id)
    }
}

fn is_paused(view: &GroupView, address: &Address) -> bool {
    view.group.policy.pause.is_some() || view.in_maintenance(address)
}

/// Whether an old master runs in that role again. A sync set member that is a master was promoted by an
/// operator, and after a recovery the ledger may have missed a failover.
fn is_returned_master(view: &GroupView, address: &Address, info: &InstanceInfo) -> bool {
    let group = view.group;
    let is_promoted = info.run_id.as_ref().is_some_and(|run_id| group.counts_process(run_id));
    group.may_restart_as_master(address)
        && !is_promoted
        && !group.has_recovered_sync_set()
        && !is_paused(view, address)
}

/// Fences a bundled master that lost its data directory and so accepts writes like a new server. While its
/// failover is on hold or refused, clients that cached its address would write to it, and those writes would
/// be discarded.
pub(crate) fn fence_emptied_master(view: &GroupView, out: &mut Output, corrections: &mut Corrections) {
    let master = view.master_info();
    let unsupervised = master.is_some_and(|info| info.bundled.is_some() && info.supervised().is_none());
    let waits = view.group.policy.held.is_some() || view.group.refused.is_some();
    if unsupervised
        && waits
        && view.group.policy.pause.is_none()
        && naming::is_emptied(view.group, view.registry)
    {
        // Fence with the lowest epoch, so that the replicas still reject this empty server as an outdated
        // master.
        let fence = Request::Fence { group: view.group.name.clone(), epoch: 1 };
        corrections.send(view, out, &view.group.master, fence);
    }
}

/// The INFO of a responsive stock server of the group, other than the committed master process. One that refuses
/// SLAVEOF is excluded, because retries would only fill its log.
fn reconfigurable_server<'a>(
    view: &GroupView<'a>,
    refusals: &Refusals,
    address: &Address,
) -> Option<&'a InstanceInfo> {
    let server = view.registry.get(address).filter(|server| !sdown::suspect(server, view.group, view.now))?;
    server.current().filter(|info| {
        info.bundled.is_none()
            && !info.loading
            && info.run_id != view.group.run_id
            && view.standing(address).may_be_frozen()
            && refusals.replicaof_refusal(address).is_none()
    })
}
