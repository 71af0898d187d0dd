//! Reads the servers' memory and disks, and passes them to the checker.

use crate::simulation::cluster::group_name;
use crate::simulation::combined::checker::Copies;
use crate::simulation::combined::{Count, Exemption};
use crate::simulation::values::Values;
use crate::simulation::world::{MS, PROBE_US, World};
use vedette::base::model::info::Info;

/// A discarded write stays missing, so the checks need not run at every step.
const CHECK_PERIOD_US: u64 = 400 * MS;
/// While faults last, little changes and the data sets are larger.
const LATE_CHECK_PERIOD_US: u64 = 2_000 * MS;

impl World {
    pub(in crate::simulation::world) fn writes_in_memory(&self, node: usize) -> Values {
        match &self.cluster().processes[node].process {
            Some(process) => process.writes_in_memory(),
            // A stopped model keeps only what it had saved.
            None => self.nodes[node].node.writes().collect(),
        }
    }

    pub(super) fn writes_on_disk(&mut self, node: usize, in_memory: &Values) -> Values {
        let (now, options) = (self.process_now(node), self.combined_options(node));
        let host = self.process_host(node);
        match &mut host.process {
            // The file is really loaded once the process has stopped.
            Some(process) if process.is_aof_current() => in_memory.clone(),
            Some(process) => process.directory.writes(now, options),
            None => host.directory.writes(now, options),
        }
    }

    pub(super) fn copies(&mut self, group: usize) -> Copies {
        let mut copies = Copies::default();
        for node in self.cluster().plan.nodes_of(group) {
            let mut held = self.writes_in_memory(node);
            let on_disk = self.writes_on_disk(node, &held);
            held.add(&on_disk);
            if self.combined().operator.removed.contains(&node) || self.combined().edited.contains(&node) {
                copies.on_removed.add(&held);
            } else {
                copies.anywhere.add(&held);
                copies.on_disk.add(&on_disk);
                copies.staged.add(&self.staged_writes(node));
            }
        }
        copies
    }

    pub(super) fn check_copies(&mut self) -> Vec<Copies> {
        let copies: Vec<Copies> = (0..self.group_count()).map(|group| self.copies(group)).collect();
        let left_alone = self.writes_left_alone();
        let verdict = self.checker().check_copies(&copies, &left_alone);
        self.check(verdict);
        copies
    }

    /// Runs a step that may destroy this server's copies. The check before it keeps earlier losses from being excused.
    pub(super) fn destroy_copies(&mut self, node: usize, reason: Exemption, step: impl FnOnce(&mut World)) {
        let (group, before) = (self.group_of(node), self.check_copies());
        step(self);
        let mut after = self.copies(group);
        after.anywhere = after.anywhere.without(&self.writes_only_rolled_back(group)).collect();
        self.checker().record_loss(group, &before[group], &after, reason);
    }

    /// Called when a group has committed another master process. The proxy runs an unconfirmed write again on it, and
    /// the first execution is not a copy of the second.
    pub(super) fn record_rolled_back_writes(&mut self, group: usize) {
        let nodes = self.cluster().plan.nodes_of(group);
        let Some(master) = nodes.clone().find(|node| self.is_committed_master(*node)) else { return };
        self.combined_mut().edited.remove(&master);
        let kept = self.writes_in_memory(master);
        for node in nodes {
            let held = self.writes_in_memory(node);
            let writes =
                held.without(&kept).filter(|id| !self.combined().checker.is_confirmed(*id)).collect();
            self.combined_mut().rolled_back.insert(node, writes);
        }
    }

    /// The writes of which no running server has a later execution than the one that was rolled back.
    fn writes_only_rolled_back(&self, group: usize) -> Values {
        let (mut rolled_back, mut current) = (Values::default(), Values::default());
        for node in self.cluster().plan.nodes_of(group) {
            let own = self.combined().rolled_back.get(&node).cloned().unwrap_or_default();
            current.extend(self.writes_in_memory(node).without(&own));
            rolled_back.add(&own);
        }
        rolled_back.without(&current).collect()
    }

    fn check_positions(&mut self) {
        for node in 0..self.plan.nodes {
            let Some(reply) = self.query_process(node, &["INFO", "replication"]) else { continue };
            let info = Info::parse(reply.as_str().unwrap_or_default());
            if info.get("master_link_status") == Some("up") || self.is_committed_master(node) {
                self.combined_mut().edited.remove(&node);
                self.combined_mut().rolled_back.remove(&node);
                self.combined_mut().reach.record_replication(node);
            }
            // The offset stays 0 until the first replica connects.
            let offset = info.number("master_repl_offset").filter(|offset| *offset > 0);
            if let Some(position) = info.get("master_replid").map(str::to_owned).zip(offset) {
                let data = self.writes_in_memory(node);
                let verdict = self.checker().check_position(node, position, &data);
                self.check(verdict);
            }
        }
    }

    /// Whether the sentinels have committed this server's running process as master.
    pub(super) fn is_committed_master(&self, node: usize) -> bool {
        let server = &self.nodes[node].node;
        let run_id = self.process_run_id(node).map_or_else(|| server.run_id(), ToString::to_string);
        let group = self.newest_ledger().and_then(|ledger| ledger.group(&group_name(self.group_of(node))));
        server.alive
            && group.and_then(|group| group.run_id.as_ref()).is_some_and(|id| id.to_string() == run_id)
    }

    /// The committed master, if no failover is open and no other server claims its role.
    pub(super) fn sole_master(&mut self, group: usize) -> Option<usize> {
        let master = self.cluster().plan.nodes_of(group).find(|node| self.is_committed_master(*node))?;
        self.has_single_master(group).then_some(master)
    }

    pub(in crate::simulation::world) fn follow_slot_owners(&mut self) {
        let cluster = self.cluster();
        // Reinstalled sentinels have no map until they have read it from the servers.
        if cluster.checker.map().is_some_and(|map| !map.shards.is_empty()) {
            let owners: Vec<usize> = (0..cluster.plan.keys).map(|key| cluster.checker.owner(key)).collect();
            for (key, &owner) in owners.iter().enumerate() {
                let former = self.checker().owners[key];
                if former != owner && self.checker().accepts_loss(former) {
                    let held = self.copies(owner).anywhere;
                    self.checker().accept_loss_of_moved_key(key, &held);
                }
            }
            self.checker().owners = owners;
        }
    }

    pub(in crate::simulation::world) fn probe_combined(&mut self) {
        if self.has_lasting_faults() {
            self.probe_health();
        }
        self.track_reach();
        self.track_unknown_replicas();
        self.probe_waits();
        self.check_clone();
        self.check_agents();
        self.apply_stock_save_rules();
        self.continue_retirement();
        let is_late = self.has_lasting_faults() && self.chained_faults.over;
        let period_us = if is_late { LATE_CHECK_PERIOD_US } else { CHECK_PERIOD_US };
        if self.now_us % period_us < PROBE_US {
            self.end_accepted_losses();
            self.check_copies();
            self.check_positions();
        }
    }

    pub(super) fn check_final_state(&mut self, settled_us: u64) {
        if self.checkers.failed() {
            return;
        }
        self.check_copies();
        self.check_positions();
        for (group, (node, sent_us)) in self.combined().last_acknowledged.clone() {
            if sent_us >= settled_us && self.is_committed_master(node) {
                let (on_master, left_alone) = (self.writes_in_memory(node), self.writes_left_alone());
                let verdict = self.checker().check_master(group, &on_master, &left_alone);
                self.check(verdict);
                self.check_retired_server();
            }
        }
        let masters = (0..self.plan.nodes).filter(|node| self.is_committed_master(*node)).count();
        let is_serving = masters == self.group_count();
        self.checker().counts.increase(Count::Serving, u64::from(is_serving));
    }
}
