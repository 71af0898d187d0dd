//! The directory of a table, which maps an entry's position in scan order to its segment. Collections use
//! [`HashDirectory`]; the keyspace has its own in [`super::slots`].

use super::{DEPTH_MAX, PREFIX_BITS, PREFIX_MASK};
use crate::data::store::defrag::{Cycle, Defrag};
use crate::data::store::seed::HashSeed;

/// A segment of depth `d` holds the entries whose positions share their first `d` bits.
pub(crate) trait Directory {
    /// The position of a key. It has `PREFIX_BITS` bits and never changes.
    fn position(&self, seed: &HashSeed, key: &[u8]) -> u64;

    fn segment_at(&self, position: u64) -> usize;

    /// Makes room to split the segment of this depth at `position`, in a table of `segments` segments. Returns
    /// false if it must not be split.
    fn prepare_split(&mut self, position: u64, depth: u32, segments: usize) -> bool;

    /// Assigns to `segment` the positions that share their first `depth` bits with `start`, the lowest of them.
    fn assign(&mut self, start: u64, depth: u32, segment: usize);

    /// Releases the levels that no segment needs any more.
    fn shrink(&mut self);

    fn heap_bytes(&self) -> usize;
}

/// Orders entries by their seeded hash.
#[derive(Clone)]
pub(crate) struct HashDirectory {
    /// Indexed by the first `depth` bits of a position.
    segments: Vec<u32>,
    depth: u32,
}

impl HashDirectory {
    /// A directory that maps every position to one segment.
    pub(super) fn new(segment: u32) -> Self {
        HashDirectory { segments: vec![segment], depth: 0 }
    }

    #[inline(always)]
    fn index_of(&self, position: u64) -> usize {
        (position >> (PREFIX_BITS - self.depth)) as usize
    }
}

impl Directory for HashDirectory {
    #[inline(always)]
    fn position(&self, seed: &HashSeed, key: &[u8]) -> u64 {
        seed.hash(key) & PREFIX_MASK
    }

    #[inline(always)]
    fn segment_at(&self, position: u64) -> usize {
        self.segments[self.index_of(position)] as usize
    }

    fn prepare_split(&mut self, _position: u64, depth: u32, segments: usize) -> bool {
        if depth == self.depth {
            // A directory much larger than the segment count indicates colliding hashes.
            if depth >= DEPTH_MAX || self.segments.len() > 64 * segments {
                return false;
            }
            self.segments = self.segments.iter().flat_map(|&segment| [segment, segment]).collect();
            self.depth += 1;
        }
        true
    }

    fn assign(&mut self, start: u64, depth: u32, segment: usize) {
        let (first, count) = (self.index_of(start), 1 << (self.depth - depth));
        self.segments[first..first + count].fill(segment as u32);
    }

    fn shrink(&mut self) {
        while self.depth > 0 && self.segments.as_chunks::<2>().0.iter().all(|pair| pair[0] == pair[1]) {
            self.segments = self.segments.iter().copied().step_by(2).collect();
            self.depth -= 1;
        }
    }

    fn heap_bytes(&self) -> usize {
        self.segments.capacity() * size_of::<u32>()
    }
}

impl Defrag for HashDirectory {
    fn defrag(&mut self, cycle: &mut Cycle) {
        cycle.vec(&mut self.segments);
    }
}
