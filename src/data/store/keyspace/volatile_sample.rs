//! Random samples of the keys that have an expiry, for the `volatile-*` eviction policies.
//!
//! The segments are visited in turn, and the same number of random positions is drawn from each, so every such key is
//! equally likely. The segment's mark rules out most positions of permanent keys without reading them.

use super::mark::visit_volatile;
use super::{Db, Keyspace};
use crate::base::stdx::Rng;
use crate::base::stdx::prefetch::prefetch;
use crate::data::store::entry::{Entry, NEVER};
use crate::data::store::table::SEGMENT_ENTRIES_MAX;
use smallvec::SmallVec;

/// The fewer keys expire, the more positions are drawn per segment, so that a sample takes about this many visits at
/// most. That holds until fewer segments than that hold such a key.
const VISITS_PER_SAMPLE: usize = 112;
/// Bounds a call at this multiple of the visits that it is expected to need.
const VISITS_MARGIN: usize = 64;
/// For each drawn position without such a key, about this many entries are read to update the segment's mark.
const READS_PER_MISS: usize = 4;

impl Keyspace {
    /// Passes `count` random keys to `visit`, if any visible key has an expiry. A key may be passed more than once.
    pub(in crate::data::store) fn sample_volatile(
        &mut self,
        db: usize,
        count: usize,
        rng: &mut Rng,
        mut visit: impl FnMut(&Entry),
    ) {
        let keys = self.visible_expires_len(db);
        if keys == 0 {
            return;
        }
        let (Db { table, volatile_walk, .. }, hidden) = (&mut self.dbs[db], &self.hidden);
        let is_eligible = |entry: &Entry| entry.has_expire() && !hidden.has_key(entry.key());
        let segments = table.segment_count();
        let draws =
            (SEGMENT_ENTRIES_MAX / VISITS_PER_SAMPLE * segments / keys).min(SEGMENT_ENTRIES_MAX).max(count);
        let (mut missing, mut places) = (count, SmallVec::<usize, 32>::new());
        for _ in 0..VISITS_MARGIN * (VISITS_PER_SAMPLE + segments) {
            *volatile_walk = if *volatile_walk + 1 < segments { *volatile_walk + 1 } else { 0 };
            let segment = table.segment(*volatile_walk);
            if segment.mark.earliest_expire_ms == NEVER || hidden.has_segment(table, *volatile_walk) {
                continue;
            }
            places.clear();
            let mark = &segment.mark;
            let marked = mark.volatile_place_count();
            if draws == count {
                let drawn = (0..draws).map(|_| rng.usize(..SEGMENT_ENTRIES_MAX));
                places.extend(drawn.filter(|&place| mark.may_be_volatile(place)));
            } else {
                // Few keys expire, so the mark would rule out most draws. Only the others are made, and rounding their
                // number at random keeps its mean.
                let kept = (draws * marked + rng.usize(..SEGMENT_ENTRIES_MAX)) / SEGMENT_ENTRIES_MAX;
                places.extend((0..kept).map(|_| mark.nth_volatile_place(rng.usize(..marked))));
            }
            places.iter().filter_map(|&place| segment.get(place)).for_each(prefetch::<Entry>);
            let mut misses = 0;
            for &place in &places {
                let Some(entry) = segment.get(place).filter(|entry| is_eligible(entry)) else {
                    misses += 1;
                    continue;
                };
                visit(entry);
                missing -= 1;
                if missing == 0 {
                    return;
                }
            }
            // Removals and splits leave marks that cover too many positions.
            if misses > 0 && rng.usize(..marked) < READS_PER_MISS * misses {
                let (segment, mut earliest) = (table.segment_mut(*volatile_walk), NEVER);
                visit_volatile(segment, |entry| {
                    if is_eligible(entry) {
                        earliest = earliest.min(entry.expire_or_never_ms());
                    }
                });
                segment.mark.earliest_expire_ms = earliest;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::store::{Str, Value};

    fn insert(keyspace: &mut Keyspace, key: &str, expires: bool) {
        keyspace.insert(0, key.as_bytes(), Value::Str(Str::int(0)), expires.then_some(1 << 41));
    }

    /// Keys with one hash tag fill a few segments, while the others are scattered among permanent keys.
    #[test]
    fn dense_and_scattered_keys_are_equally_likely() {
        let (mut keyspace, mut rng) = (Keyspace::with_slots(1), Rng::with_seed(1));
        (0..30_000).for_each(|n| insert(&mut keyspace, &n.to_string(), n % 100 == 0));
        (0..300).for_each(|n| insert(&mut keyspace, &format!("{{tag}}{n}"), true));
        for count in [1, 5] {
            let mut tagged = 0;
            for _ in 0..1000 / count {
                keyspace.sample_volatile(0, count, &mut rng, |entry| {
                    assert!(entry.has_expire());
                    tagged += usize::from(entry.key().starts_with(b"{"));
                });
            }
            assert!((400..600).contains(&tagged), "{tagged} of 1000, {count} at a time");
        }
    }

    #[test]
    fn few_keys_among_many_permanent_ones_are_equally_likely() {
        let (mut keyspace, mut rng) = (Keyspace::new(1), Rng::with_seed(1));
        (0..30_000).for_each(|n| insert(&mut keyspace, &n.to_string(), n % 1500 == 0));
        let mut samples = std::collections::BTreeMap::<Vec<u8>, usize>::new();
        for _ in 0..4000 {
            keyspace.sample_volatile(0, 1, &mut rng, |entry| {
                *samples.entry(entry.key().to_vec()).or_default() += 1
            });
        }
        assert_eq!(samples.len(), 20);
        assert!(samples.values().all(|count| (120..280).contains(count)), "{samples:?}");
    }

    #[test]
    fn sampling_stops_reading_the_positions_of_permanent_keys() {
        let (mut keyspace, mut rng) = (Keyspace::new(1), Rng::with_seed(1));
        (0..100).for_each(|n| insert(&mut keyspace, &format!("volatile:{n}"), true));
        (0..10_000).for_each(|n| insert(&mut keyspace, &n.to_string(), false));
        let marked = |keyspace: &Keyspace| -> usize {
            let table = keyspace.table(0);
            (0..table.segment_count()).map(|index| table.segment(index).mark.volatile_place_count()).sum()
        };
        assert!(marked(&keyspace) > 5000);
        let mut samples = 0;
        (0..100).for_each(|_| keyspace.sample_volatile(0, 5, &mut rng, |_| samples += 1));
        assert!(samples == 500 && marked(&keyspace) < 1000, "{samples}, {}", marked(&keyspace));
    }
}
