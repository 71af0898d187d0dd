//! Plants bugs in the modelled servers, to prove that the cluster checker detects them. Each schedule must pass
//! without its bug, and fail with it for the expected reason.

use super::ClusterPlan;
use super::grid::one_move;
use crate::simulation::data_node::cluster::Bugs;
use crate::simulation::{report, run};

/// Timing decides whether a request meets the bug, so several seeds are tried.
const SEEDS: u64 = 12;

fn assert_caught(plant: fn(&mut Bugs), expected: &str, schedule: &[&str]) {
    let faults: Vec<_> = schedule.iter().map(|line| line.parse().unwrap()).collect();
    let mut cluster = ClusterPlan::default();
    plant(&mut cluster.bugs);
    let mut failures = Vec::new();
    for seed in 1..=SEEDS {
        let (plan, schedule) = one_move(seed, &cluster, faults.clone());
        let failure = run(plan, schedule).failure;
        if failure.as_ref().is_some_and(|failure| failure.contains(expected)) {
            let (plan, schedule) = one_move(seed, &ClusterPlan::default(), faults);
            let outcome = run(plan.clone(), schedule);
            assert!(outcome.failure.is_none(), "without the bug: {}", report(&plan, &outcome));
            return;
        }
        failures.push(failure);
    }
    panic!("no seed fails with `{expected}`: {failures:?}");
}

#[test]
fn source_that_resumes_on_a_timeout() {
    let schedule = ["committed 0 for 2000 refuse-maps source - 0"];
    assert_caught(|bugs| bugs.resumes_on_timeout = true, "executed a write", &schedule);
}

#[test]
fn source_that_serves_reads_while_frozen() {
    let schedule = ["committed 0 for 4000 refuse-maps source - 0"];
    assert_caught(|bugs| bugs.reads_while_frozen = true, "executed a read", &schedule);
}

#[test]
fn target_that_seals_without_acknowledgements() {
    let schedule = [
        "connecting 0 for 1000 cut n4 n5 1",
        "connecting 0 for 1000 cut n4 n6 1",
        "committed 0 for 2500 kill target - 1",
    ];
    assert_caught(|bugs| bugs.seals_without_acks = true, "lacks the confirmed write", &schedule);
}

#[test]
fn master_that_trims_by_a_map_without_its_epoch() {
    let schedule = [
        "at 0 for 3000 refuse-maps n5 - 0",
        "at 0 for 3000 refuse-maps n6 - 0",
        "trim 0 for 2500 kill target - 1",
    ];
    assert_caught(|bugs| bugs.trims_by_any_map = true, "lacks the confirmed write", &schedule);
}

#[test]
fn source_that_forwards_no_writes() {
    assert_caught(|bugs| bugs.forwards_nothing = true, "lacks the confirmed write", &[]);
}

#[test]
fn target_that_keeps_the_keys_of_an_aborted_attempt() {
    assert_caught(|bugs| bugs.never_trims = true, "twice", &["frozen 0 for 50 bounce source - 0"]);
}

#[test]
fn source_that_never_deletes_moved_keys() {
    assert_caught(|bugs| bugs.never_trims = true, "I23", &[]);
}

#[test]
fn source_that_refuses_commands_while_frozen() {
    assert_caught(|bugs| bugs.refuses_while_frozen = true, "I25", &[]);
}
