//! The seed sweep of combined worlds.

use super::Count;
use crate::simulation::schedule::{Plan, draw, read, write};
use crate::simulation::sweep::{Totals, fail_with_schedule, number, sweep, sweep_all};
use crate::simulation::{Outcome, run};
use std::collections::BTreeMap;

const USUAL_SEEDS: u64 = 300;

/// Prints the failing seeds, grouped by invariant and shape.
fn list_failures(failures: &[(Plan, Outcome)]) {
    let mut by_kind: BTreeMap<(&str, &str), Vec<u64>> = BTreeMap::new();
    for (plan, outcome) in failures {
        let invariant = outcome.failure.iter().flat_map(|text| text.split(':')).next().unwrap_or_default();
        let shape = match &plan.cluster {
            _ if !plan.bundled => "stock",
            Some(cluster) if cluster.shards > 0 => "cluster",
            _ => "group",
        };
        by_kind.entry((invariant, shape)).or_default().push(plan.seed);
    }
    for ((invariant, shape), seeds) in by_kind {
        println!("{invariant} ({shape}), {} seeds: {seeds:?}", seeds.len());
    }
}

/// `VEDETTE_COMBINED_SEEDS` sets the number of seeds, and `VEDETTE_FIRST` the first one. With `VEDETTE_KEEP_GOING=1`,
/// the sweep lists all failing seeds instead of minimizing the first.
#[test]
fn last_copy_is_never_destroyed() {
    let (first, wanted) =
        (number("VEDETTE_FIRST").unwrap_or(1), number("VEDETTE_COMBINED_SEEDS").unwrap_or(USUAL_SEEDS));
    let shape = |seed| super::safeguards::apply_environment(Plan::combined(seed));
    let enough = |totals: &Totals| totals.seeds >= wanted;
    let (failures, totals) = match number("VEDETTE_KEEP_GOING") {
        Some(1) => sweep_all(first, shape, enough),
        _ => match sweep(first, shape, enough) {
            (Some((plan, outcome)), _) => fail_with_schedule(&plan, &outcome),
            (None, totals) => (Vec::new(), totals),
        },
    };
    let Totals { seeds, failovers, switchovers, combined: counts, .. } = totals;
    let (moves, seconds) = (totals.cluster.moves_committed, totals.virtual_us / 1_000_000);
    println!(
        "{seeds} seeds, {seconds} simulated seconds, {failovers} failovers, {switchovers} switchovers, {moves} slot moves, {counts:?}"
    );
    list_failures(&failures);
    assert!(failures.is_empty(), "{} seeds fail", failures.len());
    assert!(counts.get(Count::Verified) * 3 > counts.get(Count::Confirmed) * 2, "too many writes are exempt");
    assert!(counts.get(Count::Serving) * 4 > seeds * 3, "too many worlds end without a master");
    assert!(failovers.min(switchovers).min(moves) * 10 > seeds, "too few masters and slots have changed");
    let minimums = [
        (Count::Verified, seeds * 80),
        (Count::VerifiedOnDisk, seeds * 20),
        (Count::ComparedPositions, seeds * 5),
        (Count::PlannedRequests, seeds * 5),
        (Count::Clones, seeds / 200),
        (Count::RetiredServers, seeds / 200),
    ];
    for (count, minimum) in minimums {
        assert!(counts.get(count) >= minimum, "too little was checked: {count:?} is below {minimum}");
    }
}

#[test]
fn same_seed_gives_same_digest() {
    for plan in (1..=6).map(Plan::combined) {
        let (first, second) = (run(plan.clone(), draw(&plan)), run(plan.clone(), draw(&plan)));
        assert_eq!(first.digest, second.digest, "seed {} is not deterministic", plan.seed);
    }
}

#[test]
fn schedule_round_trips() {
    for plan in (1..200).map(Plan::combined) {
        let (seed, faults) = (plan.seed, draw(&plan));
        assert_eq!(read(&write(&plan, &faults)), Ok((plan, faults)), "seed {seed}");
    }
}
