//! The seed sweeps of durability worlds.

use super::Counts;
use super::exemption_limits::{self, Limits};
use crate::simulation::run;
use crate::simulation::schedule::{Plan, draw, read, write};
use crate::simulation::seeds::{are_usual, seeds};
use crate::simulation::sweep::{Totals, sweep};

fn run_sweep(kind: &str, usual: u64, limits: Limits) -> Totals {
    let totals = sweep(kind, seeds(1..1 + usual));
    let Totals { seeds, left_to_operator, durability: ref counts, .. } = totals;
    let moves = totals.cluster.moves_committed;
    let summary =
        format!("{seeds} seeds, {left_to_operator} left to an operator, {moves} slot moves, {counts:?}");
    println!("{summary}");
    let exceeded = exemption_limits::exceeded(limits, counts, seeds);
    assert!(exceeded.is_empty() || !are_usual(), "{}: {summary}", exceeded.join("; "));
    let Counts { replied, checked, checked_failovers, exempt_failovers, .. } = *counts;
    assert!(checked * 4 > replied * 3, "too many operations are exempt: {summary}");
    assert!(checked_failovers > 2 * exempt_failovers, "too many failovers are exempt: {summary}");
    assert!(checked_failovers > 2 * seeds, "too few failovers: {summary}");
    let variety = [counts.unknown, counts.checked_messages, counts.opted_out_writes];
    assert!(!variety.contains(&0), "a part of the workload did not run: {summary}");
    assert!(left_to_operator * 8 <= seeds, "convergence was waived too often: {summary}");
    totals
}

#[test]
fn sync_group_is_linearizable() {
    let counts = run_sweep("sync", 24, exemption_limits::SYNC).durability;
    assert!(counts.degradations > 0 && counts.mode_changes > 0, "the terms never changed: {counts:?}");
}

#[test]
fn sync_disk_group_is_linearizable_across_power_cuts() {
    let Totals { seeds, durability: counts, .. } = run_sweep("sync-disk", 12, exemption_limits::SYNC_DISK);
    assert!(counts.checked_power_cuts > seeds, "too few power cuts: {counts:?}");
}

#[test]
fn sync_cluster_is_linearizable_while_slots_move() {
    let Totals { seeds, cluster: counts, durability, .. } =
        run_sweep("sync-cluster", 6, exemption_limits::SYNC_CLUSTER);
    assert!(counts.moves_committed > seeds, "too few moves: {counts:?}");
    // A former master of a group closes the connection instead.
    assert!(durability.refused > 0, "no command got an error reply: {durability:?}");
}

#[test]
fn same_seed_gives_same_digest() {
    for plan in [Plan::sync_disk(7), Plan::sync_cluster(14)] {
        let plan = Plan { chaos_ms: 5_000, ..plan };
        let (first, second) = (run(plan.clone(), draw(&plan)), run(plan.clone(), draw(&plan)));
        assert_eq!(first.digest, second.digest, "seed {} is not deterministic", plan.seed);
    }
}

#[test]
fn schedule_round_trips() {
    for plan in (1..50).flat_map(|seed| [Plan::sync(seed), Plan::sync_disk(seed), Plan::sync_cluster(seed)]) {
        let (seed, faults) = (plan.seed, draw(&plan));
        assert_eq!(read(&write(&plan, &faults)), Ok((plan, faults)), "seed {seed}");
    }
}
