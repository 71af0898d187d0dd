//! Finds the master of a group that is new to this fleet. The configuration file may predate the last
//! failover. It may also list further servers, as Redis Sentinel records them, including an old master that
//! is down.
//!
//! Invariants: no replica is promoted before some server was seen as the group's master, because the expected
//! data is unknown until then. The group moves only to a server that belongs to it: one that the file lists,
//! or one that a fleet of this group made the configured master follow. A group counts as new again when its
//! servers show that later decisions were lost. This module sends no commands to servers.

use super::Work;
use crate::model::{Address, Epoch, ReplId};
use crate::sentinel::ledger::Group;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::monitor::info::{BundledRole, InstanceInfo, Role};
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::sdown;

/// Whether the configured master of a new group reports the replica role.
pub(crate) fn is_displaced(group: &Group, master: &Instance) -> bool {
    let follows = |facts: &InstanceInfo| facts.role == Role::Replica && !facts.awaiting();
    group.run_id.is_none() && master.current().is_some_and(follows)
}

impl Work<'_> {
    /// Moves the group to the master with the latest epoch and the most replicas. Returns whether anything
    /// was proposed.
    pub(crate) fn find_master(&mut self) -> bool {
        if self.group.run_id.is_some() {
            self.runtime.data_loss_accepted = false;
            return false;
        }
        if self.group.failover.is_some() || self.awaits_first_replies() {
            return false;
        }
        if self.discover_waiting() {
            return true;
        }
        let (group, named) = (self.group.name.clone(), &self.group.master);
        let kin = self.group.replicas.iter().filter(|address| self.shares_data_with_master(address));
        let most = kin.max_by_key(|address| self.master_rank(address));
        // A master without replicas may belong to another installation, unless the group had a master before.
        let least = usize::from(self.group.history.is_none());
        let named_rank = self.master_rank(named);
        let better = |to: &&Address| {
            self.master_rank(to).is_some_and(|reign| reign.1 >= least && Some(reign) > named_rank)
        };
        let decision = match most.filter(better) {
            Some(to) => Decision::Relocate { group, to: to.clone() },
            None => match self.assigned_upstream() {
                Some(address) => Decision::AddReplica { group, address },
                None => return self.recover_last_master(),
            },
        };
        self.decisions.push(decision);
        true
    }

    /// If this server answers as master: its epoch, and how many servers of the group replicate from it.
    fn master_rank(&self, address: &Address) -> Option<(Epoch, usize)> {
        let answers = |i: &&Instance| !sdown::suspect(i, self.group, self.now);
        let master = self.registry.get(address).filter(answers).and_then(Instance::current)?;
        if !self.is_latest_master(address) || master.loading {
            return None;
        }
        let all = self.group.instances().filter_map(|a| self.registry.get(a).and_then(Instance::current));
        let followers = all.filter(|facts| facts.link_up && facts.follows(address)).count();
        Some((master.bundled.as_ref().map_or(0, |bundled| bundled.epoch), followers))
    }

    /// Whether this server shares data with the configured master. A file may list servers that have since
    /// moved to another group.
    fn shares_data_with_master(&self, address: &Address) -> bool {
        let facts = |a: &Address| self.registry.get(a).and_then(Instance::current);
        let assigned = |facts: &InstanceInfo| {
            facts.bundled.as_ref().is_some_and(|b| b.epoch > 0 && b.group == self.group.name)
        };
        if self.group.history.is_some() && facts(address).is_some_and(assigned) {
            return true;
        }
        let (Some(named), Some(other)) = (facts(&self.group.master), facts(address)) else { return false };
        let theirs = [&other.history, &other.history2];
        let shared = |id: &&Option<ReplId>| id.is_some() && theirs.contains(id);
        let assigned = named.bundled.as_ref().is_some_and(|bundled| bundled.last_peers.contains(address));
        named.follows(address) || assigned || [&named.history, &named.history2].iter().any(shared)
    }

    /// The unmonitored server that a fleet of this group made the configured bundled master follow, now or
    /// before its restart.
    fn assigned_upstream(&self) -> Option<Address> {
        let facts = self.master().and_then(Instance::current)?;
        let bundled = facts.bundled.as_ref()?;
        let assigned = bundled.epoch > 0 && bundled.group == self.group.name;
        let other = match facts.awaiting() {
            true => bundled.last_peers.first().filter(|_| bundled.last_role != Some(BundledRole::Master)),
            false => facts.master.as_ref(),
        };
        let wanted = assigned && !self.runtime.data_loss_accepted;
        other.cloned().filter(|master| wanted && self.registry.get(master).is_none())
    }

    /// Whether a configured replica has not answered yet but still may.
    pub(crate) fn awaits_first_replies(&self) -> bool {
        let limit = sdown::suspect_after(self.group);
        self.group.replicas.iter().filter_map(|address| self.registry.get(address)).any(|named| {
            let awaited = named.current().is_none() && self.now.since(named.role_since) < limit;
            awaited && !sdown::suspect(named, self.group, self.now)
        })
    }

    /// Describes the problem and the fix when the configured master reports the replica role.
    pub(crate) fn displaced_master_reason(&self) -> Option<String> {
        if self.has_no_master() {
            return self.unknown_last_master_reason();
        }
        let facts = self.master().filter(|i| is_displaced(self.group, i)).and_then(Instance::current)?;
        let (name, master, quorum) = (&self.group.name, &self.group.master, self.group.settings.quorum);
        Some(match &facts.master {
            Some(other) => format!(
                "{master} should be the master of {name} and is a replica of {other}: if that is the master, SENTINEL \
                 REMOVE {name}, then SENTINEL MONITOR {name} {} {} {quorum}",
                other.host, other.port
            ),
            None => format!(
                "{master} should be the master of {name} and is a replica of nobody: REPLICAOF NO ONE there makes it the \
                 master"
            ),
        })
    }

    /// Explains why no replica can replace a master that was never seen in that role.
    pub(crate) fn unknown_master_reason(&self) -> Option<String> {
        let (name, master) = (&self.group.name, &self.group.master);
        let unknown = self.group.run_id.is_none() && !self.group.replicas.is_empty();
        self.displaced_master_reason().or_else(|| {
            unknown.then(|| {
                format!(
                    "{master} was never seen as the master of {name}, so what its replicas should hold is not known; \
                     make one of them master (REPLICAOF NO ONE), then SENTINEL REMOVE {name} and SENTINEL MONITOR \
                     {name} with its address"
                )
            })
        })
    }
}
