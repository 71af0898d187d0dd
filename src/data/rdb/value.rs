//! Decodes one RDB value in any encoding that Redis or Valkey has used.

use super::error::{BlobError, RdbError, display_key};
use super::expiring_hash::{self, ExpiringFields};
use super::kind;
use super::packed;
use super::source::Source;
use super::version::Version;
use super::{module, zipmap};
use std::io::Read;

pub(super) const UNPAIRED: BlobError = BlobError("a field without its value");

/// Fields with their values.
pub(crate) type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

/// A decoded value, before conversion to the store's representation.
#[derive(Clone, Debug, PartialEq)]
pub enum Decoded {
    String(Vec<u8>),
    List(Vec<Vec<u8>>),
    Set(Vec<Vec<u8>>),
    Hash(Pairs),
    SortedSet(Vec<(Vec<u8>, f64)>),
    /// A hash read from a compact encoding. Like `PackedSortedSet`, it stays compact regardless of element
    /// length.
    PackedHash(Pairs),
    PackedSortedSet(Vec<(Vec<u8>, f64)>),
    Stream(Box<crate::data::store::Stream>),
    ExpiringHash(ExpiringFields),
    PackedExpiringHash(ExpiringFields),
}

impl Decoded {
    /// Whether this is an empty collection. Redis never stores those, so the loader skips them.
    pub(crate) fn is_empty_aggregate(&self) -> bool {
        match self {
            Decoded::String(_) | Decoded::Stream(_) => false,
            Decoded::List(items) | Decoded::Set(items) => items.is_empty(),
            Decoded::Hash(pairs) | Decoded::PackedHash(pairs) => pairs.is_empty(),
            Decoded::SortedSet(pairs) | Decoded::PackedSortedSet(pairs) => pairs.is_empty(),
            Decoded::ExpiringHash(fields) | Decoded::PackedExpiringHash(fields) => fields.is_empty(),
        }
    }

    /// Removes the hash fields whose time is before `now_ms`.
    pub(crate) fn remove_expired_fields(&mut self, now_ms: u64) {
        if let Decoded::ExpiringHash(fields) | Decoded::PackedExpiringHash(fields) = self {
            fields.retain(|(_, _, at_ms)| at_ms.is_none_or(|at_ms| at_ms >= now_ms));
        }
    }
}

/// Reads a value of type `kind`. `key` is only used in errors.
pub(super) fn read<R: Read>(
    source: &mut Source<R>,
    version: Version,
    kind: u8,
    key: &[u8],
) -> Result<Decoded, RdbError> {
    let unknown = || RdbError::UnknownType { key: display_key(key), kind };
    match kind {
        kind::VALKEY_HASH_EXPIRING if version.is_valkey() => expiring_hash::read_valkey(source),
        _ if version.is_valkey() && kind > kind::VALKEY_HASH_EXPIRING => Err(unknown()),
        kind::HASH_EXPIRING | kind::HASH_EXPIRING_PRE_RELEASE => expiring_hash::read_table(source, kind),
        kind::HASH_EXPIRING_LISTPACK | kind::HASH_EXPIRING_LISTPACK_PRE_RELEASE => {
            expiring_hash::read_listpack(source, kind)
        }
        kind::STRING => Ok(Decoded::String(source.string()?)),
        kind::LIST => Ok(Decoded::List(strings(source)?)),
        kind::SET => Ok(Decoded::Set(strings(source)?)),
        kind::HASH => {
            let mut pairs = Vec::new();
            for _ in 0..source.length()? {
                let field = source.string()?;
                pairs.push((field, source.string()?));
            }
            Ok(Decoded::Hash(pairs))
        }
        kind::SORTED_SET | kind::SORTED_SET_2 => {
            let mut pairs = Vec::new();
            for _ in 0..source.length()? {
                let member = source.string()?;
                let score = match kind {
                    kind::SORTED_SET => source.text_double()?,
                    _ => source.binary_double()?,
                };
                pairs.push((member, score));
            }
            Ok(Decoded::SortedSet(pairs))
        }
        kind::LIST_ZIPLIST => blob(source, packed::ziplist).map(Decoded::List),
        kind::LIST_QUICKLIST => {
            let mut items = Vec::new();
            for _ in 0..source.length()? {
                items.extend(blob(source, packed::ziplist)?);
            }
            Ok(Decoded::List(items))
        }
        kind::LIST_QUICKLIST_2 => {
            let mut items = Vec::new();
            for _ in 0..source.length()? {
                if read_is_packed_node(source)? {
                    items.extend(blob(source, packed::listpack)?);
                } else {
                    items.push(source.string()?);
                }
            }
            Ok(Decoded::List(items))
        }
        kind::SET_INTSET => blob(source, packed::intset).map(Decoded::Set),
        kind::SET_LISTPACK => blob(source, packed::listpack).map(Decoded::Set),
        kind::HASH_ZIPLIST => blob(source, |bytes| pairs(packed::ziplist(bytes)?)).map(Decoded::PackedHash),
        kind::HASH_LISTPACK => blob(source, |bytes| pairs(packed::listpack(bytes)?)).map(Decoded::PackedHash),
        kind::SORTED_SET_ZIPLIST => {
            blob(source, |bytes| scored(packed::ziplist(bytes)?)).map(Decoded::PackedSortedSet)
        }
        kind::SORTED_SET_LISTPACK => {
            blob(source, |bytes| scored(packed::listpack(bytes)?)).map(Decoded::PackedSortedSet)
        }
        kind::STREAM | kind::STREAM_2 | kind::STREAM_3 | kind::STREAM_4 | kind::STREAM_5 => {
            super::stream::read(source, kind).map(|stream| Decoded::Stream(Box::new(stream)))
        }
        kind::MODULE | kind::MODULE_2 => Err(module::refuse_value(source, display_key(key))),
        kind::ARRAY => Err(RdbError::Unsupported { key: display_key(key), what: "Redis array" }),
        kind::COMPACT_HASH_FIRST..=kind::COMPACT_HASH_LAST if version.has_compact_hashes() => {
            Err(RdbError::Unsupported { key: display_key(key), what: "compact hash of Redis 8.10" })
        }
        kind::HASH_ZIPMAP => blob(source, |bytes| pairs(zipmap::read(bytes)?)).map(Decoded::Hash),
        _ => Err(unknown()),
    }
}

/// Reads whether the next list node is a listpack, and not a single item.
pub(super) fn read_is_packed_node<R: Read>(source: &mut Source<R>) -> Result<bool, RdbError> {
    match source.length()? {
        1 => Ok(false),
        2 => Ok(true),
        _ => Err(source.malformed("unknown list node")),
    }
}

fn strings<R: Read>(source: &mut Source<R>) -> Result<Vec<Vec<u8>>, RdbError> {
    let mut items = Vec::new();
    for _ in 0..source.length()? {
        items.push(source.string()?);
    }
    Ok(items)
}

pub(super) fn blob<R: Read, T>(
    source: &mut Source<R>,
    decode: impl FnOnce(&[u8]) -> Result<T, BlobError>,
) -> Result<T, RdbError> {
    let bytes = source.string()?;
    decode(&bytes).map_err(|bad| bad.at(source.offset()))
}

fn pairs(items: Vec<Vec<u8>>) -> Result<Pairs, BlobError> {
    if !items.len().is_multiple_of(2) {
        return Err(UNPAIRED);
    }
    let mut pairs = Vec::with_capacity(items.len() / 2);
    let mut items = items.into_iter();
    while let (Some(field), Some(value)) = (items.next(), items.next()) {
        pairs.push((field, value));
    }
    Ok(pairs)
}

fn scored(items: Vec<Vec<u8>>) -> Result<Vec<(Vec<u8>, f64)>, BlobError> {
    pairs(items)?.into_iter().map(|(member, text)| Ok((member, score(&text)?))).collect()
}

pub(super) fn score(text: &[u8]) -> Result<f64, BlobError> {
    crate::base::stdx::number::parse_f64(text).ok_or(BlobError("a score that is not a number"))
}
