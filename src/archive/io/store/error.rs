//! A failure of the store, as opposed to damage in an object.

use std::fmt::Display;
use std::io;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StoreErrorKind {
    /// The object does not exist.
    NotFound,
    /// The credentials, permissions or configuration must be corrected.
    Refused,
    /// An outage, throttling or a full disk.
    Unavailable,
}

/// The message names the object, the cause and a remedy, and contains no secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct StoreError {
    kind: StoreErrorKind,
    message: String,
}

impl StoreError {
    pub(super) fn new(kind: StoreErrorKind, action: &str, url: impl Display, cause: impl Display) -> Self {
        StoreError { kind, message: format!("cannot {action} {url}: {cause}") }
    }

    pub(super) fn not_found(url: impl Display) -> Self {
        StoreError { kind: StoreErrorKind::NotFound, message: format!("{url} is missing") }
    }

    pub(crate) fn kind(&self) -> StoreErrorKind {
        self.kind
    }

    /// The store's failure behind an error of an upload or a download.
    pub(crate) fn within(error: &io::Error) -> Option<&StoreError> {
        error.get_ref()?.downcast_ref()
    }
}

impl From<StoreError> for io::Error {
    fn from(error: StoreError) -> io::Error {
        io::Error::other(error)
    }
}
