//! A lock file that stops two processes from overwriting each other's files.
//!
//! The OS releases the lock when its holder exits for any reason. A clean exit also removes the file. Does
//! not depend on what the lock protects.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

#[derive(Debug)]
pub(crate) struct Claim {
    path: PathBuf,
    /// Locked as long as it is open.
    _file: File,
}

impl Claim {
    /// Takes the lock. Returns `None` if another process holds it.
    pub(crate) fn take(path: &Path) -> io::Result<Option<Claim>> {
        loop {
            let file = File::options().write(true).create(true).truncate(false).open(path)?;
            match file.try_lock() {
                Ok(()) => {}
                Err(TryLockError::WouldBlock) => return Ok(None),
                Err(TryLockError::Error(error)) => return Err(error),
            }
            // The previous holder may have removed the file after it was opened here. Other processes would
            // then lock a new file.
            let own = file.metadata()?;
            match fs::metadata(path) {
                Ok(named) if (named.dev(), named.ino()) == (own.dev(), own.ino()) => {
                    return Ok(Some(Claim { path: path.to_owned(), _file: file }));
                }
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        // Removed while still locked. If removal fails, the next holder reuses the file.
        let _ = fs::remove_file(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_holder_at_a_time_and_no_file_afterwards() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.lock");
        // A lock file left by a crash.
        fs::write(&path, "").unwrap();
        let claim = Claim::take(&path).unwrap().expect("the lock is free");
        assert!(Claim::take(&path).unwrap().is_none());
        assert!(Claim::take(&dir.path().join("b.lock")).unwrap().is_some(), "another one is free");
        drop(claim);
        assert!(!path.exists());
        assert!(Claim::take(&path).unwrap().is_some());
        assert!(Claim::take(&dir.path().join("none/a.lock")).is_err());
    }
}
