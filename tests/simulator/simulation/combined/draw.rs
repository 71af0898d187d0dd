//! Derives the plan and the schedule of a combined world from a seed.
//!
//! Each seed uses only a few kinds of fault, so that each kind recurs and meets the others. Faults begin and end at the
//! boundaries of shared phases, because data is lost when several things change at once.

use super::CombinedPlan;
use super::settings::Timeouts;
use crate::simulation::cluster::draw::{FIRST_KEY_FACTOR, fault};
use crate::simulation::cluster::{ClusterPlan, STEPS};
use crate::simulation::process::Persistence;
use crate::simulation::schedule::{Fault, Kind, Plan, When, Who, draw_timed};
use vedette::base::config::policy::Policy;
use vedette::base::model::{Durability, WhenDegraded};
use vedette::base::stdx::Rng;

const KEYS: usize = 6;
/// Gives a disaster world another plan than the promised world of the same seed.
pub(super) const DISASTER_SEEDS: u64 = 1 << 62;
/// A fault lasts up to four phases, so it can still outlast the default down-after.
const PHASE_MAX_MS: u64 = 7_000;

/// Kinds with their weights.
type Kinds = &'static [(Kind, usize)];

const FOR_ALL: Kinds = &[
    (Kind::Kill, 8),
    (Kind::Pause, 3),
    (Kind::CutSentinels, 6),
    (Kind::CutReplication, 4),
    (Kind::Partition, 6),
    (Kind::Loss, 1),
    (Kind::Lag, 1),
    (Kind::PowerCut, 1),
    (Kind::Destroy, 1),
    (Kind::Switchover, 3),
    (Kind::Reset, 1),
];
const FOR_BUNDLED: Kinds = &[
    (Kind::SetDurability, 4),
    (Kind::Terminate, 2),
    (Kind::DiskFull, 1),
    (Kind::DnsDown, 1),
    (Kind::Restore, 1),
];
const FOR_STOCK: Kinds = &[(Kind::Retire, 5), (Kind::Switchover, 2)];
const FOR_FILES: Kinds = &[(Kind::Save, 2), (Kind::CutFile, 1), (Kind::CorruptFile, 2)];
const FOR_AOF: Kinds = &[(Kind::EditFile, 3), (Kind::SlowFsync, 1)];
/// A disaster world gets one or two of these too. Its kills can also lose the directory.
const DISASTERS: Kinds = &[(Kind::Reinstall, 3), (Kind::Recover, 2), (Kind::Kill, 2)];
const BUNDLED_DISASTERS: Kinds = &[
    (Kind::Move, 1),
    (Kind::SwapAddresses, 2),
    (Kind::StaleDns, 2),
    (Kind::CloneServer, 1),
    (Kind::OldDirectory, 1),
];
/// The sizes of a kill.
const DATA_LOST: i64 = 1;
const DIRECTORY_LOST: i64 = 2;
const SCALING: [Kind; 6] =
    [Kind::MoveSlots, Kind::MoveSlots, Kind::Rebalance, Kind::AddShard, Kind::DrainShard, Kind::CancelMoves];

pub(super) fn pick<T: Copy>(rng: &mut Rng, values: &[T]) -> T {
    values[rng.usize(..values.len())]
}

impl Plan {
    pub fn promised(seed: u64) -> Self {
        Plan::combined_with(seed, Timeouts::MostlyDefault)
    }

    pub fn disaster(seed: u64) -> Self {
        Plan::promised(seed ^ DISASTER_SEEDS).into_disaster(seed)
    }

    pub(super) fn into_disaster(mut self, seed: u64) -> Self {
        let combined = self.combined.as_mut().expect("this is a combined world");
        combined.is_disaster = true;
        combined.has_early_faults = Rng::with_seed(seed).u32(0..5) == 0;
        Plan { seed, ..self }
    }

    /// Every third is a disaster world.
    pub fn with_large_syncs(seed: u64) -> Self {
        let mut plan = Plan::of_either_kind(seed);
        plan.combined.as_mut().expect("this is a combined world").has_large_syncs = true;
        plan
    }

    fn of_either_kind(seed: u64) -> Self {
        if seed.is_multiple_of(3) { Plan::disaster(seed) } else { Plan::promised(seed) }
    }

    /// The plan of a stock world, with an agent beside each server.
    pub fn with_agents(seed: u64) -> Self {
        let mut plans = (0..).map(|attempt: u64| Plan::of_either_kind(seed.wrapping_add(attempt << 40)));
        let mut plan = plans.find(|plan| !plan.bundled).expect("a fifth of the worlds are stock");
        plan.combined.as_mut().expect("this is a combined world").has_agents = true;
        plan
    }

    pub(super) fn combined_with(seed: u64, timeouts: Timeouts) -> Self {
        let rng = &mut Rng::with_seed(seed ^ 0x510e_527f_ade6_82d1);
        let (bundled, groups, shards, group_size) = match rng.u32(0..10) {
            0 | 1 => (false, 1, 0, pick(rng, &[2, 3, 3, 3, 5])),
            2 | 3 => {
                let (groups, size) = pick(rng, &[(2, 1), (3, 1), (2, 2), (2, 2), (2, 3)]);
                (true, groups, groups - usize::from(rng.u32(0..4) == 0), size)
            }
            _ => (true, 1, 0, pick(rng, &[1, 2, 2, 2, 3, 3, 3, 3, 3, 3, 5, 5])),
        };
        let snapshots = Persistence::Snapshots { period_s: pick(rng, &[1, 2, 3600]) };
        let append_only = if bundled { Persistence::AppendOnly } else { snapshots };
        let persistence = pick(rng, &[Persistence::None, snapshots, append_only]);
        let mode = match persistence {
            _ if !bundled || group_size == 1 || rng.bool() => Durability::Async,
            Persistence::AppendOnly if rng.bool() => Durability::SyncDisk,
            _ => Durability::Sync,
        };
        // A separate generator leaves the other choices of a seed unchanged.
        let has_failover_limit = Rng::with_seed(seed ^ 0x5be0_cd19_137e_2179).u32(0..4) > 0;
        let mut combined = CombinedPlan {
            mode,
            when_degraded: pick(rng, &[WhenDegraded::Refuse, WhenDegraded::Continue]),
            persistence,
            features: super::features::Features::draw(seed, bundled),
            is_cache: bundled && rng.u32(0..8) == 0,
            is_named: rng.bool(),
            has_fixed_config: !bundled && rng.bool(),
            failovers_max: if has_failover_limit { Policy::default().failovers_max } else { 0 },
            ..CombinedPlan::default()
        };
        combined.has_start_roles = !bundled && !combined.has_fixed_config;
        let cluster = ClusterPlan {
            group_size,
            shards,
            keys: KEYS,
            auto_rebalance: rng.bool(),
            real_servers: bundled,
            ..ClusterPlan::default()
        };
        Plan {
            bundled,
            down_after_ms: pick(rng, &[300, 500, 500, 1000]),
            lease_ms: pick(rng, &[300, 500]),
            // Modelled servers are cheap, and stock servers report their lag in whole seconds.
            chaos_ms: rng.u64(3_000..8_000) * if bundled { 1 } else { 2 },
            combined: Some(combined),
            ..Plan::with_cluster(seed, groups, cluster)
        }
        .with_drawn_settings(timeouts)
    }
}

pub fn draw(plan: &Plan, cluster: &ClusterPlan, combined: &CombinedPlan) -> Vec<Fault> {
    let rng = &mut Rng::with_seed(plan.seed ^ 0x9b05_688c_2b3e_6c1f);
    let is_fault_free = plan.bundled && rng.u32(0..6) == 0 && !combined.is_disaster;
    let mut kinds = match is_fault_free {
        true => {
            vec![Kind::Switchover, Kind::Lag, pick(rng, &[Kind::Switchover, Kind::Terminate, Kind::Save])]
        }
        false => draw_kinds(plan, combined, rng),
    };
    if cluster.shards > 0 {
        kinds.extend([Kind::MoveSlots, pick(rng, &SCALING)]);
    }
    let boundaries = draw_boundaries(plan, rng);
    let mut faults = Vec::new();
    if cluster.shards > 0 && cluster.shards * cluster.group_size < plan.nodes {
        faults.push(fault(rng.u64(0..1_000), 0, Kind::AddShard, Who::Node(plan.nodes - 1), 0));
    }
    for (phase, &at_ms) in boundaries.iter().enumerate() {
        for _ in 0..pick(rng, &[1, 1, 2, 3]) {
            let end_ms = boundaries.get(phase + rng.usize(1..=4)).copied().unwrap_or(plan.chaos_ms);
            let kind = pick(rng, &kinds);
            let template = fault(at_ms, end_ms - at_ms, kind, Who::Nobody, draw_size(plan, kind, rng));
            faults.extend(draw_targets(plan, cluster, template, rng));
        }
    }
    if !is_fault_free && cluster.shards == 0 && plan.nodes > 2 && rng.u32(0..5) == 0 {
        faults.retain(|_| rng.u32(0..4) == 0);
        faults.extend(draw_flapping_links(plan, rng));
    } else if !is_fault_free && rng.u32(0..3) == 0 {
        // No guarantee holds after a sentinel's disk has lost synced entries, or after a promotion by hand.
        let ordinary = draw_timed(plan, rng, 300, 2_500).into_iter();
        faults.extend(ordinary.filter(|fault| !matches!(fault.kind, Kind::DiskLies | Kind::Rogue)));
    }
    combined.features.extend_schedule(plan.seed, &mut faults);
    if !is_fault_free && combined.operator.is_none() {
        faults.extend(super::settings::draw_total_outage(plan, combined));
    }
    if !combined.is_disaster {
        let kills = faults.iter_mut().filter(|fault| matches!(fault.kind, Kind::Kill | Kind::Bounce));
        kills.filter(|fault| fault.size == DIRECTORY_LOST).for_each(|fault| fault.size = DATA_LOST);
    }
    faults.sort_by_key(|fault| fault.at_ms);
    if combined.operator.is_some() && !is_fault_free {
        faults.extend(super::lasting::draw(plan, cluster, combined, rng));
    }
    faults
}

/// Each server loses and regains the sentinels and the other servers independently, so the sync set keeps changing.
fn draw_flapping_links(plan: &Plan, rng: &mut Rng) -> Vec<Fault> {
    let (mut faults, period_ms) = (Vec::new(), plan.down_after_ms * pick(rng, &[3, 5, 8]));
    for node in 0..plan.nodes {
        for (kind, rarity) in [(Kind::CutSentinels, 1), (Kind::CutReplication, 3)] {
            let mut at_ms = rng.u64(..period_ms * rarity);
            while at_ms < plan.chaos_ms {
                let for_ms = rng.u64(1..period_ms);
                faults.push(fault(at_ms, for_ms, kind, Who::Node(node), rng.i64(0..2)));
                at_ms += for_ms + rng.u64(..period_ms * rarity);
            }
        }
    }
    faults
}

fn draw_kinds(plan: &Plan, combined: &CombinedPlan, rng: &mut Rng) -> Vec<Kind> {
    let lists = [
        (true, FOR_ALL),
        (plan.bundled, FOR_BUNDLED),
        (!plan.bundled, FOR_STOCK),
        (plan.bundled && combined.persistence != Persistence::None, FOR_FILES),
        (plan.bundled && combined.persistence == Persistence::AppendOnly, FOR_AOF),
    ];
    let (usual, mut kinds) = (weighted(&lists), Vec::new());
    if combined.is_disaster {
        let disasters = weighted(&[(true, DISASTERS), (plan.bundled, BUNDLED_DISASTERS)]);
        kinds.extend((0..rng.u32(1..=2)).map(|_| pick(rng, &disasters)));
    }
    kinds.extend((kinds.len()..rng.usize(2..=5)).map(|_| pick(rng, &usual)));
    kinds
}

/// Each kind of the lists that apply, as often as its weight.
fn weighted(lists: &[(bool, Kinds)]) -> Vec<Kind> {
    let kinds = lists.iter().filter(|(applies, _)| *applies).flat_map(|(_, kinds)| *kinds);
    kinds.flat_map(|&(kind, weight)| std::iter::repeat_n(kind, weight)).collect()
}

/// A phase is either too short for the sentinels to react, or about as long as they need.
fn draw_boundaries(plan: &Plan, rng: &mut Rng) -> Vec<u64> {
    let long_ms = (plan.down_after_ms * pick(rng, &[2, 3, 5])).min(PHASE_MAX_MS);
    let first = rng.u64(0..500);
    let next = |at_ms: &u64| {
        let max_ms = pick(rng, &[200, long_ms, long_ms]);
        Some(at_ms + rng.u64(1..max_ms)).filter(|next| *next < plan.chaos_ms)
    };
    std::iter::successors(Some(first), next).collect()
}

fn draw_size(plan: &Plan, kind: Kind, rng: &mut Rng) -> i64 {
    match kind {
        Kind::Kill => pick(rng, &[0, 0, 0, 1, 2, 3]),
        Kind::CutSentinels | Kind::CutReplication | Kind::Reset => rng.i64(0..2),
        Kind::Partition => rng.i64(2..2 << plan.nodes),
        Kind::Loss => pick(rng, &[5, 10, 30]),
        Kind::Lag | Kind::SlowFsync => rng.i64(5..100),
        Kind::Switchover => pick(rng, &[0, 0, 0, 0, 0, 1, 1, 2]),
        Kind::SetDurability => pick(rng, &[0, 1, 1, 1, 2, 3, 4]),
        Kind::Move => pick(rng, &[0, 0, 1, 4, 5]),
        Kind::MoveSlots => (rng.usize(..KEYS) * FIRST_KEY_FACTOR + rng.usize(1..=3)) as i64,
        Kind::SwapAddresses | Kind::StaleDns => rng.i64(0..3),
        Kind::Rebalance => rng.i64(1..4),
        _ => 0,
    }
}

fn draw_targets(plan: &Plan, cluster: &ClusterPlan, mut template: Fault, rng: &mut Rng) -> Vec<Fault> {
    let (kind, node) = (template.kind, Who::Node(rng.usize(..plan.nodes)));
    let restarts = matches!(
        kind,
        Kind::Kill | Kind::Terminate | Kind::EditFile | Kind::CutFile | Kind::PowerCut | Kind::Reinstall
    );
    if restarts && rng.bool() {
        template.for_ms = rng.u64(1..300);
    }
    let is_host_fault = matches!(kind, Kind::Kill | Kind::Pause | Kind::CutSentinels | Kind::CutReplication);
    let can_be_correlated = is_host_fault || matches!(kind, Kind::Lag | Kind::Save | Kind::DiskFull);
    let targets = match kind {
        _ if can_be_correlated && rng.u32(0..3) == 0 => {
            (0..plan.nodes).filter(|_| rng.u32(0..3) > 0).map(Who::Node).collect()
        }
        _ if is_host_fault && cluster.shards > 0 && rng.bool() => {
            template.when = When::Step(pick(rng, &STEPS).0);
            vec![pick(rng, &[Who::Source, Who::Target])]
        }
        Kind::Kill | Kind::Pause => vec![pick(rng, &[Who::Master, Who::Master, node, node, Who::Leader])],
        Kind::Recover => vec![Who::Sentinel(rng.usize(..plan.sentinels))],
        Kind::Partition | Kind::Loss | Kind::PowerCut | Kind::Reinstall | Kind::SetDurability => {
            vec![Who::Nobody]
        }
        _ => vec![pick(rng, &[Who::Master, node, node])],
    };
    targets.into_iter().map(|who| Fault { who, ..template.clone() }).collect()
}
