//! P11 for a `sync-disk` group after a power cut from which one host does not return.

use super::{CombinedPlan, Count, Defect};
use crate::simulation::schedule::{Fault, Plan, read};
use crate::simulation::{report, run};

const PLAN: &str = "nodes=3 down-after=500 lease=500 group-size=3 shards=0 keys=6 real-servers=true \
                    persistence=aof file-mode=sync-disk failovers-max=3";
const SEEDS: u64 = 3;

/// No operator acts in this world.
fn power_cut_without(seed: u64, host: &str) -> (Plan, Vec<Fault>) {
    let schedule = format!(
        "plan seed={seed} {PLAN} chaos=5100\nat 5000 for 300 power-cut - - 0\nat 5001 for 0 destroy {host} - 0"
    );
    read(&schedule).expect("the schedule is valid")
}

fn assert_serves_every_write((plan, faults): (Plan, Vec<Fault>)) {
    let outcome = run(plan.clone(), faults);
    let count = |count| outcome.combined.get(count);
    let is_recovered = count(Count::Serving) == 1
        && count(Count::Confirmed) > 0
        && count(Count::Verified) == count(Count::Confirmed)
        && count(Count::Ran("failover")) == 0;
    assert!(outcome.failure.is_none() && is_recovered, "{:?}\n{}", outcome.combined, report(&plan, &outcome));
}

#[test]
fn sync_disk_serves_after_a_power_cut_without_a_replica() {
    (1..=SEEDS).for_each(|seed| assert_serves_every_write(power_cut_without(seed, "n3")));
}

#[test]
fn sync_disk_serves_after_a_power_cut_without_the_master() {
    (1..=SEEDS).for_each(|seed| assert_serves_every_write(power_cut_without(seed, "n1")));
}

#[test]
fn lasting_power_cut_needs_no_forced_failover() {
    for host in ["n1", "n3"] {
        let schedule = format!(
            "plan seed=1 {PLAN} chaos=0 operator=commands\nlasting 5000 for 300 power-cut {host} - 0"
        );
        assert_serves_every_write(read(&schedule).expect("the schedule is valid"));
    }
}

#[test]
fn needless_wait_is_caught() {
    for host in ["n1", "n3"] {
        let (plan, faults) = power_cut_without(1, host);
        let defect = Some(Defect::FsyncsNotRecorded);
        let plan =
            Plan { combined: plan.combined.map(|combined| CombinedPlan { defect, ..combined }), ..plan };
        let outcome = run(plan.clone(), faults);
        let is_caught = outcome.failure.as_ref().is_some_and(|failure| failure.starts_with("I50"));
        assert!(is_caught, "the wait for {host} does not violate I50\n{}", report(&plan, &outcome));
    }
}
