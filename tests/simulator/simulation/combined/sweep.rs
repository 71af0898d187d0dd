//! The seed sweep of combined worlds.

use super::health::Impairment;
use super::{Count, Counts, Proof, Repair, Shape};
use crate::simulation::schedule::{Plan, draw, read, write};
use crate::simulation::seeds::seeds;
use crate::simulation::sweep::{Totals, fail_with_schedule, number, sweep, sweep_all};
use crate::simulation::{Outcome, limit, run};
use std::collections::BTreeMap;

const USUAL_SEEDS: u64 = 300;
const LASTING_SEEDS: u64 = 80;
const LARGE_SYNC_SEEDS: u64 = 30;

/// Prints the failing seeds, grouped by invariant and shape.
fn list_failures(failures: &[(Plan, Outcome)]) {
    let mut by_kind: BTreeMap<(&str, Shape), Vec<u64>> = BTreeMap::new();
    for (plan, outcome) in failures {
        let invariant = outcome.failure.iter().flat_map(|text| text.split(':')).next().unwrap_or_default();
        println!("seed {}: {}", plan.seed, outcome.failure.as_deref().unwrap_or_default());
        by_kind.entry((invariant, Shape::of(plan))).or_default().push(plan.seed);
    }
    for ((invariant, shape), seeds) in by_kind {
        println!("{invariant} ({shape:?}), {} seeds: {seeds:?}", seeds.len());
    }
}

/// With `VEDETTE_KEEP_GOING=1`, the sweep lists all failing seeds instead of minimizing the first.
pub(super) fn run_sweep(plan: fn(u64) -> Plan, usual_seeds: u64) -> Totals {
    let seeds = seeds(1..1 + usual_seeds);
    let shape = |seed| super::safeguards::apply_environment(plan(seed));
    let (failures, totals) = match number("VEDETTE_KEEP_GOING") {
        Some(1) => sweep_all(seeds, shape),
        _ => match sweep(seeds, shape) {
            (Some((plan, outcome)), _) => fail_with_schedule(&plan, &outcome),
            (None, totals) => (Vec::new(), totals),
        },
    };
    let Totals { seeds, failovers, switchovers, combined: counts, .. } = &totals;
    let (moves, seconds) = (totals.cluster.moves_committed, totals.virtual_us / 1_000_000);
    println!(
        "{seeds} seeds, {seconds} simulated seconds, {failovers} failovers, {switchovers} switchovers, {moves} slot moves, {counts:?}"
    );
    list_failures(&failures);
    assert!(failures.is_empty(), "{} seeds fail", failures.len());
    totals
}

pub(super) fn assert_minimums(counts: &Counts, minimums: &[(Count, u64)]) {
    for &(count, minimum) in minimums {
        assert!(counts.get(count) >= minimum, "too little was checked: {count:?} is below {minimum}");
    }
}

#[test]
fn problems_are_reported_and_remedies_work() {
    let Totals { seeds, combined: counts, .. } = run_sweep(Plan::lasting, LASTING_SEEDS);
    let minimums = [
        (Count::Verified, seeds * 100),
        (Count::Reported(Impairment::WritesFail), seeds / 5),
        (Count::Reported(Impairment::NoReplica), seeds / 10),
        (Count::Reported(Impairment::NoMajority), seeds / 10),
        (Count::Reported(Impairment::Unsupervised), seeds / 20),
        (Count::Reported(Impairment::DiskFails), seeds / 50),
        (Count::ResolvedAlerts, seeds / 2),
        (Count::CalmWorlds, seeds / 40),
        (Count::RestoredByRemedies, seeds / 2),
        (Count::ServedDuringRemedy, seeds),
        (Count::Proved(Proof::RunningReplicas), seeds / 50),
        (Count::Proved(Proof::SyncedDisks), seeds / 200),
        (Count::Repaired(Repair::Network), seeds / 10),
        (Count::Repaired(Repair::Disk), seeds / 50),
        (Count::Repaired(Repair::Memory), seeds / 50),
        (Count::Ran("failover"), seeds / 40),
        (Count::Ran("recover"), seeds / 40),
        (Count::Ran("replica forget"), seeds / 40),
    ];
    assert_minimums(&counts, &minimums);
}

#[test]
fn last_copy_is_never_destroyed() {
    let is_strict = limit::is_strict(&seeds(1..1 + USUAL_SEEDS), USUAL_SEEDS);
    let Totals { seeds, failovers, switchovers, cluster, combined: counts, .. } =
        run_sweep(Plan::combined, USUAL_SEEDS);
    super::exemption_limits::assert_within_limits(&counts, is_strict);
    if seeds < USUAL_SEEDS {
        println!("coverage is not checked: fewer than {USUAL_SEEDS} seeds can lack a feature by chance");
        return;
    }
    super::features::assert_coverage(&counts, seeds);
    let moves = cluster.moves_committed;
    assert!(counts.get(Count::Serving) * 4 > seeds * 3, "too many worlds end without a master");
    assert!(failovers.min(switchovers).min(moves) * 10 > seeds, "too few masters and slots have changed");
    let minimums = [
        (Count::Verified, seeds * 80),
        (Count::VerifiedOnDisk, seeds * 20),
        (Count::ComparedPositions, seeds * 5),
        (Count::PlannedRequests, seeds * 5),
        (Count::Proved(Proof::AllServers), seeds / 100),
        (Count::Clones, seeds / 200),
        (Count::RetiredServers, seeds / 200),
    ];
    assert_minimums(&counts, &minimums);
}

#[test]
fn large_syncs_keep_the_last_copy() {
    let plan = |seed| {
        let mut plan = Plan::combined(seed);
        plan.combined.as_mut().unwrap().has_large_syncs = true;
        plan
    };
    let Totals { seeds, combined: counts, .. } = run_sweep(plan, LARGE_SYNC_SEEDS);
    assert_minimums(&counts, &[(Count::Verified, seeds * 40), (Count::Serving, seeds / 2)]);
}

#[test]
fn same_seed_gives_same_digest() {
    for plan in (1..=6).map(Plan::combined).chain([Plan::lasting(1)]) {
        let (first, second) = (run(plan.clone(), draw(&plan)), run(plan.clone(), draw(&plan)));
        assert_eq!(first.digest, second.digest, "seed {} is not deterministic", plan.seed);
    }
}

#[test]
fn schedule_round_trips() {
    for plan in (1..200).flat_map(|seed| [Plan::combined(seed), Plan::lasting(seed)]) {
        let (seed, faults) = (plan.seed, draw(&plan));
        assert_eq!(read(&write(&plan, &faults)), Ok((plan, faults)), "seed {seed}");
    }
}
