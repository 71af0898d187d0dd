//! Why a backup cannot be read or written.

use super::manifest::VERSION;
use crate::data::rdb::RdbError;

#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error(transparent)]
    Rdb(#[from] RdbError),
    #[error("{file}: {error}")]
    InFile { file: String, error: Box<BackupError> },
    #[error(
        "the archive has version {0}, which is newer than this version reads ({VERSION}); upgrade Vedette"
    )]
    Newer(u64),
    #[error("{0}")]
    Invalid(String),
    #[error(transparent)]
    Write(std::io::Error),
    /// The caller's visitor ended the reading.
    #[error("{0}")]
    Stopped(String),
}

impl BackupError {
    /// Whether the input ended early or could not be read, so that another transfer may succeed.
    pub(crate) fn is_incomplete(&self) -> bool {
        matches!(self, BackupError::Rdb(RdbError::Truncated(_) | RdbError::Io(_)))
    }

    /// Whether the data is valid, but has a type or version that Vedette cannot parse.
    pub(crate) fn is_unsupported(&self) -> bool {
        matches!(self, BackupError::Rdb(error) if error.is_unsupported_type() || error.is_newer_version())
    }
}
