//! Point-in-time snapshots of changing data, without a fork.
//!
//! The scan writes entries in slices between commands. An entry that the scan has not reached is written just
//! before it is changed or removed, and new entries are skipped. The sink therefore receives the data set
//! exactly as it was at the start, each entry once, in no particular order. A write command causes at most
//! one extra entry to be written per key.

use super::access::{AccessClock, KeyUsage};
use super::entry::Entry;
use super::footprint;
use super::keyspace::{DbTable, Mark};
use super::saved_expiry::SavedExpiry;
use super::table::{Segment, SegmentMark};
use super::value::Value;

use std::any::Any;

/// Receives the entries of a running snapshot. If several replicas share a snapshot, the sink distributes the
/// output.
pub(crate) trait SnapshotSink: Any + Send {
    /// Receives one entry. `used` is set under LRU or LFU eviction. The value must not be changed, only
    /// [shared](Value::share).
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
pub(crate) struct SliceSize {
    pub entries: usize,
    pub bytes: usize,
}

impl SliceSize {
    /// Limits a slice to `entries` or 64 KiB, which takes some tens of microseconds to copy while clients
    /// wait.
    pub(crate) const fn of_entries(entries: usize) -> Self {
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
    /// An estimate of their size.
    pub(super) detached_bytes: usize,
    pub(super) saved_expiry: SavedExpiry,
}

impl Snapshot {
    /// Writes a segment's remaining entries until the slice ends. Returns whether the segment is complete.
    pub(super) fn write(&mut self, db: usize, segment: &mut Segment<Entry, Mark>, slice: &mut Slice) -> bool {
        if !segment.mark.open(self.generation) {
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
    #[inline(never)]
    pub(super) fn write_early(&mut self, db: usize, segment: &mut Segment<Entry, Mark>, place: usize) {
        if segment.mark.open(self.generation) && !segment.mark.is_flagged(place) {
            self.write_entry(db, segment, place);
        }
    }

    /// Like `write_early`, for a change of only the expiry time.
    pub(super) fn before_expiry_change(
        &mut self,
        db: usize,
        segment: &mut Segment<Entry, Mark>,
        place: usize,
    ) {
        if segment.mark.open(self.generation)
            && !segment.mark.is_flagged(place)
            && !segment.get(place).is_some_and(|entry| self.saved_expiry.save(db, entry))
        {
            self.write_entry(db, segment, place);
        }
    }

    /// Excludes a newly inserted entry from the snapshot.
    pub(super) fn skip_new_entry(&self, segment: &mut Segment<Entry, Mark>, place: usize) {
        if segment.mark.open(self.generation) {
            segment.mark.set_flag(place, true);
        }
    }

    fn write_entry(&mut self, db: usize, segment: &mut Segment<Entry, Mark>, place: usize) {
        let Some(entry) = segment.get_mut(place) else { return };
        let (expire_at_ms, used) =
            (self.saved_expiry.take(db, entry), self.ages.map(|ages| ages.usage(entry.access())));
        let (key, value) = entry.key_and_value_mut();
        self.sink.entry(db, key, value, expire_at_ms, used);
        self.written += 1;
        segment.mark.set_flag(place, true);
    }

    /// Writes the detached tables and passes their values to `free`. Returns whether all are written.
    pub(super) fn write_detached(&mut self, slice: &mut Slice, mut free: impl FnMut(Value)) -> bool {
        while let Some((db, mut table)) = self.detached.pop() {
            while let Some(last) = table.segment_count().checked_sub(1) {
                if slice.is_over(&*self.sink) || !self.write(db, table.segment_mut(last), slice) {
                    self.detached.push((db, table));
                    return false;
                }
                let Some(mut segment) = table.pop_segment() else { break };
                // Freeing also counts against the slice.
                slice.entries = slice.entries.saturating_sub(segment.len().max(1));
                for place in 0..segment.len() {
                    let Some(entry) = segment.get_mut(place) else { break };
                    self.detached_bytes =
                        self.detached_bytes.saturating_sub(footprint::of_entry(entry, footprint::SAMPLES));
                    free(std::mem::replace(&mut entry.value, Value::Str(super::Str::int(0))));
                }
            }
        }
        self.detached_bytes = 0;
        true
    }
}
