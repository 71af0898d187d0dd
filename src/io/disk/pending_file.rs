//! Gives a file its final name only when it is complete, so that a reader never sees a partial file.

use rustix::fs::{AtFlags, CWD, Mode, OFlags};
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

const DESCRIPTORS: &str = "/proc/self/fd";

/// The temporary name of a file that is being written. Dropping it removes that name. The caller owns the
/// descriptor, because each one buffers and syncs its writes differently.
pub(crate) struct PendingFile {
    temporary: PathBuf,
    has_temporary_name: bool,
    is_kept_on_drop: bool,
}

impl PendingFile {
    pub(crate) fn create(temporary: PathBuf, options: &OpenOptions) -> io::Result<(File, Self)> {
        let file = options.open(&temporary)?;
        Ok((file, PendingFile { temporary, has_temporary_name: true, is_kept_on_drop: false }))
    }

    /// Creates a private file that has the name `temporary` only while it is published, so that a killed process leaves
    /// nothing behind. Returns `None` on failure, as on a file system without `O_TMPFILE`.
    pub(crate) fn create_unnamed(temporary: PathBuf) -> Option<(File, Self)> {
        Self::create_unnamed_with_mode(temporary, 0o600)
    }

    /// The umask applies to `mode`.
    pub(crate) fn create_unnamed_with_mode(temporary: PathBuf, mode: u32) -> Option<(File, Self)> {
        let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
        let file = rustix::fs::open(directory_of(&temporary), flags, Mode::from_raw_mode(mode)).ok()?;
        let pending = PendingFile { temporary, has_temporary_name: false, is_kept_on_drop: false };
        Path::new(DESCRIPTORS).exists().then(|| (file.into(), pending))
    }

    /// For a temporary name that the next writer may have reused by the time of the drop.
    pub(crate) fn keep_on_drop(&mut self) {
        self.is_kept_on_drop = true;
    }

    /// Syncs the file and replaces `path` with it. The new name is durable once its directory is synced.
    pub(crate) fn publish(&mut self, file: &File, path: &Path) -> io::Result<()> {
        file.sync_all()?;
        self.rename(file, path)
    }

    /// Like `publish`, but fails with `AlreadyExists` if `path` exists.
    pub(crate) fn publish_new(&mut self, file: &File, path: &Path) -> io::Result<()> {
        file.sync_all()?;
        self.link(file)?;
        // Unlike a rename, a link fails if another process has created the file meanwhile.
        if fs::hard_link(&self.temporary, path).is_ok() {
            let _ = self.remove();
            Ok(())
        } else if fs::symlink_metadata(path).is_ok() {
            Err(ErrorKind::AlreadyExists.into())
        } else {
            // Some file systems have no hard links.
            self.rename(file, path)
        }
    }

    /// Like `publish`, for a file that is already synced.
    pub(crate) fn rename(&mut self, file: &File, path: &Path) -> io::Result<()> {
        // Linking to `path` directly could not replace an existing file.
        self.link(file)?;
        fs::rename(&self.temporary, path)?;
        self.has_temporary_name = false;
        Ok(())
    }

    /// Gives an unnamed file its temporary name.
    fn link(&mut self, file: &File) -> io::Result<()> {
        if !self.has_temporary_name {
            let descriptor = format!("{DESCRIPTORS}/{}", file.as_raw_fd());
            rustix::fs::linkat(CWD, descriptor, CWD, &self.temporary, AtFlags::SYMLINK_FOLLOW)?;
            self.has_temporary_name = true;
        }
        Ok(())
    }

    pub(crate) fn remove(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.has_temporary_name) { fs::remove_file(&self.temporary) } else { Ok(()) }
    }
}

impl Drop for PendingFile {
    fn drop(&mut self) {
        if !self.is_kept_on_drop {
            let _ = self.remove();
        }
    }
}

pub(crate) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

pub(crate) fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Makes the creation, renaming or removal of `path` durable.
pub(crate) fn sync_directory_of(path: &Path) -> io::Result<()> {
    File::open(directory_of(path))?.sync_all()
}
