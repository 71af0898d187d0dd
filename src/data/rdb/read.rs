//! Reads an RDB item by item, from the magic string to the checksum.

use super::error::{RdbError, display_key};
use super::outline::{self, Outline};
use super::source::Source;
use super::value::{self, Decoded};
use super::version::Version;
use super::{module, opcode};
use crate::data::store::access::KeyUsage;
use std::io::Read;

/// A key with its value and metadata.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry<V = Decoded> {
    pub db: u64,
    pub key: Vec<u8>,
    pub value: V,
    /// Unix time in milliseconds.
    pub expires_at_ms: Option<u64>,
    pub used: Option<KeyUsage>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Item<V = Decoded> {
    /// An auxiliary field, such as `redis-ver` or `repl-id`.
    Aux {
        name: Vec<u8>,
        value: Vec<u8>,
    },
    Entry(Entry<V>),
    /// Source code of a function library.
    Function(Vec<u8>),
    /// The RDB is complete and its checksum is valid. Do not read further.
    End,
}

pub struct Reader<R> {
    source: Source<R>,
    version: Version,
    db: u64,
}

impl<R: Read> Reader<R> {
    /// Reads the magic string. Takes any newer version too, because most releases that raise it only add types.
    pub fn new(from: R) -> Result<Self, RdbError> {
        let mut source = Source::new(from);
        let version = Version::of_magic(&source.array()?)?;
        Ok(Reader { source, version, db: 0 })
    }

    /// Bytes consumed so far. After [`Item::End`], this is the length of the RDB.
    pub(crate) fn offset(&self) -> u64 {
        self.source.offset()
    }

    /// Whether this version ends with a checksum field.
    pub(crate) fn has_checksum(&self) -> bool {
        self.version.has_checksum()
    }

    pub fn next_item(&mut self) -> Result<Item, RdbError> {
        self.next_with(|source, version, kind, key| {
            Ok(Some(value::read(source, version, kind, key)?).filter(|value| !value.is_empty_aggregate()))
        })
    }

    /// Like [`Reader::next_item`], for a caller that needs no values.
    pub(crate) fn next_outline(&mut self) -> Result<Item<Outline>, RdbError> {
        self.next_with(outline::read)
    }

    /// Like [`Reader::next_item`], but only verifies the values of keys that are not wanted.
    pub(crate) fn next_if(
        &mut self,
        is_wanted: impl Fn(&[u8]) -> bool,
    ) -> Result<Item<Option<Decoded>>, RdbError> {
        self.next_with(|source, version, kind, key| {
            if !is_wanted(key) {
                return Ok(outline::read(source, version, kind, key)?.map(|_| None));
            }
            let value = value::read(source, version, kind, key)?;
            Ok((!value.is_empty_aggregate()).then_some(Some(value)))
        })
    }

    /// `read_value` gets the type and the key. If it returns `None`, the key is skipped.
    pub(super) fn next_with<V>(
        &mut self,
        read_value: impl FnMut(&mut Source<R>, Version, u8, &[u8]) -> Result<Option<V>, RdbError>,
    ) -> Result<Item<V>, RdbError> {
        self.read_item(read_value).map_err(|error| self.version.explain(error))
    }

    fn read_item<V>(
        &mut self,
        mut read_value: impl FnMut(&mut Source<R>, Version, u8, &[u8]) -> Result<Option<V>, RdbError>,
    ) -> Result<Item<V>, RdbError> {
        let (source, version) = (&mut self.source, self.version);
        let (mut expires_at_ms, mut used, mut required_metadata) = (None, None, None);
        loop {
            let code = source.byte()?;
            match code {
                opcode::EOF => {
                    self.check_sum()?;
                    return Ok(Item::End);
                }
                opcode::SELECT_DB => self.db = source.length()?,
                opcode::RESIZE_DB => {
                    source.length()?;
                    source.length()?;
                }
                opcode::SLOT_INFO => {
                    for _ in 0..3 {
                        source.length()?;
                    }
                }
                opcode::AUX => {
                    let name = source.string()?;
                    return Ok(Item::Aux { name, value: source.string()? });
                }
                opcode::EXPIRE_MS => {
                    // Clamp negative times to 0, so they remain expired as unsigned values.
                    expires_at_ms = Some(i64::from_le_bytes(source.array()?).max(0) as u64);
                }
                opcode::EXPIRE_S => {
                    let seconds = i64::from(i32::from_le_bytes(source.array()?)).max(0) as u64;
                    expires_at_ms = Some(seconds * 1000);
                }
                opcode::IDLE => {
                    used = Some(KeyUsage::IdleS(u32::try_from(source.length()?).unwrap_or(u32::MAX)))
                }
                opcode::FREQUENCY => used = Some(KeyUsage::Count(source.byte()?)),
                opcode::FUNCTION => return Ok(Item::Function(source.string()?)),
                opcode::FUNCTION_PRE_RELEASE => {
                    return Err(
                        source.malformed("unsupported function format of a Redis 7 release candidate")
                    );
                }
                opcode::MODULE_AUX => return module::skip_aux(source),
                opcode::SLOT_IMPORT if version.is_valkey() => skip_slot_import(source)?,
                opcode::HASH_TEMPLATES if version.has_compact_hashes() => {
                    return Err(RdbError::CompactHashes);
                }
                opcode::KEY_METADATA => {
                    required_metadata = required_metadata.or(module::read_key_metadata(source)?)
                }
                kind => {
                    let key = source.string()?;
                    if let Some(name) = required_metadata {
                        return Err(RdbError::ModuleMetadata { key: display_key(&key), name });
                    }
                    if let Some(value) = read_value(source, version, kind, &key)? {
                        return Ok(Item::Entry(Entry { db: self.db, key, value, expires_at_ms, used }));
                    }
                    (expires_at_ms, used) = (None, None);
                }
            }
        }
    }

    fn check_sum(&mut self) -> Result<(), RdbError> {
        if !self.version.has_checksum() {
            return Ok(());
        }
        let computed = self.source.sum();
        let found = u64::from_le_bytes(self.source.array()?);
        // Zero means that the writer had checksums disabled.
        if found != 0 && found != computed {
            return Err(RdbError::Checksum { found, computed });
        }
        Ok(())
    }
}

/// Skips the name and slot ranges of a running slot import. The keys imported so far are ordinary entries.
fn skip_slot_import<R: Read>(source: &mut Source<R>) -> Result<(), RdbError> {
    source.string()?;
    for _ in 0..source.length()? {
        source.length()?;
        source.length()?;
    }
    Ok(())
}
