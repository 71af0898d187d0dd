//! Hash slots of a keyspace in cluster mode: key counts per slot, hidden slots and dropping slots.
//!
//! Hidden slots hold keys that a move has imported but that the shard does not own yet. Their keys are found
//! by name and written to snapshots, but are never listed, sampled, actively expired or evicted.

use super::{DbTable, Keyspace};
use crate::base::model::cluster::{SLOT_COUNT, Slot, SlotSet, key_slot};
use crate::base::stdx::Rng;
use crate::data::store::entry::Entry;
use crate::data::store::table::{Spot, positions_of, slot_at};

/// Random samples of the whole table before a visible slot is chosen from the counts, which is slower.
const SAMPLES_MAX: usize = 16;

#[derive(Clone, Copy, Default)]
struct Counts {
    keys: u32,
    expires: u32,
}

pub(super) struct SlotCounts(Box<[Counts]>);

impl Default for SlotCounts {
    fn default() -> Self {
        SlotCounts(vec![Counts::default(); SLOT_COUNT].into())
    }
}

#[derive(Default)]
pub(in crate::data::store) struct Hidden {
    /// First and last slot of each range, as in a `SlotSet`.
    ranges: Vec<(Slot, Slot)>,
    keys: usize,
    expires: usize,
}

impl Hidden {
    pub(super) fn slots(&self) -> SlotSet {
        SlotSet::from_ranges(self.ranges.iter().copied())
    }

    /// The last slot of the hidden range that contains `slot`.
    fn last_of_range(&self, slot: Slot) -> Option<Slot> {
        let &(first, last) = self.ranges.get(self.ranges.partition_point(|&(_, last)| last < slot))?;
        (first <= slot).then_some(last)
    }

    fn has_slot(&self, slot: Slot) -> bool {
        self.last_of_range(slot).is_some()
    }

    #[inline]
    pub(in crate::data::store) fn has_key(&self, key: &[u8]) -> bool {
        self.keys > 0 && self.has_slot(key_slot(key))
    }

    /// Whether the segment can be skipped, because it covers only hidden slots.
    #[inline]
    pub(in crate::data::store) fn has_segment(&self, table: &DbTable, segment: usize) -> bool {
        self.keys > 0 && {
            let (first, last) = table.slots_of_segment(segment);
            self.last_of_range(first).is_some_and(|hidden_until| last <= hidden_until)
        }
    }

    /// The first position at or after `position` that is not hidden.
    fn skip(&self, position: u64) -> u64 {
        self.last_of_range(slot_at(position)).map_or(position, |last| positions_of(last, last).end)
    }
}

#[inline]
pub(super) fn has_key(slots: &SlotSet, key: &[u8]) -> bool {
    !slots.is_empty() && slots.contains(key_slot(key))
}

impl SlotCounts {
    /// Adds to the counts of the key's slot.
    #[inline(never)]
    pub(super) fn add(&mut self, hidden: &mut Hidden, key: &[u8], keys: i8, expires: i8) {
        let slot = key_slot(key);
        let counts = &mut self.0[usize::from(slot)];
        counts.keys = counts.keys.wrapping_add_signed(keys.into());
        counts.expires = counts.expires.wrapping_add_signed(expires.into());
        if hidden.has_slot(slot) {
            hidden.keys = hidden.keys.wrapping_add_signed(keys.into());
            hidden.expires = hidden.expires.wrapping_add_signed(expires.into());
        }
    }
}

impl Keyspace {
    /// Creates the keyspace of a server in cluster mode: one database, ordered by slot.
    pub(crate) fn with_slots(seed: u64) -> Self {
        let mut keyspace = Keyspace::with_databases(seed, 1);
        keyspace.dbs[0].table = DbTable::for_keys(keyspace.seed.clone(), true);
        keyspace.slot_counts = Some(SlotCounts::default());
        keyspace
    }

    #[inline]
    pub(crate) fn has_slots(&self) -> bool {
        self.slot_counts.is_some()
    }

    fn counts(&self, slot: Slot) -> Counts {
        let counts = self.slot_counts.as_ref().and_then(|counts| counts.0.get(usize::from(slot)));
        counts.copied().unwrap_or_default()
    }

    /// Number of keys in a slot, hidden or not. A keyspace without slots reports every slot as empty.
    pub(crate) fn slot_len(&self, slot: Slot) -> usize {
        self.counts(slot).keys as usize
    }

    /// The slots that hold keys, hidden or not.
    pub(crate) fn occupied_slots(&self) -> SlotSet {
        let mut ranges: Vec<(Slot, Slot)> = Vec::new();
        for slot in (0..SLOT_COUNT as Slot).filter(|&slot| self.slot_len(slot) > 0) {
            match ranges.last_mut() {
                Some((_, last)) if *last + 1 == slot => *last = slot,
                _ => ranges.push((slot, slot)),
            }
        }
        SlotSet::from_ranges(ranges)
    }

    /// Up to `count` keys of a slot, including expired ones.
    pub(crate) fn slot_keys(&self, slot: Slot, count: usize) -> Vec<&[u8]> {
        let count = count.min(self.slot_len(slot));
        let mut keys = Vec::with_capacity(count);
        if count > 0 {
            self.dbs[0].table.scan_range(
                positions_of(slot, slot),
                0,
                count,
                |position| position,
                |entry| keys.push(entry.key()),
            );
        }
        keys.truncate(count);
        keys
    }

    /// Replaces the set of hidden slots. Has no effect on a keyspace without slots.
    pub(crate) fn set_hidden_slots(&mut self, slots: &SlotSet) {
        let before = self.hidden.slots();
        if !self.has_slots() || before == *slots {
            return;
        }
        // The earliest expiry of a segment may leave out hidden keys, so it must be determined again.
        for range in before.difference(slots).ranges() {
            let table = &mut self.dbs[0].table;
            for index in Vec::from_iter(table.segments_in(positions_of(*range.start(), *range.end()))) {
                let mark = &mut table.segment_mut(index).mark;
                mark.earliest_expire_ms = 0;
                if mark.needs.field_expiry {
                    mark.earliest_field_expire_ms = 0;
                }
            }
        }
        self.hidden.ranges = slots.ranges().map(|range| range.into_inner()).collect();
        self.count_hidden();
    }

    /// Sets the slots that a move is handing over. The target may already have their final state, so their keys and
    /// hash fields are neither evicted nor removed when they expire.
    pub(crate) fn set_frozen_slots(&mut self, slots: SlotSet) {
        self.frozen = slots;
    }

    pub(crate) fn has_frozen_slots(&self) -> bool {
        !self.frozen.is_empty()
    }

    pub(crate) fn is_frozen(&self, key: &[u8]) -> bool {
        has_key(&self.frozen, key)
    }

    pub(super) fn count_hidden(&mut self) {
        let slots = self.hidden.ranges.iter().flat_map(|&(first, last)| first..=last);
        (self.hidden.keys, self.hidden.expires) = slots
            .map(|slot| self.counts(slot))
            .fold((0, 0), |sum, counts| (sum.0 + counts.keys as usize, sum.1 + counts.expires as usize));
    }

    /// Number of keys outside hidden slots.
    pub(crate) fn visible_len(&self, db: usize) -> usize {
        self.len(db) - self.hidden.keys
    }

    /// Number of keys with an expiry outside hidden slots.
    pub(crate) fn visible_expires_len(&self, db: usize) -> usize {
        self.expires_len(db) - self.hidden.expires
    }

    /// The entries outside hidden slots, in the order of [`Keyspace::iter`].
    pub(crate) fn iter_visible(&self, db: usize) -> impl Iterator<Item = &Entry> {
        let table = &self.dbs[db].table;
        let segments =
            (0..table.segment_count()).filter(move |&index| !self.hidden.has_segment(table, index));
        let entries = segments.flat_map(move |index| table.segment(index).iter());
        entries.filter(move |entry| !self.hidden.has_key(entry.key()))
    }

    /// Visits about `count` entries from `cursor` and returns the next cursor, or 0 at the end. Every key
    /// that exists and is not hidden for the whole scan is visited.
    pub(crate) fn scan(&self, db: usize, cursor: u64, count: usize, visit: impl FnMut(&Entry)) -> u64 {
        let table = &self.dbs[db].table;
        match self.hidden.keys {
            0 => table.scan(cursor, count, visit),
            _ => table.scan_skipping(cursor, count, |position| self.hidden.skip(position), visit),
        }
    }

    /// Like [`Keyspace::scan`], but the scan covers only one slot.
    pub(crate) fn scan_one_slot<'k>(
        &'k self,
        slot: Slot,
        cursor: u64,
        count: usize,
        visit: impl FnMut(&'k Entry),
    ) -> u64 {
        self.dbs[0].table.scan_range(
            positions_of(slot, slot),
            cursor,
            count,
            |position| self.hidden.skip(position),
            visit,
        )
    }

    /// The end of the range of visible slots that begins at `slot`, or `slot` itself if it is hidden.
    pub(crate) fn last_visible_slot_from(&self, slot: Slot) -> Slot {
        let ranges = &self.hidden.ranges;
        let next_hidden = ranges.get(ranges.partition_point(|&(_, last)| last < slot));
        next_hidden.map_or(SLOT_COUNT as Slot, |&(first, _)| first).saturating_sub(1).max(slot)
    }

    /// Like [`Keyspace::scan`], but the next cursor is at most the start of the slot after `last`.
    pub(crate) fn scan_through_slot(
        &self,
        last: Slot,
        cursor: u64,
        count: usize,
        mut visit: impl FnMut(&Entry),
    ) -> u64 {
        self.dbs[0].table.scan_until(positions_of(last, last).end, cursor, count, |entry| {
            if !self.hidden.has_key(entry.key()) {
                visit(entry);
            }
        })
    }

    /// Returns a random key outside hidden slots.
    pub(crate) fn random(&self, db: usize, rng: &mut Rng) -> Option<&Entry> {
        let table = &self.dbs[db].table;
        if self.hidden.keys == 0 {
            return table.random(rng);
        }
        table.at(self.random_visible_spot(db, rng)?)
    }

    fn random_visible_spot(&self, db: usize, rng: &mut Rng) -> Option<Spot> {
        let table = &self.dbs[db].table;
        if self.visible_len(db) == 0 {
            return None;
        }
        for _ in 0..SAMPLES_MAX {
            let spot = table.random_spot(rng)?;
            if !self.hidden.has_key(table.at(spot)?.key()) {
                return Some(spot);
            }
        }
        let mut rank = rng.usize(..self.visible_len(db));
        let visible = self.hidden.slots().complement();
        let slot = visible.iter().find(|&slot| {
            let is_here = rank < self.slot_len(slot);
            rank = rank.saturating_sub(self.slot_len(slot));
            is_here
        })?;
        let positions = positions_of(slot, slot);
        let from = rng.u64(positions.clone());
        table.segments_in(from..positions.end).chain(table.segments_in(positions)).find_map(|segment| {
            let entries = table.segment(segment).iter().enumerate();
            let places = entries.filter(|(_, entry)| key_slot(entry.key()) == slot).map(|(at, _)| at);
            let places: Vec<usize> = places.collect();
            let bucket = *places.get(rng.usize(..places.len().max(1)))?;
            Some(Spot { hash: 0, segment, bucket: Some(bucket) })
        })
    }

    /// Removes all keys of these slots and returns their number. A running snapshot keeps the entries that it
    /// still needs; otherwise they are queued for lazy freeing.
    pub(crate) fn drop_slots(&mut self, slots: &SlotSet) -> usize {
        let Some(counts) = &mut self.slot_counts else { return self.drop_slots_by_key(slots) };
        let (mut keys, db) = (0, &mut self.dbs[0]);
        for slot in slots.iter() {
            let dropped = std::mem::take(&mut counts.0[usize::from(slot)]);
            keys += dropped.keys as usize;
            db.expires -= dropped.expires as usize;
        }
        if keys == 0 {
            return 0;
        }
        db.expiring_hashes.drop_slots(&db.table, slots);
        let detached = db.table.detach_slots(slots);
        debug_assert_eq!(detached.len(), keys);
        self.discard(0, detached);
        self.count_hidden();
        self.interrupt_slot_copy(|slot| slots.contains(slot));
        // A segment may have moved before the snapshot's cursor. Written segments are skipped anyway.
        if let Some(snapshot) = &mut self.snapshot {
            (snapshot.db, snapshot.segment) = (0, 0);
        }
        keys
    }

    /// For a standalone server that loads the AOF of a cluster member or replicates from one.
    fn drop_slots_by_key(&mut self, slots: &SlotSet) -> usize {
        let keys = self.iter(0).map(Entry::key).filter(|key| slots.contains(key_slot(key)));
        let keys: Vec<Box<[u8]>> = keys.map(Box::from).collect();
        for key in &keys {
            if let Some(value) = self.remove(0, key) {
                self.discard_value(value);
            }
        }
        keys.len()
    }
}
