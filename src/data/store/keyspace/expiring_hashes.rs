//! The exact number of hashes with expiring fields in a database.
//!
//! Callers change or replace values through mutable references, so the count cannot be updated at that moment.
//! It remembers the entry that was last handed out and compares it afterwards, before its position can change. A
//! database without such hashes pays one comparison per change.

use super::DbTable;
use crate::base::model::cluster::{SLOT_COUNT, Slot, SlotSet, key_slot};
use crate::data::store::entry::Entry;
use crate::data::store::table::Spot;

#[derive(Default)]
pub(super) struct ExpiringHashes {
    count: usize,
    /// The count of each slot. Empty unless the keyspace has slots and has held such a hash.
    by_slot: Vec<u32>,
    /// The entry that may have changed, and whether it is included in the counts. Only set while `count` is not 0.
    changed: Option<(Spot, bool)>,
}

fn is_expiring(entry: &Entry) -> bool {
    entry.value().earliest_field_expiry().is_some()
}

impl ExpiringHashes {
    fn add(&mut self, entry: &Entry, change: i8) {
        self.count = self.count.wrapping_add_signed(change.into());
        if !self.by_slot.is_empty() {
            let count = &mut self.by_slot[usize::from(key_slot(entry.key()))];
            *count = count.wrapping_add_signed(change.into());
        }
    }

    /// The entry that may have changed, and the correction that it requires.
    fn unsettled<'t>(&self, table: &'t DbTable) -> Option<(&'t Entry, i8)> {
        let (spot, is_counted) = self.changed?;
        let entry = table.at(spot)?;
        Some((entry, i8::from(is_expiring(entry)) - i8::from(is_counted)))
    }

    /// Must be called before positions change.
    #[inline(always)]
    pub(super) fn settle(&mut self, table: &DbTable) {
        if self.count > 0 {
            self.apply_change(table);
        }
    }

    #[inline(never)]
    fn apply_change(&mut self, table: &DbTable) {
        if let Some((entry, change)) = self.unsettled(table).filter(|&(_, change)| change != 0) {
            self.add(entry, change);
        }
        self.changed = None;
    }

    #[inline(always)]
    pub(super) fn before_change(&mut self, table: &DbTable, spot: Spot) {
        if self.count > 0 {
            self.remember(table, spot);
        }
    }

    #[inline(never)]
    fn remember(&mut self, table: &DbTable, spot: Spot) {
        self.apply_change(table);
        self.changed = table.at(spot).filter(|_| self.count > 0).map(|entry| (spot, is_expiring(entry)));
    }

    /// Must be called after a change that may have given the entry expiring fields.
    pub(super) fn after_change(&mut self, table: &DbTable, spot: Spot, has_slots: bool) {
        self.settle(table);
        // Otherwise `before_change` remembered the entry.
        if self.count == 0 {
            self.after_insert(table, spot, has_slots);
        }
    }

    pub(super) fn after_insert(&mut self, table: &DbTable, spot: Spot, has_slots: bool) {
        if let Some(entry) = table.at(spot).filter(|entry| is_expiring(entry)) {
            if has_slots {
                self.by_slot.resize(SLOT_COUNT, 0);
            }
            self.add(entry, 1);
        }
    }

    #[inline(always)]
    pub(super) fn before_removal(&mut self, table: &DbTable, spot: Spot) {
        if self.count > 0 {
            self.apply_change(table);
            if let Some(entry) = table.at(spot).filter(|entry| is_expiring(entry)) {
                self.add(entry, -1);
            }
        }
    }

    pub(super) fn drop_slots(&mut self, table: &DbTable, slots: &SlotSet) {
        self.settle(table);
        for slot in slots.iter() {
            self.count -= self.by_slot.get_mut(usize::from(slot)).map_or(0, std::mem::take) as usize;
        }
    }

    pub(super) fn count(&self, table: &DbTable) -> usize {
        self.count.wrapping_add_signed(self.unsettled(table).map_or(0, |(_, change)| change.into()))
    }

    pub(super) fn count_in(&self, table: &DbTable, slots: &SlotSet) -> usize {
        let of_slot = |slot: Slot| self.by_slot.get(usize::from(slot)).map_or(0, |&count| count as usize);
        let unsettled = self.unsettled(table).filter(|(entry, _)| slots.contains(key_slot(entry.key())));
        let count: usize = slots.iter().map(of_slot).sum();
        count.wrapping_add_signed(unsettled.map_or(0, |(_, change)| change.into()))
    }
}
