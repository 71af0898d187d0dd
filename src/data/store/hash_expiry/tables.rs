//! A large hash with expiry times, as one table of fields that expire and one of fields that do not.
//!
//! The first expiry time therefore converts nothing, however large the hash is, and other fields need no space
//! for a time. A tree over the earliest time of each segment finds expired fields without a per-field index.

use super::min_tree::MinTree;
use super::{ExpiringField, FieldWithExpiry};
use crate::base::stdx::Rng;
use crate::data::store::cow::Retained;
use crate::data::store::defrag::{Cycle, Defrag};
use crate::data::store::entry::NEVER;
use crate::data::store::hash_entry::HashEntry;
use crate::data::store::packed::ElementBytes;
use crate::data::store::pieces::Piece;
use crate::data::store::seed::HashSeed;
use crate::data::store::table::{Keyed, Spot, Table};

#[derive(Clone)]
pub(in crate::data::store) struct Tables {
    /// Allocated on first use, because often every field expires.
    persistent: Option<Box<Table<HashEntry>>>,
    expiring: Table<ExpiringField>,
    /// The exact earliest time of each segment of `expiring`.
    earliest: MinTree,
}

impl Tables {
    pub(in crate::data::store) fn new(seed: &HashSeed, persistent: Option<Table<HashEntry>>) -> Self {
        // A scan needs both tables in the same order, and a value may come from a keyspace with another seed.
        let seed = persistent.as_ref().map_or(seed, Table::seed).clone();
        let persistent = persistent.map(Box::new);
        Tables { persistent, expiring: Table::new(seed), earliest: MinTree::default() }
    }

    /// Takes the fields as a plain table if none of them expires.
    pub(in crate::data::store) fn take_if_persistent(&mut self) -> Option<Table<HashEntry>> {
        let seed = self.expiring.is_empty().then(|| self.expiring.seed())?;
        Some(self.persistent.take().map_or_else(|| Table::new(seed.clone()), |table| *table))
    }

    pub(in crate::data::store) fn len(&self) -> usize {
        self.expiring.len() + self.persistent.as_ref().map_or(0, |table| table.len())
    }

    pub(in crate::data::store) fn earliest(&self) -> u64 {
        self.earliest.min()
    }

    pub(in crate::data::store) fn get(&self, name: &[u8]) -> Option<(ElementBytes<'_>, u64)> {
        match self.expiring.get(name) {
            Some(field) => Some((ElementBytes::Text(field.value()), field.at_ms)),
            None => Some((ElementBytes::Text(self.persistent.as_ref()?.get(name)?.value()), NEVER)),
        }
    }

    /// Sets the value and time of a field and returns whether it is new.
    pub(in crate::data::store) fn put(&mut self, name: &[u8], value: &[u8], at_ms: u64) -> bool {
        let spot = self.expiring.locate(name);
        if at_ms == NEVER {
            let was_expiring = self.remove_expiring(spot);
            let seed = self.expiring.seed();
            let table = self.persistent.get_or_insert_with(|| Box::new(Table::new(seed.clone())));
            return table.insert(HashEntry::new(name, value)).is_none() && !was_expiring;
        }
        let field = ExpiringField::new(name, value, at_ms);
        let segments = self.expiring.segment_count();
        if let Some(old) = self.expiring.put_at(spot, field) {
            self.time_changed(spot.segment, old.at_ms, at_ms);
            return false;
        }
        if self.expiring.segment_count() == segments {
            self.time_changed(spot.segment, NEVER, at_ms);
        } else {
            for segment in (segments..self.expiring.segment_count()).chain([spot.segment]) {
                self.find_earliest(segment, 0);
            }
        }
        !self.remove_persistent(name)
    }

    /// Changes the time of a field that expires, without copying its value. Returns false for other fields.
    pub(in crate::data::store) fn reschedule(&mut self, name: &[u8], at_ms: u64) -> bool {
        let spot = self.expiring.locate(name);
        let Some(field) = self.expiring.at_mut(spot) else { return false };
        let old_ms = std::mem::replace(&mut field.at_ms, at_ms);
        self.time_changed(spot.segment, old_ms, at_ms);
        true
    }

    pub(in crate::data::store) fn remove(&mut self, name: &[u8]) -> bool {
        self.remove_expiring(self.expiring.locate(name)) || self.remove_persistent(name)
    }

    fn remove_persistent(&mut self, name: &[u8]) -> bool {
        let Some(table) = &mut self.persistent else { return false };
        let is_removed = table.remove_and_shrink(name).is_some();
        if table.is_empty() {
            self.persistent = None;
        }
        is_removed
    }

    fn remove_expiring(&mut self, spot: Spot) -> bool {
        let Some(field) = self.expiring.remove_at(spot) else { return false };
        self.time_changed(spot.segment, field.at_ms, NEVER);
        let mut changed = Vec::new();
        self.expiring.merge_if_sparse(spot.segment, |segment| changed.push(segment));
        for &segment in &changed {
            if segment < self.expiring.segment_count() {
                self.find_earliest(segment, 0);
            } else {
                self.earliest.set(segment, NEVER);
            }
        }
        self.earliest.shrink_to(self.expiring.segment_count());
        true
    }

    fn time_changed(&mut self, segment: usize, old_ms: u64, new_ms: u64) {
        let earliest = self.earliest.get(segment);
        if new_ms < earliest {
            self.earliest.set(segment, new_ms);
        } else if old_ms == earliest && new_ms != old_ms {
            self.find_earliest(segment, earliest);
        }
    }

    /// Determines the earliest time of a segment, which is known not to be before `bound_ms`.
    fn find_earliest(&mut self, segment: usize, bound_ms: u64) {
        let mut earliest = NEVER;
        for field in self.expiring.segment(segment).iter() {
            earliest = earliest.min(field.at_ms);
            if earliest == bound_ms {
                break;
            }
        }
        self.earliest.set(segment, earliest);
    }

    /// The names of the expired fields. Reads only segments that hold one.
    pub(in crate::data::store) fn expired(&self, now_ms: u64) -> impl Iterator<Item = ElementBytes<'_>> {
        let fields = self.earliest.before(now_ms).flat_map(|segment| self.expiring.segment(segment).iter());
        fields.filter(move |field| field.at_ms < now_ms).map(|field| ElementBytes::Text(field.key()))
    }

    pub(in crate::data::store) fn iter(&self) -> impl Iterator<Item = FieldWithExpiry<'_>> {
        let persistent = self.persistent.iter().flat_map(|table| table.iter());
        self.expiring.iter().map(ExpiringField::parts).chain(persistent.map(HashEntry::parts))
    }

    pub(in crate::data::store) fn scan(
        &self,
        cursor: u64,
        count: usize,
        mut visit: impl FnMut(FieldWithExpiry<'_>),
    ) -> u64 {
        let Some(persistent) = &self.persistent else {
            return self.expiring.scan(cursor, count, |field| visit(field.parts()));
        };
        let (expiring, persistent, next) = self.expiring.scan_with(persistent, cursor, count);
        expiring.into_iter().for_each(|field| visit(field.parts()));
        persistent.into_iter().for_each(|field| visit(field.parts()));
        next
    }

    pub(in crate::data::store) fn random(&self, rng: &mut Rng) -> Option<FieldWithExpiry<'_>> {
        match &self.persistent {
            Some(table) if rng.usize(..self.len().max(1)) < table.len() => {
                table.random(rng).map(HashEntry::parts)
            }
            _ => self.expiring.random(rng).map(ExpiringField::parts),
        }
    }

    pub(in crate::data::store) fn share(&mut self, retained: &Retained) -> Vec<Piece> {
        let mut pieces: Vec<Piece> = self.expiring.share(retained).map(Piece::ExpiringHash).collect();
        if let Some(table) = &mut self.persistent {
            pieces.extend(table.share(retained).map(Piece::HashEntries));
        }
        pieces
    }

    /// Heap memory, including that of the fields.
    pub(in crate::data::store) fn heap_bytes(&self) -> usize {
        let persistent =
            self.persistent.as_deref().map_or(0, |table| size_of_val(table) + table.total_bytes());
        size_of_val(self) + self.earliest.heap_bytes() + self.expiring.total_bytes() + persistent
    }
}

impl Defrag for Tables {
    fn defrag(&mut self, cycle: &mut Cycle) {
        cycle.all(&mut [&mut self.earliest, &mut self.persistent, &mut self.expiring]);
    }
}
