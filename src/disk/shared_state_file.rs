//! `vedette-PORT.shared`: the users and settings of the server's group. Only the owner can read it, because it holds
//! password hashes.

use super::atomic_file;
use crate::model::shared_state::{BYTES_MAX, SharedState};
use std::path::{Path, PathBuf};

pub(super) const EXTENSION: &str = "shared";

#[derive(Debug)]
pub(crate) struct SharedStateFile {
    path: PathBuf,
}

impl SharedStateFile {
    pub(super) fn beside(state_file: &Path) -> Self {
        SharedStateFile { path: state_file.with_extension(EXTENSION) }
    }

    /// An unusable file is an error: without it, deleted users could log in, and the AOF could be ignored.
    pub(crate) fn read(&self) -> Result<Option<SharedState>, String> {
        let bytes = atomic_file::read(&self.path, BYTES_MAX as u64).map_err(|error| error.to_string());
        bytes.and_then(|bytes| bytes.as_deref().map(SharedState::decode).transpose()).map_err(|reason| {
            format!(
                "{} cannot be read: {reason}. Copy it from another server of the group, or remove it to use this \
                 server's own users and settings until the sentinels send the group's",
                self.path.display()
            )
        })
    }

    /// Replaces the file with an encoded state, or removes it.
    pub(crate) fn store(&self, state: Option<&[u8]>) -> Result<(), String> {
        let result = match state {
            Some(bytes) => atomic_file::replace(&self.path, bytes),
            None => atomic_file::remove(&self.path),
        };
        result.map_err(|error| format!("{} cannot be updated: {error}", self.path.display()))
    }
}
