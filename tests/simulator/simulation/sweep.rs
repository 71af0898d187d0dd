//! Runs many seeds of one kind of world in parallel. Has the sweep of worlds with one group, and the check of
//! determinism.

use super::kinds::{self, WorldKind};
use super::schedule::{Fault, Plan, draw, write};
use super::seeds::seeds;
use super::tally::Tally;
use super::{Outcome, describe, run, shrink::shrink, workers};
use std::io::Write;
use std::ops::{ControlFlow, Range};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::time::Instant;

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

impl Totals {
    fn add(&mut self, outcome: &Outcome) {
        self.seeds += 1;
        self.failovers += outcome.failovers;
        self.switchovers += outcome.switchovers;
        self.unchecked += outcome.unchecked;
        self.left_to_operator += u64::from(outcome.left_to_operator);
        self.cluster.add(&outcome.cluster);
        self.durability.add(&outcome.durability);
        self.stock += outcome.stock;
        self.virtual_us += outcome.virtual_us;
        self.combined.add(&outcome.combined);
        self.proxy.add(&outcome.proxy);
    }
}

/// Reports a panic as a violation.
pub fn catching_panics(run: impl FnOnce() -> Outcome) -> Outcome {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
        let text =
            panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        Outcome::of(vec![violation!(Panic, "{}", text.unwrap_or_default())])
    })
}

pub fn run_catching_panics(plan: &Plan, faults: Vec<Fault>) -> Outcome {
    catching_panics(|| run(plan.clone(), faults))
}

/// Runs the seeds on all workers, until `record` breaks. Seeds that have begun are still recorded.
pub fn for_each_seed<T>(
    seeds: Range<u64>,
    run: impl Fn(u64) -> T + Sync,
    record: impl FnMut(u64, T) -> ControlFlow<()> + Send,
) {
    let (seeds, record) = (Mutex::new(seeds), Mutex::new(record));
    let work = || {
        for seed in std::iter::from_fn(|| seeds.lock().unwrap().next()) {
            let result = run(seed);
            if record.lock().unwrap()(seed, result).is_break() {
                *seeds.lock().unwrap() = 0..0;
            }
        }
    };
    std::thread::scope(|scope| (0..workers()).for_each(|_| drop(scope.spawn(work))));
}

/// Fails the test unless the `Tally` of these seeds passes.
pub fn sweep(kind: &str, seeds: Range<u64>) -> Totals {
    sweep_until(kinds::named(kind), seeds, |_| false)
}

fn sweep_until(
    kind: WorldKind,
    seeds: Range<u64>,
    mut is_done: impl FnMut(&Totals) -> bool + Send,
) -> Totals {
    let (mut tally, mut totals) = (Tally::new(kind.name), Totals::default());
    for_each_seed(
        seeds,
        |seed| kind.run(seed),
        |seed, outcome| {
            totals.add(&outcome);
            tally.record(seed, &outcome.violations);
            let should_stop = is_done(&totals) || tally.first_failure().is_some();
            if should_stop { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        },
    );
    if let Some((seed, failure)) = tally.first_failure() {
        // Printed first, because minimizing takes a while.
        println!("seed {seed}: {}", describe(&kind.run(*seed)));
        if let Some((plan, faults)) = kind.schedule(*seed).and_then(|(plan, faults)| shrink(&plan, &faults)) {
            let header = format!("# failure: {}\n# world: {} {seed}", failure.replace('\n', " "), kind.name);
            println!("minimized:\n{header}\n{}", write(&plan, &faults));
        }
    }
    tally.assert_passes();
    totals
}

pub fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().and_then(|text| text.parse().ok())
}

/// `VEDETTE_FAILOVERS` ends the run after that many failovers instead of a number of seeds.
#[test]
fn guarantees_hold_under_every_seed() {
    let failovers = number("VEDETTE_FAILOVERS");
    let seeds = seeds(1..if failovers.is_some() { u32::MAX.into() } else { 65 });
    let failovers_max = failovers.unwrap_or(u64::MAX);
    let started = Instant::now();
    let mut reported_at = Instant::now();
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
    let kind = kinds::from_environment().unwrap_or_else(|| kinds::named("mixed"));
    let totals = sweep_until(kind, seeds, |totals| {
        if reported_at.elapsed().as_secs() >= 60 {
            reported_at = Instant::now();
            print_progress(totals);
        }
        totals.failovers >= failovers_max
    });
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
