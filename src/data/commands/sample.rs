//! Random selection for SRANDMEMBER, HRANDFIELD and ZRANDMEMBER.

use crate::base::stdx::Rng;
use crate::data::store::SmallBytes;
use std::collections::HashSet;

/// Each pick from a packed value walks half of it, so for more picks than this it is decoded once.
const PACKED_PICKS_MAX: u64 = 6;

/// Whether to list all elements and pick from the list. `count` is the argument of the command.
pub(super) fn lists_first(is_packed: bool, count: i64) -> bool {
    is_packed && count.unsigned_abs() > PACKED_PICKS_MAX
}

/// Keeps `count` uniformly chosen elements of `all`.
pub(super) fn choose<T>(all: &mut Vec<T>, count: usize, rng: &mut Rng) {
    let count = count.min(all.len());
    for place in 0..count {
        let other = rng.usize(place..all.len());
        all.swap(place, other);
    }
    all.truncate(count);
}

/// Samples until `wanted` distinct elements are found. Returns `None` unless the collection has more than 3
/// times that many, because shuffling is then faster. Redis uses the same threshold.
pub(super) fn sample_distinct<T>(
    len: usize,
    wanted: usize,
    mut one: impl FnMut() -> Option<T>,
    name: impl Fn(&T) -> SmallBytes,
) -> Option<Vec<T>> {
    if wanted.saturating_mul(3) >= len {
        return None;
    }
    let (mut seen, mut drawn) = (HashSet::with_capacity(wanted), Vec::with_capacity(wanted));
    while drawn.len() < wanted {
        let found = one()?;
        if seen.insert(name(&found)) {
            drawn.push(found);
        }
    }
    Some(drawn)
}
