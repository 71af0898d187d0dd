//! Plants bugs in the production server, to prove that durability worlds detect them. Each schedule must pass
//! without its bug, and violate the expected invariant with it.

use super::DurabilityPlan;
use super::history::Invariant;
use crate::simulation::schedule::{Fault, Plan};
use crate::simulation::shrink::shrink;
use crate::simulation::{report, run};
use std::collections::BTreeSet;
use vedette::base::model::Durability;
use vedette::server::InjectedBugs;

/// Timing decides whether a request meets the bug, so several seeds are tried.
const SEEDS: u64 = 20;
/// Clients keep using a master that is being replaced.
const PARTITION: &[&str] = &["at 300 for 2500 isolate-with-clients master - 0"];
/// The master fails before its replicas have left the sync set.
const KILL_WITHOUT_REPLICAS: &[&str] =
    &["at 300 for 900 cut-replication master - 1", "at 1100 for 1500 kill master - 1"];

/// The bugs that `VEDETTE_BUG` selects by this name.
pub fn named(name: &str) -> Option<InjectedBugs> {
    let mut bugs = InjectedBugs::default();
    *match name {
        "reply_released_early" => &mut bugs.reply_released_early,
        "dirty_reads" => &mut bugs.dirty_reads,
        "degrades_without_commit" => &mut bugs.degrades_without_commit,
        "reads_without_lease" => &mut bugs.reads_without_lease,
        _ => return None,
    } = true;
    Some(bugs)
}

fn sync() -> DurabilityPlan {
    DurabilityPlan { mode: Durability::Sync, ..DurabilityPlan::default() }
}

fn sync_with(bug: &str) -> DurabilityPlan {
    DurabilityPlan { bugs: named(bug).expect("the bug exists"), ..sync() }
}

fn world(seed: u64, durability: &DurabilityPlan, schedule: &[&str]) -> (Plan, Vec<Fault>) {
    let plan = Plan { chaos_ms: 3_000, ..Plan::durable_group(seed, 2, durability.clone()) };
    (plan, schedule.iter().map(|line| line.parse().unwrap()).collect())
}

/// Every seed that reveals one of the `expected` violations must pass with `sync` and no bug.
fn assert_caught(faulty: &DurabilityPlan, schedule: &[&str], expected: &[Invariant]) {
    let mut missing: BTreeSet<Invariant> = expected.iter().copied().collect();
    for seed in 1..=SEEDS {
        let (plan, faults) = world(seed, faulty, schedule);
        let (outcome, missing_before) = (run(plan, faults), missing.len());
        missing.retain(|invariant| !outcome.durability.violations.contains_key(invariant));
        if missing.len() < missing_before {
            assert!(outcome.failure.is_some(), "a violation must fail the run");
            let (plan, faults) = world(seed, &sync(), schedule);
            let outcome = run(plan.clone(), faults);
            assert!(outcome.failure.is_none(), "without the bug: {}", report(&plan, &outcome));
        }
        if missing.is_empty() {
            return;
        }
    }
    panic!("no seed violates {missing:?}");
}

#[test]
fn reply_released_early() {
    assert_caught(&sync_with("reply_released_early"), PARTITION, &[Invariant::LostWrite]);
}

#[test]
fn dirty_reads() {
    assert_caught(&sync_with("dirty_reads"), KILL_WITHOUT_REPLICAS, &[Invariant::DirtyRead]);
}

#[test]
fn degrades_without_commit() {
    assert_caught(&sync_with("degrades_without_commit"), KILL_WITHOUT_REPLICAS, &[Invariant::LostWrite]);
}

#[test]
fn reads_without_lease() {
    assert_caught(&sync_with("reads_without_lease"), PARTITION, &[Invariant::StaleRead]);
}

#[test]
fn async_group_fails_the_check() {
    let expected = [Invariant::LostWrite, Invariant::StaleRead, Invariant::LockHeldTwice];
    assert_caught(&DurabilityPlan::default(), PARTITION, &expected);
}

#[test]
fn failing_schedule_is_minimized() {
    let schedule = ["at 100 for 200 pause s2 - 0", PARTITION[0], "at 900 for 300 duplicate - - 10"];
    let (plan, faults) = world(1, &sync_with("reply_released_early"), &schedule);
    let (plan, faults) = shrink(&plan, &faults).expect("the bug is caught");
    assert_eq!(faults.len(), 1, "{faults:?}");
    assert!(run(plan, faults).failure.is_some(), "what is left still fails");
}
