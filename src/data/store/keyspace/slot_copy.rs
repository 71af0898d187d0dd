//! A point-in-time copy of one slot, for moving it to another shard.
//!
//! The copy writes the slot's entries in position order, which segment splits do not affect. An entry ahead of
//! the cursor is written just before it changes, and new entries are skipped. Unlike a snapshot, the copy
//! keeps no state in the segments, so both can run at once.

use super::{DbTable, Keyspace, Place};
use crate::base::model::cluster::{Slot, key_slot};
use crate::data::store::bytes::SmallBytes;
use crate::data::store::entry::Entry;
use crate::data::store::saved_expiry::SavedExpiry;
use crate::data::store::snapshot::{Slice, SliceSize, SnapshotSink};
use crate::data::store::table::positions_of;
use std::collections::BTreeSet;

pub(super) struct SlotCopy {
    sink: Box<dyn SnapshotSink>,
    slot: Slot,
    /// Entries at lower positions are done.
    cursor: u64,
    /// Number of entries that still have to be written.
    remaining: usize,
    /// Positions and keys at or after the cursor that are already written or newer than the copy.
    skipped: BTreeSet<(u64, SmallBytes)>,
    saved_expiry: SavedExpiry,
    is_interrupted: bool,
}

impl SlotCopy {
    /// Excludes a key from the rest of the copy. Returns whether the copy would otherwise have written it.
    fn skip(&mut self, table: &DbTable, key: &[u8]) -> bool {
        self.remaining > 0 && key_slot(key) == self.slot && {
            let position = table.position_of(key);
            position >= self.cursor && self.skipped.insert((position, SmallBytes::new(key)))
        }
    }

    fn write(&mut self, entry: &mut Entry) {
        let expire_at_ms = self.saved_expiry.take(0, entry);
        let (key, value) = entry.key_and_value_mut();
        self.sink.entry(0, key, value, expire_at_ms, None);
        self.remaining -= 1;
    }

    /// Writes an entry that is about to change, unless it is already done.
    #[inline(never)]
    pub(super) fn write_early(&mut self, table: &mut DbTable, place: Place) {
        if table.at(place.spot).is_some_and(|entry| self.skip(table, entry.key()))
            && let Some(entry) = table.at_mut(place.spot)
        {
            self.write(entry);
        }
    }

    /// Like `write_early`, for a change of only the expiry time.
    #[inline(never)]
    pub(super) fn before_expiry_change(&mut self, table: &mut DbTable, place: Place) {
        let ahead = self.cursor..positions_of(self.slot, self.slot).end;
        if table.at(place.spot).is_some_and(|entry| {
            ahead.contains(&table.position_of(entry.key())) && !self.saved_expiry.save(0, entry)
        }) {
            self.write_early(table, place);
        }
    }

    #[inline(never)]
    pub(super) fn skip_new_key(&mut self, table: &DbTable, key: &[u8]) {
        self.skip(table, key);
    }

    /// Writes entries until the slice ends.
    fn advance(&mut self, table: &mut DbTable, mut slice: Slice) {
        let slot_end = positions_of(self.slot, self.slot).end;
        while self.remaining > 0 && self.cursor < slot_end {
            let (segment, end) = table.segment_and_end(self.cursor);
            let entries = table.segment(segment).iter().enumerate();
            let entries = entries.filter(|(_, entry)| key_slot(entry.key()) == self.slot);
            let found = entries.map(|(at, entry)| (table.position_of(entry.key()), at));
            let mut found: Vec<(u64, usize)> =
                found.filter(|&(position, _)| position >= self.cursor).collect();
            found.sort_unstable();
            // The cursor cannot separate entries with equal positions.
            for equal in found.chunk_by(|one, other| one.0 == other.0) {
                if slice.is_over(&*self.sink) {
                    return;
                }
                for &(position, at) in equal {
                    let Some(entry) = table.segment_mut(segment).get_mut(at) else { continue };
                    if self.skipped.is_empty()
                        || !self.skipped.remove(&(position, SmallBytes::new(entry.key())))
                    {
                        self.write(entry);
                    }
                    self.cursor = position + 1;
                    slice.finish_entry(&mut *self.sink);
                }
            }
            self.cursor = end;
            while self.skipped.first().is_some_and(|&(position, _)| position < end) {
                self.skipped.pop_first();
            }
        }
    }
}

impl Keyspace {
    /// Starts a point-in-time copy of one slot, in place of any earlier copy.
    pub(crate) fn begin_slot_copy(&mut self, slot: Slot, sink: Box<dyn SnapshotSink>) {
        self.slot_copy = Some(Box::new(SlotCopy {
            sink,
            slot,
            cursor: positions_of(slot, slot).start,
            remaining: self.slot_len(slot),
            skipped: BTreeSet::new(),
            saved_expiry: SavedExpiry::new(&self.seed),
            is_interrupted: false,
        }));
    }

    /// Writes the next slice. Returns true if nothing is left to write or no copy is running.
    pub(crate) fn step_slot_copy(&mut self, size: SliceSize) -> bool {
        let Some(copy) = &mut self.slot_copy else { return true };
        let slice = Slice::begin(&mut *copy.sink, size);
        if !slice.is_over(&*copy.sink) {
            copy.advance(&mut self.dbs[0].table, slice);
        }
        copy.remaining == 0 && !copy.sink.is_behind()
    }

    /// The sink of the running copy, to be drained between steps.
    pub(crate) fn slot_copy_sink(&mut self) -> Option<&mut dyn SnapshotSink> {
        self.slot_copy.as_mut().map(|copy| &mut *copy.sink)
    }

    /// Whether a flush, a full sync or [`Keyspace::drop_slots`] removed keys before the copy had written them.
    /// The copy then writes no further keys.
    #[cfg(test)]
    pub(crate) fn is_slot_copy_interrupted(&self) -> bool {
        self.slot_copy.as_ref().is_some_and(|copy| copy.is_interrupted)
    }

    /// Ends the copy, complete or not, and returns its sink.
    pub(crate) fn end_slot_copy(&mut self) -> Option<Box<dyn SnapshotSink>> {
        self.slot_copy.take().map(|copy| copy.sink)
    }

    pub(super) fn interrupt_slot_copy(&mut self, is_removed: impl Fn(Slot) -> bool) {
        if let Some(copy) = self.slot_copy.as_mut().filter(|copy| is_removed(copy.slot)) {
            copy.is_interrupted |= std::mem::take(&mut copy.remaining) > 0;
        }
    }
}
