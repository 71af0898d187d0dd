//! State shared by all collections of a keyspace: the secret hash seed and the compact encoding limits. The
//! seed is passed in. A client that knew it could choose keys that all fall into one segment.

use super::limits::SharedLimits;
use foldhash::SharedSeed;
use foldhash::fast::FoldHasher;
use std::hash::Hasher;
use std::sync::Arc;

/// Shared by every table of a keyspace. It is 8 bytes and cheap to clone.
#[derive(Clone)]
pub struct HashSeed(Arc<SeedState>);

struct SeedState {
    secret: u64,
    shared: SharedSeed,
    own: u64,
    limits: SharedLimits,
}

impl HashSeed {
    pub fn new(seed: u64) -> Self {
        // Two values from one, so that neither gives away the other.
        let own = (seed ^ 0x9e37_79b9_7f4a_7c15).wrapping_mul(0xbf58_476d_1ce4_e5b9).rotate_left(29);
        let shared = SharedSeed::from_u64(seed);
        HashSeed(Arc::new(SeedState { secret: seed, shared, own, limits: SharedLimits::default() }))
    }

    /// The argument of [`HashSeed::new`]. It must not appear in a reply or a log.
    pub(crate) fn secret(&self) -> u64 {
        self.0.secret
    }

    /// The compact encoding limits of this keyspace.
    pub(crate) fn limits(&self) -> &SharedLimits {
        &self.0.limits
    }

    /// Returns false if two elements are equal or, very rarely, have the same hash.
    pub(super) fn are_distinct<'a>(&self, elements: impl ExactSizeIterator<Item = &'a [u8]>) -> bool {
        const COMPARED_MAX: usize = 16;
        if elements.len() <= COMPARED_MAX {
            let hashes: smallvec::SmallVec<u64, COMPARED_MAX> =
                elements.map(|element| self.hash(element)).collect();
            return (1..hashes.len()).all(|at| !hashes[..at].contains(&hashes[at]));
        }
        let mut seen = hashbrown::HashTable::with_capacity(elements.len());
        elements.map(|element| self.hash(element)).all(|hash| {
            let is_new = seen.find(hash, |&other| other == hash).is_none();
            seen.insert_unique(hash, hash, |&hash| hash);
            is_new
        })
    }

    #[inline]
    pub(crate) fn hash(&self, bytes: &[u8]) -> u64 {
        let mut hasher = FoldHasher::with_seed(self.0.own, &self.0.shared);
        hasher.write(bytes);
        // Include the length, so that strings differing only in trailing zeros hash differently.
        hasher.write_u64(bytes.len() as u64);
        hasher.finish()
    }
}

impl std::fmt::Debug for HashSeed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("HashSeed(secret)")
    }
}

#[cfg(test)]
mod tests {
    use super::HashSeed;

    #[test]
    fn seeds_and_lengths_matter() {
        let seed = HashSeed::new(1);
        assert_eq!(seed.hash(b"a"), HashSeed::new(1).hash(b"a"));
        assert_ne!(seed.hash(b"a"), HashSeed::new(2).hash(b"a"));
        assert_ne!(seed.hash(b"\0"), seed.hash(b"\0\0"));
        assert_ne!(seed.hash(b""), seed.hash(b"\0"));
    }
}
