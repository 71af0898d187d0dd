//! The seed sweep of cluster worlds.

use super::checker::Exemption;
use crate::simulation::schedule::{Plan, draw, read, write};
use crate::simulation::seeds::seeds;
use crate::simulation::sweep::sweep;
use crate::simulation::{run, sweep::Totals};

/// In percent of the confirmed writes. A single world can have 4% of those of the usual seeds.
const EXEMPTION_LIMITS: [(Exemption, u64); 4] = [
    (Exemption::ForcedFailover, 4),
    (Exemption::RemovedReplica, 4),
    (Exemption::Available, 4),
    (Exemption::TooManyLosses, 2),
];

fn run_sweep(kind: &str, usual: u64) {
    let totals = sweep(kind, seeds(1..1 + usual));
    let Totals { seeds, failovers, left_to_operator, cluster: counts, .. } = totals;
    let summary =
        format!("{seeds} seeds, {failovers} failovers, {left_to_operator} left to an operator, {counts:?}");
    println!("{summary}");
    assert!(counts.moves_committed > 2 * seeds, "too few moves: {summary}");
    assert!(counts.attempts_aborted > 0 && counts.shards_added > 0 && failovers > 0, "too calm: {summary}");
    assert!(counts.step_faults_injected > seeds, "too few faults hit a move: {summary}");
    assert!(counts.verified_writes * 2 > counts.confirmed_writes, "too many writes are exempt: {summary}");
    for (reason, percent) in EXEMPTION_LIMITS {
        let exempt = counts.exempt_writes[reason as usize];
        assert!(exempt * 100 <= counts.confirmed_writes * percent, "{reason:?} exempts too much: {summary}");
    }
    assert!(left_to_operator * 8 <= seeds, "convergence was waived too often: {summary}");
}

#[test]
fn guarantees_hold_while_slots_move() {
    run_sweep("cluster", 24);
}

#[test]
fn guarantees_hold_while_real_servers_move_slots() {
    run_sweep("real-cluster", 4);
}

#[test]
fn same_seed_gives_same_digest() {
    for plan in [Plan::cluster(7), Plan::real_cluster(14)] {
        let (first, second) = (run(plan.clone(), draw(&plan)), run(plan.clone(), draw(&plan)));
        assert_eq!(first.digest, second.digest, "seed {} is not deterministic", plan.seed);
    }
}

#[test]
fn schedule_round_trips() {
    for plan in (1..50).flat_map(|seed| [Plan::cluster(seed), Plan::real_cluster(seed)]) {
        let (seed, faults) = (plan.seed, draw(&plan));
        assert_eq!(read(&write(&plan, &faults)), Ok((plan, faults)), "seed {seed}");
    }
}
