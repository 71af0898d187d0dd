//! Writes an RDB snapshot to a temporary file, syncs it, and renames it into place. A reader always sees a
//! complete file, old or new.

use crate::io::disk::pending_file::{PendingFile, sync_directory_of, with_suffix};
use rustix::fs::{Advice, fadvise};
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// Sync after this many bytes, so that the final sync does not stall other users of the disk.
const SYNC_BYTES: usize = 32 << 20;
/// Start writeback after this many bytes, and drop written pages from the page cache. A cached copy of the
/// data set would count against a container's memory limit, and syncing many megabytes at once occupies a
/// core for milliseconds.
const WRITEBACK_BYTES: usize = 1 << 20;

pub(crate) struct SnapshotFile {
    file: File,
    unsynced: usize,
    pending: PendingFile,
    path: PathBuf,
}

impl SnapshotFile {
    /// Starts a new snapshot for `path`. Only one may be in progress per directory.
    pub(crate) fn create(path: &Path) -> io::Result<Self> {
        // As in Redis, the umask controls read access: backups may run as another user in the group.
        let (file, mut pending) = PendingFile::create(
            with_suffix(path, ".part"),
            File::options().write(true).create(true).truncate(true),
        )?;
        pending.keep_on_drop();
        Ok(SnapshotFile { file, unsynced: 0, pending, path: path.to_owned() })
    }

    pub(crate) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)?;
        let before = self.unsynced;
        self.unsynced += bytes.len();
        if before / WRITEBACK_BYTES != self.unsynced / WRITEBACK_BYTES {
            // On Linux this both starts writeback and drops clean pages. The next sync reports any write
            // error.
            let _ = fadvise(&self.file, 0, None, Advice::DontNeed);
        }
        if self.unsynced >= SYNC_BYTES {
            self.unsynced = 0;
            self.file.sync_data()?;
        }
        Ok(())
    }

    /// Syncs the file and durably renames it to its final name.
    pub(crate) fn publish(mut self) -> io::Result<()> {
        self.pending.publish(&self.file, &self.path)?;
        sync_directory_of(&self.path)
    }

    pub(crate) fn abandon(mut self) {
        let _ = self.pending.remove();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn final_path_always_holds_a_complete_snapshot() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("dump.rdb");
        fs::write(&path, "old").unwrap();
        let mut file = SnapshotFile::create(&path).unwrap();
        file.append(b"ne").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"old");
        file.append(b"w").unwrap();
        file.publish().unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        let plain = dir.path().join("plain");
        fs::write(&plain, "").unwrap();
        let rights = |path: &Path| fs::metadata(path).unwrap().permissions();
        assert_eq!(rights(&path), rights(&plain), "permissions follow the umask");
        fs::remove_file(plain).unwrap();
        SnapshotFile::create(&path).unwrap().abandon();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
