//! `founding.json`, the durable bootstrap state in the sentinel's directory. The directory is locked during
//! bootstrap.

use super::Fatal;
use crate::base::stdx::version;
use crate::io::disk::atomic_file;
use crate::sentinel::fleet::bootstrap::{BootstrapState, FILE};
use crate::sentinel::io::raft_log;
use rustix::fs::{FlockOperation, flock};
use std::fs::{DirBuilder, File};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

const BYTES_MAX: u64 = 1 << 16;
/// Never written to the file, because commit 0395119 rejects unknown keys. A file without `version` has this
/// version.
const VERSION: u64 = 1;

pub(super) struct Directory {
    path: PathBuf,
    /// Holds the directory lock until dropped.
    _lock: File,
}

impl Directory {
    pub(super) fn open(dir: &Path) -> Result<Self, String> {
        let failed = |what: &str, error: std::io::Error| format!("cannot {what} {}: {error}", dir.display());
        DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(|e| failed("make", e))?;
        let lock = File::open(dir).map_err(|e| failed("open", e))?;
        flock(&lock, FlockOperation::NonBlockingLockExclusive).map_err(|error| match error {
            rustix::io::Errno::WOULDBLOCK => format!(
                "{} is in use by another process: a sentinel is already running with this directory; stop \
                 it, or give this sentinel its own directory",
                dir.display()
            ),
            error => failed("lock", error.into()),
        })?;
        Ok(Directory { path: dir.to_owned(), _lock: lock })
    }

    /// Whether a Raft log exists, which means that this sentinel already belongs to a fleet.
    pub(super) fn has_raft_log(&self) -> bool {
        raft_log::exists(&self.path)
    }

    pub(super) fn save(&self, state: &BootstrapState) -> Result<(), String> {
        let path = self.path.join(FILE);
        let text = serde_json::to_vec_pretty(state).unwrap_or_default();
        atomic_file::replace(&path, &text).map_err(|error| {
            format!("{} cannot be written: {error}; check the free disk space", path.display())
        })
    }
}

/// Returns `None` if this sentinel has never started a bootstrap.
pub(in crate::sentinel::io) fn read(dir: &Path) -> Result<Option<BootstrapState>, Fatal> {
    let path = dir.join(FILE);
    let bytes = atomic_file::read(&path, BYTES_MAX)
        .map_err(|error| Fatal::Failed(format!("{} cannot be read: {error}", path.display())))?;
    let Some(bytes) = bytes else { return Ok(None) };
    if let Some(found) = version::of_json(&bytes).filter(|found| *found > VERSION) {
        return Err(Fatal::Unfit(format!(
            "{} has version {found}, which is newer than this version reads ({VERSION}): upgrade Vedette",
            path.display()
        )));
    }
    serde_json::from_slice(&bytes).map(Some).map_err(|error| {
        Fatal::Failed(format!(
            "{} is damaged ({error}). It lists the sentinels that this one bootstraps with. If the fleet \
             already exists, empty the directory and start this sentinel with --join; if not, copy the \
             `promised` list from another bootstrapping sentinel",
            path.display()
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::model::Address;
    use crate::sentinel::fleet::bootstrap::BootstrapPeer;

    #[test]
    fn state_round_trips_and_corrupt_file_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(read(dir.path()).unwrap(), None);
        let directory = Directory::open(dir.path()).unwrap();
        assert!(Directory::open(dir.path()).err().unwrap().contains("in use by another process"));
        let promised = vec![BootstrapPeer { run_id: "a".into(), address: Address::new("h", 1) }];
        let state = BootstrapState { run_id: "a".into(), promised, founded: true };
        directory.save(&state).unwrap();
        assert_eq!(read(dir.path()).unwrap(), Some(state));
        std::fs::write(dir.path().join(FILE), "{").unwrap();
        assert!(read(dir.path()).unwrap_err().to_string().contains("damaged"));
    }
}
