//! Limits the writes that each exemption takes out of the checks, separately for each shape of world. One common limit
//! would let a rare exemption grow unnoticed beside a frequent one.

use super::Exemption::{self, *};
use super::Shape::{self, Cluster, Group, Stock};
use super::{Count, Counts};

/// In thousandths of the confirmed writes of that shape. Each is a little above the larger of two shares: that of the
/// usual seeds, and that of many more, which a release runs.
const LIMITS: &[(Shape, Exemption, u64)] = &[
    (Stock, Environment, 150),
    (Stock, StockResync, 85),
    (Stock, StockUnreportedReplica, 80),
    (Group, Environment, 180),
    (Group, Deleted, 42),
    (Cluster, Environment, 180),
    (Cluster, Deleted, 22),
    (Cluster, RemovedServer, 15),
];
/// For an exemption without a row. It occurs in so few worlds that a single one decides its share.
const RARE_LIMIT: u64 = 10;

fn exceeded_limits(counts: &Counts) -> Vec<String> {
    let exceeded = |(count, exempt): (&Count, &u64)| {
        let Count::ExemptIn(shape, exemption) = *count else { return None };
        let row = LIMITS.iter().find(|row| (row.0, row.1) == (shape, exemption));
        let (limit, confirmed) = (row.map_or(RARE_LIMIT, |row| row.2), counts.get(Count::ConfirmedIn(shape)));
        (exempt * 1000 > confirmed * limit).then(|| {
            format!(
                "{shape:?}: {exemption:?} covers {exempt} of {confirmed} writes, more than {limit} in 1000"
            )
        })
    };
    counts.0.iter().filter_map(exceeded).collect()
}

pub(super) fn assert_within_limits(counts: &Counts) {
    let exceeded = exceeded_limits(counts);
    assert!(exceeded.is_empty(), "too many writes are exempt:\n{}", exceeded.join("\n"));
}

#[test]
fn each_shape_and_exemption_has_its_own_limit() {
    let exceeds = |shape, exemption, exempt| {
        let mut counts = Counts::default();
        counts.increase(Count::ConfirmedIn(Stock), 1_000);
        counts.increase(Count::ConfirmedIn(Group), 100_000);
        counts.increase(Count::ExemptIn(shape, exemption), exempt);
        !exceeded_limits(&counts).is_empty()
    };
    assert!(!exceeds(Stock, Environment, 50));
    assert!(exceeds(Stock, Environment, 500), "the writes of other shapes do not count");
    assert!(exceeds(Stock, Recovery, 50), "it is rare");
}
