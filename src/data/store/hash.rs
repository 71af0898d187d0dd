//! A hash value: packed pairs in insertion order while small, otherwise a hash table. Once a field has
//! an expiry time, the hash uses the representations in [`super::hash_expiry`] instead.
//!
//! A long name or value changes the encoding to `hashtable`, as in Redis. A hash with few fields then stays packed all
//! the same, because the fixed size of a table would exceed its contents.
//!
//! A hash has no clock: expired fields are present until the caller removes them.

use super::cow::Retained;
use super::defrag::{Cycle, Defrag};
use super::entry::NEVER;
use super::hash_entry::HashEntry;
use super::hash_expiry::tables::Tables;
use super::hash_expiry::triples::{TRIPLES_MAX, Triples};
use super::hash_expiry::{FieldWithExpiry, optional};
use super::listpack::Element;
use super::packed::{ElementBytes, PAIRS_MAX, Packed, encode, encode_in_parts};
use super::pieces::Piece;
use super::seed::HashSeed;
use super::table::{Keyed, Table};
use super::unaligned::UnalignedBox;
use crate::base::stdx::Rng;

/// Limits of a packed hash with the encoding `hashtable`. Within them, a search or a change takes about as long as in a
/// table.
const FLAT_FIELDS_MAX: usize = 16;
const FLAT_BYTES_MAX: usize = 2048;

fn fits_flat(seed: &HashSeed, fields: usize, bytes: usize) -> bool {
    fields <= FLAT_FIELDS_MAX.min(seed.limits().get().hash_entries as usize) && bytes <= FLAT_BYTES_MAX
}

/// A hash in 15 bytes. The seed and limits needed to convert it to a table are passed in.
#[derive(Clone, Default)]
pub struct Hash(Repr);

#[derive(Clone)]
enum Repr {
    Small(Packed),
    Large(UnalignedBox<Table<HashEntry>>),
    /// Stays in use after the last expiry time is removed, as in Redis.
    SmallExpiring(Triples),
    /// Has at least one field that expires.
    LargeExpiring(UnalignedBox<Tables>),
    /// Like `Small`, but with the encoding `hashtable`.
    Flat(Packed),
    /// Like `SmallExpiring`, but with the encoding `hashtable`.
    FlatExpiring(Triples),
}

impl Default for Repr {
    fn default() -> Self {
        Repr::Small(Packed::default())
    }
}

impl Hash {
    /// Builds a hash in linear time from names, values and expiry times. A later field replaces one of the same name.
    /// With `was_packed`, long fields do not make it a table, which matches how Redis loads a listpack.
    pub(crate) fn from_fields<'a>(
        seed: &HashSeed,
        fields: impl ExactSizeIterator<Item = (&'a [u8], &'a [u8], Option<u64>)> + Clone,
        was_packed: bool,
    ) -> Self {
        let (limits, expiring) =
            (seed.limits().get(), fields.clone().filter(|field| field.2.is_some()).count());
        let len_max = (limits.hash_entries as usize).min(if expiring > 0 { TRIPLES_MAX } else { PAIRS_MAX });
        let is_small = fields.len() <= len_max
            && (was_packed
                || fields
                    .clone()
                    .all(|(name, value, _)| name.len().max(value.len()) <= limits.hash_bytes as usize));
        let is_flat = !is_small
            && fields.len() <= FLAT_FIELDS_MAX
            && fits_flat(
                seed,
                fields.len(),
                fields.clone().map(|(name, value, _)| name.len() + value.len()).sum(),
            );
        if (is_small || is_flat) && seed.are_distinct(fields.clone().map(|field| field.0)) {
            if expiring == 0 {
                let pairs = Packed::from_tuples(
                    fields.map(|(name, value, _)| [Element::parse(name), Element::parse(value)]),
                );
                return Hash(if is_flat { Repr::Flat(pairs) } else { Repr::Small(pairs) });
            }
            let mut triples = Vec::from_iter(fields.map(|(name, value, at_ms)| {
                (Element::parse(name), Element::parse(value), at_ms.unwrap_or(NEVER))
            }));
            triples.sort_by_key(|triple| triple.2);
            let triples = Triples::of(triples.into_iter());
            return Hash(if is_flat { Repr::FlatExpiring(triples) } else { Repr::SmallExpiring(triples) });
        }
        let mut hash = match is_small {
            true => Hash::default(),
            false => {
                Hash(Repr::Large(UnalignedBox::new(Table::with_capacity(seed, fields.len() - expiring))))
            }
        };
        fields.for_each(|(name, value, at_ms)| _ = hash.set_as_it_is_with_expiry(seed, name, value, at_ms));
        hash
    }

    /// Like [`Hash::from_fields`] with `was_packed`, for the usual case: few distinct names, none of them a number.
    pub(crate) fn from_packed<'a>(seed: &HashSeed, pairs: &[[Element<'a>; 2]]) -> Option<Self> {
        let is_usual = pairs.len() <= (seed.limits().get().hash_entries as usize).min(PAIRS_MAX)
            && pairs.iter().all(|[name, _]| matches!(name, Element::Text(_)))
            && seed.are_distinct(pairs.iter().map(|[name, _]| name.text().unwrap_or_default()));
        // Another writer may have stored a number as text.
        let canonical = |element: Element<'a>| element.text().map_or(element, Element::parse);
        is_usual.then(|| Hash(Repr::Small(Packed::from_tuples(pairs.iter().map(|pair| pair.map(canonical))))))
    }

    /// The encoded fields and values of a small hash that never had expiry times.
    pub(crate) fn packed(&self) -> Option<&Packed> {
        if let Repr::Small(pairs) = &self.0 { Some(pairs) } else { None }
    }

    pub fn len(&self) -> usize {
        match &self.0 {
            Repr::Small(pairs) | Repr::Flat(pairs) => pairs.len() / 2,
            Repr::Large(table) => table.len(),
            Repr::SmallExpiring(triples) | Repr::FlatExpiring(triples) => triples.len(),
            Repr::LargeExpiring(tables) => tables.len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn get(&self, name: &[u8]) -> Option<ElementBytes<'_>> {
        match &self.0 {
            Repr::Small(pairs) | Repr::Flat(pairs) => {
                let (at, _) = pairs.find_pair(&encode(name))?;
                pairs.get(pairs.skip(at, 1)?).map(|(value, _)| value)
            }
            Repr::Large(table) => table.get(name).map(|field| ElementBytes::Text(field.value())),
            Repr::SmallExpiring(triples) | Repr::FlatExpiring(triples) => {
                triples.get(name).map(|(value, _)| value)
            }
            Repr::LargeExpiring(tables) => tables.get(name).map(|(value, _)| value),
        }
    }

    /// The value and expiry time of a field.
    pub(crate) fn get_with_expiry(&self, name: &[u8]) -> Option<(ElementBytes<'_>, Option<u64>)> {
        let (value, at_ms) = match &self.0 {
            Repr::Small(_) | Repr::Flat(_) | Repr::Large(_) => (self.get(name)?, NEVER),
            Repr::SmallExpiring(triples) | Repr::FlatExpiring(triples) => triples.get(name)?,
            Repr::LargeExpiring(tables) => tables.get(name)?,
        };
        Some((value, optional(at_ms)))
    }

    /// The expiry time of a field in Unix milliseconds, or `None` if it has none or does not exist.
    pub fn expiry(&self, name: &[u8]) -> Option<u64> {
        self.earliest_expiry()?;
        self.get_with_expiry(name)?.1
    }

    /// The earliest expiry time of all fields, in constant time.
    #[inline]
    pub(crate) fn earliest_expiry(&self) -> Option<u64> {
        match &self.0 {
            Repr::Small(_) | Repr::Flat(_) | Repr::Large(_) => None,
            Repr::SmallExpiring(triples) | Repr::FlatExpiring(triples) => optional(triples.earliest()),
            Repr::LargeExpiring(tables) => optional(tables.earliest()),
        }
    }

    #[inline]
    pub(crate) fn has_expiring_fields(&self) -> bool {
        self.earliest_expiry().is_some()
    }

    /// The names of the fields whose time is before `now_ms`. The cost depends on how many are taken, not on
    /// the size of the hash.
    pub(crate) fn expired_fields(&self, now_ms: u64) -> Box<dyn Iterator<Item = ElementBytes<'_>> + '_> {
        match &self.0 {
            Repr::Small(_) | Repr::Flat(_) | Repr::Large(_) => Box::new(std::iter::empty()),
            Repr::SmallExpiring(triples) | Repr::FlatExpiring(triples) => Box::new(triples.expired(now_ms)),
            Repr::LargeExpiring(tables) => Box::new(tables.expired(now_ms)),
        }
    }

    /// Sets or removes the expiry time of a field. Returns false if the field does not exist. For a hash in a
    /// keyspace, call [`super::Keyspace::note_format_needs`] after setting a time.
    pub(crate) fn set_expiry(&mut self, seed: &HashSeed, name: &[u8], at_ms: Option<u64>) -> bool {
        let at_ms = at_ms.and_then(optional);
        if let Repr::SmallExpiring(triples) | Repr::FlatExpiring(triples) = &mut self.0 {
            let Some(old_ms) = triples.reschedule(name, at_ms.unwrap_or(NEVER)) else { return false };
            if optional(old_ms) != at_ms {
                self.grow_if_full(seed);
            }
            return true;
        }
        if let (Repr::LargeExpiring(tables), Some(at_ms)) = (&mut self.0, at_ms)
            && tables.reschedule(name, at_ms)
        {
            return true;
        }
        let Some((value, old_ms)) = self.get_with_expiry(name) else { return false };
        if old_ms != at_ms {
            let value = value.to_small();
            self.set_as_it_is_with_expiry(seed, name, &value, at_ms);
        }
        true
    }

    /// Like `set`, but gives the field this expiry time.
    pub(crate) fn set_with_expiry(
        &mut self,
        seed: &HashSeed,
        name: &[u8],
        value: &[u8],
        at_ms: Option<u64>,
    ) -> bool {
        self.grow_for(seed, name.len().max(value.len()));
        self.set_as_it_is_with_expiry(seed, name, value, at_ms)
    }

    fn set_as_it_is_with_expiry(
        &mut self,
        seed: &HashSeed,
        name: &[u8],
        value: &[u8],
        at_ms: Option<u64>,
    ) -> bool {
        let Some(at_ms) = at_ms.and_then(optional) else { return self.set_as_it_is(seed, name, value) };
        match &self.0 {
            Repr::Small(pairs) if self.len() < TRIPLES_MAX => {
                self.0 = Repr::SmallExpiring(Triples::of_pairs(pairs))
            }
            Repr::Small(_) => self.grow(seed),
            Repr::Flat(pairs) => self.0 = Repr::FlatExpiring(Triples::of_pairs(pairs)),
            _ => {}
        }
        if let Repr::Large(table) = &mut self.0 {
            let table = std::mem::replace(&mut **table, Table::new(seed.clone()));
            let persistent = Some(table).filter(|table| !table.is_empty());
            self.0 = Repr::LargeExpiring(UnalignedBox::new(Tables::new(seed, persistent)));
        }
        self.put_expiring(seed, name, value, at_ms)
    }

    /// Sets a field in one of the representations with expiry times.
    fn put_expiring(&mut self, seed: &HashSeed, name: &[u8], value: &[u8], at_ms: u64) -> bool {
        match &mut self.0 {
            Repr::Small(_) | Repr::Flat(_) | Repr::Large(_) => {
                self.set_as_it_is_with_expiry(seed, name, value, optional(at_ms))
            }
            Repr::SmallExpiring(triples) | Repr::FlatExpiring(triples) => {
                let is_new = triples.put(name, value, at_ms);
                self.grow_if_full(seed);
                is_new
            }
            Repr::LargeExpiring(tables) => {
                let is_new = tables.put(name, value, at_ms);
                self.drop_unused_expiry();
                is_new
            }
        }
    }

    fn drop_unused_expiry(&mut self) {
        if let Repr::LargeExpiring(tables) = &mut self.0
            && let Some(table) = tables.take_if_persistent()
        {
            self.0 = Repr::Large(UnalignedBox::new(table));
        }
    }

    /// Returns the table if it is large enough to benefit from prefetching.
    pub(super) fn large_table(&self) -> Option<&Table<HashEntry>> {
        match &self.0 {
            Repr::Large(table) if table.is_far() => Some(table),
            _ => None,
        }
    }

    /// Shares the fields of a large hash copy-on-write.
    pub(super) fn share(&mut self, retained: &Retained) -> Option<Vec<Piece>> {
        match &mut self.0 {
            Repr::Small(_) | Repr::Flat(_) | Repr::SmallExpiring(_) | Repr::FlatExpiring(_) => None,
            Repr::Large(table) => Some(table.share(retained).map(Piece::HashEntries).collect()),
            Repr::LargeExpiring(tables) => Some(tables.share(retained)),
        }
    }

    /// Sets a field, removes its expiry time, and returns whether it is new.
    pub fn set(&mut self, seed: &HashSeed, name: &[u8], value: &[u8]) -> bool {
        self.grow_for(seed, name.len().max(value.len()));
        self.set_as_it_is(seed, name, value)
    }

    /// Like `set`, but long fields or values do not trigger conversion to a table. This matches how Redis
    /// loads a listpack.
    pub(crate) fn set_as_it_is(&mut self, seed: &HashSeed, name: &[u8], value: &[u8]) -> bool {
        match &mut self.0 {
            Repr::Small(pairs) | Repr::Flat(pairs) => {
                let (name, (head, value)) = (encode(name), encode_in_parts(value));
                let found = pairs.find_pair(&name).map(|(at, _)| at + name.len());
                match found {
                    Some(from) => {
                        pairs.replace(from, pairs.skip(from, 1).unwrap_or(from), &[&head, value], 0)
                    }
                    None => pairs.replace(pairs.end(), pairs.end(), &[&name, &head, value], 2),
                }
                self.grow_if_full(seed);
                found.is_none()
            }
            Repr::Large(table) => {
                let spot = table.locate(name);
                !table.at_mut(spot).is_some_and(|entry| entry.overwrite(value))
                    && table.put_at(spot, HashEntry::new(name, value)).is_none()
            }
            Repr::SmallExpiring(_) | Repr::FlatExpiring(_) | Repr::LargeExpiring(_) => {
                self.put_expiring(seed, name, value, NEVER)
            }
        }
    }

    /// Removes a field and returns whether it existed.
    pub(crate) fn remove(&mut self, name: &[u8]) -> bool {
        match &mut self.0 {
            Repr::Small(pairs) | Repr::Flat(pairs) => {
                let Some((at, _)) = pairs.find_pair(&encode(name)) else { return false };
                let Some(end) = pairs.skip(at, 2) else { return false };
                pairs.replace(at, end, &[], -2);
                true
            }
            Repr::Large(table) => table.remove_and_shrink(name).is_some(),
            Repr::SmallExpiring(triples) | Repr::FlatExpiring(triples) => triples.remove(name),
            Repr::LargeExpiring(tables) => {
                let is_removed = tables.remove(name);
                self.drop_unused_expiry();
                is_removed
            }
        }
    }

    /// Changes the encoding to `hashtable` if `bytes` exceeds the limit. A long argument has this effect even if it is
    /// not stored.
    pub(crate) fn grow_for(&mut self, seed: &HashSeed, bytes: usize) {
        if self.is_small() && bytes <= seed.limits().get().hash_bytes as usize {
            return;
        }
        let fits = |fields, packed_bytes: usize| fits_flat(seed, fields, packed_bytes.max(bytes));
        match &mut self.0 {
            Repr::Large(_) | Repr::LargeExpiring(_) => {}
            Repr::Flat(_) | Repr::FlatExpiring(_) if bytes <= FLAT_BYTES_MAX => {}
            Repr::Small(pairs) if fits(pairs.len() / 2, pairs.heap_bytes()) => {
                self.0 = Repr::Flat(std::mem::take(pairs));
            }
            Repr::SmallExpiring(triples) if fits(triples.len(), triples.heap_bytes()) => {
                self.0 = Repr::FlatExpiring(std::mem::take(triples));
            }
            _ => self.grow(seed),
        }
    }

    /// As in Redis, this also follows writes that add no field, because the limit may have been lowered.
    #[inline]
    fn grow_if_full(&mut self, seed: &HashSeed) {
        let fields_max = seed.limits().get().hash_entries as usize;
        let fits = match &self.0 {
            Repr::Small(pairs) => pairs.len() / 2 <= fields_max.min(PAIRS_MAX),
            Repr::SmallExpiring(triples) => triples.len() <= fields_max.min(TRIPLES_MAX),
            Repr::Flat(pairs) => fits_flat(seed, pairs.len() / 2, pairs.heap_bytes()),
            Repr::FlatExpiring(triples) => fits_flat(seed, triples.len(), triples.heap_bytes()),
            Repr::Large(_) | Repr::LargeExpiring(_) => true,
        };
        if !fits {
            self.grow(seed);
        }
    }

    /// Converts a packed hash to a table.
    fn grow(&mut self, seed: &HashSeed) {
        if let Repr::SmallExpiring(triples) | Repr::FlatExpiring(triples) = &self.0 {
            let mut tables = Tables::new(seed, None);
            for (name, value, at_ms) in triples.iter() {
                tables.put(&name, &value, at_ms.unwrap_or(NEVER));
            }
            self.0 = Repr::LargeExpiring(UnalignedBox::new(tables));
            self.drop_unused_expiry();
        } else if matches!(self.0, Repr::Small(_) | Repr::Flat(_)) {
            let mut table = Table::with_capacity(seed, self.len());
            for (name, value) in self.iter() {
                table.insert(HashEntry::new(&name, &value));
            }
            self.0 = Repr::Large(UnalignedBox::new(table));
        }
    }

    pub fn iter(&self) -> Box<dyn Iterator<Item = (ElementBytes<'_>, ElementBytes<'_>)> + '_> {
        match &self.0 {
            Repr::Small(pairs) | Repr::Flat(pairs) => {
                let mut elements = pairs.words(Packed::FIRST);
                Box::new(std::iter::from_fn(move || Some((elements.next()?, elements.next()?))))
            }
            Repr::Large(table) => Box::new(table.iter().map(HashEntry::pair)),
            Repr::SmallExpiring(triples) | Repr::FlatExpiring(triples) => {
                Box::new(triples.iter().map(|(name, value, _)| (name, value)))
            }
            Repr::LargeExpiring(tables) => Box::new(tables.iter().map(|(name, value, _)| (name, value))),
        }
    }

    /// The name, value and expiry time of each field, in the order of [`Hash::iter`].
    pub(crate) fn iter_with_expiry(&self) -> Box<dyn Iterator<Item = FieldWithExpiry<'_>> + '_> {
        match &self.0 {
            Repr::Small(_) | Repr::Flat(_) | Repr::Large(_) => {
                Box::new(self.iter().map(|(name, value)| (name, value, None)))
            }
            Repr::SmallExpiring(triples) | Repr::FlatExpiring(triples) => Box::new(triples.iter()),
            Repr::LargeExpiring(tables) => Box::new(tables.iter()),
        }
    }

    /// Leaves out the fields whose time is before `now_ms`.
    pub(crate) fn scan_unexpired(
        &self,
        cursor: u64,
        count: usize,
        now_ms: u64,
        mut visit: impl FnMut(&[u8], &[u8]),
    ) -> u64 {
        let mut visit_unexpired = |(name, value, at_ms): FieldWithExpiry<'_>| {
            if at_ms.is_none_or(|at_ms| at_ms >= now_ms) {
                visit(&name, &value);
            }
        };
        match &self.0 {
            Repr::Small(_) | Repr::Flat(_) => {
                self.iter().for_each(|(name, value)| visit(&name, &value));
                0
            }
            Repr::Large(table) => table.scan(cursor, count, |f| visit(f.key(), f.value())),
            Repr::SmallExpiring(triples) | Repr::FlatExpiring(triples) => {
                triples.iter().for_each(&mut visit_unexpired);
                0
            }
            Repr::LargeExpiring(tables) => tables.scan(cursor, count, visit_unexpired),
        }
    }

    pub(crate) fn random(&self, rng: &mut Rng) -> Option<(ElementBytes<'_>, ElementBytes<'_>)> {
        match &self.0 {
            Repr::Small(pairs) | Repr::Flat(pairs) if pairs.is_empty() => None,
            Repr::Small(pairs) | Repr::Flat(pairs) => {
                let at = pairs.skip(Packed::FIRST, 2 * rng.usize(..pairs.len() / 2))?;
                let (name, next) = pairs.get(at)?;
                Some((name, pairs.get(next)?.0))
            }
            Repr::Large(table) => table.random(rng).map(HashEntry::pair),
            Repr::SmallExpiring(triples) | Repr::FlatExpiring(triples) => {
                triples.nth(rng.usize(..triples.len().max(1)))
            }
            Repr::LargeExpiring(tables) => tables.random(rng).map(|(name, value, _)| (name, value)),
        }
    }

    /// Approximate number of allocations.
    pub(crate) fn parts(&self) -> usize {
        if matches!(self.0, Repr::Large(_) | Repr::LargeExpiring(_)) { self.len() } else { 1 }
    }

    /// Heap memory in bytes. It needs no samples.
    pub(crate) fn heap_bytes(&self) -> usize {
        match &self.0 {
            Repr::Small(pairs) | Repr::Flat(pairs) => pairs.heap_bytes(),
            Repr::Large(table) => size_of_val(&**table) + table.total_bytes(),
            Repr::SmallExpiring(triples) | Repr::FlatExpiring(triples) => triples.heap_bytes(),
            Repr::LargeExpiring(tables) => tables.heap_bytes(),
        }
    }

    /// Whether the encoding is `listpack` or `listpackex`.
    pub(crate) fn is_small(&self) -> bool {
        matches!(self.0, Repr::Small(_) | Repr::SmallExpiring(_))
    }

    pub(crate) fn encoding(&self) -> &'static str {
        match self.0 {
            Repr::Small(_) => "listpack",
            Repr::SmallExpiring(_) => "listpackex",
            Repr::Large(_) | Repr::LargeExpiring(_) | Repr::Flat(_) | Repr::FlatExpiring(_) => "hashtable",
        }
    }
}

impl std::fmt::Debug for Hash {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_map().entries(self.iter().map(|(name, value)| (name.to_small(), value.to_small()))).finish()
    }
}

impl Defrag for Hash {
    fn defrag(&mut self, cycle: &mut Cycle) {
        match &mut self.0 {
            Repr::Small(packed) | Repr::Flat(packed) => packed.defrag(cycle),
            Repr::Large(table) => table.defrag(cycle),
            Repr::SmallExpiring(triples) | Repr::FlatExpiring(triples) => triples.defrag(cycle),
            Repr::LargeExpiring(tables) => tables.defrag(cycle),
        }
    }
}

const _: () = assert!(size_of::<Hash>() == 15);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::store::Limits;

    #[test]
    fn small_keeps_its_order_and_large_stays_large() {
        let (mut hash, seed) = (Hash::default(), HashSeed::new(1));
        for n in (0..512).rev() {
            assert!(hash.set(&seed, format!("{n}").as_bytes(), b"x"));
        }
        assert_eq!(hash.encoding(), "listpack");
        assert_eq!(hash.iter().next().map(|(n, _)| n.to_vec()), Some(b"511".to_vec()));
        assert!(!hash.set(&seed, b"5", b"y"));
        assert!(hash.set(&seed, b"one more", b"x"));
        assert_eq!(hash.encoding(), "hashtable");
        assert_eq!(hash.get(b"5").unwrap().as_slice(), b"y");
        assert!(hash.remove(b"5") && !hash.remove(b"5"));
        assert_eq!((hash.len(), hash.encoding()), (512, "hashtable"));
    }

    #[test]
    fn few_fields_with_a_long_value_stay_packed_as_a_hashtable() {
        let (mut hash, seed, token) = (Hash::default(), HashSeed::new(1), [b't'; 120]);
        hash.set(&seed, b"user", b"12345");
        hash.set(&seed, b"token", &token);
        for at_ms in [None, Some(1 << 41), Some(1 << 42), None] {
            assert!(hash.set_expiry(&seed, b"token", at_ms));
            let fields = [(&b"user"[..], &b"12345"[..], None), (&b"token"[..], &token[..], at_ms)];
            for hash in [&hash, &Hash::from_fields(&seed, fields.into_iter(), false)] {
                assert_eq!(
                    (hash.encoding(), hash.is_small(), hash.expiry(b"token")),
                    ("hashtable", false, at_ms)
                );
                assert!(hash.heap_bytes() < 160, "{}", hash.heap_bytes());
            }
        }
        for (fields, bytes) in [(FLAT_FIELDS_MAX - 1, 1), (2, FLAT_BYTES_MAX / 2), (1, FLAT_BYTES_MAX + 1)] {
            let mut hash = hash.clone();
            for n in 0..fields {
                assert_eq!(hash.parts(), 1);
                hash.set(&seed, &n.to_le_bytes(), &vec![b'v'; bytes]);
            }
            assert_eq!((hash.parts(), hash.get(b"token").unwrap().as_slice()), (fields + 2, &token[..]));
        }
    }

    #[test]
    fn limits_apply_to_the_next_write() {
        let seed = HashSeed::new(1);
        let mut hash = Hash::default();
        hash.set(&seed, b"a", b"1");
        seed.limits().set(Limits { hash_entries: 2, hash_bytes: 4, ..Limits::default() });
        hash.set(&seed, b"b", b"2");
        assert_eq!(hash.encoding(), "listpack");
        hash.set(&seed, b"b", b"12345");
        assert_eq!(hash.encoding(), "hashtable");
        let mut hash = Hash::default();
        ["a", "b", "c"].iter().for_each(|name| assert!(hash.set(&seed, name.as_bytes(), b"1")));
        assert_eq!(hash.encoding(), "hashtable");
    }
}
