//! Limits how often each exemption begins, separately for each sweep. One common limit would let a rare exemption grow
//! unnoticed beside a frequent one.

use super::Counts;
use super::coverage::Reason::{self, *};
use crate::simulation::limit::{Limit, Sample};

/// For 1,000 seeds. The means are those of the usual seeds, and each maximum allows a few cases more.
pub(super) type Limits = &'static [(Reason, Limit)];

pub(super) const SYNC: Limits = &[
    (TooManyLosses, Limit { mean: 1130, max: 1300 }),
    (ForcedFailover, Limit { mean: 290, max: 420 }),
    (Asynchronous, Limit { mean: 170, max: 250 }),
];
pub(super) const SYNC_DISK: Limits = &[
    (TooManyLosses, Limit { mean: 1170, max: 1420 }),
    (ForcedFailover, Limit { mean: 250, max: 420 }),
    (Asynchronous, Limit { mean: 90, max: 250 }),
];
pub(super) const SYNC_CLUSTER: Limits = &[
    (TooManyLosses, Limit { mean: 3000, max: 3500 }),
    (LossWhileDegraded, Limit { mean: 250, max: 500 }),
    (Asynchronous, Limit { mean: 90, max: 340 }),
];
/// Once in six seeds, because a change of timing can move such a case into the usual seeds.
const RARE: Limit = Limit { mean: 90, max: 170 };
/// A power cut exempts every shard at once, and a world that draws a kind of fault draws it several times.
const DISPERSION: f64 = 4.0;

pub(super) fn exceeded(limits: Limits, counts: &Counts, seeds: u64, is_strict: bool) -> Vec<String> {
    let exceeded = |(reason, count): (&Reason, &u64)| {
        let limit = limits.iter().find(|row| row.0 == *reason).map_or(RARE, |row| row.1);
        let allowed = limit.allowed(seeds, Sample { is_strict, dispersion: DISPERSION });
        (*count > allowed).then(|| format!("{reason:?} began {count} times, more than {allowed}"))
    };
    counts.exemptions.iter().filter_map(exceeded).collect()
}

#[test]
fn each_exemption_has_its_own_limit() {
    let exceeds = |reason, count| {
        let counts = Counts { exemptions: [(reason, count)].into(), ..Counts::default() };
        !exceeded(SYNC_DISK, &counts, 12, true).is_empty()
    };
    assert!(!exceeds(TooManyLosses, 10));
    assert!(exceeds(TooManyLosses, 30));
    assert!(exceeds(RemovedReplica, 10));
}
