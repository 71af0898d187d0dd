//! A small hash with expiry times, packed as triples of name, value and time.
//!
//! The order is that of Redis' `listpackex`: by time, with the fields that never expire last. Expired fields are
//! therefore a prefix.

use super::{FieldWithExpiry, optional};
use crate::data::store::defrag::{Cycle, Defrag};
use crate::data::store::entry::NEVER;
use crate::data::store::listpack::Element;
use crate::data::store::packed::{ElementBytes, PAIRS_MAX, Packed, encode, encode_in_parts, encode_integer};

/// Hard limit on fields, so that the element count fits in the header of a `Packed`.
pub(in crate::data::store) const TRIPLES_MAX: usize = PAIRS_MAX * 2 / 3;

#[derive(Clone, Default)]
pub(in crate::data::store) struct Triples(Packed);

/// A decoded triple and its byte range.
struct Triple<'a> {
    name: Element<'a>,
    value: Element<'a>,
    at_ms: u64,
    start: usize,
    end: usize,
}

impl Triples {
    /// The fields must be distinct and ordered by time.
    pub(in crate::data::store) fn of<'a>(
        fields: impl Iterator<Item = (Element<'a>, Element<'a>, u64)>,
    ) -> Self {
        Triples(Packed::from_tuples(
            fields.map(|(name, value, at_ms)| [name, value, Element::Integer(at_ms.cast_signed())]),
        ))
    }

    /// The fields of a packed hash, none of which expires.
    pub(in crate::data::store) fn of_pairs(pairs: &Packed) -> Self {
        let mut elements = pairs.elements();
        Triples::of(std::iter::from_fn(move || Some((elements.next()?, elements.next()?, NEVER))))
    }

    #[inline(always)]
    fn triple_at(&self, start: usize) -> Option<Triple<'_>> {
        let (name, next) = self.0.element(start)?;
        let (value, next) = self.0.element(next)?;
        let (Element::Integer(time), end) = self.0.element(next)? else { return None };
        Some(Triple { name, value, at_ms: time.cast_unsigned(), start, end })
    }

    #[inline]
    fn triples(&self) -> impl Iterator<Item = Triple<'_>> {
        let mut at = Packed::FIRST;
        std::iter::from_fn(
            #[inline(always)]
            move || self.triple_at(at).inspect(|triple| at = triple.end),
        )
    }

    pub(in crate::data::store) fn nth(&self, index: usize) -> Option<(ElementBytes<'_>, ElementBytes<'_>)> {
        self.triple_at(self.0.skip(Packed::FIRST, 3 * index)?)
            .map(|triple| (triple.name.into(), triple.value.into()))
    }

    fn find(&self, name: &[u8]) -> Option<Triple<'_>> {
        self.triple_at(self.0.find_each::<3>(&encode(name))?.0)
    }

    pub(in crate::data::store) fn len(&self) -> usize {
        self.0.len() / 3
    }

    pub(in crate::data::store) fn get(&self, name: &[u8]) -> Option<(ElementBytes<'_>, u64)> {
        self.find(name).map(|triple| (triple.value.into(), triple.at_ms))
    }

    pub(in crate::data::store) fn earliest(&self) -> u64 {
        self.triples().next().map_or(NEVER, |triple| triple.at_ms)
    }

    /// The offset at which a field with this time belongs. The fields before `from` must be earlier.
    fn offset_for(&self, at_ms: u64, mut from: usize) -> usize {
        if at_ms == NEVER {
            return self.0.end();
        }
        while let Some(triple) = self.triple_at(from)
            && triple.at_ms < at_ms
        {
            from = triple.end;
        }
        from
    }

    /// Sets the value and time of a field and returns whether it is new.
    pub(in crate::data::store) fn put(&mut self, name: &[u8], value: &[u8], at_ms: u64) -> bool {
        let old = self.find(name).map(|triple| (triple.start, triple.end, triple.at_ms));
        let (name, (head, value)) = (encode(name), encode_in_parts(value));
        let parts: [&[u8]; 4] = [&name, &head, value, &encode_integer(at_ms.cast_signed())];
        match old {
            Some((start, end, old_ms)) if old_ms == at_ms => self.0.replace(start, end, &parts, 0),
            _ => {
                if let Some((start, end, _)) = old {
                    self.0.replace(start, end, &[], -3);
                }
                let at = self.offset_for(at_ms, Packed::FIRST);
                self.0.replace(at, at, &parts, 3);
            }
        }
        old.is_none()
    }

    /// Changes the time of a field and returns the previous one, or `None` if the field does not exist.
    pub(in crate::data::store) fn reschedule(&mut self, name: &[u8], at_ms: u64) -> Option<u64> {
        let Triple { start, end, at_ms: old_ms, .. } = self.find(name)?;
        if old_ms != at_ms {
            let time_bytes = end - self.0.skip(start, 2)?;
            let to = self.offset_for(at_ms, if at_ms > old_ms { end } else { Packed::FIRST });
            let end = self.0.move_before(start, end, to);
            self.0.replace(end - time_bytes, end, &[&encode_integer(at_ms.cast_signed())], 0);
        }
        Some(old_ms)
    }

    pub(in crate::data::store) fn remove(&mut self, name: &[u8]) -> bool {
        let Some(Triple { start, end, .. }) = self.find(name) else { return false };
        self.0.replace(start, end, &[], -3);
        true
    }

    pub(in crate::data::store) fn iter(&self) -> impl Iterator<Item = FieldWithExpiry<'_>> {
        self.triples().map(|triple| (triple.name.into(), triple.value.into(), optional(triple.at_ms)))
    }

    /// The names of the expired fields.
    pub(in crate::data::store) fn expired(&self, now_ms: u64) -> impl Iterator<Item = ElementBytes<'_>> {
        self.triples().take_while(move |triple| triple.at_ms < now_ms).map(|triple| triple.name.into())
    }

    pub(in crate::data::store) fn heap_bytes(&self) -> usize {
        self.0.heap_bytes()
    }
}

impl Defrag for Triples {
    fn defrag(&mut self, cycle: &mut Cycle) {
        self.0.defrag(cycle);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::stdx::Rng;

    #[test]
    fn rescheduling_orders_fields_as_setting_them_does() {
        let contents = |triples: &Triples| {
            Vec::from_iter(triples.iter().map(|(name, value, at_ms)| (name.to_vec(), value.to_vec(), at_ms)))
        };
        let (mut rng, mut triples, mut model) = (Rng::with_seed(1), Triples::default(), Triples::default());
        for _ in 0..3000 {
            let number = rng.usize(..12);
            let (name, value) = (number.to_string().into_bytes(), vec![b'v'; number * 30]);
            let at_ms = [0, 5, 5000, 1 << 40, NEVER][rng.usize(..5)];
            let old_ms = model.get(&name).map(|field| field.1);
            assert_eq!(triples.reschedule(&name, at_ms), old_ms);
            if old_ms.is_none() {
                triples.put(&name, &value, at_ms);
            }
            model.put(&name, &value, at_ms);
            assert_eq!((triples.len(), contents(&triples)), (model.len(), contents(&model)));
            assert!(triples.triples().map(|triple| triple.at_ms).is_sorted());
        }
    }
}
