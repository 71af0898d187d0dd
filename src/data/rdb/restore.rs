//! Reads the value in a DUMP payload, for RESTORE.

use super::build::ValueBuilder;
use super::error::{RdbError, display_key};
use super::payload::{self, VersionCheck};
use super::source::Source;
use super::version::Version;
use super::{module, opcode};
use crate::data::store::{HashSeed, Value};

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
    let value = ValueBuilder::default().read(&mut source, version, kind, key, seed)?;
    if source.offset() != body.len() as u64 || value.is_empty_collection() {
        return Err(source.malformed("payload is not exactly one value"));
    }
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::super::encode::{kind_of, put_value};
    use super::super::output::Output;
    use super::super::{Dialect, dump, kind, outline, to_store, value};
    use super::*;
    use crate::base::stdx::Rng;
    use crate::data::store::listpack::Elements;
    use crate::data::store::{Hash, Limits, List, Set, ZSet};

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

    fn through_decoded(body: &[u8], seed: &HashSeed) -> Option<Value> {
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
    fn valid_and_damaged_payloads_give_the_same_result_through_decoded() {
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
                    through_decoded(&body, &target).map(describe),
                    "{}",
                    body.escape_ascii()
                );
                let mut source = Source::with_buffer(&body[1..], body.len());
                let outline = outline::read(&mut source, VERSION, body[0], b"").ok().flatten();
                let is_verified = outline.is_some() && source.offset() + 1 == body.len() as u64;
                assert_eq!(is_verified, restored.is_some(), "{}", body.escape_ascii());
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
