//! Point-in-time snapshots of changing data, without a fork.
//!
//! The scan writes entries in slices between commands. An entry that the scan has not reached is written just
//! before it is changed or removed, and new entries are skipped. The sink therefore receives the data set
//! exactly as it was at the start, each entry once, in no particular order. A write command causes at most
//! one extra entry to be written per key.

use super::access::{AccessClock, KeyUsage};
use super::entry::Entry;
use super::keyspace::{DbTable, Mark};
use super::table::{SEGMENT_ENTRIES_MAX, Segment, SegmentMark};
use super::value::Value;
use smallvec::SmallVec;
use std::any::Any;

/// Receives the entries of a running snapshot. If several replicas share a snapshot, the sink distributes the
/// output.
pub trait SnapshotSink: Any + Send {
    /// Receives one entry. `used` is set under LRU or LFU eviction. The value must not be changed, only
    /// [shared](Value::lend).
    fn entry(
        &mut self,
        db: usize,
        key: &[u8],
        value: &mut Value,
        expire_at_ms: Option<u64>,
        used: Option<KeyUsage>,
    );

    /// Lets the sink work on the scan's next entry over several slices. Returning false ends the slice. The
    /// entry does not change before the sink receives it.
    fn prepare(&mut self, _db: usize, _key: &[u8], _value: &Value) -> bool {
        true
    }

    /// Whether the sink has deferred output. The scan pauses meanwhile, but write commands continue.
    fn is_behind(&self) -> bool {
        false
    }

    /// Writes a small part of the deferred output.
    fn catch_up(&mut self) {}

    /// Bytes written but not yet drained. A slice ends early if it adds too many.
    fn held_bytes(&self) -> usize;

    /// Memory used by the sink.
    fn allocated_bytes(&self) -> usize {
        self.held_bytes()
    }
}

/// Limits on the work done before other commands run. A slice ends at whichever limit it reaches first.
#[derive(Clone, Copy, Debug)]
pub struct SliceSize {
    pub entries: usize,
    pub bytes: usize,
}

impl SliceSize {
    /// Limits a slice to `entries` or 64 KiB, which takes some tens of microseconds to copy while clients
    /// wait.
    pub const fn of_entries(entries: usize) -> Self {
        SliceSize { entries, bytes: 64 * 1024 }
    }
}

/// The remaining budget of a slice.
pub(super) struct Slice {
    entries: usize,
    /// The slice ends when the sink holds this many bytes.
    held_bytes: usize,
}

impl Slice {
    /// Starts a slice. Its budget goes to the sink's deferred output first.
    pub(super) fn begin(sink: &mut dyn SnapshotSink, size: SliceSize) -> Slice {
        let held_bytes = sink.held_bytes().saturating_add(size.bytes);
        let slice = Slice { entries: size.entries.max(1), held_bytes };
        slice.catch_up(sink);
        slice
    }

    fn catch_up(&self, sink: &mut dyn SnapshotSink) {
        while sink.is_behind() && sink.held_bytes() < self.held_bytes {
            sink.catch_up();
        }
    }

    /// Counts an entry and writes what the sink deferred of it, so that a shared value does not waste the slice.
    pub(super) fn finish_entry(&mut self, sink: &mut dyn SnapshotSink) {
        self.entries = self.entries.saturating_sub(1);
        self.catch_up(sink);
    }

    pub(super) fn is_over(&self, sink: &dyn SnapshotSink) -> bool {
        self.entries == 0 || sink.held_bytes() >= self.held_bytes || sink.is_behind()
    }
}

/// Values of adjacent entries are scattered in memory, so the scan prefetches `AHEAD_BYTES` of the value
/// `AHEAD_ENTRIES` positions ahead.
const AHEAD_BYTES: usize = 1024;
const AHEAD_ENTRIES: usize = 3;

/// State of a running snapshot.
pub(super) struct Snapshot {
    pub(super) sink: Box<dyn SnapshotSink>,
    /// Segments marked with this generation have been written.
    pub(super) generation: u32,
    pub(super) db: usize,
    pub(super) segment: usize,
    /// Reference time for idle times and LFU counters, if the snapshot includes them.
    pub(super) ages: Option<AccessClock>,
    /// Number of entries written to the sink.
    pub(super) written: usize,
    /// Tables that were flushed or replaced during the snapshot and still need writing, with their original
    /// database index.
    pub(super) detached: Vec<(usize, DbTable)>,
}

/// Positions in a segment that the scan must skip, because their entries are already written or newer than
/// the snapshot.
#[derive(Clone)]
pub(super) struct SkipFlags {
    /// The snapshot that these flags belong to. Flags of an earlier snapshot are ignored.
    generation: u32,
    places: SmallVec<[u64; SEGMENT_ENTRIES_MAX.div_ceil(64)]>,
}

impl SegmentMark for Mark {
    #[inline]
    fn is_flagged(&self, place: usize) -> bool {
        let bits = self.skip_flags.as_ref().and_then(|settled| settled.places.get(place / 64));
        bits.is_some_and(|bits| bits >> (place % 64) & 1 == 1)
    }

    #[inline]
    fn set_flag(&mut self, place: usize, is_set: bool) {
        let Some(settled) = &mut self.skip_flags else { return };
        if settled.places.len() <= place / 64 {
            settled.places.resize(place / 64 + 1, 0);
        }
        let bits = &mut settled.places[place / 64];
        *bits = *bits & !(1 << (place % 64)) | u64::from(is_set) << (place % 64);
    }
}

impl Snapshot {
    /// Returns whether the segment still needs writing, and if so initializes its flags for this snapshot.
    fn open(&self, mark: &mut Mark) -> bool {
        let generation = self.generation;
        if mark.generation == generation {
            return false;
        }
        if mark.skip_flags.as_ref().is_none_or(|settled| settled.generation != generation) {
            mark.skip_flags = Some(Box::new(SkipFlags { generation, places: SmallVec::new() }));
        }
        true
    }

    /// Writes a segment's remaining entries until the slice ends. Returns whether the segment is complete.
    pub(super) fn write(&mut self, db: usize, segment: &mut Segment<Entry, Mark>, slice: &mut Slice) -> bool {
        if !self.open(&mut segment.mark) {
            return true;
        }
        for place in 0..segment.len() {
            if segment.mark.is_flagged(place) {
                continue;
            }
            if slice.is_over(&*self.sink) {
                return false;
            }
            if let Some(soon) = segment.get(place + AHEAD_ENTRIES) {
                soon.value().prefetch_string(AHEAD_BYTES);
            }
            if segment.get(place).is_some_and(|entry| !self.sink.prepare(db, entry.key(), entry.value())) {
                return false;
            }
            self.write_entry(db, segment, place);
            slice.finish_entry(&mut *self.sink);
        }
        (segment.mark.generation, segment.mark.skip_flags) = (self.generation, None);
        true
    }

    /// Writes one entry unless it has already been written.
    pub(super) fn write_early(&mut self, db: usize, segment: &mut Segment<Entry, Mark>, place: usize) {
        if self.open(&mut segment.mark) && !segment.mark.is_flagged(place) {
            self.write_entry(db, segment, place);
        }
    }

    /// Excludes a newly inserted entry from the snapshot.
    pub(super) fn skip_new_entry(&self, segment: &mut Segment<Entry, Mark>, place: usize) {
        if self.open(&mut segment.mark) {
            segment.mark.set_flag(place, true);
        }
    }

    fn write_entry(&mut self, db: usize, segment: &mut Segment<Entry, Mark>, place: usize) {
        let Some(entry) = segment.get_mut(place) else { return };
        let (expire_at_ms, used) = (entry.expire_at_ms(), self.ages.map(|ages| ages.tell(entry.access())));
        let (key, value) = entry.key_and_value_mut();
        self.sink.entry(db, key, value, expire_at_ms, used);
        self.written += 1;
        segment.mark.set_flag(place, true);
    }

    /// Writes the detached tables and frees them segment by segment. Returns whether all are written.
    pub(super) fn write_detached(&mut self, slice: &mut Slice) -> bool {
        while let Some((db, mut table)) = self.detached.pop() {
            while let Some(last) = table.segment_count().checked_sub(1) {
                if slice.is_over(&*self.sink) || !self.write(db, table.segment_mut(last), slice) {
                    self.detached.push((db, table));
                    return false;
                }
                // Freeing also counts against the slice.
                let freed = table.pop_segment().map_or(0, |segment| segment.len());
                slice.entries = slice.entries.saturating_sub(freed.max(1));
            }
        }
        true
    }
}
