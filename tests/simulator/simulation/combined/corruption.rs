//! P15 for a replica that restarts with damaged files.

use super::{Count, Exemption};
use crate::simulation::schedule::read;
use crate::simulation::{report, run};

const WITH_MASTER: &str = "at 1000 for 200 corrupt-file n2 - 0";
const WITH_RESTARTED_MASTER: &str = "at 1000 for 200 corrupt-file n2 - 0\nat 1000 for 200 kill n1 - 0";
/// The master loses its data, and the replica is repaired 6 s later.
const WITH_LAST_COPY: &str =
    "at 1000 for 200 corrupt-file n2 - 0\nat 1000 for 200 kill n1 - 1\nat 7000 for 200 kill n2 - 0";
const REPAIR: &str = "at 7000 for 200 kill n2 - 0";
const SEEDS_MAX: usize = 8;

/// Panics if a guarantee is violated. The error is the report of a group that does not serve again without force.
fn recover(seed: usize, mode: &str, faults: &str) -> Result<(), String> {
    let schedule = format!(
        "plan seed={seed} nodes=2 down-after=500 lease=500 chaos=8000 group-size=2 shards=0 keys=6 \
         real-servers=true persistence=aof file-mode={mode}\n{faults}"
    );
    let (plan, faults) = read(&schedule).expect("the schedule is valid");
    let outcome = run(plan.clone(), faults);
    assert!(outcome.failure.is_none(), "{}", report(&plan, &outcome));
    let count = |count| outcome.combined.get(count);
    let is_recovered = count(Count::Serving) == 1
        && count(Count::Verified) > 0
        && count(Count::Exempt(Exemption::ForcedFailover)) == 0;
    if is_recovered { Ok(()) } else { Err(report(&plan, &outcome)) }
}

#[test]
fn damaged_replica_resyncs_unless_it_has_the_last_copy() {
    for (seed, mode) in ["async", "sync", "sync-disk"].into_iter().enumerate() {
        for faults in [WITH_MASTER, WITH_LAST_COPY] {
            recover(seed, mode, faults).unwrap_or_else(|report| panic!("{report}"));
        }
    }
}

/// The replica's file has the higher offset if a REPLCONF GETACK arrived together with the last write. The group then
/// waits for its repair.
#[test]
fn restarted_master_resumes_unless_the_damaged_file_has_a_higher_offset() {
    for mode in ["async", "sync", "sync-disk"] {
        let resumes = (0..SEEDS_MAX).any(|seed| {
            let resumes = recover(seed, mode, WITH_RESTARTED_MASTER).is_ok();
            if !resumes {
                let with_repair = format!("{WITH_RESTARTED_MASTER}\n{REPAIR}");
                recover(seed, mode, &with_repair).unwrap_or_else(|report| panic!("{report}"));
            }
            resumes
        });
        assert!(resumes, "the master never resumed in {mode}");
    }
}
