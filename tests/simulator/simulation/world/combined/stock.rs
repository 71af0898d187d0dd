//! Modelled stock servers in a combined world: their snapshots, and the losses that no sentinel can prevent.

use super::environment::Damage;
use crate::simulation::adapter;
use crate::simulation::combined::Exemption;
use crate::simulation::data_node::{Entry, Output, Role};
use crate::simulation::process::Persistence;
use crate::simulation::values::Values;
use crate::simulation::world::{CLIENT, Event, MS, PROBE_US, World, node_address};
use std::rc::Rc;
use vedette::base::model::Address;
use vedette::base::resp::Reply;

/// A replica acknowledges every second, so a higher lag shows a broken link.
const WORKING_LAG_MAX_S: u64 = 2;

/// What a leader can know about the replicas of one master.
#[derive(Default)]
pub(super) struct Report {
    /// The replicas that the last INFO showed with a working link.
    replicas: Vec<usize>,
    /// The writes that other replicas have confirmed since.
    unreported_writes: Vec<u64>,
}

/// An RDB file, which has only one replication ID, or the fsynced part of an append-only file.
#[derive(Clone)]
pub(super) struct Snapshot {
    data: Rc<Vec<Entry>>,
    replid: u64,
}

impl World {
    pub(super) fn save_stock_snapshot(&mut self, node: usize) {
        let server = &self.nodes[node].node;
        if !server.bundled && server.alive && self.combined().plan.persistence != Persistence::None {
            let snapshot = Snapshot { data: server.data.clone(), replid: server.replid };
            self.combined_mut().stock_snapshots.insert(node, snapshot);
        }
    }

    /// Runs at every probe. As in Redis, a save rule applies only if the data has changed.
    pub(super) fn apply_stock_save_rules(&mut self) {
        let period_s = match self.combined().plan.persistence {
            Persistence::Snapshots { period_s } => period_s,
            // `appendfsync everysec`
            Persistence::AppendOnly => 1,
            Persistence::None => return,
        };
        for node in 0..self.plan.nodes {
            let (host, saved) = (&self.nodes[node], self.combined().stock_snapshots.get(&node));
            let is_due = self.node_clock(node) % (period_s * 1_000 * MS) < PROBE_US && !host.paused;
            if is_due && saved.is_none_or(|saved| saved.data != host.node.data) {
                self.save_stock_snapshot(node);
            }
        }
    }

    pub(super) fn crash_stock_server(&mut self, node: usize, damage: Damage) {
        if self.nodes[node].node.is_append_only && damage == Damage::None {
            self.save_stock_snapshot(node);
        }
        self.kill_node(node, false);
        let combined = self.combined_mut();
        combined.stock.remove(&node);
        // After its restart it may connect to a replaced master, which the leader cannot read.
        combined.stock.values_mut().for_each(|report| report.replicas.retain(|replica| *replica != node));
        if matches!(damage, Damage::DataFilesLost | Damage::DirectoryLost) {
            combined.stock_snapshots.remove(&node);
        }
        // Only in these worlds, so that saved schedules replay unchanged.
        let is_cut = damage == Damage::FileCutShort && combined.plan.omits_wait;
        if let Some(Snapshot { data, .. }) = combined.stock_snapshots.get_mut(&node).filter(|_| is_cut) {
            *data = Rc::new(data[..data.len() / 4].to_vec());
        }
        let snapshot = combined.stock_snapshots.get(&node).cloned();
        let server = &mut self.nodes[node].node;
        server.kill(false);
        if let Some(Snapshot { data, replid }) = snapshot {
            server.data = data;
            if !server.is_append_only {
                (server.replid, server.synced) = (replid, true);
            }
        }
        if damage == Damage::DirectoryLost {
            server.configure_master(0, (node > 0).then(|| node_address(0)), &mut Vec::new());
        }
    }

    pub(super) fn observe_stock_reply(&mut self, sentinel: usize, from: &Address, reply: &Reply) {
        let is_relevant = !self.plan.bundled && adapter::is_leader(&self.sentinels[sentinel]);
        let Some(node) = self.node_at(from).filter(|_| is_relevant) else { return };
        let Some(info) = reply.as_str().filter(|text| text.contains("connected_slaves")) else { return };
        let working_replica = |line: &str| {
            let field = |name: &str| line.split([':', ',']).find_map(|field| field.strip_prefix(name));
            field("lag=")?.parse().ok().filter(|lag: &u64| *lag <= WORKING_LAG_MAX_S)?;
            self.node_at(&Address::new(field("ip=")?, field("port=")?.parse().ok()?))
        };
        let is_master = self.is_committed_master(node);
        let replicas = info
            .lines()
            .filter(|line| is_master && line.starts_with("slave"))
            .filter_map(working_replica)
            .collect();
        self.combined_mut().unreported_syncs.retain(|replica| !is_master && *replica != node);
        let replid = self.nodes[node].node.replid;
        let is_own_id = is_master && !self.has_id_of_retired_master(node);
        self.combined_mut().master_replids.extend(is_own_id.then_some(replid));
        let report = self.combined_mut().stock.entry(node).or_default();
        report.replicas = replicas;
        for id in std::mem::take(&mut report.unreported_writes) {
            self.update_stock_exemption(node, id);
        }
    }

    fn update_stock_exemption(&mut self, master: usize, id: u64) {
        let has_write = |node: &usize| self.nodes[*node].node.data.iter().rev().any(|held| *held == id);
        let reported = self.combined().stock.get(&master).into_iter().flat_map(|report| &report.replicas);
        if has_write(&master) && reported.copied().filter(has_write).count() >= self.confirming_replicas() {
            return self.checker().end_exemption(id, Exemption::StockUnreportedReplica);
        }
        self.checker().exempt(id, Exemption::StockUnreportedReplica);
        self.combined_mut().stock.entry(master).or_default().unreported_writes.push(id);
    }

    /// Handles the outputs that concern the checker, and returns the others.
    pub(in crate::simulation::world) fn stock_output(
        &mut self,
        node: usize,
        output: Output,
    ) -> Option<Output> {
        if matches!(output, Output::Resynced { .. }) {
            self.combined_mut().unreported_syncs.insert(node);
            // A replica stores the file that it receives.
            self.save_stock_snapshot(node);
            self.combined_mut().reach.record_replication(node);
        }
        match output {
            Output::Written { value, result } => {
                if result.is_ok_and(|acks| acks >= self.confirming_replicas()) {
                    self.update_stock_exemption(node, value);
                }
                self.send(
                    CLIENT,
                    self.node_host(node),
                    self.client_host(),
                    Event::ClientAnswer { value, result },
                );
                None
            }
            Output::Resynced { ref before, .. } if !self.follows_chosen_master(node) => {
                let after = self.copies(0);
                let mut with_old_data = after.clone();
                with_old_data.anywhere.extend(before.iter().copied());
                self.checker().record_loss(0, &with_old_data, &after, Exemption::StockResync);
                Some(output)
            }
            _ => Some(output),
        }
    }

    /// Called when a failover begins. A stock replica resumes replication without the sentinels, so no reachable server
    /// can tell an absent one that has just synced from one that stayed down.
    pub(super) fn exempt_unreported_stock_copies(&mut self) {
        let [mut on_unreported, mut on_others] = <[Values; 2]>::default();
        for node in (0..self.plan.nodes).filter(|_| !self.plan.bundled) {
            let is_unreported = self.combined().unreported_syncs.contains(&node) && self.is_absent(node);
            if is_unreported { &mut on_unreported } else { &mut on_others }.add(&self.writes_in_memory(node));
        }
        on_unreported
            .without(&on_others)
            .for_each(|id| self.checker().exempt(id, Exemption::StockUnreportedReplica));
    }

    /// Whether the sentinels must know this replica, and have committed the server that it follows.
    fn follows_chosen_master(&self, node: usize) -> bool {
        let Role::Replica { master } = &self.nodes[node].node.role else { return false };
        self.must_be_known(node)
            && self.node_at(master).is_some_and(|master| self.is_committed_master(master))
    }
}
