//! I18: the newest copy of the group's data is never overwritten without `+data-loss-risk`.
//!
//! The *lineage* is the set of writes accepted by the group's master: those of the current master, and those
//! of earlier masters that their successor held. A decision chooses a server by promoting it, reconfirming it
//! or following it after a role swap. It *passes over* every other server that the leader could read
//! throughout the attempt and that holds strictly more of the lineage. A server that was passed over must not
//! lose those writes because a sentinel made it a replica, unless `+data-loss-risk` was emitted first.
//!
//! The master that is being replaced is exempt, because its unreplicated writes are reported by
//! `+divergent-writes`.

use super::data_node::{DataNode, Entry, Role};
use super::schedule::Plan;
use super::values::Values;
use std::collections::BTreeMap;

/// Time after the last fault at which connections and INFO replies are up to date: the longest retransmission
/// in the network model, plus a reconnect.
const READABLE_AFTER_US: u64 = 2_500_000;

pub struct NewestCopy {
    lineage: Values,
    /// The server whose writes extend the lineage.
    master: usize,
    /// It has not restarted since it was chosen.
    master_runs: bool,
    /// The server that the ledger names. Differs from `master` after Redis' own FAILOVER.
    committed: usize,
    /// Since when the present leader could read each server without interruption.
    readable_since: Vec<Option<u64>>,
    attempt_began_us: Option<u64>,
    /// Whether each server replicates its current master because of a sentinel's command.
    ordered: Vec<bool>,
    /// For each server that the last decision passed over: a write that the chosen one lacks, and the chosen one.
    passed_over: BTreeMap<usize, (Entry, usize)>,
    quorum: usize,
    /// Writes that a supervised bundled master confirmed with the sync quorum, since the last reported risk.
    confirmed: Values,
}

impl NewestCopy {
    pub fn new(plan: &Plan) -> Self {
        NewestCopy {
            lineage: Values::default(),
            master: 0,
            master_runs: true,
            committed: 0,
            readable_since: vec![None; plan.nodes],
            attempt_began_us: None,
            ordered: vec![false; plan.nodes],
            passed_over: BTreeMap::new(),
            quorum: plan.sync_quorum(),
            confirmed: Values::default(),
        }
    }

    pub fn master(&self) -> usize {
        self.master
    }

    /// Records a client write. A refused write is on no server, so it is harmless in the lineage.
    pub fn written(&mut self, node: usize, value: Entry) {
        if node == self.master && self.master_runs {
            self.lineage.insert(value);
        }
    }

    pub fn acknowledged(&mut self, node: usize, server: &DataNode, value: Entry, acks: usize) {
        if node == self.master && server.epoch > 0 && acks >= self.quorum {
            self.confirmed.insert(value);
        }
    }

    pub fn stopped(&mut self, node: usize) {
        self.master_runs &= node != self.master;
        if node < self.ordered.len() {
            (self.ordered[node], self.readable_since[node]) = (false, None);
        }
    }

    /// Redis' own FAILOVER made `to` master. Returns whether the lineage continues there.
    pub fn handed_over(&mut self, from: usize, to: usize) -> bool {
        self.ordered[from] = false;
        let continues = from == self.master && self.master_runs;
        if continues {
            self.master = to;
        }
        continues
    }

    /// A sentinel's command changed this server's role.
    pub fn ordered(&mut self, node: usize, role: &Role) {
        self.ordered[node] = matches!(role, Role::Replica { .. });
    }

    pub fn note_readable(&mut self, now_us: u64, node: usize, readable: bool) {
        let since = &mut self.readable_since[node];
        *since = readable.then(|| since.unwrap_or(now_us));
    }

    pub fn attempt_begins(&mut self, now_us: u64) {
        self.attempt_began_us = Some(now_us);
    }

    pub fn attempt_ends(&mut self) {
        self.attempt_began_us = None;
    }

    pub fn chosen(&mut self, now_us: u64, chosen: usize, servers: &[&DataNode]) {
        let began_us = self.attempt_began_us.unwrap_or(now_us);
        let has: Values = servers[chosen].writes().collect();
        self.passed_over.clear();
        for (node, server) in servers.iter().enumerate() {
            let readable =
                self.readable_since[node].is_some_and(|since| since + READABLE_AFTER_US <= began_us);
            let replaced_master = node == self.committed && node == self.master;
            if !readable || replaced_master || !server.synced {
                continue;
            }
            // Every copy holds a prefix of the lineage, so one write more means strictly more.
            if let Some(write) = self.lineage.first_lost(&server.writes().collect(), &has) {
                self.passed_over.insert(node, (write, chosen));
            }
        }
    }

    pub fn risk_reported(&mut self) {
        self.passed_over.clear();
        self.confirmed = Values::default();
    }

    /// The ledger names this server as master from now on.
    pub fn published(&mut self, node: usize, servers: &[&DataNode]) {
        self.committed = node;
        // A second FAILOVER can overtake the decision that follows the first.
        let replica_of_master = Role::Replica { master: servers[self.master].address.clone() };
        if node != self.master && self.master_runs && servers[node].role == replica_of_master {
            return;
        }
        (self.master, self.master_runs) = (node, servers[node].alive);
        self.lineage.keep(&servers[node].writes().collect());
    }

    /// P2 (confirmed writes survive) in a mixed group: returns a confirmed write of the lineage that is in
    /// `held` and not in `chosen`.
    pub fn confirmed_and_missing(&self, held: &Values, chosen: &DataNode) -> Option<Entry> {
        let mut confirmed = self.confirmed.clone();
        confirmed.keep(&self.lineage);
        confirmed.first_lost(held, &chosen.writes().collect())
    }

    /// A full sync replaced this server's data. Returns the lost write and the server that was preferred, if that breaks
    /// the invariant.
    pub fn overwritten(&self, node: usize, before: &[Entry], after: &[Entry]) -> Option<(Entry, usize)> {
        let passed_over = self.passed_over.get(&node).copied().filter(|_| self.ordered[node]);
        passed_over.filter(|(write, _)| before.contains(write) && !after.contains(write))
    }
}
