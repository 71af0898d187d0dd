//! A private file that gets its name only when it is complete and durable.
//!
//! It starts without a name, so a killed process leaves nothing behind. Network file systems lack that feature.
//! There it starts as a hidden file, whose lock shows that its writer is alive.

use crate::io::disk::pending_file::PendingFile;
use std::fs::{self, DirBuilder, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, BufWriter, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

const PREFIX: &str = ".partial-";
/// One large fsync at the end would stall a server's AOF on the same disk.
const UNSYNCED_BYTES_MAX: usize = 16 << 20;

pub(super) struct StagedFile {
    /// Dropped first, so that the hidden file is still locked when it is removed.
    pending: PendingFile,
    file: BufWriter<File>,
    unsynced_bytes: usize,
}

impl StagedFile {
    pub(super) fn create(root: &Path) -> io::Result<StagedFile> {
        create_directories(root)?;
        match PendingFile::create_unnamed(hidden_path(root)) {
            Some((file, pending)) => Ok(Self::new(file, pending)),
            None => Self::create_hidden(root),
        }
    }

    pub(super) fn create_hidden(root: &Path) -> io::Result<StagedFile> {
        let (file, pending) =
            PendingFile::create(hidden_path(root), File::options().write(true).create_new(true).mode(0o600))?;
        Ok(Self::new(file, pending))
    }

    fn new(file: File, pending: PendingFile) -> StagedFile {
        // Where locking fails, it also fails in `remove_abandoned`, which then keeps the file.
        let _ = file.try_lock();
        StagedFile { pending, file: BufWriter::new(file), unsynced_bytes: 0 }
    }

    pub(super) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)?;
        self.unsynced_bytes += bytes.len();
        if self.unsynced_bytes >= UNSYNCED_BYTES_MAX {
            self.unsynced_bytes = 0;
            self.file.get_ref().sync_data()?;
        }
        Ok(())
    }

    pub(super) fn publish(mut self, path: &Path) -> io::Result<()> {
        self.file.flush()?;
        self.file.get_ref().sync_all()?;
        let parent = path.parent().ok_or(ErrorKind::InvalidInput)?;
        let mut attempt = || create_directories(parent).and_then(|()| self.rename(path));
        match attempt() {
            // Retention may have removed the directory while it was empty.
            Err(error) if error.kind() == ErrorKind::NotFound => attempt()?,
            result => result?,
        }
        File::open(parent)?.sync_all()
    }

    fn rename(&mut self, path: &Path) -> io::Result<()> {
        self.pending.rename(self.file.get_ref(), path)?;
        // The link count is part of the file's own metadata.
        self.file.get_ref().sync_all()
    }
}

/// Removes the hidden files of writers that have died. A failure only wastes space.
pub(super) fn remove_abandoned(root: &Path) {
    for entry in fs::read_dir(root).into_iter().flatten().flatten() {
        let is_staged = entry.file_name().to_string_lossy().starts_with(PREFIX);
        if is_staged
            && File::options().write(true).open(entry.path()).is_ok_and(|file| file.try_lock().is_ok())
        {
            let _ = fs::remove_file(entry.path());
        }
    }
}

fn hidden_path(root: &Path) -> PathBuf {
    root.join(format!("{PREFIX}{:016x}", RandomState::new().hash_one(())))
}

/// Like `create_dir_all`, but private and durable.
pub(super) fn create_directories(path: &Path) -> io::Result<()> {
    let Some(parent) = path.parent().filter(|_| !path.exists()) else { return Ok(()) };
    create_directories(parent)?;
    match DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        _ => File::open(parent)?.sync_all(),
    }
}
