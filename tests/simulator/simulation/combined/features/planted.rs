//! Shows that each check of the features notices a bug.

use crate::simulation::combined::CombinedPlan;
use crate::simulation::schedule::{Plan, read};
use crate::simulation::{report, run};
use vedette::base::model::safeguard::Safeguard;

/// Timing decides whether a world meets the bug, so several seeds are tried.
const SEEDS: u64 = 20;
const GROUP: &str = "nodes=3 group-size=3 shards=0";
const CLUSTER: &str = "nodes=4 group-size=2 shards=2";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    ProxyRepeatsWithoutResume,
    ProxyAcksUnanswered,
    /// A client gets an error in place of the reply to an executed write.
    ProxyInventsError,
    BackupLacksKey,
    RestoreKeepsOldKeys,
    ShardGetsEmptyBackup,
    RestoreIsNeverCommitted,
    ReplicaOverridesSetting,
    ArchiveAltersKeys,
    ArchiveDropsOldBranches,
}

/// Some seed must fail with `expected` once the bug is planted, and pass without it.
fn assert_caught(shape: &str, faults: &str, plant: impl Fn(&mut CombinedPlan), expected: &str) {
    let (plan, faults) = read(&format!(
        "plan {shape} down-after=500 lease=500 chaos=4000 keys=6 real-servers=true file-mode=sync persistence=aof \
         features=proxy,restore,users,archive\n{faults}"
    ))
    .expect("the schedule is valid");
    let caught = (1..=SEEDS).map(|seed| Plan { seed, ..plan.clone() }).find(|plan| {
        let mut plan = plan.clone();
        plant(plan.combined.as_mut().unwrap());
        let failure = run(plan, faults.clone()).failure;
        println!("{failure:?}");
        failure.is_some_and(|failure| failure.contains(expected))
    });
    let plan = caught.unwrap_or_else(|| panic!("no seed fails with `{expected}`"));
    let outcome = run(plan.clone(), faults);
    assert!(outcome.failure.is_none(), "it fails without the bug\n{}", report(&plan, &outcome));
}

fn with(bug: Bug) -> impl Fn(&mut CombinedPlan) {
    move |plan| plan.features.bug = Some(bug)
}

fn without(safeguard: Safeguard) -> impl Fn(&mut CombinedPlan) {
    move |plan| plan.disabled = Some(safeguard)
}

#[test]
fn bugs_of_the_proxy_are_caught() {
    assert_caught(GROUP, "", with(Bug::ProxyRepeatsWithoutResume), "more than once");
    assert_caught(GROUP, "", with(Bug::ProxyAcksUnanswered), "I45");
    assert_caught(GROUP, "", with(Bug::ProxyInventsError), "after an error reply");
}

#[test]
fn partial_restores_are_caught() {
    let restore = "at 1000 for 0 restore - - 0";
    assert_caught(CLUSTER, restore, without(Safeguard::RestoreHold), "before the restore is done");
    assert_caught(GROUP, restore, with(Bug::BackupLacksKey), "a part of the backup");
    assert_caught(GROUP, restore, with(Bug::RestoreKeepsOldKeys), "beside the restored data");
    assert_caught(CLUSTER, restore, with(Bug::ShardGetsEmptyBackup), "I32");
    assert_caught(GROUP, restore, with(Bug::RestoreIsNeverCommitted), "has not left the restore");
}

#[test]
fn lost_and_unequal_shared_changes_are_caught() {
    assert_caught(GROUP, "at 1500 for 200 reinstall - - 0", without(Safeguard::AdoptSharedState), "I62");
    assert_caught(GROUP, "", with(Bug::ReplicaOverridesSetting), "other users or settings");
}

#[test]
fn wrong_and_changing_moments_are_caught() {
    assert_caught(GROUP, "", with(Bug::ArchiveAltersKeys), "I63");
    assert_caught(GROUP, "at 3000 for 0 switchover - - 0", with(Bug::ArchiveDropsOldBranches), "I64");
}
