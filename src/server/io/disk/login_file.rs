//! `vedette-PORT.logins`: the [`LoginRecord`] of a supervised server. It is separate from the state file, so earlier
//! releases neither reject nor drop it, and it outlasts `VEDETTE RELEASE`.

use crate::io::disk::atomic_file;
use crate::server::common::logins::LoginRecord;
use std::path::{Path, PathBuf};

pub(super) const EXTENSION: &str = "logins";
const BYTES_MAX: u64 = 1 << 20;

#[derive(Debug)]
pub(crate) struct LoginFile {
    path: PathBuf,
}

impl LoginFile {
    pub(super) fn beside(state_file: &Path) -> Self {
        LoginFile { path: state_file.with_extension(EXTENSION) }
    }

    /// An unusable file is an error, because without it a retired password could log in.
    pub(crate) fn read(&self) -> Result<Option<LoginRecord>, String> {
        let bytes = atomic_file::read(&self.path, BYTES_MAX).map_err(|error| error.to_string());
        bytes.and_then(|bytes| bytes.as_deref().map(LoginRecord::decode).transpose()).map_err(|reason| {
            format!(
                "{} cannot be read: {reason}. Check that requirepass-file, if it is set, has the current password, \
                 and remove this file",
                self.path.display()
            )
        })
    }

    pub(crate) fn store(&self, content: &[u8]) -> Result<(), String> {
        atomic_file::replace(&self.path, content)
            .map_err(|error| format!("{} cannot be written: {error}", self.path.display()))
    }
}
