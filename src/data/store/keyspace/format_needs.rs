//! Tracks which values need a newer RDB version, without reading the whole data set.
//!
//! Each segment has an upper bound on the needs of its values. A query verifies the segments whose bound could
//! change its answer, and makes their bounds exact.

use super::{Db, Keyspace, Place};
use crate::data::store::FormatNeeds;
use crate::data::store::entry::NEVER;

impl Db {
    /// Makes the bound of a segment exact and returns it.
    fn verify_needs(&mut self, segment: usize) -> FormatNeeds {
        let segment = self.table.segment_mut(segment);
        let needs = segment.iter().fold(FormatNeeds::default(), |all, it| all | it.value().format_needs());
        segment.mark.needs = needs;
        if !needs.field_expiry {
            segment.mark.earliest_field_expire_ms = NEVER;
        }
        needs
    }

    /// A split copies the bound, which would otherwise spread from one value to every segment.
    #[cold]
    pub(super) fn after_split(&mut self, segment: usize, first_new: usize) {
        if !self.table.segment(segment).mark.needs.is_none() {
            for segment in (first_new..self.table.segment_count()).chain([segment]) {
                self.verify_needs(segment);
            }
        }
    }

    fn raise_bounds(&mut self, place: Place) {
        let Some(value) = self.table.at(place.spot).map(|entry| entry.value()) else { return };
        let (needs, at_ms) = (value.format_needs(), value.earliest_field_expiry().unwrap_or(NEVER));
        let record_ms = super::record_expiry::next_expiry_ms(value);
        let mark = &mut self.table.segment_mut(place.spot.segment).mark;
        mark.needs = mark.needs | needs;
        if at_ms != NEVER {
            mark.note_volatile(place.spot.bucket.unwrap_or(0));
        }
        mark.earliest_field_expire_ms = mark.earliest_field_expire_ms.min(at_ms);
        mark.earliest_record_expire_ms = mark.earliest_record_expire_ms.min(record_ms);
    }
}

impl Keyspace {
    /// Must be called after a value was given data that RDB version 10 cannot hold, including every new or
    /// earlier expiry time of a field, and before any other change to the keyspace.
    pub(crate) fn note_format_needs(&mut self, place: Place) {
        let has_slots = self.has_slots();
        let db = &mut self.dbs[place.db];
        db.expiring_hashes.after_change(&db.table, place.spot, has_slots);
        db.raise_bounds(place);
    }

    #[cold]
    pub(super) fn note_inserted_needs(&mut self, place: Place) {
        let has_slots = self.has_slots();
        let db = &mut self.dbs[place.db];
        db.expiring_hashes.after_insert(&db.table, place.spot, has_slots);
        db.raise_bounds(place);
    }

    /// Exactly what the values of all databases need, including those in hidden slots.
    pub(crate) fn format_needs(&mut self) -> FormatNeeds {
        let mut found = FormatNeeds::default();
        for &db in &self.opened {
            let db = &mut self.dbs[db];
            found.field_expiry |= db.expiring_hashes.count(&db.table) > 0;
            for segment in 0..db.table.segment_count() {
                let bound = FormatNeeds { field_expiry: false, ..db.table.segment(segment).mark.needs };
                if found | bound != found {
                    found = found | db.verify_needs(segment);
                }
            }
        }
        found
    }
}
