//! Errors for RDB data that is malformed or not supported by this server.

use crate::base::stdx::text::one_line;
use crate::data::store::NoDatabase;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RdbError {
    #[error("not an RDB file: it does not begin with REDIS or VALKEY and a version")]
    NotRdb,
    #[error("RDB version {0} is newer than {max}, and has data that this server cannot read", max = super::VERSION_READ_MAX)]
    Version(u16),
    #[error("RDB ends early, at byte {0}")]
    Truncated(u64),
    #[error("malformed RDB near byte {at}: {what}")]
    Malformed { at: u64, what: &'static str },
    #[error("key '{key}' holds a {what}, which this server does not support; delete it at the source first")]
    Unsupported { key: String, what: &'static str },
    #[error(transparent)]
    NoDatabase(#[from] NoDatabase),
    #[error(
        "RDB checksum is {found:016x}, but the computed checksum is {computed:016x}: the data is damaged"
    )]
    Checksum { found: u64, computed: u64 },
    #[error("reading RDB: {0}")]
    Io(String),
    #[error(
        "Valkey's RDB version {0} is newer than {max}, and has data that this server cannot read",
        max = super::VALKEY_VERSION_READ_MAX
    )]
    ValkeyVersion(u16),
    #[error(
        "key '{key}' holds a value of the module type '{name}', which this server does not support; delete it \
         at the source first"
    )]
    ModuleValue { key: String, name: String },
    #[error(
        "key '{key}' has metadata of the module class '{name}', which this server does not support; delete the \
         key at the source first"
    )]
    ModuleMetadata { key: String, name: String },
    #[error(
        "the data has compact hashes of Redis 8.10, which this server does not support; delete them at the source first"
    )]
    CompactHashes,
    #[error("key '{key}' holds a value of unknown type {kind}")]
    UnknownType { key: String, kind: u8 },
}

impl RdbError {
    /// Whether the data was written by a newer server. It is not damaged.
    pub(crate) fn is_newer_version(&self) -> bool {
        matches!(self, RdbError::Version(_) | RdbError::ValkeyVersion(_))
    }

    /// The same error without the name of its key if `is_hidden`, for `hide-user-data-from-log`.
    pub(crate) fn hiding_key(mut self, is_hidden: bool) -> Self {
        if let RdbError::Unsupported { key, .. }
        | RdbError::ModuleValue { key, .. }
        | RdbError::ModuleMetadata { key, .. }
        | RdbError::UnknownType { key, .. } = &mut self
            && is_hidden
        {
            *key = "(hidden by hide-user-data-from-log)".to_owned();
        }
        self
    }

    /// Whether the data is valid but has a type that this server lacks. The message includes the remedy.
    pub(crate) fn is_unsupported_type(&self) -> bool {
        matches!(
            self,
            RdbError::Unsupported { .. }
                | RdbError::CompactHashes
                | RdbError::ModuleValue { .. }
                | RdbError::ModuleMetadata { .. }
        )
    }
}

/// Formats a key for a message: on one line, and shortened if it is very long.
pub(crate) fn display_key(key: &[u8]) -> String {
    const SHOWN_BYTES_MAX: usize = 256;
    let shown = &key[..key.len().min(SHOWN_BYTES_MAX)];
    let text = match std::str::from_utf8(shown) {
        Ok(text) => one_line(text).into_owned(),
        Err(_) => shown.escape_ascii().to_string(),
    };
    if shown.len() < key.len() { text + "..." } else { text }
}

/// An error inside an encoded blob, before its offset in the RDB is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BlobError(pub(super) &'static str);

impl BlobError {
    pub(super) fn at(self, at: u64) -> RdbError {
        RdbError::Malformed { at, what: self.0 }
    }
}
