//! Derives the plan and the schedule of a durability world from a seed.

use super::DurabilityPlan;
use crate::simulation::cluster::{self, ClusterPlan, draw::fault};
use crate::simulation::schedule::{Fault, Kind, Plan, When, Who, draw_timed};
use vedette::base::model::{Durability, WhenDegraded};
use vedette::base::stdx::Rng;

/// The option and value that `set-durability` sends, by the size of the fault.
pub const SETTINGS: [(&str, &str); 5] = [
    ("durability", "async"),
    ("durability", "sync"),
    ("durability", "sync-disk"),
    ("when-degraded", "refuse"),
    ("when-degraded", "continue"),
];

impl Plan {
    /// One group outside a cluster, with default timing.
    pub fn durable_group(seed: u64, replicas: usize, durability: DurabilityPlan) -> Self {
        let group = ClusterPlan {
            group_size: replicas + 1,
            shards: 0,
            keys: 12,
            real_servers: true,
            ..ClusterPlan::default()
        };
        Plan { durability: Some(durability), dense: true, ..Plan::with_cluster(seed, 1, group) }
    }

    /// One group with `sync`. A quarter of them have an append-only file.
    pub fn sync(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed ^ 0x3c6e_f372_fe94_f82b);
        let durability = DurabilityPlan {
            mode: Durability::Sync,
            when_degraded: if rng.bool() { WhenDegraded::Refuse } else { WhenDegraded::Continue },
            append_only: rng.u32(0..4) == 0,
            ..DurabilityPlan::default()
        };
        Plan {
            sentinels: if rng.u32(0..10) == 0 { 5 } else { 3 },
            spares: if rng.u32(0..8) == 0 { 3 } else { 0 },
            down_after_ms: [300, 500, 1000][rng.usize(0..3)],
            lease_ms: [300, 500, 500, 1000][rng.usize(0..4)],
            chaos_ms: rng.u64(10_000..20_000),
            ..Plan::durable_group(seed, [1, 2, 2, 2, 3, 4][rng.usize(0..6)], durability)
        }
    }

    pub fn sync_disk(seed: u64) -> Self {
        let plan = Plan::sync(seed);
        let on_disk =
            |durability| DurabilityPlan { mode: Durability::SyncDisk, append_only: true, ..durability };
        Plan { durability: plan.durability.clone().map(on_disk), ..plan }
    }

    /// A cluster with slot moves. Every third one has `sync-disk`.
    pub fn sync_cluster(seed: u64) -> Self {
        let group = if seed.is_multiple_of(3) { Plan::sync_disk(seed) } else { Plan::sync(seed) };
        Plan { durability: group.durability, safe: true, dense: true, ..Plan::real_cluster(seed) }
    }
}

pub fn draw(plan: &Plan, cluster: &ClusterPlan, durability: &DurabilityPlan) -> Vec<Fault> {
    let mut rng = Rng::with_seed(plan.seed ^ 0xa54f_f53a_5f1d_36f1);
    let mut faults = if cluster.shards > 0 {
        cluster::draw::draw(plan, cluster)
    } else {
        let (least, most) = [(800, 3_000), (2_000, 6_000), (5_000, 15_000)][rng.usize(0..3)];
        draw_timed(plan, &mut rng, least, most)
    };
    // No guarantee holds after a sentinel's disk has lost synced entries.
    faults.retain(|fault| fault.kind != Kind::DiskLies);
    if rng.u32(0..3) == 0 {
        add_setting_changes(plan, durability, &mut rng, &mut faults);
    }
    // Random changes rarely select another mode, so a short sweep would otherwise have none.
    if plan.seed.is_multiple_of(8) {
        faults.push(fault(0, 0, Kind::SetDurability, Who::Nobody, 0));
        faults.push(return_to_mode(durability, 600));
    }
    faults.sort_by_key(|fault| fault.at_ms);
    let second_fault_rate = rng.u32(0..5);
    for _ in 0..plan.chaos_ms / 700 {
        faults.extend(draw_failure(plan, durability, &mut rng));
        if rng.u32(0..6) < second_fault_rate {
            faults.push(draw_second_fault(plan, &mut rng));
        }
    }
    faults
}

fn add_setting_changes(plan: &Plan, durability: &DurabilityPlan, rng: &mut Rng, faults: &mut Vec<Fault>) {
    let set = |at_ms, setting: usize| fault(at_ms, 0, Kind::SetDurability, Who::Nobody, setting as i64);
    for _ in 0..rng.u32(1..4) {
        let (at_ms, setting) = (rng.u64(0..plan.chaos_ms), rng.usize(0..SETTINGS.len()));
        faults.push(set(at_ms, setting));
        // The mode returns soon, because little can be checked in `async`.
        if SETTINGS[setting].0 == "durability" {
            faults.push(return_to_mode(durability, at_ms + rng.u64(100..1_500)));
        }
    }
}

/// The command is repeated, because a fault can swallow it, and the rest of the run would then be in `async`.
fn return_to_mode(durability: &DurabilityPlan, at_ms: u64) -> Fault {
    let setting = SETTINGS.iter().position(|(_, value)| *value == durability.mode.name());
    fault(at_ms, 5_000, Kind::SetDurability, Who::Nobody, setting.expect("every mode is a setting") as i64)
}

/// A fault of the master as soon as its group has recovered, and the faults that prepare it.
fn draw_failure(plan: &Plan, durability: &DurabilityPlan, rng: &mut Rng) -> Vec<Fault> {
    let (delay_ms, long_ms) = (rng.u64(30..400), plan.down_after_ms + rng.u64(50..900));
    let first =
        |for_ms, kind, who, size| Fault { when: When::Whole, ..fault(delay_ms, for_ms, kind, who, size) };
    let then =
        |at_ms, for_ms, kind, who, size| Fault { when: When::Then, ..fault(at_ms, for_ms, kind, who, size) };
    let (drops, data_loss) = (i64::from(rng.u32(0..3) == 0), [0, 0, 1, 1, 2, 3][rng.usize(0..6)]);
    let node = Who::Node(rng.usize(0..plan.nodes));
    let has_power_cuts = durability.mode == Durability::SyncDisk;
    match rng.u32(0..if has_power_cuts { 28 } else { 20 }) {
        0..=4 => vec![first(long_ms, Kind::Kill, Who::Master, data_loss)],
        5 | 6 => vec![first(rng.u64(1..300), Kind::Bounce, Who::Master, data_loss)],
        7 | 8 => vec![first(long_ms, Kind::Pause, Who::Master, 0)],
        9 => vec![first(long_ms, Kind::Isolate, Who::Master, drops)],
        10..=12 => vec![first(long_ms + 500, Kind::IsolateWithClients, Who::Master, drops)],
        13 | 14 => vec![first(0, Kind::Switchover, Who::Nobody, [0, 0, 0, 1, 1, 2][rng.usize(0..6)])],
        // The master fails before, while or after its replicas leave the sync set.
        15..=17 => {
            let cut_ms = rng.u64(20..4 * plan.down_after_ms);
            let kind = if rng.bool() { Kind::Kill } else { Kind::IsolateWithClients };
            let size = if kind == Kind::Kill { data_loss } else { drops };
            vec![
                first(cut_ms + rng.u64(0..300), Kind::CutReplication, Who::Master, drops),
                then(cut_ms, long_ms, kind, Who::Master, size),
            ]
        }
        // One replica lags when the master fails.
        18 | 19 => vec![
            first(long_ms, Kind::CutReplication, node, drops),
            then(rng.u64(5..long_ms), long_ms, Kind::Kill, Who::Master, data_loss),
        ],
        20..=22 => vec![first(rng.u64(50..600), Kind::PowerCut, Who::Nobody, 0)],
        23 | 24 => vec![
            first(long_ms, Kind::SlowFsync, if rng.bool() { Who::Master } else { node }, rng.i64(20..400)),
            then(rng.u64(0..long_ms), rng.u64(50..600), Kind::PowerCut, Who::Nobody, 0),
        ],
        // The power fails during or just after a failover.
        _ => vec![
            first(long_ms, Kind::SlowFsync, node, rng.i64(5..200)),
            then(rng.u64(0..200), long_ms, Kind::Kill, Who::Master, [0, 0, 1, 3][rng.usize(0..4)]),
            then(rng.u64(0..700), rng.u64(50..600), Kind::PowerCut, Who::Nobody, 0),
        ],
    }
}

/// A fault during or just after the failover.
fn draw_second_fault(plan: &Plan, rng: &mut Rng) -> Fault {
    let (sentinel, node) = (Who::Sentinel(rng.usize(0..plan.sentinels)), Who::Node(rng.usize(0..plan.nodes)));
    let who = [Who::Leader, Who::Leader, sentinel, node, node, Who::Master][rng.usize(0..6)];
    let (kind, size) = match rng.u32(0..8) {
        0 => (Kind::Kill, i64::from(rng.bool())),
        1 | 2 => (Kind::Bounce, i64::from(rng.u32(0..3) == 0)),
        3 | 4 => (Kind::Pause, 0),
        5 => (Kind::DiskSlow, [20, 100, 500][rng.usize(0..3)]),
        _ => (Kind::Isolate, i64::from(rng.u32(0..3) == 0)),
    };
    let at_ms = if rng.bool() { rng.u64(0..300) } else { rng.u64(0..plan.down_after_ms * 2) };
    Fault { when: When::Then, ..fault(at_ms, rng.u64(20..1_500), kind, who, size) }
}
