//! Simulations with back-to-back failovers. The master fails again as soon as the group recovers, often with
//! a second fault during the failover. The usual faults continue at a lower rate. This gives many more
//! failovers per simulated second.

use super::data_node::Role;
use super::network::Host;
use super::schedule::{Fault, Kind, Plan, When, Who, draw_timed};
use super::world::{Event, GROUP, MS, World};
use std::collections::VecDeque;
use vedette::base::stdx::Rng;

/// After this long, the next fault is injected even if the group has not recovered.
const PATIENCE_US: u64 = 4_000 * MS;

impl Plan {
    pub fn dense(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed ^ 0x2545_f491_4f6c_dd1d);
        Plan {
            seed,
            sentinels: if rng.u32(0..10) == 0 { 5 } else { 3 },
            nodes: [2, 3, 3, 3, 3, 4, 5][rng.usize(0..7)],
            bundled: rng.u32(0..10) != 0,
            safe: rng.u32(0..8) != 0,
            down_after_ms: [200, 300, 500][rng.usize(0..3)],
            lease_ms: [200, 200, 300, 500, 1000][rng.usize(0..5)],
            spares: if rng.u32(0..8) == 0 { 3 } else { 0 },
            chaos_ms: rng.u64(40_000..120_000),
            core: rng.bool(),
            dense: true,
            ..Plan::calm(seed)
        }
    }

    /// The mix for long runs: 1 ordinary world after every 7 dense ones.
    pub fn mixed(seed: u64) -> Self {
        if seed.is_multiple_of(8) { Plan::from_seed(seed) } else { Plan::dense(seed) }
    }
}

pub fn draw(plan: &Plan) -> Vec<Fault> {
    let mut rng = Rng::with_seed(plan.seed ^ 0x9fb2_1c65_1e98_df25);
    let (least, most) = [(1_500, 6_000), (4_000, 15_000), (10_000, 40_000)][rng.usize(0..3)];
    let mut faults = draw_timed(plan, &mut rng, least, most);
    let (persistent, often) = (rng.bool(), rng.u32(0..6));
    // Draw more faults than the run has time for.
    for _ in 0..plan.chaos_ms / 400 {
        let long = |rng: &mut Rng| rng.u64(50..700) + plan.down_after_ms;
        let lose = i64::from(rng.u32(0..3) == 0);
        let (kind, for_ms, size) = match rng.u32(0..20) {
            0..=8 if persistent => (Kind::Kill, long(&mut rng), [0, 0, 0, 3][rng.usize(0..4)]),
            0..=8 => (Kind::Kill, long(&mut rng), [1, 1, 1, 2][rng.usize(0..4)]),
            9..=11 => (Kind::Bounce, rng.u64(1..400), [0, 1, 1, 2, 3, 4][rng.usize(0..6)]),
            12..=14 => (Kind::Pause, long(&mut rng), 0),
            15..=18 => (Kind::Isolate, long(&mut rng), lose),
            _ => (Kind::Switchover, 0, [0, 0, 1, 2][rng.usize(0..4)]),
        };
        let who = if kind == Kind::Switchover { Who::Nobody } else { Who::Master };
        let at_ms = rng.u64(0..150);
        faults.push(Fault { when: When::Whole, at_ms, for_ms, kind, who, with: Who::Nobody, size });
        if rng.u32(0..6) < often {
            let who = match rng.u32(0..5) {
                0 | 1 => Who::Leader,
                2 => Who::Sentinel(rng.usize(0..plan.sentinels)),
                _ => Who::Node(rng.usize(0..plan.nodes)),
            };
            let for_ms = rng.u64(20..1_500);
            let (kind, size) = match rng.u32(0..8) {
                0 => (Kind::Kill, i64::from(!persistent)),
                1 | 2 => (Kind::Bounce, i64::from(!persistent)),
                3 | 4 => (Kind::Pause, 0),
                5 => (Kind::DiskSlow, [20, 100, 500][rng.usize(0..3)]),
                _ => (Kind::Isolate, lose),
            };
            let at_ms = rng.u64(0..plan.down_after_ms * 2 + 400);
            faults.push(Fault { when: When::Then, at_ms, for_ms, kind, who, with: Who::Nobody, size });
        }
    }
    faults
}

/// Faults triggered by a condition instead of a fixed time.
#[derive(Default)]
pub struct ChainedFaults {
    pub over: bool,
    waiting: VecDeque<usize>,
    since_us: u64,
    injected: u64,
}

impl ChainedFaults {
    pub fn over() -> Self {
        ChainedFaults { over: true, ..ChainedFaults::default() }
    }
}

impl World {
    /// Queues the faults that have no fixed time.
    pub fn begin_chained_faults(&mut self) {
        let waits = |index: &usize| matches!(self.faults[*index].when, When::Whole | When::Then);
        self.chained_faults.waiting = (0..self.faults.len()).filter(waits).collect();
        self.chained_faults.since_us = self.now_us;
    }

    pub(super) fn advance_chained_faults(&mut self) {
        let Some(&index) = self.chained_faults.waiting.front() else { return };
        // Delays count from when the previous fault was injected.
        if self.now_us < self.chained_faults.since_us {
            return;
        }
        let long = self.now_us - self.chained_faults.since_us > PATIENCE_US;
        if !long && !self.has_recovered(self.chained_faults.injected.is_multiple_of(4)) {
            return;
        }
        let mut at_us = self.now_us + self.faults[index].at_ms * MS;
        self.schedule(at_us, Event::InjectFault { index });
        self.chained_faults.waiting.pop_front();
        self.chained_faults.injected += 1;
        self.chained_faults.since_us = at_us + MS;
        while let Some(&next) =
            self.chained_faults.waiting.front().filter(|next| self.faults[**next].when == When::Then)
        {
            at_us += self.faults[next].at_ms * MS;
            self.schedule(at_us, Event::InjectFault { index: next });
            self.chained_faults.waiting.pop_front();
        }
    }

    /// Whether the last failover is complete: the leader is idle, the master has a lease and reaches a
    /// majority, and enough replicas (or all) follow it.
    fn has_recovered(&self, all: bool) -> bool {
        if self.has_workload() {
            return self.are_groups_protected(all);
        }
        let Some(leader) = self.resolve_target(Who::Leader) else { return false };
        let group = self.sentinels[leader].core.as_ref().and_then(|core| core.ledger().group(GROUP));
        let Some(group) = group.filter(|group| group.failover.is_none() && !group.confirm) else {
            return false;
        };
        let Some(master) = self.node_at(&group.master) else { return false };
        let (host, server) = (self.node_host(master), &self.nodes[master]);
        let serves = server.node.alive && !server.paused && server.node.role == Role::Master;
        if !serves || !server.node.has_lease(self.node_clock(master)) {
            return false;
        }
        let reaches = |at: &Host| self.network.reachable(*at, host) && self.answer(*at).is_some();
        if (0..self.plan.sentinels).filter(reaches).count() <= self.plan.sentinels / 2 {
            return false;
        }
        let following = (0..self.nodes.len()).filter(|&at| {
            let other = &self.nodes[at];
            let reached = self.network.reachable(host, self.node_host(at));
            at != master && reached && other.node.alive && !other.paused && other.node.follows(&group.master)
        });
        let enough = if all { self.nodes.len() - 1 } else { self.plan.sync_quorum() };
        following.count() >= enough
    }
}
