//! Chooses the seeds of every sweep.

use super::sweep::number;
use std::ops::Range;

/// The fixed seeds of all sweeps are below this.
pub(super) const FIXED_SEEDS_END: u64 = 1_000;

/// The `usual` seeds of a sweep, unless the environment asks for others:
///
/// - `VEDETTE_FIRST` sets the first seed.
/// - `VEDETTE_SEEDS` sets their number.
/// - `VEDETTE_SEED` selects a single one.
pub(super) fn seeds(usual: Range<u64>) -> Range<u64> {
    choose(usual, number)
}

/// Limits on exemptions hold only for the usual seeds, because a few other worlds can exceed them by chance.
pub(super) fn are_usual() -> bool {
    seeds(1..1) == (1..1)
}

fn choose(usual: Range<u64>, variable: impl Fn(&str) -> Option<u64>) -> Range<u64> {
    if let Some(seed) = variable("VEDETTE_SEED") {
        return seed..seed + 1;
    }
    let first = variable("VEDETTE_FIRST").unwrap_or(usual.start);
    let count = variable("VEDETTE_SEEDS").unwrap_or(usual.end - usual.start);
    first..first + count
}

#[test]
fn the_environment_moves_and_resizes_the_usual_seeds() {
    let with = |set: &[(&str, u64)]| {
        choose(1..13, |name| set.iter().find(|(other, _)| *other == name).map(|(_, value)| *value))
    };
    assert_eq!(with(&[]), 1..13);
    assert_eq!(with(&[("VEDETTE_FIRST", 500)]), 500..512);
    assert_eq!(with(&[("VEDETTE_SEEDS", 3)]), 1..4);
    assert_eq!(with(&[("VEDETTE_SEEDS", 3), ("VEDETTE_SEED", 7)]), 7..8);
}
