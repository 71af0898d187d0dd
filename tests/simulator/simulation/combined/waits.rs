//! P11 and P15 after a restart of several servers.

use super::{CombinedPlan, Count, Defect, Exemption, Proof};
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

fn clean_shutdown(options: &str, then: &str) -> (Plan, Vec<Fault>) {
    let stops = ["n1", "n2", "n3"].map(|host| format!("at 1000 for 2000 terminate {host} - 0\n")).concat();
    read(&format!("plan seed=1 {PLAN} chaos=3000 {options}\n{stops}{then}")).expect("the schedule is valid")
}

#[test]
fn group_serves_after_a_clean_shutdown_without_any_one_host() {
    for options in ["file-mode=async", "file-mode=sync", "file-mode=async persistence=save-3600"] {
        for host in ["n1", "n3"] {
            assert_serves_every_write(clean_shutdown(options, &format!("at 2500 for 0 destroy {host} - 0")));
        }
    }
}

#[test]
fn master_that_returns_last_from_a_clean_shutdown_keeps_its_role() {
    let (plan, mut faults) = clean_shutdown("file-mode=async down-after=5000 chaos=6000", "");
    faults[0].for_ms = 4_500;
    let outcome = run(plan.clone(), faults);
    let text = report(&plan, &outcome);
    assert!(outcome.failure.is_none() && text.contains("+master-reconfirmed"), "{text}");
}

#[test]
fn wait_after_a_clean_shutdown_is_timed() {
    let (plan, faults) = clean_shutdown("file-mode=async", "at 2500 for 0 destroy n1 - 0");
    assert!(run(plan, faults).combined.get(Count::Proved(Proof::SavedFiles)) > 0);
}

#[test]
fn stale_stock_replica_does_not_replace_append_only_files() {
    // In the second case, the master loses its files.
    for damage in [0, 1] {
        let schedule = format!(
            "plan seed=1 {PLAN} file-mode=async bundled=false real-servers=false chaos=12000\n\
             at 500 for 11000 cut-replication n3 - 1\nat 8000 for 200 kill n1 - {damage}\nat 8000 for 1000 kill n2 - 0"
        );
        let (plan, faults) = read(&schedule).expect("the schedule is valid");
        let outcome = run(plan.clone(), faults);
        let count = |count| outcome.combined.get(count);
        let is_kept = count(Count::Serving) == 1 && count(Count::Exempt(Exemption::StockWithoutOffset)) == 0;
        assert!(outcome.failure.is_none() && is_kept, "{:?}\n{}", outcome.combined, report(&plan, &outcome));
    }
}
