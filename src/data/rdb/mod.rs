//! RDB serialization of the keyspace, used for the file on disk, full syncs and DUMP.
//!
//! The output is version 10, which Redis 7.0 can load, unless the data needs a newer one. Input is untrusted. Declared lengths are only trusted as far as bytes have arrived, every
//! error is typed and gives its byte offset, and an unsupported type is rejected by name instead of dropped.
//! This module does not depend on files, sockets or replication roles.

mod build;
mod dialect;
mod encode;
mod error;
mod expiring_hash;
mod functions;
mod large_string;
mod load;
mod module;
mod outline;
mod output;
mod packed;
mod payload;
mod primitive;
mod queue;
mod read;
mod records;
mod restore;
mod source;
mod stream;
#[cfg(test)]
mod tests;
mod value;
mod version;
mod write;
mod zipmap;

pub(crate) use build::to_store;
pub(crate) use dialect::Dialect;
pub use encode::dump;
pub(crate) use encode::dump_without_field_expiry;
pub use error::RdbError;
pub(crate) use error::display_key;
pub(crate) use functions::dump_functions;
pub(crate) use functions::read_functions;
pub use functions::restore_functions;
pub(crate) use load::LoadOptions;
pub use load::{Loaded, load};
pub(crate) use load::{PositionFields, load_into, load_noting_modules, verify};
pub(crate) use module::SkippedModules;
pub(crate) use outline::Outline;
pub(crate) use payload::DUMP_FOOT_BYTES;
pub(crate) use payload::{PayloadRefusal, VersionCheck, has_portable_version};
pub use read::{Entry, Item, Reader};
pub(crate) use records::{RecordWriter, encode_aux};
pub use restore::restore;
pub(crate) use restore::restore_with;
pub use value::Decoded;
pub(crate) use write::{PART_BYTES, Part, RdbWriteOptions, RdbWriter};
pub use write::{PartEncoder, Position};

/// The RDB version that is written while the data allows it, that of Redis 7.0.
pub const VERSION_WRITTEN: u16 = 10;
/// The newest RDB version of Redis whose types are known, that of Redis 8.8.
pub(crate) const VERSION_READ_MAX: u16 = 14;
/// The newest RDB version of Valkey whose types are known, that of Valkey 9.
pub(crate) const VALKEY_VERSION_READ_MAX: u16 = 80;

/// Whether the first byte of a DUMP payload names a type of stock servers that this server lacks.
pub(crate) fn is_unsupported_kind(byte: u8) -> bool {
    matches!(
        byte,
        kind::MODULE | kind::MODULE_2 | kind::ARRAY | kind::COMPACT_HASH_FIRST..=kind::COMPACT_HASH_LAST
    )
}

mod opcode {
    /// Only in Redis' versions from 15.
    pub(super) const HASH_TEMPLATES: u8 = 242;
    /// Only in Redis' versions.
    pub(super) const KEY_METADATA: u8 = 243;
    /// Only in Valkey's versions.
    pub(super) const SLOT_IMPORT: u8 = 243;
    pub(super) const SLOT_INFO: u8 = 244;
    pub(super) const FUNCTION: u8 = 245;
    pub(super) const FUNCTION_PRE_RELEASE: u8 = 246;
    pub(super) const MODULE_AUX: u8 = 247;
    pub(super) const IDLE: u8 = 248;
    pub(super) const FREQUENCY: u8 = 249;
    pub(super) const AUX: u8 = 250;
    pub(super) const RESIZE_DB: u8 = 251;
    pub(super) const EXPIRE_MS: u8 = 252;
    pub(super) const EXPIRE_S: u8 = 253;
    pub(super) const SELECT_DB: u8 = 254;
    pub(super) const EOF: u8 = 255;
}

mod kind {
    pub(super) const STRING: u8 = 0;
    pub(super) const LIST: u8 = 1;
    pub(super) const SET: u8 = 2;
    pub(super) const SORTED_SET: u8 = 3;
    pub(super) const HASH: u8 = 4;
    pub(super) const SORTED_SET_2: u8 = 5;
    pub(super) const MODULE: u8 = 6;
    pub(super) const MODULE_2: u8 = 7;
    pub(super) const HASH_ZIPMAP: u8 = 9;
    pub(super) const LIST_ZIPLIST: u8 = 10;
    pub(super) const SET_INTSET: u8 = 11;
    pub(super) const SORTED_SET_ZIPLIST: u8 = 12;
    pub(super) const HASH_ZIPLIST: u8 = 13;
    pub(super) const LIST_QUICKLIST: u8 = 14;
    pub(super) const STREAM: u8 = 15;
    pub(super) const HASH_LISTPACK: u8 = 16;
    pub(super) const SORTED_SET_LISTPACK: u8 = 17;
    pub(super) const LIST_QUICKLIST_2: u8 = 18;
    pub(super) const STREAM_2: u8 = 19;
    pub(super) const SET_LISTPACK: u8 = 20;
    pub(super) const STREAM_3: u8 = 21;
    pub(super) const VALKEY_HASH_EXPIRING: u8 = 22;
    // The remaining types exist only in Redis' versions.
    pub(super) const HASH_EXPIRING_PRE_RELEASE: u8 = 22;
    pub(super) const HASH_EXPIRING_LISTPACK_PRE_RELEASE: u8 = 23;
    pub(super) const HASH_EXPIRING: u8 = 24;
    pub(super) const HASH_EXPIRING_LISTPACK: u8 = 25;
    /// Adds idempotence records and settings (Redis 8.6).
    pub(super) const STREAM_4: u8 = 26;
    /// Adds released pending entries (Redis 8.8).
    pub(super) const STREAM_5: u8 = 27;
    pub(super) const ARRAY: u8 = 28;
    pub(super) const COMPACT_HASH_FIRST: u8 = 29;
    pub(super) const COMPACT_HASH_LAST: u8 = 32;
}
