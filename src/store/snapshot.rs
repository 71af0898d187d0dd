//! One point in time, written while the data changes, without a fork.
//!
//! The walk goes entry by entry, in slices between commands. Before an entry that the walk has not reached
//! is changed or removed, it is written out, and one that comes meanwhile is passed over; so what the sink
//! gets is the data set exactly as it was when the snapshot began, each entry once, in no particular order.
//! No write costs it more than the one entry.

use super::access::{Ages, Used};
use super::entry::Entry;
use super::keyspace::{DbTable, Mark};
use super::table::{SEGMENT_ENTRIES_MAX, Segment, SegmentMark};
use super::value::Value;
use smallvec::SmallVec;
use std::any::Any;

/// Takes the entries of a running snapshot. Several replicas share one snapshot: who fans it out is
/// the sink's business.
pub trait SnapshotSink: Any + Send {
    /// `used`: where that decides which keys go. The value is not to be changed, only [lent](Value::lend).
    fn entry(
        &mut self,
        db: usize,
        key: &[u8],
        value: &mut Value,
        expire_at_ms: Option<u64>,
        used: Option<Used>,
    );

    /// Whether it has put off writing some of what it was given. The walk waits meanwhile; writes do not.
    fn is_behind(&self) -> bool {
        false
    }

    /// Writes a little of that.
    fn catch_up(&mut self) {}

    /// Bytes that were written to it and not taken yet: a slice that writes many ends early.
    fn held_bytes(&self) -> usize;

    /// What that takes of memory.
    fn allocated_bytes(&self) -> usize {
        self.held_bytes()
    }
}

/// How much is written before others have their turn: a slice ends at whichever it reaches first.
#[derive(Clone, Copy, Debug)]
pub struct SliceSize {
    pub entries: usize,
    pub bytes: usize,
}

impl SliceSize {
    /// So many, or what is copied in some tens of microseconds, which a client may have to wait.
    pub const fn of_entries(entries: usize) -> Self {
        SliceSize { entries, bytes: 64 * 1024 }
    }
}

/// What is left of a slice.
pub(super) struct Slice {
    entries: usize,
    /// What the sink holds when it ends.
    held_bytes: usize,
}

impl Slice {
    fn is_over(&self, sink: &dyn SnapshotSink) -> bool {
        self.entries == 0 || sink.held_bytes() >= self.held_bytes || sink.is_behind()
    }
}

/// The values of neighbours lie anywhere: the walk asks for so much of the one that comes so much later.
const AHEAD_BYTES: usize = 1024;
const AHEAD_ENTRIES: usize = 3;

/// The walk's place.
pub(super) struct Snapshot {
    pub(super) sink: Box<dyn SnapshotSink>,
    /// Segments that carry it are written.
    pub(super) generation: u32,
    pub(super) db: usize,
    pub(super) segment: usize,
    /// As of which moment uses are told, if they are.
    pub(super) ages: Option<Ages>,
    /// Entries that the sink has.
    pub(super) written: usize,
    /// Databases emptied or replaced meanwhile, with their number at the begin: still to be written.
    pub(super) detached: Vec<(usize, DbTable)>,
}

/// The places of one segment that the walk is to pass over: their entries are written, or came too late.
#[derive(Clone)]
pub(super) struct Settled {
    /// Of which snapshot; those of an earlier one mean nothing.
    generation: u32,
    places: SmallVec<[u64; SEGMENT_ENTRIES_MAX.div_ceil(64)]>,
}

impl SegmentMark for Mark {
    #[inline]
    fn is_flagged(&self, place: usize) -> bool {
        let bits = self.settled.as_ref().and_then(|settled| settled.places.get(place / 64));
        bits.is_some_and(|bits| bits >> (place % 64) & 1 == 1)
    }

    #[inline]
    fn set_flag(&mut self, place: usize, is_set: bool) {
        let Some(settled) = &mut self.settled else { return };
        if settled.places.len() <= place / 64 {
            settled.places.resize(place / 64 + 1, 0);
        }
        let bits = &mut settled.places[place / 64];
        *bits = *bits & !(1 << (place % 64)) | u64::from(is_set) << (place % 64);
    }
}

impl Snapshot {
    /// The next slice. What the sink has put off is the first that it is spent on.
    pub(super) fn begin_slice(&mut self, size: SliceSize) -> Slice {
        let held_bytes = self.sink.held_bytes() + size.bytes;
        while self.sink.is_behind() && self.sink.held_bytes() < held_bytes {
            self.sink.catch_up();
        }
        Slice { entries: size.entries.max(1), held_bytes }
    }

    /// Whether some of the segment is still to be written; its flags are this snapshot's then.
    fn open(&self, mark: &mut Mark) -> bool {
        let generation = self.generation;
        if mark.generation == generation {
            return false;
        }
        if mark.settled.as_ref().is_none_or(|settled| settled.generation != generation) {
            mark.settled = Some(Box::new(Settled { generation, places: SmallVec::new() }));
        }
        true
    }

    /// Writes what is missing of a segment, as far as the slice goes; whether nothing is missing any more.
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
            self.write_entry(db, segment, place);
            slice.entries -= 1;
        }
        (segment.mark.generation, segment.mark.settled) = (self.generation, None);
        true
    }

    /// Writes one entry unless it or its segment was.
    pub(super) fn write_early(&mut self, db: usize, segment: &mut Segment<Entry, Mark>, place: usize) {
        if self.open(&mut segment.mark) && !segment.mark.is_flagged(place) {
            self.write_entry(db, segment, place);
        }
    }

    /// An entry that has just come is no part of it.
    pub(super) fn pass_over(&self, segment: &mut Segment<Entry, Mark>, place: usize) {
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

    /// Writes what was detached, and frees it segment by segment; whether all of it is written.
    pub(super) fn write_detached(&mut self, slice: &mut Slice) -> bool {
        while let Some((db, mut table)) = self.detached.pop() {
            while let Some(last) = table.segment_count().checked_sub(1) {
                if slice.is_over(&*self.sink) || !self.write(db, table.segment_mut(last), slice) {
                    self.detached.push((db, table));
                    return false;
                }
                // Freeing takes its time too.
                let freed = table.pop_segment().map_or(0, |segment| segment.len());
                slice.entries = slice.entries.saturating_sub(freed.max(1));
            }
        }
        true
    }
}
