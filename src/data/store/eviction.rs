//! Chooses keys to evict: samples a few keys and picks the best recent candidate. These are Redis'
//! approximations, because an exact order would cost memory in every key. The RNG is passed in. Does not
//! depend on memory limits or commands.

use super::access::{self, Tracking};
use super::bytes::SmallBytes;
use super::entry::{Entry, NEVER};
use super::keyspace::Keyspace;
use super::table::Spot;
use crate::base::stdx::Rng;
use crate::base::stdx::prefetch::prefetch;
use smallvec::SmallVec;

/// Candidates remembered from one choice to the next.
const POOL_MAX: usize = 16;
/// Rounds of sampling before giving up, if each finds only keys that must not be evicted now.
const TRIES: usize = 64;
const SEGMENT_KEYS_MIN: usize = 32;

/// `maxmemory-policy`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Policy {
    #[default]
    NoEviction,
    AllKeysLru,
    AllKeysLfu,
    AllKeysRandom,
    VolatileLru,
    VolatileLfu,
    VolatileRandom,
    VolatileTtl,
}

impl Policy {
    /// Whether only keys with an expiry may be evicted.
    pub(crate) fn is_volatile(self) -> bool {
        use Policy::{VolatileLfu, VolatileLru, VolatileRandom, VolatileTtl};
        matches!(self, VolatileLru | VolatileLfu | VolatileRandom | VolatileTtl)
    }

    pub(crate) fn is_lfu(self) -> bool {
        matches!(self, Policy::AllKeysLfu | Policy::VolatileLfu)
    }

    /// Whether the policy is LRU or LFU.
    pub(crate) fn is_by_use(self) -> bool {
        matches!(self, Policy::AllKeysLru | Policy::VolatileLru) || self.is_lfu()
    }

    fn is_random(self) -> bool {
        matches!(self, Policy::AllKeysRandom | Policy::VolatileRandom)
    }
}

#[derive(Clone, Debug)]
struct Candidate {
    /// A higher score is evicted sooner.
    score: u64,
    db: usize,
    key: SmallBytes,
}

/// The best eviction candidates seen so far. They are revalidated when chosen.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pool {
    /// Sorted by ascending score.
    candidates: Vec<Candidate>,
    /// The next database for random eviction.
    next_db: usize,
}

impl Pool {
    /// Clears the pool, because a policy change invalidates the scores.
    pub(crate) fn forget(&mut self) {
        self.candidates.clear();
    }

    fn offer(&mut self, score: u64, db: usize, key: &[u8]) {
        let full = self.candidates.len() >= POOL_MAX;
        let place = self.candidates.partition_point(|one| one.score < score);
        if full && place == 0 {
            return;
        }
        if self.candidates.iter().any(|one| one.db == db && *one.key == *key) {
            return;
        }
        self.candidates.insert(place, Candidate { score, db, key: SmallBytes::new(key) });
        if full {
            self.candidates.remove(0);
        }
    }
}

impl Keyspace {
    /// Returns the database and key to evict, or `None` if no key is eligible.
    pub(crate) fn choose_victim(
        &mut self,
        policy: Policy,
        samples: usize,
        now_ms: u64,
        pool: &mut Pool,
        rng: &mut Rng,
    ) -> Option<(usize, SmallBytes)> {
        if policy == Policy::NoEviction {
            return None;
        }
        let volatile = policy.is_volatile();
        if policy.is_random() {
            // Start after the previously chosen database and wrap around.
            let begin = pool.next_db;
            for (mut from, end) in [(begin, usize::MAX), (0, begin)] {
                while let Some(db) = self.next_opened(from).filter(|&db| db < end) {
                    from = db + 1;
                    for _ in 0..TRIES {
                        let mut key = None;
                        self.sample(db, volatile, 1, rng, |entry| key = Some(SmallBytes::new(entry.key())));
                        let Some(key) = key else { break };
                        if !self.is_frozen(&key) {
                            pool.next_db = from;
                            return Some((db, key));
                        }
                    }
                }
            }
            return None;
        }
        for _ in 0..TRIES {
            let (mut seen, mut from) = (false, 0);
            while let Some(db) = self.next_opened(from) {
                from = db + 1;
                let (tracking, loaded_s) = (self.tracking(), self.loaded_s());
                self.sample(db, volatile, samples.max(1), rng, |entry| {
                    seen = true;
                    pool.offer(score(policy, entry, tracking, loaded_s, now_ms), db, entry.key());
                });
            }
            if !seen {
                return None;
            }
            while let Some(best) = pool.candidates.pop() {
                let there = self
                    .entry(best.db, &best.key)
                    .filter(|_| !self.hidden.has_key(&best.key) && !self.is_frozen(&best.key));
                if there.is_some_and(|entry| !volatile || entry.expire_at_ms().is_some()) {
                    return Some((best.db, best.key));
                }
            }
        }
        None
    }

    /// Draws `count` keys from one random segment, so that their cache misses overlap. Returns none if the
    /// segment is too small to be representative, or if some keys are hidden.
    fn sample_segment(&self, db: usize, count: usize, rng: &mut Rng) -> SmallVec<&Entry, POOL_MAX> {
        let table = self.table(db);
        let is_usable = table.is_far() && self.visible_len(db) == table.len();
        let Some(spot) = is_usable.then(|| table.random_spot(rng)).flatten() else { return SmallVec::new() };
        let len = table.segment(spot.segment).len();
        (0..if len < SEGMENT_KEYS_MIN { 0 } else { count })
            .filter_map(|_| table.at(Spot { bucket: Some(rng.usize(..len)), ..spot }))
            .inspect(|entry| prefetch::<Entry>(entry))
            .collect()
    }

    /// Passes `count` random eligible keys to `visit`, if there are any.
    fn sample(
        &mut self,
        db: usize,
        volatile: bool,
        count: usize,
        rng: &mut Rng,
        mut visit: impl FnMut(&Entry),
    ) {
        if volatile {
            return self.sample_volatile(db, count, rng, visit);
        }
        let together = if count > 1 { self.sample_segment(db, count, rng) } else { SmallVec::new() };
        let missing = count - together.len();
        together.into_iter().for_each(&mut visit);
        (0..missing).map_while(|_| self.random(db, rng)).for_each(visit);
    }
}

fn score(policy: Policy, entry: &Entry, tracking: Tracking, loaded_s: u32, now_ms: u64) -> u64 {
    if policy == Policy::VolatileTtl {
        return NEVER - entry.expire_or_never_ms();
    }
    let now_s = (now_ms / 1000) as u32;
    match tracking {
        Tracking::Recency => u64::from(access::idle_s(entry.access_or(loaded_s), now_s)),
        Tracking::Frequency(lfu) => {
            let fresh = access::stamp(loaded_s, access::FRESH);
            255 - u64::from(access::count(entry.access_or(fresh), now_s, lfu))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::access::Lfu;
    use super::*;
    use crate::base::stdx::Rng;
    use crate::data::store::{Str, Value};
    use proptest::prelude::*;

    fn value() -> Value {
        Value::Str(Str::new(b"x"))
    }

    /// Names each key after its last access time and returns the next `count` victims.
    fn victims(policy: Policy, keys: u32, count: usize) -> Vec<u32> {
        let (mut keyspace, mut pool, mut rng) = (Keyspace::new(5), Pool::default(), Rng::with_seed(9));
        for n in 1..=keys {
            keyspace.set_clock(n);
            let expire = policy.is_volatile().then(|| u64::from(n) * 1_000_000_000);
            keyspace.insert(n as usize % 2, format!("{n}").as_bytes(), value(), expire);
        }
        let mut gone = Vec::new();
        for _ in 0..count {
            let now_ms = u64::from(keys) * 1000;
            let Some((db, key)) = keyspace.choose_victim(policy, 5, now_ms, &mut pool, &mut rng) else {
                break;
            };
            assert!(keyspace.remove(db, &key).is_some(), "the chosen key exists");
            gone.push(String::from_utf8_lossy(&key).parse().unwrap());
        }
        gone
    }

    #[test]
    fn samples_from_one_segment_find_the_oldest_keys_of_a_large_table() {
        for policy in [Policy::AllKeysLru, Policy::VolatileLru] {
            let old = victims(policy, 80_000, 20_000).iter().filter(|&&n| n <= 40_000).count();
            assert!(old >= 19_400, "{policy:?}: {old}");
        }
    }

    #[test]
    fn oldest_keys_are_evicted_first() {
        for policy in [Policy::AllKeysLru, Policy::VolatileLru, Policy::VolatileTtl] {
            let gone = victims(policy, 4000, 1000);
            assert_eq!(gone.len(), 1000);
            let old = gone.iter().filter(|&&n| n <= 2000).count();
            // Five samples and a pool find the older half nearly always.
            assert!(old >= 970, "{policy:?}: {old}");
        }
        let gone = victims(Policy::AllKeysRandom, 4000, 1000);
        let old = gone.iter().filter(|&&n| n <= 2000).count();
        assert!((400..600).contains(&old), "{old}");
    }

    #[test]
    fn oldest_volatile_keys_are_found_among_permanent_keys() {
        // Volatile keys are either adjacent in their segments or scattered.
        for (volatile, is_scattered) in [(60, true), (400, false), (400, true), (4000, true)] {
            let (mut keyspace, mut pool, mut rng) = (Keyspace::new(5), Pool::default(), Rng::with_seed(9));
            let step = if is_scattered { 20_000 / volatile } else { 1 };
            for n in 0..20_000_u32 {
                keyspace.set_clock(n + 1);
                let expires = n % step == 0 && n / step < volatile;
                keyspace.insert(0, &n.to_be_bytes(), value(), expires.then_some(1 << 41));
            }
            let mut old = 0;
            for _ in 0..volatile / 4 {
                let (db, key) =
                    keyspace.choose_victim(Policy::VolatileLru, 5, 30_000_000, &mut pool, &mut rng).unwrap();
                assert!(
                    keyspace.entry(db, &key).unwrap().has_expire() && keyspace.remove(db, &key).is_some()
                );
                old += u32::from(*key < (volatile / 2 * step).to_be_bytes()[..]);
            }
            assert!(old + 1 >= volatile / 4 * 97 / 100, "{old} with {volatile} volatile keys");
        }
    }

    #[test]
    fn exactly_the_eligible_keys_are_evicted() {
        for policy in [
            Policy::AllKeysLru,
            Policy::AllKeysRandom,
            Policy::VolatileLru,
            Policy::VolatileRandom,
            Policy::VolatileTtl,
        ] {
            let mut gone = victims(policy, 700, 10_000);
            gone.sort_unstable();
            assert_eq!(gone, (1..=700).collect::<Vec<u32>>(), "{policy:?}");
        }
        assert!(victims(Policy::NoEviction, 10, 10).is_empty());
    }

    #[test]
    fn single_volatile_key_is_found() {
        for policy in [Policy::VolatileLru, Policy::VolatileRandom] {
            let (mut keyspace, mut pool, mut rng) = (Keyspace::new(5), Pool::default(), Rng::with_seed(9));
            for n in 0..5000u32 {
                keyspace.insert(3, format!("{n}").as_bytes(), value(), (n == 77).then_some(1 << 50));
            }
            let mut choose =
                |keyspace: &mut Keyspace| keyspace.choose_victim(policy, 5, 0, &mut pool, &mut rng);
            assert_eq!(choose(&mut keyspace), Some((3, SmallBytes::new(b"77"))));
            keyspace.remove(3, b"77");
            assert_eq!(choose(&mut keyspace), None);
        }
    }

    #[test]
    fn lfu_keeps_frequently_used_keys() {
        let (mut keyspace, mut pool, mut rng) = (Keyspace::new(5), Pool::default(), Rng::with_seed(9));
        keyspace.track(Tracking::Frequency(Lfu::default()));
        for n in 0..1000u32 {
            let key = format!("{n}");
            keyspace.insert(0, key.as_bytes(), value(), None);
            for _ in 0..if n < 100 { 200 } else { 0 } {
                keyspace.touch(keyspace.locate(0, key.as_bytes()), 0);
            }
        }
        for _ in 0..850 {
            let (db, key) = keyspace.choose_victim(Policy::AllKeysLfu, 5, 0, &mut pool, &mut rng).unwrap();
            keyspace.remove(db, &key);
        }
        let kept = (0..100u32).filter(|n| keyspace.get(0, format!("{n}").as_bytes()).is_some()).count();
        assert!(kept >= 97, "{kept}");
    }

    proptest! {
        /// Compares with a sorted list: the pool holds the highest scores in ascending order.
        #[test]
        fn the_pool_holds_the_best(offers in proptest::collection::vec(0u64..1000, 0..200)) {
            let mut pool = Pool::default();
            for (n, &score) in offers.iter().enumerate() {
                pool.offer(score, 0, format!("{n}").as_bytes());
            }
            let held: Vec<u64> = pool.candidates.iter().map(|one| one.score).collect();
            let mut best = offers.clone();
            best.sort_unstable();
            let best = best.split_off(best.len().saturating_sub(POOL_MAX));
            prop_assert_eq!(held, best);
        }
    }
}
