//! Limits how often each exemption begins, separately for each sweep. One common limit would let a rare exemption grow
//! unnoticed beside a frequent one.

use super::Counts;
use super::coverage::Reason::{self, *};

/// For 1,000 seeds. Each allows a few cases more than the usual seeds have.
pub(super) type Limits = &'static [(Reason, u64)];

pub(super) const SYNC: Limits = &[(TooManyLosses, 1300), (ForcedFailover, 420), (Asynchronous, 250)];
pub(super) const SYNC_DISK: Limits = &[(TooManyLosses, 1420), (ForcedFailover, 420), (Asynchronous, 250)];
pub(super) const SYNC_CLUSTER: Limits =
    &[(TooManyLosses, 3500), (LossWhileDegraded, 500), (Asynchronous, 340)];
/// Once in six seeds, because a change of timing can move such a case into the usual seeds.
const RARE: u64 = 170;

pub(super) fn exceeded(limits: Limits, counts: &Counts, seeds: u64) -> Vec<String> {
    let exceeded = |(reason, count): (&Reason, &u64)| {
        let limit = limits.iter().find(|row| row.0 == *reason).map_or(RARE, |row| row.1);
        let allowed = seeds * limit / 1000;
        (*count > allowed).then(|| format!("{reason:?} began {count} times, more than {allowed}"))
    };
    counts.exemptions.iter().filter_map(exceeded).collect()
}

#[test]
fn each_exemption_has_its_own_limit() {
    let exceeds = |reason, count| {
        let counts = Counts { exemptions: [(reason, count)].into(), ..Counts::default() };
        !exceeded(SYNC_DISK, &counts, 12).is_empty()
    };
    assert!(!exceeds(TooManyLosses, 10));
    assert!(exceeds(TooManyLosses, 30));
    assert!(exceeds(RemovedReplica, 10));
}
