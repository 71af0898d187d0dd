//! Limits the writes that each exemption takes out of the checks, separately for each shape of world. One common limit
//! would let a rare exemption grow unnoticed beside a frequent one.

use super::Exemption::{self, *};
use super::Shape::{self, Cluster, Group, Stock};
use super::{Count, Counts};
use crate::simulation::limit::{Limit, Sample};

/// In thousandths of the confirmed writes of that shape. Each maximum is a little above the larger of two shares: that
/// of the usual seeds, and the mean.
const LIMITS: &[(Shape, Exemption, Limit)] = &[
    (Stock, Environment, Limit { mean: 118, max: 150 }),
    (Stock, StockResync, Limit { mean: 51, max: 85 }),
    (Stock, StockUnreportedReplica, Limit { mean: 60, max: 80 }),
    (Group, Environment, Limit { mean: 137, max: 180 }),
    (Group, Deleted, Limit { mean: 55, max: 62 }),
    (Cluster, Environment, Limit { mean: 133, max: 180 }),
    (Cluster, Deleted, Limit { mean: 23, max: 32 }),
    (Cluster, RemovedServer, Limit { mean: 5, max: 15 }),
];
/// For an exemption without a row. It occurs in so few worlds that a single one decides its share.
const RARE: Limit = Limit { mean: 3, max: 10 };
/// For all exemptions together, in thousandths of all confirmed writes.
const TOTAL: Limit = Limit { mean: 184, max: 333 };
/// One fault can exempt most writes of its world.
const DISPERSION: f64 = 230.0;

fn exceeded_limits(counts: &Counts, is_strict: bool) -> Vec<String> {
    let exceeded = |name: String, limit: Limit, exempt: u64, confirmed: u64| {
        let allowed = limit.allowed(confirmed, Sample { is_strict, dispersion: DISPERSION });
        (exempt > allowed).then(|| format!("{name}: {exempt} of {confirmed} writes, more than {allowed}"))
    };
    let each = counts.0.iter().filter_map(|(count, exempt)| {
        let Count::ExemptIn(shape, exemption) = *count else { return None };
        let limit = LIMITS.iter().find(|row| (row.0, row.1) == (shape, exemption)).map_or(RARE, |row| row.2);
        exceeded(format!("{exemption:?} in {shape:?}"), limit, *exempt, counts.get(Count::ConfirmedIn(shape)))
    });
    let confirmed = counts.get(Count::Confirmed);
    let total =
        exceeded("all exemptions".to_owned(), TOTAL, confirmed - counts.get(Count::Verified), confirmed);
    each.chain(total).collect()
}

pub(super) fn assert_within_limits(counts: &Counts, is_strict: bool) {
    let exceeded = exceeded_limits(counts, is_strict);
    assert!(exceeded.is_empty(), "too many writes are exempt:\n{}", exceeded.join("\n"));
}

#[test]
fn each_shape_and_exemption_has_its_own_limit() {
    let exceeds = |shape, exemption, exempt| {
        let mut counts = Counts::default();
        counts.increase(Count::ConfirmedIn(Stock), 1_000);
        counts.increase(Count::ConfirmedIn(Group), 100_000);
        counts.increase(Count::ExemptIn(shape, exemption), exempt);
        !exceeded_limits(&counts, true).is_empty()
    };
    assert!(!exceeds(Stock, Environment, 50));
    assert!(exceeds(Stock, Environment, 500), "the writes of other shapes do not count");
    assert!(exceeds(Stock, Recovery, 50), "it is rare");
}
