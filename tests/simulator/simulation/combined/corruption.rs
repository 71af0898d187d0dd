//! P15 for a replica that restarts with damaged files.

use super::{Count, Exemption};
use crate::simulation::schedule::read;
use crate::simulation::{report, run};

const WITH_MASTER: &str = "at 1000 for 200 corrupt-file n2 - 0";
const WITH_RESTARTED_MASTER: &str = "at 1000 for 200 corrupt-file n2 - 0\nat 1000 for 200 kill n1 - 0";
/// The master loses its data, and the replica is repaired 6 s later.
const WITH_LAST_COPY: &str =
    "at 1000 for 200 corrupt-file n2 - 0\nat 1000 for 200 kill n1 - 1\nat 7000 for 200 kill n2 - 0";
const MODES: [&str; 3] = ["async", "sync", "sync-disk"];

/// Asserts that the guarantees hold, and that the group serves again without force.
fn assert_recovers(seed: usize, mode: &str, faults: &str) {
    let schedule = format!(
        "plan seed={seed} nodes=2 down-after=500 lease=500 chaos=8000 group-size=2 shards=0 keys=6 \
         real-servers=true persistence=aof file-mode={mode}\n{faults}"
    );
    let (plan, faults) = read(&schedule).expect("the schedule is valid");
    let outcome = run(plan.clone(), faults);
    let count = |count| outcome.combined.get(count);
    let is_recovered = count(Count::Serving) == 1
        && count(Count::Verified) > 0
        && count(Count::Exempt(Exemption::ForcedFailover)) == 0;
    assert!(outcome.failure.is_none() && is_recovered, "{}", report(&plan, &outcome));
}

#[test]
fn damaged_replica_resyncs_unless_it_has_the_last_copy() {
    for (seed, mode) in MODES.into_iter().enumerate() {
        for faults in [WITH_MASTER, WITH_LAST_COPY] {
            assert_recovers(seed, mode, faults);
        }
    }
}

/// In about half of the seeds, a REPLCONF GETACK reaches the replica together with the last write.
#[test]
fn restarted_master_resumes_if_the_damaged_file_has_the_same_writes() {
    for mode in MODES {
        for seed in 0..8 {
            assert_recovers(seed, mode, WITH_RESTARTED_MASTER);
        }
    }
}
