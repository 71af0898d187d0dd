//! The target that `cargo test` and `tests/run` start. It builds the test binaries and runs each test in a process
//! of its own, because the standard harness can neither end a test that hangs nor report one as not run.

mod costs;
mod options;
mod outcome;
mod process;
mod report;
mod targets;

use clap::Parser;
use options::Options;
use outcome::Outcome;
use parking_lot::Mutex;
use report::{NO_MATCH, Report};
use rustix::fs::{StatVfsMountFlags, statvfs};
use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};
use std::{io, thread};
use targets::{Target, Test};

fn main() -> ExitCode {
    let options = Options::parse();
    match run(&options) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(2)
        }
    }
}

fn run(options: &Options) -> io::Result<bool> {
    std::env::set_current_dir(env!("CARGO_MANIFEST_DIR"))?;
    let targets = targets::chosen(options);
    if options.list {
        let tests = targets::find_tests(targets, options)?;
        tests.iter().for_each(|test| process::print(&format!("{}: test", test.name)));
        return if tests.is_empty() { Err(io::Error::other(NO_MATCH)) } else { Ok(true) };
    }
    let report = Mutex::new(Report::new(options.quiet));
    build_and_run(targets, options, &report)?;
    if let Some(reason) = report.lock().reason_for_no_tests() {
        return Err(io::Error::other(reason));
    }
    let mut attempted = BTreeSet::new();
    while options.install && !process::is_interrupted() {
        // The tests say what they lack, so nothing is installed for tests that were not chosen.
        let missing = &report.lock().missing_requirements() - &attempted;
        if missing.is_empty() {
            break;
        }
        let installed = install(&missing)?;
        attempted.extend(missing);
        let tests = report.lock().take_tests_lacking(&installed);
        run_all(&tests, options, &report);
    }
    Ok(report.into_inner().finish(options))
}

/// The tests with real processes take longest and leave a core free, so the others compile while they run.
fn build_and_run(targets: Vec<Target>, options: &Options, report: &Mutex<Report>) -> io::Result<()> {
    let build = |targets| {
        let mut tests = targets::find_tests(targets, options)?;
        let sweeps_left_out = tests.extract_if(.., |test| test.is_long(options) && !options.sweeps).count();
        report.lock().add_tests(tests.len(), sweeps_left_out);
        // A fixed order that keeps the heavy tests of one suite apart. Tests are taken from the end, so the long
        // ones start first, and no core idles while the last one finishes.
        let hash = |test: &Test| BuildHasherDefault::<DefaultHasher>::new().hash_one(&test.name);
        tests.sort_by_cached_key(|test| (test.is_long(options), hash(test)));
        io::Result::Ok(tests)
    };
    let (first, later): (Vec<_>, Vec<_>) =
        targets.into_iter().partition(|target| target.mostly_waits() || options.test_threads.is_some());
    let first = build(first)?;
    process::handle_interrupts();
    thread::scope(|scope| {
        scope.spawn(|| run_all(&first, options, report));
        let later = build(later).inspect_err(|_| process::interrupt())?;
        run_all(&later, options, report);
        Ok(())
    })
}

/// Tests with real processes mostly wait, so they run beside those that only compute.
fn run_all(tests: &[Test], options: &Options, report: &Mutex<Report>) {
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let (waiting, computing): (Vec<_>, Vec<_>) = tests.iter().partition(|test| test.target.mostly_waits());
    let pools = match options.test_threads {
        Some(threads) => vec![(tests.iter().collect(), threads.get())],
        None => vec![(waiting, (cores * 2).min(32)), (computing, cores)],
    };
    let pools = Vec::from_iter(pools.into_iter().map(|(tests, threads)| (Mutex::new(tests), threads)));
    thread::scope(|scope| {
        for (queue, threads) in &pools {
            for _ in 0..*threads {
                scope.spawn(move || {
                    let next = || queue.lock().pop().filter(|_| !process::is_interrupted());
                    while let Some(test) = next() {
                        run_one(test, options, report);
                    }
                });
            }
        }
    });
}

fn run_one(test: &Test, options: &Options, report: &Mutex<Report>) {
    let started = Instant::now();
    let (outcome, cpu_time) = execute(test, options)
        .unwrap_or_else(|error| (Outcome::Failed(format!("cannot be started: {error}")), Duration::ZERO));
    if !process::is_interrupted() {
        report.lock().record(test, outcome, started.elapsed(), cpu_time);
    }
}

fn execute(test: &Test, options: &Options) -> io::Result<(Outcome, Duration)> {
    // A killed test cannot remove its files. The name is short, because paths of Unix sockets are limited.
    let mut scratch = tempfile::Builder::new().prefix("v").tempdir_in(scratch_root()?)?;
    let mut command = test.command(options);
    command.env("TMPDIR", scratch.path());
    let finished =
        process::run(&test.name, command, Duration::from_secs(options.deadline), options.nocapture)?;
    let mut outcome = Outcome::of(&finished);
    if let Outcome::Failed(output) = &mut outcome
        && !process::is_interrupted()
        && scratch.path().read_dir()?.next().is_some()
    {
        scratch.disable_cleanup(true);
        output.push_str(&format!(" Its files are in {}.", scratch.path().display()));
    }
    Ok((outcome, finished.cpu_time))
}

/// Tests execute scripts and libraries that they write, which a `noexec` file system forbids.
fn scratch_root() -> io::Result<PathBuf> {
    let usual = std::env::temp_dir();
    let is_noexec = statvfs(&usual)?.f_flag.contains(StatVfsMountFlags::NOEXEC);
    Ok(if is_noexec { env!("CARGO_TARGET_TMPDIR").into() } else { usual })
}

/// Returns the requirements that are met afterwards.
fn install(missing: &BTreeSet<String>) -> io::Result<BTreeSet<String>> {
    let script = || Command::new("tests/support/requirements");
    script().arg("install").args(missing).status()?;
    let is_met =
        |name: &&String| script().args(["check", name]).output().is_ok_and(|end| end.status.success());
    Ok(missing.iter().filter(is_met).cloned().collect())
}
