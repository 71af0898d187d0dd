//! Limits how much one exemption may take out of a sweep's checks.
//!
//! The usual seeds never change, so the limit applies to them as it stands. Other seeds are a random sample, in which a
//! few worlds can exceed any limit that is close to the mean. They fail only if chance cannot explain the excess
//! either. That allowance shrinks with the square root of the sample, and a large run has none.

use std::ops::Range;

const LARGE_RUN_SEEDS: u64 = 10_000;

/// A sweep with the measured mean exceeds this many standard deviations about once in 4,000 runs.
const DEVIATIONS: f64 = 3.5;

/// In thousandths of a total, such as the confirmed writes or the seeds.
#[derive(Clone, Copy, Debug)]
pub struct Limit {
    /// Of a random sample.
    pub mean: u64,
    pub max: u64,
}

#[derive(Clone, Copy)]
pub struct Sample {
    pub is_strict: bool,
    /// The variance of a sweep's count divided by its mean. It is 1 for independent events, and about the number that
    /// one world contributes if they come together.
    pub dispersion: f64,
}

/// Whether the limits apply to these seeds without an allowance. The usual seeds begin at 1.
pub fn is_strict(seeds: &Range<u64>, usual_count: u64) -> bool {
    *seeds == (1..1 + usual_count) || seeds.end - seeds.start >= LARGE_RUN_SEEDS
}

impl Limit {
    /// The highest count that passes.
    pub fn allowed(self, total: u64, sample: Sample) -> u64 {
        let limit = total * self.max / 1000;
        if sample.is_strict {
            return limit;
        }
        // The square root of such a count has the same deviation for every mean, so this also suits rare exemptions.
        let expected = (total * self.mean) as f64 / 1000.0;
        let by_chance = (expected.sqrt() + DEVIATIONS * sample.dispersion.sqrt() / 2.0).powi(2);
        limit.max(by_chance as u64)
    }
}

#[test]
fn only_small_samples_of_other_seeds_get_an_allowance() {
    let allowed = |total, is_strict| {
        Limit { mean: 100, max: 150 }.allowed(total, Sample { is_strict, dispersion: 200.0 })
    };
    assert_eq!(allowed(2_000, true), 300);
    assert!(
        (700..2_000).contains(&allowed(2_000, false)),
        "one large world may be exempt, but not all of them"
    );
    assert_eq!(allowed(200_000, false), 30_000);
    assert_eq!(
        [1..301, 2..302, 1..13, 2..10_002].map(|seeds| is_strict(&seeds, 300)),
        [true, false, false, true]
    );
}
