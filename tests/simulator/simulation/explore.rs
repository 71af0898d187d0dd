//! The search: runs new seeds of every kind of world for a given time, and saves each failure.

use super::check::{CLASSES, Class};
use super::sweep::number;
use super::tally::{LATE_PERCENT_MAX, Tally};
use super::{kinds, open_failures, workers};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// In fewer worlds, one or two late ones would exceed the bound although the true rate is far below it.
const RATE_SAMPLE_MIN: u64 = 200;

struct Turns {
    tally: Tally,
    next_seed: u64,
    spent: Duration,
}

/// The kind that is furthest behind its share of the time runs next, so that slow kinds do not crowd out the others.
fn take_turn(all: &Mutex<Vec<Turns>>, folder: &Path) {
    let (index, kind, seed) = {
        let mut all = all.lock().unwrap();
        let turns = all.iter_mut().enumerate();
        let (index, next) =
            turns.min_by_key(|(_, it)| it.spent / it.tally.kind.weight).expect("a kind exists");
        next.next_seed += 1;
        (index, next.tally.kind, next.next_seed - 1)
    };
    let started = Instant::now();
    let outcome = kind.run(seed);
    if let Some(failure) = &outcome.failure {
        let file = folder.join(format!("{}-{seed}.schedule", kind.name));
        std::fs::write(&file, open_failures::write(&kind, seed, failure))
            .unwrap_or_else(|error| panic!("{}: {error}", file.display()));
        println!("{} ({}): {failure}", file.display(), failure.class);
    }
    let turns = &mut all.lock().unwrap()[index];
    turns.spent += started.elapsed();
    turns.tally.record(seed, &outcome.violations);
}

/// Prints one line, and returns whether the kind passes.
fn print_result(tally: &Tally) -> bool {
    let [safety, progress, late] = CLASSES.map(|class| tally.count(class));
    let is_within_bound =
        tally.count(Class::Promptness) <= Tally::late_worlds_max(tally.worlds.max(RATE_SAMPLE_MIN));
    let percent = 100.0 * late as f64 / tally.worlds.max(1) as f64;
    let verdict = match is_within_bound {
        false => ", exceeded",
        true if percent > LATE_PERCENT_MAX as f64 => ", too few worlds to judge",
        true => "",
    };
    println!(
        "{:<24} {:>7} {safety:>7} {progress:>9} {late:>11}   {percent:.2}% (bound {LATE_PERCENT_MAX}%{verdict})",
        tally.kind.name, tally.worlds
    );
    is_within_bound && tally.first_failure().is_none()
}

/// `VEDETTE_SHAPE` limits the search to some kinds of world, separated by commas.
#[test]
#[ignore = "a search: set VEDETTE_FIRST, VEDETTE_SECONDS and VEDETTE_SAVE, and pass --ignored"]
fn new_seeds() {
    let first = number("VEDETTE_FIRST").expect("set VEDETTE_FIRST to the first seed");
    let seconds = number("VEDETTE_SECONDS").expect("set VEDETTE_SECONDS to the duration of the search");
    let folder =
        PathBuf::from(std::env::var_os("VEDETTE_SAVE").expect("set VEDETTE_SAVE to a folder for failures"));
    std::fs::create_dir_all(&folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let chosen = std::env::var("VEDETTE_SHAPE").ok();
    let names = match &chosen {
        Some(names) => Vec::from_iter(names.split(',')),
        None => Vec::from_iter(kinds::all().map(|kind| kind.name)),
    };
    let turns = |name| Turns { tally: Tally::new(name), next_seed: first, spent: Duration::ZERO };
    let all = Mutex::new(Vec::from_iter(names.into_iter().map(turns)));
    let end = Instant::now() + Duration::from_secs(seconds);
    std::thread::scope(|scope| {
        for _ in 0..workers() {
            scope.spawn(|| {
                while Instant::now() < end {
                    take_turn(&all, &folder);
                }
            });
        }
    });
    println!("{:<24}  worlds  safety  progress  promptness   rate", format!("from seed {first}"));
    let tallies = all.into_inner().unwrap().into_iter().map(|turns| turns.tally);
    let failed = Vec::from_iter(tallies.filter(|tally| !print_result(tally)).map(|tally| tally.kind.name));
    assert!(failed.is_empty(), "{} failed; the worlds are saved in {}", failed.join(", "), folder.display());
}
