//! Verifies a value without keeping its elements, which would take several times their size in the file.

use super::error::RdbError;
use super::source::Source;
use super::value::{self, Decoded};
use super::version::Version;
use super::{kind, packed};
use std::io::Read;

/// What is known of a verified value that is not empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Outline {
    /// The latest expiry time of a hash in which every field has one.
    last_field_expiry_ms: Option<u64>,
}

impl Outline {
    pub(crate) fn have_all_fields_expired(self, now_ms: u64) -> bool {
        self.last_field_expiry_ms.is_some_and(|at_ms| at_ms < now_ms)
    }
}

/// Accepts the same input as [`value::read`]. Returns `None` for an empty collection.
pub(super) fn read<R: Read>(
    source: &mut Source<R>,
    version: Version,
    kind: u8,
    key: &[u8],
) -> Result<Option<Outline>, RdbError> {
    let mut bytes = Vec::new();
    let mut has_elements = false;
    match kind {
        kind::SET | kind::HASH | kind::SORTED_SET_2 => {
            for _ in 0..source.length()? {
                has_elements = true;
                replace_string(source, &mut bytes)?;
                match kind {
                    kind::HASH => replace_string(source, &mut bytes)?,
                    kind::SORTED_SET_2 => _ = source.binary_double()?,
                    _ => {}
                }
            }
        }
        kind::LIST_QUICKLIST_2 => {
            for _ in 0..source.length()? {
                let is_packed = value::read_is_packed_node(source)?;
                replace_string(source, &mut bytes)?;
                has_elements |= !is_packed
                    || !packed::elements(&bytes).map_err(|bad| bad.at(source.offset()))?.is_empty();
            }
        }
        _ => {
            let decoded = value::read(source, version, kind, key)?;
            let last_field_expiry_ms = match &decoded {
                Decoded::ExpiringHash(fields) | Decoded::PackedExpiringHash(fields) => {
                    fields.iter().try_fold(0, |last, (_, _, at_ms)| Some(last.max((*at_ms)?)))
                }
                _ => None,
            };
            return Ok((!decoded.is_empty_aggregate()).then_some(Outline { last_field_expiry_ms }));
        }
    }
    Ok(has_elements.then(Outline::default))
}

fn replace_string<R: Read>(source: &mut Source<R>, bytes: &mut Vec<u8>) -> Result<(), RdbError> {
    bytes.clear();
    source.append_string(bytes)
}
