//! Runs many seeds in parallel: the normal run, the long run, and a sample that is run twice to check
//! determinism.

use super::schedule::{Fault, Plan, draw, write};
use super::seeds::seeds;
use super::{Outcome, report, run, shrink::shrink, workers};
use std::collections::BTreeMap;
use std::io::Write;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;
use vedette::base::model::Durability;

#[derive(Default)]
pub struct Totals {
    pub seeds: u64,
    pub failovers: u64,
    pub switchovers: u64,
    pub unchecked: u64,
    pub stock: u64,
    pub virtual_us: u64,
    pub left_to_operator: u64,
    pub cluster: super::cluster::Counts,
    pub durability: super::durability::Counts,
    pub combined: super::combined::Counts,
    pub proxy: super::proxy::Counts,
}

/// Runs a schedule and reports a panic as an ordinary failure.
pub fn run_catching_panics(plan: &Plan, faults: Vec<Fault>) -> Outcome {
    let caught = std::panic::catch_unwind(|| run(plan.clone(), faults));
    caught.unwrap_or_else(|panic| Outcome {
        failure: Some(format!("panic: {}", message(&*panic))),
        ..Outcome::default()
    })
}

/// Runs the seeds, with plans from `shape`, until one fails. Returns the lowest failing seed and the totals.
pub fn sweep(seeds: Range<u64>, shape: impl Fn(u64) -> Plan + Sync) -> (Option<(Plan, Outcome)>, Totals) {
    let (failures, totals) = run_seeds(seeds, shape, |_, has_failed| has_failed);
    (failures.into_iter().next(), totals)
}

/// Like `sweep`, but continues after a failure, and returns all failing seeds in order.
pub fn sweep_all(seeds: Range<u64>, shape: impl Fn(u64) -> Plan + Sync) -> (Vec<(Plan, Outcome)>, Totals) {
    run_seeds(seeds, shape, |_, _| false)
}

fn run_seeds(
    seeds: Range<u64>,
    shape: impl Fn(u64) -> Plan + Sync,
    should_stop: impl Fn(&Totals, bool) -> bool + Sync,
) -> (Vec<(Plan, Outcome)>, Totals) {
    let (next, stop) = (AtomicU64::new(seeds.start), AtomicBool::new(false));
    let found = Mutex::new(BTreeMap::new());
    let totals = Mutex::new(Totals::default());
    std::thread::scope(|scope| {
        for _ in 0..workers() {
            scope.spawn(|| {
                while !stop.load(Ordering::Relaxed) {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        break;
                    }
                    let plan = shape(seed);
                    let outcome = run_catching_panics(&plan, draw(&plan));
                    let mut totals = totals.lock().unwrap();
                    totals.seeds += 1;
                    totals.failovers += outcome.failovers;
                    totals.switchovers += outcome.switchovers;
                    totals.unchecked += outcome.unchecked;
                    totals.left_to_operator += u64::from(outcome.left_to_operator);
                    totals.cluster.add(&outcome.cluster);
                    totals.durability.add(&outcome.durability);
                    totals.stock += outcome.stock;
                    totals.virtual_us += outcome.virtual_us;
                    totals.combined.add(&outcome.combined);
                    totals.proxy.add(&outcome.proxy);
                    if should_stop(&totals, outcome.failure.is_some()) {
                        stop.store(true, Ordering::Relaxed);
                    }
                    drop(totals);
                    if outcome.failure.is_some() {
                        found.lock().unwrap().insert(seed, (plan, outcome));
                    }
                }
            });
        }
    });
    (found.into_inner().unwrap().into_values().collect(), totals.into_inner().unwrap())
}

/// Fails the test with the seed's trace and its shrunk schedule.
pub fn fail_with_schedule(plan: &Plan, outcome: &Outcome) -> ! {
    // Printed first, because shrinking takes a while.
    println!("seed {} fails: {:?}", plan.seed, outcome.failure);
    let faults = draw(plan);
    let (smaller, fewer) = shrink(plan, &faults).unwrap_or((plan.clone(), faults));
    let is_on_disk = plan.durability.as_ref().map(|durability| durability.mode == Durability::SyncDisk);
    let shape = match (&plan.cluster, &plan.deployment) {
        _ if plan.combined.as_ref().is_some_and(|combined| combined.operator.is_some()) => {
            "VEDETTE_SHAPE=lasting "
        }
        _ if plan.combined.as_ref().is_some_and(|combined| combined.has_agents) => "VEDETTE_SHAPE=agents ",
        _ if plan.proxy.is_some() => "VEDETTE_SHAPE=proxy ",
        _ if plan.combined.is_some() => "VEDETTE_SHAPE=combined ",
        (Some(cluster), _) if is_on_disk.is_some() && cluster.shards > 0 => "VEDETTE_SHAPE=sync-cluster ",
        _ if is_on_disk == Some(true) => "VEDETTE_SHAPE=sync-disk ",
        _ if is_on_disk == Some(false) => "VEDETTE_SHAPE=sync ",
        (Some(cluster), _) if cluster.real_servers => "VEDETTE_SHAPE=real-cluster ",
        (Some(_), _) => "VEDETTE_SHAPE=cluster ",
        (None, Some(_)) => "VEDETTE_SHAPE=operations ",
        (None, None) => "",
    };
    panic!(
        "{}\ncut down, for a file in tests/simulator/simulation/regressions:\n{}\nreplay: {shape}VEDETTE_SEED={} \
         tests/run simulation::replay --ignored --nocapture",
        report(plan, outcome),
        write(&smaller, &fewer),
        plan.seed
    );
}

pub fn message(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().cloned();
    text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned())).unwrap_or_default()
}

pub fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().and_then(|text| text.parse().ok())
}

/// `VEDETTE_SHAPE`: ordinary, dense, mixed, operations, cluster, real-cluster, sync, sync-disk, sync-cluster, combined,
/// lasting, agents or proxy.
pub fn shape_from_env(usual: fn(u64) -> Plan) -> fn(u64) -> Plan {
    match std::env::var("VEDETTE_SHAPE").as_deref() {
        Ok("combined") => Plan::combined,
        Ok("lasting") => Plan::lasting,
        Ok("agents") => Plan::with_agents,
        Ok("proxy") => Plan::proxy,
        Ok("cluster") => Plan::cluster,
        Ok("real-cluster") => Plan::real_cluster,
        Ok("sync") => Plan::sync,
        Ok("sync-disk") => Plan::sync_disk,
        Ok("sync-cluster") => Plan::sync_cluster,
        Ok("dense") => Plan::dense,
        Ok("mixed") => Plan::mixed,
        Ok("operations") => Plan::operations,
        Ok("ordinary") => Plan::from_seed,
        _ => usual,
    }
}

/// `VEDETTE_FAILOVERS` ends the run after that many failovers instead of a number of seeds.
#[test]
fn guarantees_hold_under_every_seed() {
    let failovers = number("VEDETTE_FAILOVERS");
    let seeds = seeds(1..if failovers.is_some() { u32::MAX.into() } else { 65 });
    let failovers_max = failovers.unwrap_or(u64::MAX);
    let started = Instant::now();
    let reported_at = Mutex::new(Instant::now());
    let summary = |totals: &Totals| {
        let (seconds, hours) = (started.elapsed().as_secs_f64(), totals.virtual_us as f64 / 3.6e9);
        format!(
            "{} seeds, {} failovers ({} of stock servers) and {} switchovers, {} more after a disk had lied; {hours:.1} \
             simulated hours in {seconds:.0} s: {:.0} failovers/s, {:.1} seeds/s, {:.1} simulated hours/min",
            totals.seeds,
            totals.failovers,
            totals.stock,
            totals.switchovers,
            totals.unchecked,
            totals.failovers as f64 / seconds,
            totals.seeds as f64 / seconds,
            hours / seconds * 60.0
        )
    };
    // Write to stderr directly, because the test runner hides the output of passing tests.
    let print_progress =
        |totals: &Totals| drop(writeln!(std::io::stderr(), "simulator: {}", summary(totals)));
    let (failures, totals) = run_seeds(seeds, shape_from_env(Plan::mixed), |totals, has_failed| {
        let mut reported_at = reported_at.lock().unwrap();
        if reported_at.elapsed().as_secs() >= 60 {
            *reported_at = Instant::now();
            print_progress(totals);
        }
        has_failed || totals.failovers >= failovers_max
    });
    if let Some((plan, outcome)) = failures.first() {
        println!("{}", summary(&totals));
        fail_with_schedule(plan, outcome);
    }
    print_progress(&totals);
    assert!(totals.failovers > totals.seeds / 4, "too few failovers: {}", summary(&totals));
}

/// Uses 1% of the sweep's seeds, and at least 12.
#[test]
fn same_seed_gives_same_digest() {
    let count = (number("VEDETTE_SEEDS").unwrap_or(600) / 100).clamp(12, 1000);
    for seed in (1..=count).map(|n| n * 7) {
        let plan = match seed % 4 {
            0 => Plan::dense(seed),
            1 => Plan::operations(seed),
            _ => Plan::from_seed(seed),
        };
        let (first, second) = (run(plan.clone(), draw(&plan)), run(plan.clone(), draw(&plan)));
        assert_eq!(first.digest, second.digest, "seed {seed} is not deterministic");
        assert_eq!(first.failure, None, "seed {seed}");
    }
}
