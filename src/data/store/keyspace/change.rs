//! All changes to keys, values and expiry times.
//!
//! Values can only be modified through this module, so a running snapshot or slot copy always writes an entry
//! before it changes and skips new entries. The counts of keys and expiry times stay exact, and each segment's
//! earliest expiry stays a lower bound.

use super::{Keyspace, Place};
use crate::data::store::access::{self, Tracking};
use crate::data::store::entry::{Entry, NEVER};
use crate::data::store::seed::HashSeed;
use crate::data::store::string::Str;
use crate::data::store::value::Value;
use std::sync::Arc;

impl Keyspace {
    /// Lets a running snapshot or slot copy write an entry before it is changed or removed, and records the time of
    /// the change for LRM eviction.
    #[inline(always)]
    fn before_change(&mut self, place: Place) {
        if let (Some(snapshot), Some(bucket)) = (&mut self.snapshot, place.spot.bucket) {
            let db = &mut self.dbs[place.db];
            snapshot.write_early(db.snapshot_db, db.table.segment_mut(place.spot.segment), bucket);
        }
        if let Some(copy) = &mut self.slot_copy {
            copy.write_early(&mut self.dbs[place.db].table, place);
        }
        self.record_change_time(place);
    }

    fn before_expiry_change(&mut self, place: Place) {
        let db = &mut self.dbs[place.db];
        if let (Some(snapshot), Some(bucket)) = (&mut self.snapshot, place.spot.bucket) {
            snapshot.before_expiry_change(db.snapshot_db, db.table.segment_mut(place.spot.segment), bucket);
        }
        if let Some(copy) = &mut self.slot_copy {
            copy.before_expiry_change(&mut db.table, place);
        }
        self.record_change_time(place);
    }

    #[inline]
    fn record_change_time(&mut self, place: Place) {
        if self.tracks_changes_only
            && let Some(entry) = self.dbs[place.db].table.at_mut(place.spot)
        {
            entry.set_access(access::recent(self.clock_s));
        }
    }

    #[inline(always)]
    fn before_value_change(&mut self, place: Place) {
        self.before_change(place);
        let db = &mut self.dbs[place.db];
        db.expiring_hashes.before_change(&db.table, place.spot);
    }

    #[inline(always)]
    pub(crate) fn value_mut(&mut self, place: Place) -> Option<&mut Value> {
        self.before_value_change(place);
        self.dbs[place.db].table.at_mut(place.spot).map(|entry| &mut entry.value)
    }

    /// Like `value_mut`, but also returns the seed that collections need to grow.
    #[inline]
    pub(crate) fn value_and_seed_mut(&mut self, place: Place) -> Option<(&mut Value, &HashSeed)> {
        self.before_value_change(place);
        let entry = self.dbs[place.db].table.at_mut(place.spot)?;
        Some((&mut entry.value, &self.seed))
    }

    pub(crate) fn get_mut(&mut self, db: usize, key: &[u8]) -> Option<&mut Value> {
        self.value_mut(self.locate(db, key))
    }

    /// The contents of a string, without a copy. This counts as no change, because only their owner changes.
    #[cold]
    pub(crate) fn shared_bytes(&mut self, db: usize, key: &[u8]) -> Option<bytes::Bytes> {
        let place = self.locate(db, key);
        match &mut self.dbs[place.db].table.at_mut(place.spot)?.value {
            Value::Str(string) => Some(string.shared_bytes()),
            _ => None,
        }
    }

    fn fresh_access(&self) -> u32 {
        match self.tracking {
            Tracking::Recency => access::recent(self.clock_s),
            Tracking::Frequency(_) => access::stamp(self.clock_s, access::FRESH),
        }
    }

    /// Inserts a key that [`Keyspace::locate`] did not find and returns its place.
    pub(crate) fn insert_at(
        &mut self,
        place: Place,
        key: &[u8],
        value: Value,
        expire_at_ms: Option<u64>,
    ) -> Place {
        debug_assert!(!place.is_found());
        let expire_at_ms = expire_at_ms.unwrap_or(NEVER);
        let has_needs = !value.format_needs().is_none();
        let entry = Entry::new(key, value, expire_at_ms, self.fresh_access());
        let db = &mut self.dbs[place.db];
        if db.table.is_empty() {
            self.opened.insert(place.db);
        }
        db.expiring_hashes.settle(&db.table);
        let segments = db.table.segment_count();
        let spot = db.table.insert_at(place.spot, entry);
        if let (Some(snapshot), Some(bucket)) = (&self.snapshot, spot.bucket) {
            snapshot.skip_new_entry(db.table.segment_mut(spot.segment), bucket);
        }
        if let Some(counts) = &mut self.slot_counts {
            counts.add(&mut self.hidden, key, 1, i8::from(expire_at_ms != NEVER));
            if let Some(copy) = &mut self.slot_copy {
                copy.skip_new_key(&db.table, key);
            }
        }
        if expire_at_ms != NEVER {
            db.expires += 1;
            let mark = &mut db.table.segment_mut(spot.segment).mark;
            mark.earliest_expire_ms = mark.earliest_expire_ms.min(expire_at_ms);
            mark.note_volatile(spot.bucket.unwrap_or(0));
        }
        if db.table.segment_count() != segments {
            db.after_split(place.spot.segment, segments);
        }
        let place = Place { db: place.db, spot };
        if has_needs {
            self.note_inserted_needs(place);
        }
        place
    }

    /// Inserts or replaces a key with its value and expiry.
    pub(crate) fn insert(
        &mut self,
        db: usize,
        key: &[u8],
        value: Value,
        expire_at_ms: Option<u64>,
    ) -> Option<Value> {
        let place = self.locate(db, key);
        let Some(old) = self.value_mut(place) else {
            self.insert_at(place, key, value, expire_at_ms);
            return None;
        };
        let old = std::mem::replace(old, value);
        self.note_format_needs(place);
        self.set_expire(place, expire_at_ms);
        Some(old)
    }

    /// Names the buffer that the arguments of the next commands are in. Reset it after them.
    pub(crate) fn set_large_request(&mut self, request: Option<Arc<Vec<u8>>>) {
        self.large_request = request;
    }

    /// A string that keeps that buffer instead of copying the argument `bytes`.
    #[inline]
    pub(crate) fn string_within_request(&self, bytes: &[u8]) -> Option<Str> {
        Str::within(self.large_request.as_ref()?, bytes)
    }

    /// As [`Keyspace::insert`], for the loaders of RDB files and full syncs.
    pub(crate) fn insert_loaded(
        &mut self,
        db: usize,
        key: &[u8],
        value: Value,
        expire_at_ms: Option<u64>,
        access: Option<u32>,
    ) {
        let mut place = self.locate(db, key);
        if place.is_found() {
            self.insert(db, key, value, expire_at_ms);
        } else {
            place = self.insert_at(place, key, value, expire_at_ms);
        }
        if let Some(entry) = self.dbs[db].table.at_mut(place.spot) {
            entry.set_access(access.unwrap_or(0));
        }
    }

    /// Sets or removes the expiry and returns whether it changed.
    #[inline]
    pub(crate) fn set_expire(&mut self, place: Place, expire_at_ms: Option<u64>) -> bool {
        let may_differ = expire_at_ms.is_some() || self.dbs[place.db].expires > 0;
        may_differ && self.change_expire(place, expire_at_ms.unwrap_or(NEVER))
    }

    fn change_expire(&mut self, place: Place, at_ms: u64) -> bool {
        if self.at(place).is_none_or(|entry| entry.expire_or_never_ms() == at_ms) {
            return false;
        }
        self.before_expiry_change(place);
        let db = &mut self.dbs[place.db];
        let Some(entry) = db.table.at_mut(place.spot) else { return false };
        let had = entry.has_expire();
        entry.set_expire(at_ms);
        if let Some(counts) = self.slot_counts.as_mut().filter(|_| had != (at_ms != NEVER)) {
            counts.add(&mut self.hidden, entry.key(), 0, if had { -1 } else { 1 });
        }
        match (had, at_ms != NEVER) {
            (false, true) => db.expires += 1,
            (true, false) => db.expires -= 1,
            _ => {}
        }
        let mark = &mut db.table.segment_mut(place.spot.segment).mark;
        mark.earliest_expire_ms = mark.earliest_expire_ms.min(at_ms);
        mark.note_volatile(place.spot.bucket.unwrap_or(0));
        true
    }

    /// Removes a key and returns its value and expiry.
    pub(crate) fn remove_at(&mut self, place: Place) -> Option<(Value, Option<u64>)> {
        if !place.is_found() {
            return None;
        }
        self.before_change(place);
        let db = &mut self.dbs[place.db];
        db.expiring_hashes.before_removal(&db.table, place.spot);
        let entry = db.table.remove_at(place.spot)?;
        db.expires -= usize::from(entry.has_expire());
        if let Some(counts) = &mut self.slot_counts {
            counts.add(&mut self.hidden, entry.key(), -1, -i8::from(entry.has_expire()));
        }
        let expire_at_ms = entry.expire_at_ms();
        Some((entry.into_value(), expire_at_ms))
    }

    pub(crate) fn remove(&mut self, db: usize, key: &[u8]) -> Option<Value> {
        self.remove_at(self.locate(db, key)).map(|(value, _)| value)
    }
}
