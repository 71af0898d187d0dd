//! Derives the plan and the schedule of a proxy world from a seed. The faults stay within guarantee P12, so that no
//! client of a synchronous group has a reason to fail.

use super::ProxyPlan;
use crate::simulation::cluster::draw::{fault, move_slots};
use crate::simulation::cluster::{ClusterPlan, STEPS};
use crate::simulation::durability::DurabilityPlan;
use crate::simulation::schedule::{Fault, Kind, Plan, When, Who};
use vedette::base::model::Durability;
use vedette::base::stdx::Rng;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Variant {
    Usual,
    PlannedOnly,
    ShortWait,
    PlainLinks,
}

/// Seeds cycle through these, each as a group and as a cluster.
const MODES: [(Durability, Variant); 6] = [
    (Durability::Sync, Variant::Usual),
    (Durability::SyncDisk, Variant::Usual),
    (Durability::Async, Variant::Usual),
    (Durability::Async, Variant::PlannedOnly),
    (Durability::Sync, Variant::ShortWait),
    (Durability::Sync, Variant::PlainLinks),
];

fn mode_of(seed: u64) -> (Durability, Variant) {
    MODES[(seed / 2) as usize % MODES.len()]
}

impl Plan {
    /// Groups of 3 servers. With 0 shards, there is one group and no cluster.
    pub fn with_proxy(seed: u64, mode: Durability, shards: usize, proxy: ProxyPlan) -> Self {
        let append_only = mode == Durability::SyncDisk || seed % 5 < 2;
        let group =
            Plan::durable_group(seed, 2, DurabilityPlan { mode, append_only, ..DurabilityPlan::default() });
        let cluster = group.cluster.clone().map(|cluster| ClusterPlan { shards, ..cluster });
        Plan { nodes: 3 * shards.max(1), cluster, down_after_ms: 500, proxy: Some(proxy), ..group }
    }

    pub fn proxy(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed ^ 0x510e_527f_ade6_82d1);
        let shards = if seed.is_multiple_of(2) { 0 } else { [2, 2, 3][rng.usize(..3)] };
        let (mode, variant) = mode_of(seed);
        let proxy = ProxyPlan {
            cut_period_ms: [0, 15, 50, 200][rng.usize(..4)],
            has_small_buffers: rng.u8(..4) == 0,
            has_bulk_client: rng.u8(..4) == 0,
            has_short_wait: variant == Variant::ShortWait,
            has_plain_links: variant == Variant::PlainLinks,
            has_notifications: matches!(seed % 5, 1 | 3),
            bug: None,
        };
        Plan { chaos_ms: rng.u64(5_000..9_000), ..Plan::with_proxy(seed, mode, shards, proxy) }
    }
}

pub fn is_planned(fault: &Fault) -> bool {
    matches!(fault.kind, Kind::Switchover | Kind::Terminate | Kind::MoveSlots | Kind::Rebalance)
}

pub fn draw(plan: &Plan, cluster: &ClusterPlan, durability: &DurabilityPlan) -> Vec<Fault> {
    let mut rng = Rng::with_seed(plan.seed ^ 0x9b05_688c_2b3e_6c1f);
    let mut faults = if cluster.shards > 0 { draw_moves(plan, cluster, &mut rng) } else { Vec::new() };
    let has_power_cuts = durability.mode == Durability::SyncDisk && rng.bool();
    for _ in 0..plan.chaos_ms / 250 {
        faults.extend(draw_change_of_master(plan, durability.append_only, has_power_cuts, &mut rng));
    }
    let (_, variant) = mode_of(plan.seed);
    faults.retain(|fault| variant != Variant::PlannedOnly || is_planned(fault));
    faults
}

fn draw_moves(plan: &Plan, cluster: &ClusterPlan, rng: &mut Rng) -> Vec<Fault> {
    let mut faults = Vec::new();
    for at_ms in (0..plan.chaos_ms).step_by(400) {
        let node = rng.usize(..plan.nodes);
        faults.push(match rng.u8(..10) {
            0 => fault(at_ms, 0, Kind::Rebalance, Who::Node(node), [0, 100, 300][rng.usize(..3)]),
            _ => move_slots(at_ms, rng.usize(..cluster.keys), rng.usize(1..6), node),
        });
        if rng.u8(..8) == 0 {
            let when = When::Step(STEPS[rng.usize(..STEPS.len())].0);
            let kind = [Kind::Kill, Kind::Isolate, Kind::CutReplication][rng.usize(..3)];
            let who = [Who::Source, Who::Source, Who::Target][rng.usize(..3)];
            faults.push(Fault { when, ..fault(at_ms, rng.u64(100..1_500), kind, who, 0) });
        }
    }
    faults
}

/// The first fault waits until all groups have recovered.
fn draw_change_of_master(plan: &Plan, has_aof: bool, has_power_cuts: bool, rng: &mut Rng) -> Vec<Fault> {
    let (delay_ms, long_ms) = (rng.u64(30..600), plan.down_after_ms + rng.u64(50..900));
    let first =
        |for_ms, kind, who, size| Fault { when: When::Whole, ..fault(delay_ms, for_ms, kind, who, size) };
    let then =
        |at_ms, for_ms, kind, who, size| Fault { when: When::Then, ..fault(at_ms, for_ms, kind, who, size) };
    let (drops, data_loss) = (rng.i64(0..2), [0, 0, 1, 2][rng.usize(..4)]);
    let node = Who::Node(rng.usize(..plan.nodes));
    match rng.u8(..if has_power_cuts { 22 } else { 18 }) {
        0 | 1 if has_aof => vec![first(0, Kind::Terminate, Who::Master, 0)],
        0..=4 => vec![first(0, Kind::Switchover, Who::Nobody, rng.i64(0..2))],
        5 | 6 => vec![first(long_ms, Kind::Kill, Who::Master, data_loss)],
        7 => vec![first(rng.u64(1..300), Kind::Bounce, Who::Master, data_loss)],
        8 => vec![first(long_ms, Kind::Pause, Who::Master, 0)],
        9 => vec![first(long_ms, Kind::Isolate, Who::Master, drops)],
        10 | 11 => vec![first(long_ms + 500, Kind::IsolateWithClients, Who::Master, drops)],
        12 | 13 => vec![
            first(long_ms, Kind::CutReplication, if rng.bool() { Who::Master } else { node }, drops),
            then(rng.u64(5..long_ms), long_ms, Kind::Kill, Who::Master, 0),
        ],
        // A server that got its records by a full sync becomes the master.
        14 | 15 => vec![first(20, Kind::Bounce, node, 1), first(0, Kind::Switchover, node, 0)],
        // The successor fails while sessions resume.
        16 => vec![
            first(rng.u64(200..long_ms), Kind::Kill, Who::Master, 0),
            then(rng.u64(100..800), long_ms, Kind::Kill, Who::Master, 0),
        ],
        17 => vec![
            first(long_ms, Kind::Delay, Who::Nobody, rng.i64(5..60)),
            then(rng.u64(..300), long_ms, Kind::Kill, Who::Master, 0),
        ],
        _ => vec![first(rng.u64(50..600), Kind::PowerCut, Who::Nobody, 0)],
    }
}
