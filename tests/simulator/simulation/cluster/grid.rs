//! Injects every fault at every step of a slot move, on every host that takes part. Each cell is an ordinary
//! schedule, so a failure can be replayed and saved like any other.

use super::draw::{fault, move_slots};
use super::{ClusterPlan, STEPS};
use crate::simulation::schedule::{Fault, Kind, Plan, When, Who, write};
use crate::simulation::sweep::{number, run_catching_panics};
use crate::simulation::{report, workers};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

const SERVERS: [Who; 4] = [Who::Source, Who::Target, Who::SourceReplica, Who::TargetReplica];

/// Kind, duration and size. The long faults outlast down-after and an election, and the short ones do not.
type Row = (Kind, u64, i64);
/// The first and the second target of a fault.
type Targets = (Who, Who);

const ON_ANY_HOST: [Row; 11] = [
    (Kind::Kill, 2_500, 0),
    (Kind::Bounce, 50, 0),
    (Kind::Pause, 300, 0),
    (Kind::Pause, 2_500, 0),
    (Kind::Isolate, 400, 0),
    (Kind::Isolate, 400, 1),
    (Kind::Isolate, 2_500, 0),
    (Kind::Isolate, 2_500, 1),
    (Kind::DiskSlow, 2_000, 500),
    (Kind::DiskFull, 2_500, 0),
    (Kind::Drift, 0, 4_000),
];

const ON_SERVERS: [Row; 9] = [
    (Kind::Kill, 2_500, 1),
    (Kind::Bounce, 50, 1),
    (Kind::Bounce, 50, 2),
    (Kind::Bounce, 50, 3),
    (Kind::Bounce, 50, 4),
    (Kind::Move, 500, 0),
    (Kind::Move, 500, 3),
    (Kind::RefuseMaps, 2_000, 0),
    (Kind::Maintenance, 1_000, 0),
];

const ON_MASTERS: [Row; 5] = [
    (Kind::Switchover, 0, 0),
    (Kind::Switchover, 0, 2),
    (Kind::Set, 0, 0),
    (Kind::MoveAll, 500, 0),
    (Kind::Rollout, 500, 2),
];

const ON_REPLICAS: [Row; 2] = [(Kind::ApplyError, 1_500, 0), (Kind::ApplyError, 1_500, 1)];

const ON_LEADER: [Row; 8] = [
    (Kind::DiskTorn, 500, 0),
    (Kind::DiskTorn, 500, 1),
    (Kind::DiskLies, 500, 0),
    (Kind::WallJump, 0, 3_600_000),
    (Kind::WallJump, 0, -86_400_000),
    (Kind::Wipe, 500, 0),
    (Kind::Replace, 0, 0),
    (Kind::Remove, 0, 0),
];

const ON_PAIRS: [Row; 4] =
    [(Kind::Cut, 2_500, 0), (Kind::Cut, 2_500, 1), (Kind::OneWay, 2_500, 0), (Kind::Slow, 2_000, 400)];

const PAIRS: [Targets; 6] = [
    (Who::Source, Who::Target),
    (Who::Target, Who::Source),
    (Who::Leader, Who::Source),
    (Who::Leader, Who::Target),
    (Who::Source, Who::SourceReplica),
    (Who::Target, Who::TargetReplica),
];

/// Hosts 0 to 2 are the sentinels, 3 to 5 the source's servers and 6 to 8 the target's.
const fn split(hosts: i64) -> Row {
    (Kind::Split, 2_500, hosts << 1)
}

const ON_ALL: [Row; 11] = [
    split(0b000_111_001),
    split(0b111_000_001),
    (Kind::Delay, 2_000, 150),
    (Kind::Loss, 2_000, 30),
    (Kind::Duplicate, 2_000, 40),
    (Kind::Reorder, 2_000, 40),
    (Kind::Reset, 0, 0),
    (Kind::Add, 0, 0),
    (Kind::Join, 500, 1),
    (Kind::Relocate, 500, 0),
    (Kind::CancelMoves, 0, 0),
];

fn faults() -> Vec<Fault> {
    let alone = |targets: &[Who]| targets.iter().map(|who| (*who, Who::Nobody)).collect::<Vec<_>>();
    let tables: [(&[Row], Vec<Targets>); 8] = [
        (&ON_ANY_HOST, alone(&SERVERS)),
        (&ON_ANY_HOST, alone(&[Who::Leader])),
        (&ON_SERVERS, alone(&SERVERS)),
        (&ON_MASTERS, alone(&SERVERS[..2])),
        (&ON_REPLICAS, alone(&SERVERS[2..])),
        (&ON_LEADER, alone(&[Who::Leader])),
        (&ON_PAIRS, PAIRS.to_vec()),
        (&ON_ALL, alone(&[Who::Nobody])),
    ];
    let mut faults = Vec::new();
    for (rows, targets) in tables {
        for &(kind, for_ms, size) in rows {
            faults.extend(
                targets.iter().map(|&(who, with)| Fault { with, ..fault(0, for_ms, kind, who, size) }),
            );
        }
    }
    faults
}

/// Two shards with 4 keys each. Three keys move from the first to the second.
pub(super) fn one_move(seed: u64, cluster: &ClusterPlan, mut faults: Vec<Fault>) -> (Plan, Vec<Fault>) {
    let cluster = ClusterPlan { keys: 8, ..cluster.clone() };
    let needs_spare =
        |fault: &Fault| matches!(fault.kind, Kind::Add | Kind::Replace | Kind::Remove | Kind::Join);
    let lasts_ms =
        |fault: &Fault| if fault.kind == Kind::Rollout { 7_000 } else { fault.at_ms + fault.for_ms };
    let plan = Plan {
        spares: usize::from(faults.iter().any(needs_spare)),
        down_after_ms: 500,
        chaos_ms: 1_000 + faults.iter().map(lasts_ms).max().unwrap_or(0),
        ..Plan::with_cluster(seed, 2, cluster.clone())
    };
    faults.push(move_slots(0, 0, 3, cluster.group_size));
    (plan, faults)
}

/// Returns why the cell fails, if it does.
fn run_cell(seed: u64, cluster: &ClusterPlan, fault: &Fault) -> Option<(String, String)> {
    let (plan, faults) = one_move(seed, cluster, vec![fault.clone()]);
    let outcome = run_catching_panics(&plan, faults.clone());
    // A cancelled move may or may not be committed, and a disk that fakes syncs may lose it.
    let must_commit = !matches!(fault.kind, Kind::CancelMoves | Kind::DiskLies);
    let reason = match &outcome.failure {
        Some(failure) => failure,
        None if outcome.cluster.step_faults_injected == 0 => "the step was never reached",
        None if outcome.left_to_operator => "the cluster needs an operator",
        None if must_commit && outcome.cluster.moves_committed != 1 => "the move was not committed once",
        None => return None,
    };
    Some((
        format!("seed {seed}, {fault}: {reason}"),
        format!("{}\n{}", write(&plan, &faults), report(&plan, &outcome)),
    ))
}

/// `VEDETTE_STRIDE=N` runs every Nth cell, beginning with `VEDETTE_FIRST`.
fn run_grid(cluster: &ClusterPlan, usual_stride: u64) {
    let at_every_step =
        |fault: Fault| STEPS.map(|(step, _)| Fault { when: When::Step(step), ..fault.clone() });
    // Only the model can be made to reject a command of its master.
    let applies = |fault: &Fault| !cluster.real_servers || fault.kind != Kind::ApplyError;
    let cells: Vec<Fault> = faults().into_iter().filter(applies).flat_map(at_every_step).collect();
    // Strides are odd, so that a sample has all eight steps.
    let stride = number("VEDETTE_STRIDE").unwrap_or(usual_stride) as usize;
    let next = AtomicUsize::new(number("VEDETTE_FIRST").unwrap_or(0) as usize);
    let failures = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..workers() {
            scope.spawn(|| {
                loop {
                    let index = next.fetch_add(stride, Ordering::Relaxed);
                    let Some(fault) = cells.get(index) else { break };
                    let failure = run_cell(index as u64, cluster, fault);
                    failures.lock().unwrap().extend(failure.inspect(|(name, _)| println!("{name}")));
                }
            });
        }
    });
    let failures = failures.into_inner().unwrap();
    println!("{} cells, stride {stride}", cells.len());
    if let Some((name, text)) = failures.first() {
        panic!("{} cells fail, the first is {name}\n{text}", failures.len());
    }
}

#[test]
fn every_step_with_every_fault_on_every_host() {
    run_grid(&ClusterPlan::default(), 3);
}

#[test]
fn every_step_with_every_fault_on_real_servers() {
    run_grid(&ClusterPlan { real_servers: true, ..ClusterPlan::default() }, 23);
}
