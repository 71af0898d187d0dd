//! The module data in an RDB: values, auxiliary data and key metadata. None of it can be loaded, so this file
//! only identifies the module and skips what may be skipped.

use super::error::RdbError;
use super::source::Source;
use super::version::Version;
use std::io::Read;

/// Module names are stored with six bits for each character.
const NAME_ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
/// The type name of vector sets, which Redis 8 implements as a built-in module.
const VECTOR_SET: &str = "vectorset";
/// Set in the class of key metadata that a server without the module may drop.
const ALLOW_IGNORE: u32 = 1;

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

/// Handles module data that belongs to no key, such as search index definitions.
///
/// It is skipped in versions up to 11: the modules of that time wrote it even when they were unused, and such
/// files have always loaded here.
pub(super) fn read_aux<R: Read>(source: &mut Source<R>, version: Version) -> Result<(), RdbError> {
    let name = type_name(source)?;
    if !version.is_shared() {
        return Err(RdbError::ModuleAux { name });
    }
    skip_fields(source)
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
