//! A stock master that restarts from its append-only file, in worlds whose clients do not call `WAIT`.

use super::Count;
use crate::simulation::schedule::read;
use crate::simulation::{report, run};

const PLAN: &str = "nodes=3 down-after=2000 lease=500 group-size=3 shards=0 keys=6 bundled=false real-servers=false \
                    persistence=aof file-mode=async failovers-max=3 no-wait=true chaos=8000";
const SEEDS: u64 = 3;
const RESTART: &str = "at 2000 for 100 kill n1 - 0";
const NO_RESYNC: &str = "at 2050 for 5000 cut-replication n1 - 1";
const KEPT: &str = "restarted with its append-only file";

struct Story {
    /// Acknowledged after the first fault, and missing on the final master.
    lost_writes: u64,
    events: String,
    report: String,
}

impl Story {
    /// Asserts that the group ends with a master that has every write from before the first fault.
    fn play(seed: u64, options: &str, faults: &[&str]) -> Self {
        let schedule = format!("plan seed={seed} {PLAN} {options}\n{}", faults.join("\n"));
        let (plan, faults) = read(&schedule).expect("the schedule is valid");
        let outcome = run(plan.clone(), faults);
        let count = |is_before_faults, is_kept| {
            outcome.combined.get(Count::Acknowledged { is_before_faults, is_kept })
        };
        let report = format!("{schedule}\n{:?}\n{}", outcome.combined, report(&plan, &outcome));
        assert!(outcome.failure.is_none() && outcome.combined.get(Count::Serving) == 1, "{report}");
        assert!(count(true, true) > 0 && count(true, false) == 0, "{report}");
        let events = Vec::from_iter(outcome.trace.iter().map(|(_, line)| line.as_str())).join("\n");
        Story { lost_writes: count(false, false), events, report }
    }

    fn has(&self, text: &str) -> bool {
        self.events.contains(text)
    }
}

#[test]
fn master_keeps_its_role_and_every_acknowledged_write() {
    // The second restart ends just before the grace for a crash does.
    for (seed, restart) in
        (1..=SEEDS).flat_map(|seed| [(seed, RESTART), (seed, "at 2000 for 295 kill n1 - 0")])
    {
        let story = Story::play(seed, "", &[restart]);
        assert!(
            story.has(KEPT) && !story.has("+switch-master") && story.lost_writes == 0,
            "{}",
            story.report
        );
    }
}

#[test]
fn second_crash_before_the_resync_is_failed_over() {
    for seed in 1..=SEEDS {
        let story = Story::play(seed, "", &[RESTART, NO_RESYNC, "at 3000 for 0 destroy n1 - 0"]);
        assert!(story.has(KEPT) && story.has("had not resynced"), "{}", story.report);
    }
}

#[test]
fn replica_that_has_resynced_is_preferred() {
    for host in ["n2", "n3"] {
        let cut = format!("at 2050 for 5000 cut-replication {host} - 1");
        let story = Story::play(1, "", &[RESTART, &cut, "at 4000 for 0 destroy n1 - 0"]);
        assert!(story.has(KEPT) && story.has("+switch-master") && story.lost_writes == 0, "{}", story.report);
    }
}

#[test]
fn second_restart_before_the_resync_keeps_the_earlier_writes() {
    // With its file, without it, with a part of it, and after a failover.
    for (down_ms, damage) in [(100, 0), (100, 1), (100, 4), (4000, 0)] {
        let second = format!("at 3000 for {down_ms} kill n1 - {damage}");
        let story = Story::play(1, "", &[RESTART, NO_RESYNC, &second]);
        assert!(story.has(KEPT), "{}", story.report);
    }
}

#[test]
fn restarted_replica_does_not_block_the_failover_before_the_resync() {
    let faults = [RESTART, NO_RESYNC, "at 2500 for 100 kill n2 - 0", "at 3000 for 0 destroy n1 - 0"];
    let story = Story::play(1, "", &faults);
    assert!(story.has(KEPT) && story.has("+switch-master"), "{}", story.report);
}

#[test]
fn crash_loop_is_failed_over_before_the_former_sets_expire() {
    let mut faults = Vec::from_iter((2..13).map(|at_s| format!("at {at_s}000 for 100 kill n1 - 0")));
    faults.push("at 2050 for 11000 cut-replication n1 - 1".to_owned());
    let story = Story::play(1, "chaos=13000", &Vec::from_iter(faults.iter().map(String::as_str)));
    assert!(story.has(KEPT) && story.has("+switch-master"), "{}", story.report);
}

#[test]
fn new_leader_fails_over_before_the_resync() {
    let faults = [RESTART, NO_RESYNC, "at 3000 for 1000 kill leader - 0", "at 3000 for 0 destroy n1 - 0"];
    let story = Story::play(1, "", &faults);
    assert!(story.has(KEPT) && story.has("had not resynced"), "{}", story.report);
}

#[test]
fn master_with_less_data_is_replaced() {
    for restart in ["at 2000 for 100 kill n1 - 1", "at 2000 for 100 cut-file n1 - 0"] {
        let story = Story::play(1, "", &[restart, NO_RESYNC]);
        assert!(!story.has(KEPT) && story.has("+switch-master"), "{}", story.report);
    }
}

#[test]
fn master_is_replaced_if_clients_call_wait() {
    let story = Story::play(1, "no-wait=false", &[RESTART, NO_RESYNC]);
    assert!(!story.has(KEPT) && story.has("+switch-master"), "{}", story.report);
}
