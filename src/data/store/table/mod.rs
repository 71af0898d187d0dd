//! The hash table used throughout the store. It uses extendible hashing: small segments are selected by hash
//! prefix, and split or merged one at a time.
//!
//! No insert moves more than one segment of [`SEGMENT_ENTRIES_MAX`] entries. A scan returns every entry that
//! exists for its whole duration at least once, regardless of concurrent inserts and removals. The table does
//! not depend on values, expiry or snapshots; callers keep per-segment state in the mark `M`.

mod cow;
mod directory;
mod merge;
mod prefetch;
mod scan;
mod slots;

use super::cow::CowCell;
use super::defrag::{Cycle, Defrag};
use super::footprint::{SAMPLES, estimate};
use super::index::{Index, PLACES_MAX, TAG_BITS};
use super::rows::Rows;
use super::seed::HashSeed;
use crate::base::stdx::Rng;
use directory::{Directory, HashDirectory};
use smallvec::SmallVec;

pub(crate) use cow::CowEntry;
pub(crate) use prefetch::AHEAD_MAX;
pub(crate) use scan::{CURSOR_BITS, SHORT_CURSOR_BITS};
pub(super) use slots::{KeyDirectory, positions_of, slot_at};

/// Maximum entries per segment, set by the capacity of its index.
pub(crate) const SEGMENT_ENTRIES_MAX: usize = PLACES_MAX;

/// The bits of a position, which orders segments and scans.
const PREFIX_BITS: u32 = 57;
const PREFIX_MASK: u64 = (1 << PREFIX_BITS) - 1;
const DEPTH_MAX: u32 = 40;

/// The hashes of one segment's entries.
type Hashes = SmallVec<u64, 512>;

pub(crate) trait Keyed {
    fn key(&self) -> &[u8];

    /// The memory that the entry adds to its table's total. It must not change while the entry is in the table.
    fn counted_bytes(&self) -> usize {
        0
    }
}

/// Caller-defined state for a segment. It may hold a flag per position, which the table moves along with the
/// entry. The caller must set the flag of a new entry.
pub(crate) trait SegmentMark: Clone + Default {
    fn is_flagged(&self, _place: usize) -> bool {
        false
    }

    fn set_flag(&mut self, _place: usize, _is_set: bool) {}

    /// Called when the table has moved an entry to this position.
    fn entry_moved_to(&mut self, _place: usize) {}

    /// Called with the mark of a segment whose entries join this one. Flags are not carried over.
    fn merge(&mut self, _other: Self) {}
}

impl SegmentMark for () {}

/// The position of an entry, or where it would be inserted. Valid until the next insert or removal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Spot {
    /// The position of the key in scan order.
    pub hash: u64,
    pub segment: usize,
    /// `None` if the entry does not exist.
    pub bucket: Option<usize>,
}

/// Compares keys inline, which for most keys is faster than calling `memcmp`.
#[inline(always)]
fn is_same(one: &[u8], other: &[u8]) -> bool {
    fn ends<const N: usize>(bytes: &[u8]) -> (Option<&[u8; N]>, Option<&[u8; N]>) {
        (bytes.first_chunk(), bytes.last_chunk())
    }
    match one.len() {
        length if length != other.len() => false,
        8..=16 => ends::<8>(one) == ends(other),
        17..=32 => ends::<16>(one) == ends(other),
        _ => one == other,
    }
}

/// Segments up to this size are searched linearly, which touches 1 or 2 cache lines and needs no index.
const UNINDEXED_MAX: usize = 8;

/// Entries are stored densely in no order and found through an index. Open addressing on the entries
/// themselves would leave about half the memory unused.
#[derive(Clone)]
pub(crate) struct Segment<T, M> {
    entries: CowCell<Rows<T>>,
    /// Unallocated up to [`UNINDEXED_MAX`] entries. Covers the first [`SEGMENT_ENTRIES_MAX`] entries.
    index: Index,
    /// The lowest position that the segment covers.
    start: u64,
    depth: u32,
    pub mark: M,
}

impl<T, M> Segment<T, M> {
    fn new(start: u64, depth: u32, mark: M) -> Self {
        Segment { entries: CowCell::default(), index: Index::default(), start, depth, mark }
    }

    /// The hash under which the index stores a position. Its tag is the first bits in which this segment's positions
    /// differ, so a scan finds the next entries without reading the others.
    #[inline(always)]
    fn index_hash(&self, position: u64) -> u64 {
        let tag = position << (u64::BITS - PREFIX_BITS + self.depth) & !(u64::MAX >> TAG_BITS);
        tag | (position & 0xffff) << 16
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.entries.iter()
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(crate) fn get(&self, at: usize) -> Option<&T> {
        self.entries.get(at)
    }

    /// The key must not be changed.
    pub(crate) fn get_mut(&mut self, at: usize) -> Option<&mut T> {
        self.entries.get_mut(at)
    }

    /// Allocated heap memory in bytes.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.entries.heap_bytes() + self.index.heap_bytes()
    }
}

impl<T: Keyed, M: SegmentMark> Segment<T, M> {
    /// Rebuilds the index with room for 50% more entries.
    fn build_index(&mut self, position_of: impl Fn(&[u8]) -> u64) {
        let mut hashes = Hashes::new();
        self.entries.iter().for_each(|entry| hashes.push(self.index_hash(position_of(entry.key()))));
        self.index = Index::of(&hashes);
    }

    #[inline(always)]
    fn find(&self, position: u64, key: &[u8]) -> Option<usize> {
        if self.index.is_absent() {
            return self.entries.iter().position(|entry| is_same(entry.key(), key));
        }
        let found = self.index.find(
            self.index_hash(position),
            #[inline(always)]
            |at| self.holds(at, key),
        );
        if found.is_some() || self.len() <= SEGMENT_ENTRIES_MAX {
            return found;
        }
        // Overflow entries exist only if colliding hashes prevented a split, which a secret seed rules out in
        // practice.
        (SEGMENT_ENTRIES_MAX..self.len()).find(|&at| self.holds(at, key))
    }

    #[inline(always)]
    fn holds(&self, at: usize, key: &[u8]) -> bool {
        matches!(self.entries.get(at), Some(entry) if is_same(entry.key(), key))
    }

    fn push(&mut self, position: u64, entry: T, position_of: impl Fn(&[u8]) -> u64) -> usize {
        let at = self.entries.push(entry);
        if self.index.is_absent() {
            if at >= UNINDEXED_MAX {
                self.build_index(position_of);
            }
        } else if !self.index.has_room() {
            self.build_index(position_of);
        } else if at < SEGMENT_ENTRIES_MAX {
            self.index.insert(self.index_hash(position), at);
        }
        at
    }

    fn remove(&mut self, position: u64, at: usize, position_of: impl Fn(&[u8]) -> u64) -> Option<T> {
        let last = self.entries.len().checked_sub(1)?;
        if !self.index.is_absent() {
            let is_indexed = at < SEGMENT_ENTRIES_MAX;
            if is_indexed && !self.index.remove(self.index_hash(position), at) {
                // The spot is stale, so rehash the entry's key to find its index slot.
                self.index.remove(self.index_hash(position_of(self.entries.get(at)?.key())), at);
            }
            if at < last {
                let moved = self.index_hash(position_of(self.entries.get(last)?.key()));
                if last < SEGMENT_ENTRIES_MAX {
                    self.index.change_place(moved, last, at);
                } else if is_indexed {
                    self.index.insert(moved, at);
                }
            }
        }
        self.mark.set_flag(at, self.mark.is_flagged(last));
        self.mark.entry_moved_to(at);
        self.entries.swap_remove(at)
    }

    /// Moves the entries that `is_moved` selects by position to a new segment of the same depth.
    fn split_off(&mut self, position_of: impl Fn(&[u8]) -> u64, is_moved: impl Fn(u64) -> bool) -> Self {
        let mut moved = Segment::new(self.start, self.depth, self.mark.clone());
        let kept = Segment::new(self.start, self.depth, self.mark.clone());
        let mut old = std::mem::replace(self, kept);
        let (mut from, mut kept_hashes, mut moved_hashes) = (0, Hashes::new(), Hashes::new());
        std::mem::take(&mut *old.entries).take_apart(|entry| {
            let position = position_of(entry.key());
            let (side, hashes) = match is_moved(position) {
                false => (&mut *self, &mut kept_hashes),
                true => (&mut moved, &mut moved_hashes),
            };
            hashes.push(side.index_hash(position));
            let to = side.entries.push(entry);
            side.mark.set_flag(to, old.mark.is_flagged(from));
            side.mark.entry_moved_to(to);
            from += 1;
        });
        (self.index, moved.index) = (Index::of(&kept_hashes), Index::of(&moved_hashes));
        moved
    }
}

#[derive(Clone)]
pub(crate) struct Table<T, M = (), D = HashDirectory> {
    seed: HashSeed,
    directory: D,
    segments: Vec<Segment<T, M>>,
    len: usize,
    /// The sum of [`Keyed::counted_bytes`].
    entry_bytes: usize,
}

impl<T: Keyed, M: SegmentMark> Table<T, M> {
    pub(crate) fn new(seed: HashSeed) -> Self {
        Table::with_directory(seed, HashDirectory::new(0))
    }

    /// Creates a table that takes `len` entries with few splits, so that their keys are hashed only once.
    pub(super) fn with_capacity(seed: &HashSeed, len: usize) -> Self {
        let mut table = Table::new(seed.clone());
        while table.segments.len() * SEGMENT_ENTRIES_MAX < len {
            (0..table.segments.len()).for_each(|index| _ = table.split(table.segments[index].start, index));
        }
        if len > UNINDEXED_MAX {
            let entries = len / table.segments.len();
            table.segments.iter_mut().for_each(|segment| segment.index = Index::with_room(entries));
        }
        table
    }
}

impl<T: Keyed, M: SegmentMark, D: Directory> Table<T, M, D> {
    fn with_directory(seed: HashSeed, directory: D) -> Self {
        Table { seed, directory, segments: vec![Segment::new(0, 0, M::default())], len: 0, entry_bytes: 0 }
    }

    pub(crate) fn seed(&self) -> &HashSeed {
        &self.seed
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    #[inline(always)]
    pub(super) fn position_of(&self, key: &[u8]) -> u64 {
        self.directory.position(&self.seed, key)
    }

    /// The segment that covers a position, and the first position after that segment.
    pub(super) fn segment_and_end(&self, position: u64) -> (usize, u64) {
        let segment = self.directory.segment_at(position);
        (segment, (position | PREFIX_MASK >> self.segments[segment].depth) + 1)
    }

    #[inline(always)]
    pub(crate) fn locate(&self, key: &[u8]) -> Spot {
        let hash = self.position_of(key);
        let segment = self.directory.segment_at(hash);
        let bucket = self.segments[segment].find(hash, key);
        Spot { hash, segment, bucket }
    }

    #[inline]
    pub(crate) fn at(&self, spot: Spot) -> Option<&T> {
        self.segments[spot.segment].entries.get(spot.bucket?)
    }

    /// The key must not be changed.
    #[inline]
    pub(crate) fn at_mut(&mut self, spot: Spot) -> Option<&mut T> {
        let bucket = spot.bucket?;
        self.segments[spot.segment].get_mut(bucket)
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&T> {
        self.at(self.locate(key))
    }

    pub(crate) fn get_mut(&mut self, key: &[u8]) -> Option<&mut T> {
        self.at_mut(self.locate(key))
    }

    /// Inserts an entry that [`Table::locate`] did not find and returns its position.
    #[inline]
    pub(crate) fn insert_at(&mut self, spot: Spot, entry: T) -> Spot {
        debug_assert!(spot.bucket.is_none());
        self.entry_bytes += entry.counted_bytes();
        let mut segment = spot.segment;
        while self.segments[segment].len() >= SEGMENT_ENTRIES_MAX && self.split(spot.hash, segment) {
            segment = self.directory.segment_at(spot.hash);
        }
        let bucket = Some(
            self.segments[segment].push(spot.hash, entry, |key| self.directory.position(&self.seed, key)),
        );
        self.len += 1;
        Spot { hash: spot.hash, segment, bucket }
    }

    /// Inserts or replaces an entry and returns the previous one.
    pub(crate) fn insert(&mut self, entry: T) -> Option<T> {
        self.put_at(self.locate(entry.key()), entry)
    }

    /// Like [`Table::insert`], for an entry that has been located.
    #[inline]
    pub(super) fn put_at(&mut self, spot: Spot, entry: T) -> Option<T> {
        if let Some(old) = spot.bucket.and_then(|bucket| self.segments[spot.segment].get_mut(bucket)) {
            self.entry_bytes = (self.entry_bytes + entry.counted_bytes()).saturating_sub(old.counted_bytes());
            return Some(std::mem::replace(old, entry));
        }
        self.insert_at(spot, entry);
        None
    }

    pub(crate) fn remove_at(&mut self, spot: Spot) -> Option<T> {
        let bucket = spot.bucket?;
        let entry = self.segments[spot.segment]
            .remove(spot.hash, bucket, |key| self.directory.position(&self.seed, key))?;
        self.len -= 1;
        self.entry_bytes = self.entry_bytes.saturating_sub(entry.counted_bytes());
        Some(entry)
    }

    #[cfg(test)]
    pub(crate) fn remove(&mut self, key: &[u8]) -> Option<T> {
        self.remove_at(self.locate(key))
    }

    /// Splits the segment at `position` by its next position bit. Returns false if it must not be split further.
    fn split(&mut self, position: u64, segment: usize) -> bool {
        let depth = self.segments[segment].depth;
        if !self.directory.prepare_split(position, depth, self.segments.len()) {
            return false;
        }
        let bit = PREFIX_BITS - depth - 1;
        let lower = &mut self.segments[segment];
        lower.depth += 1;
        let mut upper = lower
            .split_off(|key| self.directory.position(&self.seed, key), |position| position >> bit & 1 == 1);
        upper.start |= 1 << bit;
        self.directory.assign(upper.start, depth + 1, self.segments.len());
        if self.segments.len() == self.segments.capacity() {
            self.segments.reserve_exact(self.segments.len() / 8 + 1);
        }
        self.segments.push(upper);
        true
    }

    pub(crate) fn segment(&self, index: usize) -> &Segment<T, M> {
        &self.segments[index]
    }

    pub(crate) fn segment_mut(&mut self, index: usize) -> &mut Segment<T, M> {
        &mut self.segments[index]
    }

    /// Allocated heap memory in bytes, excluding memory that entries point to.
    #[cfg(test)]
    pub(crate) fn heap_bytes(&self) -> usize {
        self.sampled_bytes(usize::MAX)
    }

    /// Heap memory including that of the entries. Only the overhead of the segments is estimated.
    pub(super) fn total_bytes(&self) -> usize {
        self.sampled_bytes(SAMPLES) + self.entry_bytes
    }

    fn sampled_bytes(&self, samples: usize) -> usize {
        let overhead =
            self.segments.iter().map(|segment| segment.heap_bytes() - segment.len() * size_of::<T>());
        self.directory.heap_bytes()
            + self.segments.capacity() * size_of::<Segment<T, M>>()
            + self.len * size_of::<T>()
            + estimate(self.segments.len(), samples, overhead)
    }

    pub(crate) fn segment_count(&self) -> usize {
        self.segments.len()
    }

    /// Removes and returns the last segment. The directory is not updated, so this is only for freeing a
    /// table piece by piece.
    pub(crate) fn pop_segment(&mut self) -> Option<Segment<T, M>> {
        let segment = self.segments.pop()?;
        self.len -= segment.len();
        Some(segment)
    }

    /// Iterates over all entries. The order depends only on the seed and the operations performed.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.segments.iter().flat_map(|segment| segment.entries.iter())
    }

    /// Returns the position of a uniformly random entry, or `None` if the table is empty.
    pub(crate) fn random_spot(&self, rng: &mut Rng) -> Option<Spot> {
        if self.len == 0 {
            return None;
        }
        let spot = |segment, at| Some(Spot { hash: 0, segment, bucket: Some(at) });
        for _ in 0..256 {
            let segment = rng.usize(..self.segments.len());
            let len = self.segments[segment].len();
            // Rejection sampling keeps the choice uniform however full each segment is.
            let width = if self.segments.len() == 1 { len } else { SEGMENT_ENTRIES_MAX.max(len) };
            let at = rng.usize(..width);
            if at < len {
                return spot(segment, at);
            }
        }
        // The table is nearly empty, so pick a random rank and scan for it.
        let mut left = rng.usize(..self.len);
        for (number, segment) in self.segments.iter().enumerate() {
            if left < segment.len() {
                return spot(number, left);
            }
            left -= segment.len();
        }
        None
    }

    pub(crate) fn random(&self, rng: &mut Rng) -> Option<&T> {
        self.at(self.random_spot(rng)?)
    }
}

impl<T: Defrag, M> Defrag for Segment<T, M> {
    fn defrag(&mut self, cycle: &mut Cycle) {
        self.index.defrag(cycle);
        self.entries.defrag(cycle);
    }
}

impl<T: Defrag, M, D: Defrag> Defrag for Table<T, M, D> {
    fn defrag(&mut self, cycle: &mut Cycle) {
        cycle.all(&mut [&mut self.directory, &mut self.segments]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::store::SmallBytes;
    use std::collections::BTreeSet;

    fn key(n: u32) -> SmallBytes {
        SmallBytes::new(format!("key:{n}").as_bytes())
    }

    #[test]
    fn keys_that_differ_in_any_one_byte_are_not_the_same() {
        for length in 1..40 {
            let key = vec![7; length];
            assert!(is_same(&key, &key.clone()) && !is_same(&key, &key[1..]));
            for at in 0..length {
                let mut other = key.clone();
                other[at] = 8;
                assert!(!is_same(&key, &other), "byte {at} of {length}");
            }
        }
    }

    #[test]
    fn matches_set_model() {
        let mut table: Table<SmallBytes> = Table::new(HashSeed::new(7));
        let mut model = BTreeSet::new();
        let mut rng = Rng::with_seed(3);
        for _ in 0..60_000 {
            let key = key(rng.u32(..20_000));
            if rng.u32(..3) == 0 {
                assert_eq!(table.remove(&key).is_some(), model.remove(&key));
            } else {
                assert_eq!(table.insert(key.clone()).is_none(), model.insert(key));
            }
        }
        assert_eq!(table.len(), model.len());
        assert_eq!(table.iter().cloned().collect::<BTreeSet<_>>(), model);
        assert!(table.segment_count() > 30);
        assert!((0..table.segment_count()).all(|i| table.segment(i).len() <= SEGMENT_ENTRIES_MAX));
        for key in &model {
            assert!(table.get(key).is_some());
        }
    }

    #[test]
    fn random_finds_the_only_remaining_entry() {
        let mut table: Table<SmallBytes> = Table::new(HashSeed::new(1));
        let mut rng = Rng::with_seed(1);
        assert!(table.random(&mut rng).is_none());
        for n in 0..5000 {
            table.insert(key(n));
        }
        for n in 1..5000 {
            table.remove(&key(n));
        }
        assert_eq!(table.random(&mut rng), Some(&key(0)));
    }
}
