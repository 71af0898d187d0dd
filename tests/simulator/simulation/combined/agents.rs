//! Stock worlds with an agent beside each server. The agent and a switchover share `CLIENT PAUSE`, so either could end
//! the other's pause. All other checks of combined worlds apply too.

use super::defects::assert_are_caught_in;
use super::sweep::{assert_minimums, run_sweep};
use super::{Count, Defect};
use crate::simulation::sweep::Totals;

const USUAL_SEEDS: u64 = 30;

const PLAN: &str =
    "plan seed=1 nodes=3 bundled=false down-after=1000 chaos=9000 group-size=3 shards=0 keys=6 agents=true";

#[test]
fn agents_fence_old_masters_and_cost_no_write() {
    let Totals { seeds, failovers, switchovers, combined: counts, .. } = run_sweep("agents", USUAL_SEEDS);
    assert!(failovers.min(switchovers) * 10 > seeds, "too few masters have changed");
    let minimums = [
        (Count::Verified, seeds * 40),
        (Count::Serving, seeds / 2),
        (Count::FencedProbes, seeds),
        (Count::UnfencedProbes, seeds * 5),
    ];
    assert_minimums(&counts, &minimums);
}

#[test]
fn missing_fence_is_caught() {
    assert_are_caught_in(PLAN, "at 3000 for 5000 isolate n1 - 0", &[(Defect::AgentNeverPauses, "I66")]);
}

#[test]
fn missing_fence_of_a_second_master_is_caught() {
    // The leader cannot demote it, and one follower tells its agent that another server is master.
    let faults = "at 0 for 8000 cut n3 leader 0\nat 100 for 0 rogue n3 - 0";
    assert_are_caught_in(PLAN, faults, &[(Defect::AgentNeverPauses, "I67")]);
}

#[test]
fn lasting_fence_is_caught() {
    assert_are_caught_in(
        PLAN,
        "at 3000 for 700 cut-sentinels n1 - 0",
        &[(Defect::AgentNeverUnpauses, "I68")],
    );
}
