//! The seed sweeps of combined worlds.

use super::exemption_limits::{DISASTER, PROMISED, assert_within_limits};
use super::health::Impairment;
use super::{Count, Counts, Proof, Repair};
use crate::simulation::run;
use crate::simulation::schedule::{Plan, draw, read, write};
use crate::simulation::seeds::{are_usual, seeds};
use crate::simulation::sweep::{Totals, sweep};

const PROMISED_SEEDS: u64 = 170;
const DISASTER_SEEDS: u64 = 100;
const PROMISED_LASTING_SEEDS: u64 = 40;
const DISASTER_LASTING_SEEDS: u64 = 32;
const LARGE_SYNC_SEEDS: u64 = 30;

pub(super) fn run_sweep(kind: &str, usual_seeds: u64) -> Totals {
    let totals = sweep(kind, seeds(1..1 + usual_seeds));
    let Totals { seeds, failovers, switchovers, combined: counts, .. } = &totals;
    let (moves, seconds) = (totals.cluster.moves_committed, totals.virtual_us / 1_000_000);
    println!(
        "{seeds} {kind} worlds, {seconds} simulated seconds, {failovers} failovers, {switchovers} switchovers, \
         {moves} slot moves, {counts:?}"
    );
    totals
}

pub(super) fn assert_minimums(counts: &Counts, minimums: &[(Count, u64)]) {
    let missed = Vec::from_iter(minimums.iter().filter(|(count, minimum)| counts.get(*count) < *minimum));
    assert!(missed.is_empty(), "too little was checked for these minimums: {missed:?}");
}

#[test]
fn problems_are_reported_and_remedies_work() {
    let promised = run_sweep("promised-lasting", PROMISED_LASTING_SEEDS);
    let disaster = run_sweep("disaster-lasting", DISASTER_LASTING_SEEDS);
    let (seeds, mut counts) = (promised.seeds + disaster.seeds, promised.combined);
    counts.add(&disaster.combined);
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
    let (promised, disaster) = (run_sweep("promised", PROMISED_SEEDS), run_sweep("disaster", DISASTER_SEEDS));
    if !are_usual() {
        println!("coverage and exemptions are not checked: other seeds can miss those limits by chance");
        return;
    }
    assert_within_limits(PROMISED, &promised.combined);
    assert_within_limits(DISASTER, &disaster.combined);
    let sum = |count: fn(&Totals) -> u64| count(&promised) + count(&disaster);
    let (seeds, moves) = (sum(|it| it.seeds), sum(|it| it.cluster.moves_committed));
    let (failovers, switchovers) = (sum(|it| it.failovers), sum(|it| it.switchovers));
    let mut counts = promised.combined;
    counts.add(&disaster.combined);
    super::features::assert_coverage(&counts, seeds);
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
    let Totals { seeds, combined: counts, .. } = run_sweep("large-syncs", LARGE_SYNC_SEEDS);
    assert_minimums(&counts, &[(Count::Verified, seeds * 40), (Count::Serving, seeds / 2)]);
}

#[test]
fn same_seed_gives_same_digest() {
    for plan in (1..=3)
        .flat_map(|seed| [Plan::promised(seed), Plan::disaster(seed)])
        .chain([Plan::disaster_lasting(1)])
    {
        let (first, second) = (run(plan.clone(), draw(&plan)), run(plan.clone(), draw(&plan)));
        assert_eq!(first.digest, second.digest, "seed {} is not deterministic", plan.seed);
    }
}

#[test]
fn schedule_round_trips() {
    for plan in (1..200).flat_map(|seed| {
        [
            Plan::promised(seed),
            Plan::disaster(seed),
            Plan::promised_lasting(seed),
            Plan::disaster_lasting(seed),
        ]
    }) {
        let (seed, faults) = (plan.seed, draw(&plan));
        assert_eq!(read(&write(&plan, &faults)), Ok((plan, faults)), "seed {seed}");
    }
}
