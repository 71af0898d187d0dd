//! Derives the plan and the schedule of a cluster world from a seed.

use super::{ClusterPlan, STEPS};
use crate::simulation::schedule::{Fault, Kind, Plan, When, Who, draw_timed};
use vedette::base::stdx::Rng;

/// The size of `move-slots` is the first key times this, plus the number of keys.
pub const FIRST_KEY_FACTOR: usize = 100;

const ROLES: [Who; 6] =
    [Who::Source, Who::Source, Who::Target, Who::Target, Who::SourceReplica, Who::TargetReplica];

impl Plan {
    pub fn cluster(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed ^ 0x6a09_e667_f3bc_c908);
        let shards = [1, 2, 2, 3, 3][rng.usize(0..5)];
        let groups = shards + usize::from(shards == 1 || rng.bool());
        let group_size = [2, 3, 3, 3, 4][rng.usize(0..5)];
        let cluster =
            ClusterPlan { group_size, shards, auto_rebalance: rng.bool(), ..ClusterPlan::default() };
        Plan {
            sentinels: if rng.u32(0..8) == 0 { 5 } else { 3 },
            spares: if rng.u32(0..3) == 0 { 3 } else { 0 },
            safe: rng.u32(0..8) != 0,
            down_after_ms: [500, 1000, 1000][rng.usize(0..3)],
            lease_ms: [500, 500, 2000][rng.usize(0..3)],
            chaos_ms: rng.u64(8_000..20_000),
            ..Plan::with_cluster(seed, groups, cluster)
        }
    }

    /// The same world with the production server core.
    pub fn real_cluster(seed: u64) -> Self {
        let plan = Plan::cluster(seed);
        let cluster = plan.cluster.clone().map(|cluster| ClusterPlan { real_servers: true, ..cluster });
        Plan { cluster, ..plan }
    }
}

pub fn fault(at_ms: u64, for_ms: u64, kind: Kind, who: Who, size: i64) -> Fault {
    Fault { when: When::At, at_ms, for_ms, kind, who, with: Who::Nobody, size }
}

/// Moves `count` keys, beginning with `first`, to the group of server `node`.
pub fn move_slots(at_ms: u64, first: usize, count: usize, node: usize) -> Fault {
    fault(at_ms, 0, Kind::MoveSlots, Who::Node(node), (first * FIRST_KEY_FACTOR + count) as i64)
}

pub fn draw(plan: &Plan, cluster: &ClusterPlan) -> Vec<Fault> {
    let mut rng = Rng::with_seed(plan.seed ^ 0xbb67_ae85_84ca_a73b);
    let (least, most) = [(300, 1_500), (800, 3_000), (2_000, 6_000)][rng.usize(0..3)];
    let mut faults = draw_timed(plan, &mut rng, least, most);
    // A disk that fakes syncs suspends the safety checks, so few worlds keep that fault.
    let keeps_fake_syncs = rng.u32(0..4) == 0;
    faults.retain(|fault| keeps_fake_syncs || fault.kind != Kind::DiskLies);
    add_deployment_faults(plan, &mut rng, &mut faults);
    for fault in &mut faults {
        if fault.kind == Kind::Split {
            // One bit per host, and a cluster has more hosts than other worlds.
            fault.size = rng.i64(0..1 << 32);
        }
        // A move takes a fraction of a second, so faults at random times would rarely interrupt one.
        if rng.u32(0..3) > 0 {
            aim_at_move(&mut rng, fault);
        }
    }
    add_operations(plan, cluster, &mut rng, &mut faults);
    faults.sort_by_key(|fault| fault.at_ms);
    faults
}

fn aim_at_move(rng: &mut Rng, fault: &mut Fault) {
    fault.when = When::Step(STEPS[rng.usize(0..STEPS.len())].0);
    for who in [&mut fault.who, &mut fault.with] {
        if matches!(who, Who::Master | Who::Node(_)) {
            *who = ROLES[rng.usize(0..ROLES.len())];
        }
    }
}

/// Adds the kinds that `draw_timed` leaves to the operations worlds and the membership simulation.
fn add_deployment_faults(plan: &Plan, rng: &mut Rng, faults: &mut Vec<Fault>) {
    let kinds: &[Kind] = match rng.u32(0..6) {
        0 => &[Kind::Move, Kind::Move, Kind::Rollout, Kind::MoveAll],
        1 if plan.spares > 0 => &[Kind::Wipe, Kind::Wipe, Kind::Join, Kind::Relocate],
        1 => &[Kind::Wipe, Kind::Wipe, Kind::Relocate],
        2 => &[Kind::ApplyError, Kind::RefuseMaps],
        _ => &[Kind::RefuseMaps, Kind::CancelMoves],
    };
    if kinds.contains(&Kind::Wipe) {
        // As in the membership simulation: with these, a lost directory can cost the majority.
        faults
            .retain(|fault| !matches!(fault.kind, Kind::DiskLies | Kind::Add | Kind::Replace | Kind::Remove));
    }
    if kinds.contains(&Kind::Move) {
        // As in operations worlds: a server that SENTINEL RESET removed need not be found again.
        faults.retain(|fault| !matches!(fault.kind, Kind::DiskLies | Kind::Reset));
    }
    for _ in 0..rng.u32(1..4) {
        let (at_ms, kind) = (rng.u64(0..plan.chaos_ms), kinds[rng.usize(0..kinds.len())]);
        let (node, down_ms) = (Who::Node(rng.usize(0..plan.nodes)), rng.u64(50..1_500));
        faults.push(match kind {
            Kind::Move | Kind::Rollout => fault(at_ms, down_ms, kind, node, rng.i64(0..8)),
            // The servers keep their directories, or no data would be left to protect.
            Kind::MoveAll => fault(at_ms, down_ms, kind, node, rng.i64(0..8) & !1),
            Kind::Wipe => fault(at_ms, down_ms, kind, Who::Leader, rng.i64(0..2)),
            Kind::Join | Kind::Relocate | Kind::CancelMoves => {
                fault(at_ms, down_ms, kind, Who::Nobody, rng.i64(0..2))
            }
            _ => fault(at_ms, rng.u64(200..6_000), kind, node, rng.i64(0..2)),
        });
    }
}

fn add_operations(plan: &Plan, cluster: &ClusterPlan, rng: &mut Rng, faults: &mut Vec<Fault>) {
    let groups = plan.nodes / cluster.group_size;
    let mut at_ms = rng.u64(0..500);
    while at_ms < plan.chaos_ms {
        let node = rng.usize(0..plan.nodes);
        let is_spare = cluster.group_of(node) >= cluster.shards;
        faults.push(match rng.u32(0..10) {
            // Repeated, because the sentinels refuse it during some faults.
            0..=3 if is_spare => fault(at_ms, 0, Kind::AddShard, Who::Node(node), 0),
            4 if groups > 1 => fault(at_ms, 0, Kind::DrainShard, Who::Node(node), 0),
            5 | 6 => fault(at_ms, 0, Kind::Rebalance, Who::Node(node), [50, 100, 100, 300][rng.usize(0..4)]),
            _ => move_slots(at_ms, rng.usize(0..cluster.keys), rng.usize(1..8), node),
        });
        at_ms += rng.u64(100..1_200);
    }
    if cluster.shards < groups {
        let at_ms = if cluster.shards == 1 { 0 } else { rng.u64(0..plan.chaos_ms) };
        faults.push(fault(at_ms, 0, Kind::AddShard, Who::Node(plan.nodes - 1), 0));
    }
}
