//! The module data in an RDB: values, auxiliary data and key metadata. None of it can be loaded, so this file
//! only identifies the module and skips what may be skipped.

use super::error::{RdbError, display_key};
use super::read::Item;
use super::source::Source;
use std::collections::BTreeSet;
use std::io::Read;

/// Module names are stored with six bits for each character.
const NAME_ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
/// The type name of vector sets, which Redis 8 implements as a built-in module.
const VECTOR_SET: &str = "vectorset";
/// Set in the class of key metadata that a server without the module may drop.
const ALLOW_IGNORE: u32 = 1;
const SKIPPED_FIELD: &[u8] = b"skipped-module-aux";
const NAMED_TYPES_MAX: usize = 16;

/// Decodes the `characters` in the low bits of `bits`.
fn name(bits: u64, characters: u32) -> String {
    (0..characters)
        .rev()
        .map(|index| char::from(NAME_ALPHABET[(bits >> (6 * index) & 63) as usize]))
        .collect()
}

/// Reads a module type ID: nine characters, then ten bits of encoding version.
fn type_name<R: Read>(source: &mut Source<R>) -> Result<String, RdbError> {
    Ok(name(source.length()? >> 10, 9))
}

/// Returns the error for the module value that starts here.
pub(super) fn refuse_value<R: Read>(source: &mut Source<R>, key: String) -> RdbError {
    match type_name(source) {
        Ok(name) if name == VECTOR_SET => RdbError::Unsupported { key, what: "vector set" },
        Ok(name) => RdbError::ModuleValue { key, name },
        Err(error) => error,
    }
}

/// Skips module data that belongs to no key, such as search index definitions, and reports it as an auxiliary
/// field. Modules write such records even when they are unused, and only the module can tell.
pub(super) fn skip_aux<R: Read, V>(source: &mut Source<R>) -> Result<Item<V>, RdbError> {
    let value = type_name(source)?.into_bytes();
    skip_fields(source)?;
    Ok(Item::Aux { name: SKIPPED_FIELD.to_vec(), value })
}

/// The module types whose auxiliary data a reader has skipped.
#[derive(Debug, Default)]
pub(crate) struct SkippedModules(BTreeSet<String>);

impl SkippedModules {
    pub(crate) fn note<V>(&mut self, item: &Item<V>) {
        if let Item::Aux { name, value } = item
            && name == SKIPPED_FIELD
            && self.0.len() < NAMED_TYPES_MAX
        {
            self.0.insert(display_key(value));
        }
    }

    pub(crate) fn warning(&self) -> Option<String> {
        let names = Vec::from_iter(self.0.iter().map(String::as_str)).join(", ");
        (!self.0.is_empty()).then(|| {
            format!(
                "the snapshot has records of the module types {names}, which are skipped; all keys are kept, but \
                 search indexes and other module data are not"
            )
        })
    }
}

/// Reads the metadata that modules attach to a key since Redis 8.6. Returns the name of the first class that
/// must not be dropped.
pub(super) fn read_key_metadata<R: Read>(source: &mut Source<R>) -> Result<Option<String>, RdbError> {
    let mut required = None;
    for _ in 0..source.length()? {
        // Four characters, five bits of version and three of flags.
        let class = u32::from_le_bytes(source.array()?);
        if class & ALLOW_IGNORE == 0 && required.is_none() {
            required = Some(name(u64::from(class >> 8), 4));
        }
        skip_fields(source)?;
    }
    Ok(required)
}

/// Skips self-describing fields up to their terminator.
fn skip_fields<R: Read>(source: &mut Source<R>) -> Result<(), RdbError> {
    loop {
        match source.length()? {
            0 => return Ok(()),
            1 | 2 => _ = source.length()?,
            3 => _ = source.array::<4>()?,
            4 => _ = source.array::<8>()?,
            5 => _ = source.string()?,
            _ => return Err(source.malformed("unknown module field")),
        }
    }
}
