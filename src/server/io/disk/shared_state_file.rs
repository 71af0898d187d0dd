//! `vedette-PORT.shared`: the users and settings of the server's group. Only the owner can read it, because it holds
//! password hashes.

use crate::base::model::shared_state::STATE_BYTES_MAX;
use crate::io::disk::atomic_file;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

pub(super) const EXTENSION: &str = "shared";
/// The first line has the state and about as much on the server's own files, and the journal may be as long again.
const FILE_BYTES_MAX: u64 = 4 * STATE_BYTES_MAX as u64;

#[derive(Debug)]
pub(crate) struct SharedStateFile {
    path: PathBuf,
}

impl SharedStateFile {
    pub(super) fn beside(state_file: &Path) -> Self {
        SharedStateFile { path: state_file.with_extension(EXTENSION) }
    }

    /// Passes the content to `restore`, and returns whether the file exists. An unusable file is an error: without
    /// it, deleted users could log in, and the AOF could be ignored.
    pub(crate) fn read(&self, restore: impl FnOnce(&[u8]) -> Result<(), String>) -> Result<bool, String> {
        let bytes = atomic_file::read(&self.path, FILE_BYTES_MAX).map_err(|error| error.to_string());
        let restored = bytes.and_then(|bytes| bytes.as_deref().map(restore).transpose());
        restored.map(|content| content.is_some()).map_err(|reason| {
            format!(
                "{} cannot be read: {reason}. Remove it to use this server's own \
                 users and settings until the sentinels send the group's",
                self.path.display()
            )
        })
    }

    /// Replaces the file, or removes it.
    pub(crate) fn store(&self, content: Option<&[u8]>) -> Result<(), String> {
        self.describe(match content {
            Some(bytes) => atomic_file::replace(&self.path, bytes),
            None => atomic_file::remove(&self.path),
        })
    }

    /// A failed append is taken back, so that it can be repeated.
    pub(crate) fn append(&self, bytes: &[u8]) -> Result<(), String> {
        self.describe(File::options().append(true).open(&self.path).and_then(|mut file| {
            let length = file.metadata()?.len();
            file.write_all(bytes).and_then(|()| file.sync_data()).inspect_err(|_| drop(file.set_len(length)))
        }))
    }

    fn describe(&self, result: io::Result<()>) -> Result<(), String> {
        result.map_err(|error| format!("{} cannot be updated: {error}", self.path.display()))
    }
}
