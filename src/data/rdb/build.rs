//! Builds the store's values from an RDB file or a DUMP payload.
//!
//! The encodings that current servers write go to the store without an allocation for each element. The others are
//! decoded first. Both ways accept the same input and give the same values.

use super::error::{BlobError, RdbError};
use super::source::Source;
use super::value::Decoded;
use super::version::Version;
use super::{expiring_hash, kind, packed, value};
use crate::data::store::listpack::Element;
use crate::data::store::tree::Scored;
use crate::data::store::{ElementBytes, Hash, HashSeed, List, Set, Str, Value, ZSet};
use std::io::Read;

/// A larger table is built in steps of this size, so that its elements are not held twice.
const STEP_BYTES: usize = 4 << 20;

#[derive(Default)]
pub(super) struct ValueBuilder {
    /// Hash fields that expired before this time are left out.
    pub(super) expire_before_ms: Option<u64>,
    expired_hashes: u64,
    strings: Strings,
}

impl ValueBuilder {
    /// The number of hashes whose fields had all expired.
    pub(super) fn expired_hashes(&self) -> u64 {
        self.expired_hashes
    }

    /// Reads a value of type `kind`, which may be an empty collection. `key` is only used in errors.
    pub(super) fn read<R: Read>(
        &mut self,
        source: &mut Source<R>,
        version: Version,
        kind: u8,
        key: &[u8],
        seed: &HashSeed,
    ) -> Result<Value, RdbError> {
        let strings = &mut self.strings;
        let value = match kind {
            kind::STRING => Value::Str(Str::new(strings.read_one(source)?)),
            kind::LIST_QUICKLIST_2 => list(source, strings, seed)?,
            kind::SET => set_table(source, strings, seed)?,
            kind::HASH => hash_table(source, strings, seed)?,
            kind::SORTED_SET_2 => sorted_set_table(source, strings, seed)?,
            kind::SET_LISTPACK => listpack(source, strings, |members| {
                Ok(Value::Set(Set::from_members(seed, members.iter().copied())))
            })?,
            kind::HASH_LISTPACK => listpack(source, strings, |elements| hash(elements, seed))?,
            kind::SORTED_SET_LISTPACK => listpack(source, strings, |elements| sorted_set(elements, seed))?,
            kind::HASH_EXPIRING_LISTPACK if !version.is_valkey() && self.expire_before_ms.is_none() => {
                expiring_hash::skip_earliest_time(source)?;
                listpack(source, strings, |elements| hash_with_expiry(elements, seed))?
            }
            _ => {
                let mut decoded = value::read(source, version, kind, key)?;
                if let Some(now_ms) = self.expire_before_ms.filter(|_| !decoded.is_empty_aggregate()) {
                    decoded.remove_expired_fields(now_ms);
                    self.expired_hashes += u64::from(decoded.is_empty_aggregate());
                }
                to_store(decoded, seed)
            }
        };
        if strings.bytes.capacity() > 2 * STEP_BYTES {
            *strings = Strings::default();
        }
        Ok(value)
    }
}

/// Consecutive strings in one buffer.
#[derive(Default)]
struct Strings {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Strings {
    /// Makes room for `count` short strings. The count comes from the input, so only a small one is trusted.
    fn start(&mut self, count: u64) {
        const TRUSTED_COUNT_MAX: u64 = 1024;
        const SHORT_BYTES: usize = 16;
        let count = count.min(TRUSTED_COUNT_MAX) as usize;
        self.bytes.clear();
        self.ends.clear();
        self.bytes.reserve(count * SHORT_BYTES);
        self.ends.reserve(count);
    }

    #[inline]
    fn read_one<R: Read>(&mut self, source: &mut Source<R>) -> Result<&[u8], RdbError> {
        self.bytes.clear();
        source.append_string(&mut self.bytes)?;
        Ok(&self.bytes)
    }

    #[inline]
    fn read<R: Read>(&mut self, source: &mut Source<R>) -> Result<(), RdbError> {
        source.append_string(&mut self.bytes)?;
        self.ends.push(self.bytes.len());
        Ok(())
    }

    /// Replaces the strings with the next of the `left` elements, up to the size of a step.
    #[inline]
    fn read_step(
        &mut self,
        left: &mut u64,
        mut read_element: impl FnMut(&mut Self) -> Result<(), RdbError>,
    ) -> Result<(), RdbError> {
        self.start(left.saturating_mul(2));
        while *left > 0 && self.bytes.len() + size_of_val(&self.ends[..]) < STEP_BYTES {
            read_element(self)?;
            *left -= 1;
        }
        Ok(())
    }

    #[inline]
    fn get(&self, index: usize) -> &[u8] {
        &self.bytes[index.checked_sub(1).map_or(0, |before| self.ends[before])..self.ends[index]]
    }

    fn iter(&self) -> impl ExactSizeIterator<Item = &[u8]> + DoubleEndedIterator + Clone {
        (0..self.ends.len()).map(|at| self.get(at))
    }

    fn pairs(&self) -> impl ExactSizeIterator<Item = (&[u8], &[u8])> + Clone {
        (0..self.ends.len() / 2).map(|at| (self.get(2 * at), self.get(2 * at + 1)))
    }
}

fn list<R: Read>(source: &mut Source<R>, strings: &mut Strings, seed: &HashSeed) -> Result<Value, RdbError> {
    let mut list = List::new(seed);
    for _ in 0..source.length()? {
        let is_packed = value::read_is_packed_node(source)?;
        let bytes = strings.read_one(source)?;
        if !is_packed {
            list.push_back(bytes);
        } else if !list.push_node(bytes) {
            let items = packed::elements(bytes).map_err(|bad| bad.at(source.offset()))?;
            items.iter().for_each(|item| list.push_back(item.bytes(&mut itoa::Buffer::new())));
        }
    }
    Ok(Value::List(Box::new(list)))
}

fn set_table<R: Read>(
    source: &mut Source<R>,
    members: &mut Strings,
    seed: &HashSeed,
) -> Result<Value, RdbError> {
    let mut left = source.length()?;
    members.read_step(&mut left, |members| members.read(source))?;
    let mut set = Set::from_members(seed, members.iter().map(Element::Text));
    while left > 0 {
        members.read_step(&mut left, |members| members.read(source))?;
        members.iter().for_each(|member| _ = set.insert(seed, member));
    }
    Ok(Value::Set(set))
}

fn hash_table<R: Read>(
    source: &mut Source<R>,
    strings: &mut Strings,
    seed: &HashSeed,
) -> Result<Value, RdbError> {
    let mut left = source.length()?;
    let mut read_field = |strings: &mut Strings| strings.read(source).and_then(|()| strings.read(source));
    strings.read_step(&mut left, &mut read_field)?;
    let mut hash = Hash::from_fields(seed, strings.pairs().map(|(name, value)| (name, value, None)), false);
    while left > 0 {
        strings.read_step(&mut left, &mut read_field)?;
        strings.pairs().for_each(|(name, value)| _ = hash.set(seed, name, value));
    }
    Ok(Value::Hash(hash))
}

fn sorted_set_table<R: Read>(
    source: &mut Source<R>,
    members: &mut Strings,
    seed: &HashSeed,
) -> Result<Value, RdbError> {
    let (mut left, mut scores, mut entries) = (source.length()?, Vec::new(), Vec::new());
    loop {
        scores.clear();
        members.read_step(&mut left, |members| {
            members.read(source)?;
            scores.push(source.binary_double()?);
            Ok(())
        })?;
        let step = members.iter().zip(scores.iter().copied());
        if left == 0 && entries.is_empty() {
            // Redis writes the members in descending order.
            let ascending = step.rev().map(|(member, score)| (Element::Text(member), score));
            return Ok(Value::ZSet(ZSet::from_members(seed, ascending.collect(), false)));
        }
        entries.extend(step.map(|(member, score)| Scored::new(score, member)));
        if left == 0 {
            return Ok(Value::ZSet(ZSet::from_entries(seed, entries)));
        }
    }
}

fn listpack<R: Read>(
    source: &mut Source<R>,
    strings: &mut Strings,
    build: impl FnOnce(&[Element<'_>]) -> Result<Value, BlobError>,
) -> Result<Value, RdbError> {
    let elements = packed::elements(strings.read_one(source)?);
    elements.and_then(|elements| build(&elements)).map_err(|bad| bad.at(source.offset()))
}

fn hash(elements: &[Element<'_>], seed: &HashSeed) -> Result<Value, BlobError> {
    let (pairs, []) = elements.as_chunks() else { return Err(value::UNPAIRED) };
    if let Some(hash) = Hash::from_packed(seed, pairs) {
        return Ok(Value::Hash(hash));
    }
    let pairs = Vec::from_iter(
        pairs.iter().map(|&[name, value]| (ElementBytes::from(name), ElementBytes::from(value))),
    );
    let fields = pairs.iter().map(|(name, value)| (name.as_slice(), value.as_slice(), None));
    Ok(Value::Hash(Hash::from_fields(seed, fields, true)))
}

fn hash_with_expiry(elements: &[Element<'_>], seed: &HashSeed) -> Result<Value, BlobError> {
    let triples = expiring_hash::triples(elements, ElementBytes::from)?;
    let fields = triples.iter().map(|(name, value, at_ms)| (name.as_slice(), value.as_slice(), *at_ms));
    Ok(Value::Hash(Hash::from_fields(seed, fields, true)))
}

fn sorted_set(elements: &[Element<'_>], seed: &HashSeed) -> Result<Value, BlobError> {
    let (pairs, []) = elements.as_chunks() else { return Err(value::UNPAIRED) };
    let mut members = Vec::with_capacity(pairs.len());
    for &[member, score] in pairs {
        let score = match score {
            Element::Integer(score) => score as f64,
            Element::Text(text) => value::score(text)?,
        };
        members.push((member, score));
    }
    Ok(Value::ZSet(ZSet::from_members(seed, members, true)))
}

pub(crate) fn to_store(decoded: Decoded, seed: &HashSeed) -> Value {
    let was_packed = matches!(
        decoded,
        Decoded::PackedHash(_) | Decoded::PackedSortedSet(_) | Decoded::PackedExpiringHash(_)
    );
    match decoded {
        Decoded::String(bytes) => Value::Str(Str::new(&bytes)),
        Decoded::List(items) => {
            let mut list = List::new(seed);
            for item in items {
                list.push_back(&item);
            }
            Value::List(Box::new(list))
        }
        Decoded::Set(members) => {
            Value::Set(Set::from_members(seed, members.iter().map(|member| Element::Text(member))))
        }
        Decoded::Hash(pairs) | Decoded::PackedHash(pairs) => Value::Hash(Hash::from_fields(
            seed,
            pairs.iter().map(|(name, value)| (&name[..], &value[..], None)),
            was_packed,
        )),
        Decoded::ExpiringHash(fields) | Decoded::PackedExpiringHash(fields) => {
            Value::Hash(Hash::from_fields(
                seed,
                fields.iter().map(|(name, value, at_ms)| (&name[..], &value[..], *at_ms)),
                was_packed,
            ))
        }
        Decoded::SortedSet(pairs) | Decoded::PackedSortedSet(pairs) => Value::ZSet(ZSet::from_members(
            seed,
            pairs.iter().map(|(member, score)| (Element::Text(member), *score)).collect(),
            was_packed,
        )),
        Decoded::Stream(stream) => Value::Stream(stream),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{dump, restore};
    use super::*;
    use crate::data::store::checksum::Checksum;

    fn checksum(value: &Value) -> u64 {
        let mut checksum = Checksum::new(0);
        checksum.add_unshared(value, usize::MAX);
        checksum.add_elements(value);
        checksum.finish().unwrap()
    }

    #[test]
    fn tables_of_several_steps_keep_every_element() {
        let seed = HashSeed::new(1);
        let (mut set, mut hash, mut zset) = (Set::default(), Hash::default(), ZSet::default());
        for number in 0..3 * STEP_BYTES / 1000 {
            let name = format!("{number:01000}").into_bytes();
            set.insert(&seed, &name);
            hash.set(&seed, &name, number.to_string().as_bytes());
            zset.insert(&seed, (number % 7) as f64, &name);
        }
        for value in [Value::Set(set), Value::Hash(hash), Value::ZSet(zset)] {
            let restored = restore(&dump(&value), &seed).unwrap();
            assert_eq!(checksum(&restored), checksum(&value), "{}", value.encoding());
        }
    }
}
