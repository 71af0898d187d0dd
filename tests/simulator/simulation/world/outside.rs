//! The external view of the simulation: sentinel replies, the client's writes and reads, and the ground truth
//! that the checkers use.

use super::{CLIENT, Event, GROUP, MS, World};
use crate::simulation::data_node::Role;
use vedette::base::model::Address;

/// Interval between full state comparisons. It can be long because divergence persists and states can be
/// large.
const COMPARE_US: u64 = 1000 * MS;
const COMPARE_DENSE_US: u64 = 5000 * MS;

impl World {
    /// What `SENTINEL get-master-addr-by-name` would answer at this sentinel right now.
    pub fn answer(&self, index: usize) -> Option<(Address, u64)> {
        let host = &self.sentinels[index];
        if self.is_stalled(index) {
            return None;
        }
        crate::simulation::adapter::answer(host.core.as_ref()?, self.sentinel_now(index), GROUP)
    }

    /// The committed master at this sentinel, even if stale.
    pub fn committed_master(&self, index: usize) -> Option<(Address, u64)> {
        crate::simulation::adapter::committed_master(self.sentinels[index].core.as_ref()?, GROUP)
    }

    pub(super) fn probe(&mut self) {
        for node in 0..if self.plan.safe { 0 } else { self.plan.nodes } {
            let is_reached =
                |index| self.network.is_fault_free(self.sentinel_host(index), self.node_host(node));
            if !self.nodes[node].node.alive
                || self.nodes[node].paused
                || !(0..self.sentinels.len()).all(is_reached)
            {
                self.checkers.absent(self.now_us, node);
            }
        }
        for index in 0..self.sentinels.len() {
            if let Some((address, epoch)) = self.committed_master(index) {
                self.checkers.committed(self.now_us, index, &address, epoch);
            }
            if let Some((address, epoch)) = self.answer(index) {
                self.checkers.answered(self.now_us, index, &address, epoch);
            }
            if let Some(core) = &self.sentinels[index].core {
                self.checkers.role_changed(index, core.role(), core.term());
            }
        }
        if self.cluster.is_some() {
            self.probe_cluster();
        } else {
            self.record_health();
            self.note_readable();
            self.check_ledgers_for_foreign_servers();
        }
        let every_us = if self.plan.dense { COMPARE_DENSE_US } else { COMPARE_US };
        if self.now_us / every_us != (self.now_us - super::PROBE_US) / every_us {
            self.compare();
        }
    }

    /// Compares the sentinels' states at equal log indexes, and the data of servers with equal replication
    /// IDs.
    pub fn compare(&mut self) {
        for index in 0..self.sentinels.len() {
            if let Some(core) = &self.sentinels[index].core
                && self.compared_ledger.as_ref() != Some(core.ledger())
            {
                self.compared_ledger = Some(core.ledger().clone());
                let (applied, state) = (core.ledger().applied, core.ledger().encode());
                self.checkers.applied(index, applied, &state);
            }
        }
        for a in 0..self.plan.nodes {
            for b in a + 1..self.group_servers(a).end {
                let (one, other) = (&self.nodes[a].node, &self.nodes[b].node);
                if one.bundled && one.replid == other.replid {
                    let (one, other) = (one.data.clone(), other.data.clone());
                    self.checkers.same_replid(a, b, &one, &other);
                }
            }
        }
    }

    /// Records since when each server has been fault-free and reachable by a majority.
    fn record_health(&mut self) {
        let able = |at: usize| self.sentinels[at].core.is_some() && !self.is_stalled(at);
        let well: Vec<(bool, bool)> = (0..self.plan.nodes)
            .map(|node| {
                let host = &self.nodes[node];
                let sound = host.node.alive && !host.paused && host.stutter_us == 0 && !host.node.disk_full;
                let seen = (0..self.plan.sentinels)
                    .filter(|at| able(*at) && self.network.is_fault_free(*at, self.node_host(node)))
                    .count();
                (sound, sound && seen > self.plan.sentinels / 2)
            })
            .collect();
        for at in 0..self.plan.nodes {
            for other in 0..self.plan.nodes {
                let sound = self.network.is_fault_free(self.node_host(at), self.node_host(other));
                let since = &mut self.nodes[at].paths_fault_free_since[other];
                *since = sound.then(|| since.unwrap_or(self.now_us));
            }
        }
        for (host, (sound, well)) in self.nodes.iter_mut().zip(well) {
            host.fault_free_since = if sound { host.fault_free_since.or(Some(self.now_us)) } else { None };
            host.healthy_since = if well { host.healthy_since.or(Some(self.now_us)) } else { None };
        }
    }

    /// Checks that a starting failover has a real cause. Applies only to fleets with fixed membership.
    pub(super) fn check_cause(&mut self, cause: &str, master: &Address) {
        let Some(node) = self.node_at(master).filter(|_| self.plan.spares == 0) else { return };
        let long_us = (self.plan.down_after_ms + 3_000) * MS;
        let well_for = |node: usize| self.nodes[node].healthy_since.map_or(0, |since| self.now_us - since);
        if !matches!(cause, "silent" | "crashed") {
            return;
        }
        if well_for(node) > long_us && self.nodes[node].node.role == Role::Master {
            let text = violation!(
                I10,
                "a failover for a {cause} master, though {master} had been well for {} ms",
                well_for(node) / MS
            );
            self.checkers.fail(text);
        }
        // P5 (witness veto): a reachable replica that still receives the master's stream.
        let witness = (0..self.plan.nodes).find(|&other| {
            let replica = &self.nodes[other].node;
            let since = self.nodes[node].paths_fault_free_since[other];
            let sound = since.is_some_and(|since| self.now_us - since > long_us);
            other != node && sound && well_for(other) > long_us && replica.follows(master) && {
                let link_us = replica.connected_for(self.node_clock(other));
                link_us > long_us
            }
        });
        let sound_for = self.nodes[node].fault_free_since.map_or(0, |since| self.now_us - since);
        if let Some(witness) = witness.filter(|_| sound_for > long_us) {
            let text = violation!(
                P5,
                "a failover for a {cause} master, though {} streamed from {master} all the time",
                self.nodes[witness].node.address
            );
            self.checkers.fail(text);
        }
    }

    // ---- the client ----

    pub(super) fn client_turn(&mut self) {
        let pause_us = self.client.pause_us();
        self.schedule(self.now_us + pause_us, Event::ClientTurn);
        if !self.client.ready(self.now_us) {
            return;
        }
        if self.client.target.is_none() {
            let index = self.client.rng.usize(0..self.sentinels.len());
            if self.network.reachable(self.client_host(), index)
                && let Some((address, epoch)) = self.answer(index)
            {
                self.checkers.client_got_address(&address, epoch);
                self.client.target = Some(address);
            }
        }
        let Some(node) = self.client.target.clone().and_then(|address| self.node_at(&address)) else {
            self.client.target = None;
            return;
        };
        let (from, to) = (self.client_host(), self.node_host(node));
        if !self.nodes[node].node.alive {
            self.client.target = None;
            return;
        }
        if self.client.rng.u32(0..5) == 0 {
            let read = self.checkers.read_begins();
            self.send(CLIENT, from, to, Event::ClientRead { node, read });
        }
        let (value, wait) = self.client.next_write(self.now_us);
        self.send(CLIENT, from, to, Event::ClientWrite { node, value, wait });
    }

    /// Checks a read at the server. An authoritative server must have every write confirmed before the read
    /// began.
    pub(super) fn on_read(&mut self, node: usize, read: u64) {
        let now = self.node_clock(node);
        let server = &self.nodes[node].node;
        let is_authoritative =
            server.alive && server.epoch > 0 && server.role == Role::Master && server.has_lease(now);
        if is_authoritative {
            let data = server.data.clone();
            if self.checkers.read_shows(read, &data) {
                return;
            }
            let held = self.held_anywhere();
            self.checkers.read_ends(node, read, &data, &held);
        }
    }

    pub(super) fn on_client_answer(&mut self, value: u64, result: Result<usize, &'static str>) {
        if let Ok(acks) = result {
            self.checkers.client_got_ack(value, acks);
        }
        self.client.answered(value, result.is_ok());
    }
}
