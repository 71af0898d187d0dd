//! The encodings of a hash whose fields have expiry times. Redis has one for tables and one for listpacks, each
//! with an earlier form from the release candidates of 7.4. Valkey has one of its own.

use super::error::{BlobError, RdbError};
use super::output::Output;
use super::primitive::put_length;
use super::source::Source;
use super::value::{self, Decoded};
use super::{kind, packed};
use crate::base::stdx::number::parse_i64;
use crate::data::store::Hash;
use crate::data::store::listpack::{Element, Elements};
use std::io::Read;

/// A field's name, value and expiry time in Unix milliseconds.
pub(crate) type ExpiringFields = Vec<(Vec<u8>, Vec<u8>, Option<u64>)>;

const BAD_TIME: &str = "a hash field's expiry time is out of range";
/// Valkey's time for a field that does not expire.
const VALKEY_NO_EXPIRY: i64 = -1;

/// Reads Valkey's type: each field is followed by its time.
pub(super) fn read_valkey<R: Read>(source: &mut Source<R>) -> Result<Decoded, RdbError> {
    let mut fields = Vec::new();
    for _ in 0..source.length()? {
        let (name, value) = (source.string()?, source.string()?);
        let at_ms = match i64::from_le_bytes(source.array()?) {
            VALKEY_NO_EXPIRY => None,
            at_ms => Some(u64::try_from(at_ms).map_err(|_| source.malformed(BAD_TIME))?),
        };
        fields.push((name, value, at_ms));
    }
    Ok(Decoded::ExpiringHash(fields))
}

/// Reads Redis' table: each field is preceded by 0, or by one more than its distance from the earliest time.
pub(super) fn read_table<R: Read>(source: &mut Source<R>, kind: u8) -> Result<Decoded, RdbError> {
    // The release candidates stored absolute times, which are distances from 1.
    let base_ms = if kind == kind::HASH_EXPIRING { u64::from_le_bytes(source.array()?) } else { 1 };
    let mut fields = Vec::new();
    for _ in 0..source.length()? {
        let at_ms = match source.length()?.checked_sub(1) {
            None => None,
            Some(distance_ms) => {
                let at_ms = base_ms.checked_add(distance_ms).filter(|&at_ms| i64::try_from(at_ms).is_ok());
                Some(at_ms.ok_or_else(|| source.malformed(BAD_TIME))?)
            }
        };
        fields.push((source.string()?, source.string()?, at_ms));
    }
    Ok(Decoded::ExpiringHash(fields))
}

/// Reads Redis' listpack of names, values and times, where 0 means no expiry.
pub(super) fn read_listpack<R: Read>(source: &mut Source<R>, kind: u8) -> Result<Decoded, RdbError> {
    if kind == kind::HASH_EXPIRING_LISTPACK {
        skip_earliest_time(source)?;
    }
    value::blob(source, |bytes| triples(&packed::elements(bytes)?, packed::to_vec))
        .map(Decoded::PackedExpiringHash)
}

/// The earliest time follows from the fields, and Redis leaves it stale after HPERSIST.
pub(super) fn skip_earliest_time<R: Read>(source: &mut Source<R>) -> Result<(), RdbError> {
    source.array::<8>().map(drop)
}

/// Groups the elements of a listpack into names, values and times.
pub(super) fn triples<'a, T>(
    elements: &[Element<'a>],
    convert: impl Fn(Element<'a>) -> T,
) -> Result<Vec<(T, T, Option<u64>)>, BlobError> {
    let (triples, []) = elements.as_chunks() else {
        return Err(BlobError("a hash field without its value or expiry time"));
    };
    let mut fields = Vec::with_capacity(triples.len());
    for &[name, value, time] in triples {
        let time = match time {
            Element::Integer(time) => Some(time),
            Element::Text(text) => parse_i64(text),
        };
        let at_ms = time.and_then(|at_ms| u64::try_from(at_ms).ok()).ok_or(BlobError(BAD_TIME))?;
        fields.push((convert(name), convert(value), (at_ms != 0).then_some(at_ms)));
    }
    Ok(fields)
}

/// How the fields of a hash table are written.
#[derive(Clone, Copy, Debug)]
pub(super) enum FieldLayout {
    WithoutTimes,
    Redis { base_ms: u64 },
    Valkey,
}

impl FieldLayout {
    /// Writes what precedes the number of fields, and returns the layout for the type `kind`.
    pub(super) fn begin(out: &mut Output, hash: &Hash, kind: u8) -> FieldLayout {
        match kind {
            kind::HASH_EXPIRING => {
                let base_ms = hash.earliest_expiry().unwrap_or(0);
                out.extend_from_slice(&base_ms.to_le_bytes());
                FieldLayout::Redis { base_ms }
            }
            kind::VALKEY_HASH_EXPIRING => FieldLayout::Valkey,
            _ => FieldLayout::WithoutTimes,
        }
    }

    #[inline]
    pub(super) fn put_field(self, out: &mut Output, name: &[u8], value: &[u8], at_ms: Option<u64>) {
        if let FieldLayout::Redis { base_ms } = self {
            put_length(out, at_ms.map_or(0, |at_ms| at_ms.saturating_sub(base_ms) + 1));
        }
        out.put_string(name);
        out.put_string(value);
        if let FieldLayout::Valkey = self {
            let at_ms = at_ms.map_or(VALKEY_NO_EXPIRY, |at_ms| i64::try_from(at_ms).unwrap_or(i64::MAX));
            out.extend_from_slice(&at_ms.to_le_bytes());
        }
    }
}

/// Writes the earliest time and returns the listpack of a small hash. Such a hash keeps its fields ordered by
/// time, as Redis requires.
pub(super) fn begin_listpack(out: &mut Output, hash: &Hash) -> Elements {
    // 0 means no expiry, so it is written as another time in the past.
    let stored = |at_ms: Option<u64>| at_ms.map_or(0, |at_ms| at_ms.max(1));
    out.extend_from_slice(&stored(hash.earliest_expiry()).to_le_bytes());
    let mut elements = Elements::default();
    for (name, value, at_ms) in hash.iter_with_expiry() {
        elements.push(&name);
        elements.push(&value);
        elements.push_integer(i64::try_from(stored(at_ms)).unwrap_or(i64::MAX));
    }
    elements
}
