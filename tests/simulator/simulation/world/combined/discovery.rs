//! The world's own record of what the sentinels had a chance to learn about each server. Only this record opens an
//! exemption. The committed log can narrow one, so a sentinel's ignorance excuses no loss.

use crate::simulation::combined::Exemption;
use crate::simulation::combined::checker::Copies;
use crate::simulation::values::Values;
use crate::simulation::world::World;
use crate::simulation::world::cluster::convergence::follows;
use crate::simulation::{SECOND, adapter};
use std::collections::{BTreeMap, BTreeSet};
use vedette::base::model::Address;
use vedette::base::model::info::Info;
use vedette::sentinel::ledger::SyncSet;

/// Enough for a reconnect, an INFO period of 2 s and a commit.
pub(super) const NOTICE_US: u64 = 3 * SECOND;

/// It starts again with each new fleet.
#[derive(Default)]
pub(super) struct Discovery {
    /// The servers that the fleet must know while they keep this address.
    due: BTreeMap<usize, Address>,
    /// Since when each other server has followed a master in sight of a working leader.
    listed_since_us: BTreeMap<usize, u64>,
    /// When each server was last stopped, unable to write, or cut off from a sentinel.
    absent_us: BTreeMap<usize, u64>,
    /// Servers that were absent when another one joined, and have not returned for long.
    may_have_moved: BTreeSet<usize>,
    /// Servers that were unknown when this fleet adopted a master without its earlier ID. They have the earlier group
    /// ID, or as stock servers the earlier replication ID, until they replicate again.
    with_earlier_id: BTreeSet<usize>,
}

impl Discovery {
    pub(super) fn forget(&mut self, node: usize) {
        self.due.remove(&node);
    }

    /// Returns whether the server had an earlier ID until now.
    pub(super) fn record_replication(&mut self, node: usize) -> bool {
        self.with_earlier_id.remove(&node)
    }

    pub(super) fn may_have_moved(&self, node: usize) -> bool {
        self.may_have_moved.contains(&node)
    }
}

impl World {
    fn discovery(&mut self) -> &mut Discovery {
        &mut self.combined_mut().discovery
    }

    pub(super) fn must_be_known(&self, node: usize) -> bool {
        self.combined().discovery.due.get(&node) == Some(&self.nodes[node].node.address)
    }

    /// Whether the server carries an ID of its group.
    pub(super) fn must_be_recognized(&self, node: usize) -> bool {
        let (server, host) = (&self.nodes[node].node, &self.cluster().processes[node]);
        if self.plan.bundled {
            let directory = host.process.as_ref().map_or(&host.directory, |process| &process.directory);
            return directory.has_state_file()
                && !self.combined().waits.has_changed_addresses
                && !self.combined().discovery.with_earlier_id.contains(&node);
        }
        let mut ids = server.replid2.map(|(id, _)| id).into_iter().chain([server.replid]);
        ids.any(|id| self.combined().master_replids.contains(&id))
            && !self.combined().operator.has_replaced_fleet
    }

    fn was_absent(&self, node: usize) -> bool {
        self.combined().discovery.absent_us.get(&node).is_some_and(|at_us| self.now_us < at_us + NOTICE_US)
    }

    pub(super) fn note_absent(&mut self, node: usize) {
        let now_us = self.now_us;
        self.discovery().absent_us.insert(node, now_us);
    }

    /// Runs at every probe and commit.
    pub(super) fn track_discovery(&mut self) {
        for node in 0..self.plan.nodes {
            let is_reached = |index| self.network.is_fault_free(index, self.node_host(node));
            let is_cut_off = !(0..self.sentinels.len()).all(is_reached) || self.is_name_misdirected(node);
            if !self.is_up(node) || !self.has_working_disk(node) || is_cut_off {
                self.note_absent(node);
            } else if !self.was_absent(node)
                && self.nodes[node].node.connected_for(self.node_clock(node)) > NOTICE_US
            {
                self.discovery().may_have_moved.remove(&node);
            }
        }
        for node in 0..self.plan.nodes {
            if !self.must_be_known(node) {
                self.track_unknown_server(node);
            }
        }
    }

    fn track_unknown_server(&mut self, node: usize) {
        let (now_us, address) = (self.now_us, self.nodes[node].node.address.clone());
        self.discovery().forget(node);
        let since_us = self.discovery().listed_since_us.remove(&node).unwrap_or(now_us);
        let is_known = self.committed_group(self.group_of(node)).is_some_and(|group| group.knows(&address));
        if is_known || now_us > since_us + NOTICE_US {
            let absent = Vec::from_iter(self.group_servers(node).filter(|other| self.was_absent(*other)));
            self.discovery().may_have_moved.extend(absent);
            self.discovery().due.insert(node, address);
        } else if self.is_listed_for_leader(node) {
            self.discovery().listed_since_us.insert(node, since_us);
        }
    }

    fn is_listed_for_leader(&mut self, node: usize) -> bool {
        let leads = |index: &usize| adapter::is_leader(&self.sentinels[*index]) && !self.is_stalled(*index);
        let has_leader = self.connected_sentinels().is_some_and(|majority| majority.iter().any(leads));
        let master = self.group_servers(node).find(|other| self.is_committed_master(*other));
        master.filter(|master| has_leader && !self.was_absent(*master)).is_some_and(|master| {
            let info = self.server_info(node).unwrap_or_default();
            follows(&Info::parse(&info), &self.nodes[master].node.address)
        })
    }

    /// Called when a group has committed another master process. To new sentinels, a master without a state file is
    /// that of a new group, unless they know of a server that says otherwise.
    pub(super) fn record_new_group_id(&mut self, group: usize) {
        let nodes = self.cluster().plan.nodes_of(group);
        let is_new_master =
            |node: usize| self.is_committed_master(node) && !self.copy_of_directory(node).has_state_file();
        if self.combined().operator.has_replaced_fleet && nodes.clone().any(is_new_master) {
            let unknown = Vec::from_iter(nodes.filter(|node| !self.must_be_known(*node)));
            self.discovery().with_earlier_id.extend(unknown);
        }
    }

    /// Called when a group has committed another stock master process. That master first lists an unknown replica with
    /// other data when its full sync has begun, and it then looks like any new replica.
    pub(super) fn record_unknown_stock_copies(&mut self, group: usize) {
        let nodes = self.cluster().plan.nodes_of(group);
        let Some(master) = nodes.clone().find(|node| self.is_committed_master(*node)) else { return };
        self.discovery().record_replication(master);
        let master = &self.nodes[master].node;
        let ids = [Some(master.replid), master.replid2.map(|(id, _)| id)];
        let has_other_data = |node: &usize| !ids.contains(&Some(self.nodes[*node].node.replid));
        let unknown = Vec::from_iter(nodes.filter(|node| !self.must_be_known(*node)).filter(has_other_data));
        self.discovery().with_earlier_id.extend(unknown);
    }

    /// Called when a group has committed another master process. Exempts what only servers hold that its mode or
    /// stock Redis keep out of the comparison. `sets` were open until then.
    pub(super) fn exempt_uncompared_copies(&mut self, group: usize, sets: &[SyncSet]) {
        if !self.plan.safe {
            self.exempt_copies_on(group, Exemption::Available, |world, node| {
                world.was_absent(node) || !world.must_be_known(node)
            });
        }
        if self.nodes[0].node.is_append_only {
            let mut nodes = self.cluster().plan.nodes_of(group);
            let has_no_offset =
                nodes.any(|node| self.is_committed_master(node) && !self.must_be_recognized(node));
            self.exempt_copies_on(group, Exemption::StockWithoutOffset, |world, node| {
                let is_member =
                    sets.iter().any(|set| set.members.contains_key(&world.nodes[node].node.address));
                !world.must_be_recognized(node) || (has_no_offset && world.was_absent(node) && !is_member)
            });
        }
    }

    fn exempt_copies_on(
        &mut self,
        group: usize,
        reason: Exemption,
        is_left_out: impl Fn(&World, usize) -> bool,
    ) {
        let mut kept = Values::default();
        for node in self.cluster().plan.nodes_of(group) {
            if self.is_committed_master(node) || !is_left_out(self, node) {
                kept.add(&self.writes_in_memory(node));
            }
        }
        let before = self.copies(group);
        let after = Copies { anywhere: kept, ..before.clone() };
        self.checker().record_loss(group, &before, &after, reason);
    }
}
