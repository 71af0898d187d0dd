//! Errors for RDB data that is malformed or not supported by this server.

use crate::store::NoDatabase;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RdbError {
    #[error("not an RDB file: it does not begin with REDIS and four digits")]
    NotRdb,
    #[error(
        "Valkey's own RDB format is not supported; replicate from that Valkey server instead (REPLICAOF), \
         or write the file with a Valkey version before 9"
    )]
    Valkey,
    #[error("RDB version {0} is newer than {max}, the newest this server reads", max = super::VERSION_READ_MAX)]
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
}

/// An error inside an encoded blob, before its offset in the RDB is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BlobError(pub(super) &'static str);

impl BlobError {
    pub(super) fn at(self, at: u64) -> RdbError {
        RdbError::Malformed { at, what: self.0 }
    }
}
