//! Limits the writes that each exemption takes out of the checks, separately for each kind and shape of world. One
//! common limit would let a rare exemption grow unnoticed beside a frequent one.

use super::Exemption::{self, *};
use super::Shape::{self, Cluster, Group, Stock};
use super::{Count, Counts};

/// In thousandths of the confirmed writes of that shape. Each is a little above the share in the usual seeds.
type Limits = &'static [(Shape, Exemption, u64)];

pub(super) const PROMISED: Limits = &[
    (Stock, Environment, 155),
    (Stock, StockResync, 85),
    (Stock, StockUnreportedReplica, 80),
    (Group, Environment, 180),
    (Group, Deleted, 62),
    (Cluster, Environment, 180),
    (Cluster, Deleted, 32),
    (Cluster, RemovedServer, 15),
];
pub(super) const DISASTER: Limits = &[
    (Stock, Environment, 150),
    (Stock, StockResync, 85),
    (Stock, StockUnreportedReplica, 135),
    (Stock, RemovedServer, 45),
    (Stock, Available, 20),
    (Stock, UndiscoveredReplica, 45),
    (Group, Environment, 270),
    (Group, Deleted, 32),
    (Cluster, Environment, 180),
    (Cluster, Deleted, 40),
];
/// For an exemption without a row. It occurs in so few worlds that a single one decides its share.
const RARE: u64 = 10;
/// For all exemptions together, in thousandths of all confirmed writes.
const TOTAL: u64 = 333;

fn exceeded_limits(limits: Limits, counts: &Counts) -> Vec<String> {
    let exceeded = |name: String, limit: u64, exempt: u64, confirmed: u64| {
        let allowed = confirmed * limit / 1000;
        (exempt > allowed).then(|| format!("{name}: {exempt} of {confirmed} writes, more than {allowed}"))
    };
    let each = counts.0.iter().filter_map(|(count, exempt)| {
        let Count::ExemptIn(shape, exemption) = *count else { return None };
        let limit = limits.iter().find(|row| (row.0, row.1) == (shape, exemption)).map_or(RARE, |row| row.2);
        exceeded(format!("{exemption:?} in {shape:?}"), limit, *exempt, counts.get(Count::ConfirmedIn(shape)))
    });
    let confirmed = counts.get(Count::Confirmed);
    let total =
        exceeded("all exemptions".to_owned(), TOTAL, confirmed - counts.get(Count::Verified), confirmed);
    each.chain(total).collect()
}

pub(super) fn assert_within_limits(limits: Limits, counts: &Counts) {
    let exceeded = exceeded_limits(limits, counts);
    assert!(exceeded.is_empty(), "too many writes are exempt:\n{}", exceeded.join("\n"));
}

#[test]
fn each_shape_and_exemption_has_its_own_limit() {
    let exceeds = |shape, exemption, exempt| {
        let mut counts = Counts::default();
        counts.increase(Count::ConfirmedIn(Stock), 1_000);
        counts.increase(Count::ConfirmedIn(Group), 100_000);
        counts.increase(Count::ExemptIn(shape, exemption), exempt);
        !exceeded_limits(PROMISED, &counts).is_empty()
    };
    assert!(!exceeds(Stock, Environment, 50));
    assert!(exceeds(Stock, Environment, 500), "the writes of other shapes do not count");
    assert!(exceeds(Stock, Recovery, 50), "it is rare");
}
