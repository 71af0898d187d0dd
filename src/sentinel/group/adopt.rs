//! Finds the master of a group that is new to this fleet. The configuration file may predate the last
//! failover. It may also list further servers, as Redis Sentinel records them, including an old master that
//! is down.
//!
//! Invariants: no replica is promoted before some server was seen as the group's master, because the expected
//! data is unknown until then. The group moves only to a server that belongs to it: one that the file lists,
//! or one that sentinels of this group assigned as the configured master's upstream. A group counts as new
//! again when its servers show that later decisions were lost. This module sends no commands to servers.
//!
//! A link from the configured master to any other server is not followed, because a new system is often filled as a
//! replica of an old one.

use crate::base::model::{Address, Epoch, ReplId};
use crate::sentinel::failover::unknown_master::ReportedEpochs;
use crate::sentinel::ledger::REPLICAS_MAX;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::monitor::info::{BundledRole, InstanceInfo};
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::sdown;
use crate::sentinel::monitor::servers::stored_list;
use crate::sentinel::replicas::discovery::{discover_waiting, undiscovered};
use crate::sentinel::replicas::lease::LeaseTracker;
use crate::sentinel::roles::RoleSender;
use crate::sentinel::rule::{GroupView, Output};
use std::collections::BTreeSet;

/// Finds the master of a group for which the ledger has no master process.
#[derive(Debug, Default)]
pub(crate) struct MasterFinder {
    /// The last master is unknown, and an operator has accepted losing the data on unreachable servers.
    pub(super) data_loss_accepted: bool,
    /// The addresses that the group has had during this search. The stored lists still name those that were removed.
    seen: BTreeSet<Address>,
}

impl MasterFinder {
    /// Moves the group to the master with the latest epoch and the most replicas. Returns true while a step
    /// of finding the master is pending; the remaining rules must then be skipped.
    pub(crate) fn tick(
        &mut self,
        view: &GroupView,
        out: &mut Output,
        roles: &mut RoleSender,
        lease: &LeaseTracker,
        configured: &[Address],
    ) -> bool {
        if view.group.run_id.is_some() {
            *self = MasterFinder::default();
            return false;
        }
        self.seen.extend(view.group.instances().cloned());
        if view.group.failover.is_some() || awaits_first_replies(view) {
            return false;
        }
        if discover_waiting(view, out, lease, configured) || self.add_stored_servers(view, out) {
            return true;
        }
        let (group, named) = (view.group.name.clone(), &view.group.master);
        let related = view.group.replicas.iter().filter(|address| shares_data_with_master(view, address));
        let best = related.max_by_key(|address| master_rank(view, address));
        // A master without replicas may belong to another installation, unless the group had a master before
        // or both servers store the same group id.
        let id_at = |address: &Address| view.info(address)?.bundled.as_ref()?.group_id.as_ref();
        let is_ours =
            |to: &Address| is_identified(view) || (id_at(to).is_some() && id_at(to) == id_at(named));
        let named_rank = master_rank(view, named);
        let better = |to: &&Address| {
            master_rank(view, to).is_some_and(|rank| (rank.1 > 0 || is_ours(to)) && Some(rank) > named_rank)
        };
        let decision = match best.filter(better) {
            Some(to) => Decision::Relocate { group, to: to.clone() },
            None => match self.assigned_upstream(view).or_else(|| unread_replica(view)) {
                Some(address) => Decision::AddReplica { group, address },
                None => return self.recover_last_master(view, out, roles),
            },
        };
        out.propose(decision);
        true
    }

    /// Adds the servers that earlier sentinels knew, before an order of this fleet replaces their list. Returns whether
    /// any were new.
    fn add_stored_servers(&self, view: &GroupView, out: &mut Output) -> bool {
        let group = view.group;
        let is_new =
            |at: &&Address| !self.seen.contains(*at) && view.registry.get(at).is_none() && !group.ignores(at);
        let new: Vec<Decision> = stored_servers(view)
            .into_iter()
            .filter(is_new)
            .take(REPLICAS_MAX.saturating_sub(group.replicas.len()))
            .map(|address| Decision::AddReplica { group: group.name.clone(), address: address.clone() })
            .collect();
        let any = !new.is_empty();
        out.propose_all(new);
        any
    }

    /// The upstream that sentinels of this group assigned to the configured master, if it is not monitored
    /// yet. Only a bundled server reports this, and it remembers the assignment across a restart.
    fn assigned_upstream(&self, view: &GroupView) -> Option<Address> {
        let info = view.master_info()?;
        let bundled = info.bundled.as_ref()?;
        let assigned = bundled.epoch > 0 && bundled.group == view.group.name;
        let other = match info.awaiting() {
            true => bundled.last_peers.first().filter(|_| bundled.last_role != Some(BundledRole::Master)),
            false => info.master.as_ref(),
        };
        let wanted = assigned && !self.data_loss_accepted;
        other.cloned().filter(|master| wanted && view.registry.get(master).is_none())
    }
}

/// The group's servers, as those that answer have stored them.
pub(super) fn stored_servers<'a>(view: &GroupView<'a>) -> BTreeSet<&'a Address> {
    stored_list::newest(view.group, view.group.instances().filter_map(|at| view.info(at)))
}

/// A replica that must be read before the master is adopted. Earlier sentinels may have promoted it while the master
/// was cut off. A member of their sync set also holds confirmed writes. Earlier releases store no list of
/// servers, so the first lease of this fleet erases their only record of it.
fn unread_replica(view: &GroupView) -> Option<Address> {
    let master = view.master_info()?;
    let supervised = master.bundled.as_ref().filter(|bundled| bundled.group == view.group.name);
    let may_be_replaced = master.is_master()
        && match &master.bundled {
            Some(bundled) => supervised.is_some() && bundled.epoch > 0,
            None => master.has_silent_replica(),
        };
    let listed = undiscovered(view, master.replicas.iter().filter(|_| may_be_replaced));
    let members = supervised.into_iter().flat_map(|bundled| &bundled.sync_set);
    let mut absent = members.filter(|member| !master.lists(member) && view.registry.get(member).is_none());
    absent.next().or(listed.first()).cloned()
}

/// If this server answers as master: its epoch, and how many servers of the group replicate from it.
fn master_rank(view: &GroupView, address: &Address) -> Option<(Epoch, usize)> {
    // A server that returns stays suspect until its PING reply, which follows INFO. Its epoch must count at once, or
    // the master that it replaced would be adopted in between.
    let shows_epoch = |i: &Instance| {
        *address != view.group.master && i.current_info().and_then(InstanceInfo::supervised).is_some()
    };
    let answers = |i: &&Instance| shows_epoch(i) || !sdown::suspect(i, view.group, view.now);
    let master = view.registry.get(address).filter(answers).and_then(Instance::current_info)?;
    if !ReportedEpochs::new(view.group, view.registry).is_latest_master(address) || master.loading {
        return None;
    }
    let all = view.group.instances().filter_map(|a| view.info(a));
    let followers = all.filter(|info| info.link_up && info.follows(address)).count();
    Some((master.bundled.as_ref().map_or(0, |bundled| bundled.epoch), followers))
}

/// Whether the group's servers can be told from foreign ones without asking the configured master.
fn is_identified(view: &GroupView) -> bool {
    view.group.history.is_some() || view.group.discovered_in.is_some()
}

/// Whether this server shares data with the configured master. A file may list servers that have since
/// moved to another group.
fn shares_data_with_master(view: &GroupView, address: &Address) -> bool {
    let info = |a: &Address| view.info(a);
    let assigned = |info: &InstanceInfo| {
        info.bundled.as_ref().is_some_and(|b| b.epoch > 0 && b.group == view.group.name)
    };
    if is_identified(view) && info(address).is_some_and(assigned) {
        return true;
    }
    let (Some(named), Some(other)) = (info(&view.group.master), info(address)) else { return false };
    let other_ids = [&other.history, &other.history2];
    let shared = |id: &&Option<ReplId>| id.is_some() && other_ids.contains(id);
    let assigned = named.bundled.as_ref().is_some_and(|bundled| bundled.last_peers.contains(address));
    named.follows(address) || assigned || [&named.history, &named.history2].iter().any(shared)
}

/// Whether a configured replica has not answered yet but still may.
pub(super) fn awaits_first_replies(view: &GroupView) -> bool {
    let limit = sdown::suspect_after(view.group);
    view.group.replicas.iter().filter_map(|address| view.registry.get(address)).any(|named| {
        let awaited = named.current_info().is_none() && view.now.since(named.role_since) < limit;
        awaited && !sdown::suspect(named, view.group, view.now)
    })
}
