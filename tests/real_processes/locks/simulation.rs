//! Checks the lock's guarantees over dozens of seeds. Runs that violate its assumptions must fail the same
//! checks, which shows that the checks work.

use super::world::{FaultProfile, World};

/// Set `VEDETTE_LOCK_SEEDS` to run more.
fn seeds() -> u64 {
    std::env::var("VEDETTE_LOCK_SEEDS").ok().and_then(|text| text.parse().ok()).unwrap_or(15)
}

/// Runs `check` for every seed. Returns how often the lock was held.
#[track_caller]
fn for_each_seed(faults: &FaultProfile, check: impl Fn(&World, u64)) -> usize {
    let mut held = 0;
    for seed in 0..seeds() {
        let world = World::run(seed, faults.clone());
        check(&world, seed);
        held += world.hold_periods.len();
    }
    held
}

fn assert_exclusive_and_fenced(world: &World, seed: u64) {
    assert!(world.overlaps().is_empty(), "seed {seed}: two holders at once: {:?}", world.overlaps());
    assert_fenced(world, seed);
}

fn assert_fenced(world: &World, seed: u64) {
    assert!(
        world.fence_violations().is_empty(),
        "seed {seed}: fencing tokens do not increase: {:?}",
        world.fence_violations()
    );
}

/// Covers bounded clock drift, late and lost messages, and holders paused for longer than the TTL.
#[test]
fn lock_is_exclusive_under_bounded_drift() {
    for (servers, pause_ms) in [(3, 0), (3, 5000), (5, 5000), (1, 3000)] {
        let faults = FaultProfile { servers, pause_ms, ..FaultProfile::default() };
        let held = for_each_seed(&faults, assert_exclusive_and_fenced);
        assert!(held > 100, "too few acquisitions to be meaningful: {held} with {servers} servers");
    }
}

/// Restarted servers lose every lock but keep their fencing tokens (`appendonly`).
#[test]
fn restarted_server_is_ignored_until_lost_locks_expire() {
    let faults = FaultProfile {
        restarts: true,
        loses_locks: true,
        pause_ms: 3000,
        run_ms: 240_000,
        ..FaultProfile::default()
    };
    let held = for_each_seed(&faults, assert_exclusive_and_fenced);
    println!("{held} acquisitions while servers lose locks");
    assert!(held > 100, "too few acquisitions to be meaningful: {held}");
    // Without the restart guard, such a server allows two holders.
    let unguarded = FaultProfile { guard_ms: 0, ..faults };
    let overlaps: usize = (0..seeds()).map(|seed| World::run(seed, unguarded.clone()).overlaps().len()).sum();
    assert!(overlaps > 0, "no overlap without the restart guard: the check is ineffective");
}

/// With up to 60% clock drift, expiry no longer ensures exclusion, but fencing tokens still order the
/// holders.
#[test]
fn fencing_tokens_increase_under_extreme_drift() {
    for servers in [3, 5] {
        let faults = FaultProfile {
            servers,
            max_drift: 6000,
            pause_ms: 4000,
            restarts: true,
            ..FaultProfile::default()
        };
        let (mut overlaps, mut held) = (0, 0);
        for seed in 0..seeds() {
            let world = World::run(seed, faults.clone());
            assert_fenced(&world, seed);
            overlaps += world.overlaps().len();
            held += world.hold_periods.len();
        }
        println!("extreme drift, {servers} servers: {overlaps} overlaps in {held} acquisitions");
        assert!(overlaps > 0, "no overlap under extreme drift: the check is ineffective");
    }
}

/// The guarantee requires servers to persist their fencing tokens.
#[test]
fn fencing_tokens_require_persistent_majority() {
    let faults = FaultProfile {
        restarts: true,
        loses_locks: true,
        loses_fences: true,
        run_ms: 240_000,
        ..FaultProfile::default()
    };
    let wrong: usize =
        (0..seeds()).map(|seed| World::run(seed, faults.clone()).fence_violations().len()).sum();
    assert!(wrong > 0, "lost fencing tokens were not detected: the check is ineffective");
}

/// The resource must check the fencing token, because a write sent in time can arrive after the next
/// holder's.
#[test]
fn only_fencing_token_detects_late_write() {
    let faults = FaultProfile { pause_ms: 5000, late_ms: 3000, ..FaultProfile::default() };
    let (mut late, mut writes) = (0, 0);
    for seed in 0..seeds() {
        let world = World::run(seed, faults.clone());
        assert_exclusive_and_fenced(&world, seed);
        let mut greatest = 0;
        for write in &world.writes {
            assert_eq!(write.accepted, write.fence >= greatest);
            greatest = greatest.max(write.fence);
        }
        writes += world.writes.len();
        late += world.writes.iter().filter(|write| !write.accepted).count();
    }
    println!("{late} of {writes} writes arrived after one of a later holder");
    assert!(late > 0, "no write was late: the resource had nothing to refuse");
}

/// The seed determines the run.
#[test]
fn same_seed_gives_same_run() {
    let faults = FaultProfile { pause_ms: 5000, restarts: true, ..FaultProfile::default() };
    let trace = |seed| format!("{:?}", World::run(seed, faults.clone()).hold_periods);
    assert_eq!(trace(7), trace(7));
    assert_ne!(trace(7), trace(8));
}
