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
use crate::data::store::footprint::estimate;
use crate::data::store::hash::Field;
use crate::data::store::packed::ElementBytes;
use crate::data::store::pieces::Piece;
use crate::data::store::seed::HashSeed;
use crate::data::store::table::{CowEntry, Keyed, Spot, Table};

#[derive(Clone)]
pub(in crate::data::store) struct Tables {
    /// Allocated on first use, because often every field expires.
    persistent: Option<Box<Table<Field>>>,
    expiring: Table<ExpiringField>,
    /// The exact earliest time of each segment of `expiring`.
    earliest: MinTree,
}

impl Tables {
    pub(in crate::data::store) fn new(seed: &HashSeed, persistent: Option<Table<Field>>) -> Self {
        // A scan needs both tables in the same order, and a value may come from a keyspace with another seed.
        let seed = persistent.as_ref().map_or(seed, Table::seed).clone();
        let persistent = persistent.map(Box::new);
        Tables { persistent, expiring: Table::new(seed), earliest: MinTree::default() }
    }

    /// Takes the fields as a plain table if none of them expires.
    pub(in crate::data::store) fn take_if_persistent(&mut self) -> Option<Table<Field>> {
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
            None => Some((ElementBytes::from(&self.persistent.as_ref()?.get(name)?.value), NEVER)),
        }
    }

    /// Sets the value and time of a field and returns whether it is new.
    pub(in crate::data::store) fn put(&mut self, name: &[u8], value: &[u8], at_ms: u64) -> bool {
        let spot = self.expiring.locate(name);
        if at_ms == NEVER {
            let was_expiring = self.remove_expiring(spot);
            let seed = self.expiring.seed();
            let table = self.persistent.get_or_insert_with(|| Box::new(Table::new(seed.clone())));
            return table.insert(Field::new(name, value)).is_none() && !was_expiring;
        }
        let field = ExpiringField::new(name, value, at_ms);
        if let Some(old) = self.expiring.at_mut(spot) {
            let old_ms = std::mem::replace(old, field).at_ms;
            self.time_changed(spot.segment, old_ms, at_ms);
            return false;
        }
        let segments = self.expiring.segment_count();
        self.expiring.insert_at(spot, field);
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
        let is_removed = table.remove(name).is_some();
        if table.is_empty() {
            self.persistent = None;
        }
        is_removed
    }

    fn remove_expiring(&mut self, spot: Spot) -> bool {
        let Some(field) = self.expiring.remove_at(spot) else { return false };
        self.time_changed(spot.segment, field.at_ms, NEVER);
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
        self.expiring.iter().map(ExpiringField::parts).chain(persistent.map(Field::parts))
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
                table.random(rng).map(Field::parts)
            }
            _ => self.expiring.random(rng).map(ExpiringField::parts),
        }
    }

    pub(in crate::data::store) fn lend(&mut self, retained: &Retained) -> Vec<Piece> {
        let mut pieces: Vec<Piece> = self.expiring.lend(retained).map(Piece::ExpiringHash).collect();
        if let Some(table) = &mut self.persistent {
            pieces.extend(table.lend(retained).map(Piece::Hash));
        }
        pieces
    }

    /// Estimates the heap size from the first `samples` fields of each table.
    pub(in crate::data::store) fn heap_bytes(&self, samples: usize) -> usize {
        fn of_table<T: Keyed + CowEntry>(table: &Table<T>, samples: usize) -> usize {
            table.heap_bytes() + estimate(table.len(), samples, table.iter().map(T::heap_bytes))
        }
        let persistent = self.persistent.as_deref().map(|it| size_of_val(it) + of_table(it, samples));
        size_of_val(self)
            + self.earliest.heap_bytes()
            + of_table(&self.expiring, samples)
            + persistent.unwrap_or(0)
    }
}

impl Defrag for Tables {
    fn defrag(&mut self, cycle: &mut Cycle) {
        cycle.all(&mut [&mut self.earliest, &mut self.persistent, &mut self.expiring]);
    }
}
