//! Builds the value in a DUMP payload, for RESTORE.
//!
//! The encodings that current servers write go to the store without an allocation for each element. The others, and
//! large tables, are decoded as in a snapshot. Both ways accept the same payloads and give the same values.

use super::error::{BlobError, RdbError, display_key};
use super::load::to_store;
use super::payload::{self, VersionCheck};
use super::source::Source;
use super::version::Version;
use super::{expiring_hash, kind, module, opcode, packed, value};
use crate::data::store::listpack::Element;
use crate::data::store::{ElementBytes, Hash, HashSeed, List, Set, Value, ZSet};

/// The elements of a larger table are freed one by one while it is built, so that they are not held twice.
const TABLE_BYTES_MAX: usize = 4 << 20;

type Payload<'a> = Source<&'a [u8]>;

/// The value in a DUMP payload.
pub fn restore(payload: &[u8], seed: &HashSeed) -> Result<Value, RdbError> {
    restore_with(payload, b"", seed, VersionCheck::Strict)
}

/// Like [`restore`]. `key` is only used in errors.
pub(crate) fn restore_with(
    payload: &[u8],
    key: &[u8],
    seed: &HashSeed,
    check: VersionCheck,
) -> Result<Value, RdbError> {
    let (body, version) = payload::open(payload, check)?;
    read_body(body, version, key, seed).map_err(|error| version.explain(error))
}

fn read_body(body: &[u8], version: Version, key: &[u8], seed: &HashSeed) -> Result<Value, RdbError> {
    let mut source = Source::with_buffer(body, body.len());
    let mut kind = source.byte()?;
    if kind == opcode::KEY_METADATA && !version.is_valkey() {
        if let Some(name) = module::read_key_metadata(&mut source)? {
            return Err(RdbError::ModuleMetadata { key: display_key(key), name });
        }
        kind = source.byte()?;
    }
    let is_small = body.len() <= TABLE_BYTES_MAX;
    let value = match kind {
        kind::LIST_QUICKLIST_2 => list(&mut source, seed)?,
        kind::SET if is_small => set_table(&mut source, seed)?,
        kind::HASH if is_small => hash_table(&mut source, seed)?,
        kind::SORTED_SET_2 if is_small => sorted_set_table(&mut source, seed)?,
        kind::SET_LISTPACK => {
            listpack(&mut source, |members| Ok(Value::Set(Set::from_members(seed, members.iter().copied()))))?
        }
        kind::HASH_LISTPACK => listpack(&mut source, |elements| hash(elements, seed))?,
        kind::SORTED_SET_LISTPACK => listpack(&mut source, |elements| sorted_set(elements, seed))?,
        kind::HASH_EXPIRING_LISTPACK if !version.is_valkey() => {
            expiring_hash::skip_earliest_time(&mut source)?;
            listpack(&mut source, |elements| hash_with_expiry(elements, seed))?
        }
        _ => to_store(value::read(&mut source, version, kind, key)?, seed),
    };
    if source.offset() != body.len() as u64 || value.is_empty_collection() {
        return Err(source.malformed("payload is not exactly one value"));
    }
    Ok(value)
}

fn list(source: &mut Payload<'_>, seed: &HashSeed) -> Result<Value, RdbError> {
    let (mut list, mut bytes) = (List::new(seed), Vec::new());
    for _ in 0..source.length()? {
        let is_packed = value::read_is_packed_node(source)?;
        bytes.clear();
        source.append_string(&mut bytes)?;
        if !is_packed {
            list.push_back(&bytes);
        } else if !list.push_node(&bytes) {
            let items = packed::elements(&bytes).map_err(|bad| bad.at(source.offset()))?;
            items.iter().for_each(|item| list.push_back(item.bytes(&mut itoa::Buffer::new())));
        }
    }
    Ok(Value::List(Box::new(list)))
}

/// Consecutive strings in one buffer.
struct Strings {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Strings {
    /// Makes room for `count` short strings. The count comes from the payload, so only a small one is trusted.
    fn with_capacity(count: u64) -> Self {
        const TRUSTED_COUNT_MAX: u64 = 1024;
        const SHORT_BYTES: usize = 16;
        let count = count.min(TRUSTED_COUNT_MAX) as usize;
        Strings { bytes: Vec::with_capacity(count * SHORT_BYTES), ends: Vec::with_capacity(count) }
    }

    #[inline]
    fn read(&mut self, source: &mut Payload<'_>) -> Result<(), RdbError> {
        source.append_string(&mut self.bytes)?;
        self.ends.push(self.bytes.len());
        Ok(())
    }

    fn len(&self) -> usize {
        self.ends.len()
    }

    #[inline]
    fn get(&self, index: usize) -> &[u8] {
        &self.bytes[index.checked_sub(1).map_or(0, |before| self.ends[before])..self.ends[index]]
    }
}

fn set_table(source: &mut Payload<'_>, seed: &HashSeed) -> Result<Value, RdbError> {
    let count = source.length()?;
    let mut members = Strings::with_capacity(count);
    for _ in 0..count {
        members.read(source)?;
    }
    Ok(Value::Set(Set::from_members(seed, (0..members.len()).map(|at| Element::Text(members.get(at))))))
}

fn hash_table(source: &mut Payload<'_>, seed: &HashSeed) -> Result<Value, RdbError> {
    let count = source.length()?;
    let mut strings = Strings::with_capacity(count.saturating_mul(2));
    for _ in 0..count {
        strings.read(source)?;
        strings.read(source)?;
    }
    let fields = (0..strings.len() / 2).map(|at| (strings.get(2 * at), strings.get(2 * at + 1), None));
    Ok(Value::Hash(Hash::from_fields(seed, fields, false)))
}

fn sorted_set_table(source: &mut Payload<'_>, seed: &HashSeed) -> Result<Value, RdbError> {
    let count = source.length()?;
    let (mut members, mut scores) = (Strings::with_capacity(count), Vec::new());
    for _ in 0..count {
        members.read(source)?;
        scores.push(source.binary_double()?);
    }
    // The members are written in descending order.
    let ascending =
        scores.iter().enumerate().rev().map(|(at, &score)| (Element::Text(members.get(at)), score));
    Ok(Value::ZSet(ZSet::from_members(seed, ascending.collect(), false)))
}

fn listpack(
    source: &mut Payload<'_>,
    build: impl FnOnce(&[Element<'_>]) -> Result<Value, BlobError>,
) -> Result<Value, RdbError> {
    value::blob(source, |bytes| build(&packed::elements(bytes)?))
}

fn hash(elements: &[Element<'_>], seed: &HashSeed) -> Result<Value, BlobError> {
    let (pairs, []) = elements.as_chunks() else { return Err(value::UNPAIRED) };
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

#[cfg(test)]
mod tests {
    use super::super::encode::{kind_of, put_value};
    use super::super::output::Output;
    use super::super::{Dialect, dump};
    use super::*;
    use crate::base::stdx::Rng;
    use crate::data::store::Limits;
    use crate::data::store::listpack::Elements;

    const VERSION: Version = Version::Redis(12);

    fn word(rng: &mut Rng) -> Vec<u8> {
        match rng.u8(..5) {
            0 => (rng.i64(..) >> rng.u8(..64)).to_string().into_bytes(),
            1 => format!("0{}", rng.u8(..)).into_bytes(),
            2 if rng.u8(..8) == 0 => vec![b'x'; rng.usize(..200)],
            _ => format!("word:{}", rng.u8(..)).into_bytes(),
        }
    }

    /// An uncompressed payload without its footer, so that a changed byte reaches the elements.
    fn random_body(rng: &mut Rng, seed: &HashSeed) -> Vec<u8> {
        let words = Vec::from_iter((0..rng.usize(1..12)).map(|_| word(rng)));
        let (mut list, mut set) = (List::new(seed), Set::default());
        let (mut hash, mut zset) = (Hash::default(), ZSet::default());
        let (mut elements, has_times) = (Elements::default(), rng.bool());
        for name in &words {
            list.push_back(name);
            set.insert(seed, name);
            hash.set_with_expiry(seed, name, &word(rng), (has_times && rng.bool()).then(|| rng.u64(1..9)));
            zset.insert(seed, f64::from(rng.i8(..)) / 2.0, name);
            elements.push(name);
        }
        let mut out = Output::new(Vec::new(), false);
        let values = [Value::List(Box::new(list)), Value::Set(set), Value::Hash(hash), Value::ZSet(zset)];
        if let Some(value) = values.get(rng.usize(..=values.len())) {
            let kind = kind_of(value, Dialect::oldest_for(value.format_needs()));
            out.push(kind);
            put_value(&mut out, value, kind);
        } else {
            let mut listpack = Vec::new();
            elements.write(&mut listpack);
            out.push(kind::SET_LISTPACK);
            out.put_string(&listpack);
        }
        out.into_bytes()
    }

    fn as_in_a_snapshot(body: &[u8], seed: &HashSeed) -> Option<Value> {
        let mut source = Source::with_buffer(body, body.len());
        let kind = source.byte().ok()?;
        let decoded = value::read(&mut source, VERSION, kind, b"").ok()?;
        (source.offset() == body.len() as u64 && !decoded.is_empty_aggregate())
            .then(|| to_store(decoded, seed))
    }

    /// The encoding and the stored bytes. Lists may differ in the boundaries of their nodes.
    fn describe(value: Value) -> (&'static str, Vec<u8>) {
        let Value::List(list) = &value else { return (value.encoding(), dump(&value)) };
        let mut items = Vec::new();
        for node in list.nodes() {
            let mut listpack = Vec::new();
            node.write(&mut listpack);
            items.extend_from_slice(&listpack[6..listpack.len() - 1]);
        }
        assert_eq!(list.iter_back().count(), list.len());
        (value.encoding(), items)
    }

    #[test]
    fn valid_and_damaged_payloads_give_the_same_result_as_in_a_snapshot() {
        let (mut rng, mut refused) = (Rng::with_seed(1), 0);
        let random_seed = |rng: &mut Rng| {
            let (seed, entries) = (HashSeed::new(1), rng.u32(1..16));
            seed.limits().set(Limits {
                hash_entries: entries,
                set_ints: entries,
                set_entries: entries,
                zset_entries: entries,
                list_node: entries as i32,
                list_compress_depth: rng.u8(..2),
                ..Limits::default()
            });
            seed
        };
        for _ in 0..1000 {
            let (source, target) = (random_seed(&mut rng), random_seed(&mut rng));
            let valid = random_body(&mut rng, &source);
            assert!(read_body(&valid, VERSION, b"", &target).is_ok());
            for changes in [0, 1, 1, 1, 1, 2, 2, 3] {
                let mut body = valid.clone();
                for _ in 0..changes {
                    body[rng.usize(1..valid.len())] =
                        if rng.bool() { rng.u8(..) } else { rng.u8(b'0'..=b'9') };
                }
                let restored = read_body(&body, VERSION, b"", &target).ok().map(describe);
                assert_eq!(
                    restored,
                    as_in_a_snapshot(&body, &target).map(describe),
                    "{}",
                    body.escape_ascii()
                );
                refused += usize::from(restored.is_none());
            }
        }
        assert!((1000..6000).contains(&refused), "{refused}");
    }

    #[test]
    fn declared_count_is_not_preallocated() {
        for kind in [kind::SET, kind::HASH, kind::SORTED_SET_2] {
            let body = [&[kind, 0x81][..], &u64::MAX.to_be_bytes()].concat();
            assert!(read_body(&body, VERSION, b"", &HashSeed::new(1)).is_err());
        }
    }

    #[test]
    fn list_node_with_a_number_as_text_is_encoded_again() {
        let listpack = [11, 0, 0, 0, 1, 0, 0x82, b'1', b'2', 3, 0xff];
        let body = [&[kind::LIST_QUICKLIST_2, 1, 2, 11][..], &listpack].concat();
        let Ok(Value::List(mut list)) = read_body(&body, VERSION, b"", &HashSeed::new(1)) else { panic!() };
        assert_eq!(list.remove_equal(b"12", 1, false), 1);
    }
}
