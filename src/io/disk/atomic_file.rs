//! Atomic replacement of a small file. A reader sees the old or the new contents, even after a power failure.

use super::pending_file::{PendingFile, directory_of, sync_directory_of, with_suffix};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::Path;

/// Mode of a file that may hold secrets.
const PRIVATE: u32 = 0o600;

/// An inner error means that the file was replaced, but a power failure may still undo it.
pub(crate) type Replaced = io::Result<io::Result<()>>;

/// Replaces the file durably. Only the owner can read the new file.
pub(crate) fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace_with(path, ".new", bytes, PRIVATE, |_| Ok(()))?
}

/// Like `replace`, for a file that several processes may write at once. Process ids repeat between containers.
pub(crate) fn replace_shared(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let suffix =
        format!(".{:016x}.new", getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?);
    replace_with(path, &suffix, bytes, PRIVATE, |_| Ok(()))?
}

/// Like `replace`, but with `mode` (less the umask). The result shows which contents are in place after an
/// error.
pub(crate) fn replace_with_mode(path: &Path, bytes: &[u8], mode: u32) -> Replaced {
    replace_with(path, ".new", bytes, mode, |_| Ok(()))
}

/// Like `replace`, for a user-managed file. Preserves the permissions, the group and, if this user may change
/// it, the owner. If `path` is a symlink, its target is replaced.
pub(crate) fn replace_preserving_metadata(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let path = fs::canonicalize(path)?;
    let known = fs::metadata(&path)?;
    replace_with(&path, ".new", bytes, PRIVATE, |file| {
        let made = file.metadata()?;
        if (made.uid(), made.gid()) != (known.uid(), known.gid())
            && fchown(file, Some(known.uid()), Some(known.gid())).is_err()
        {
            fchown(file, None, Some(known.gid()))?;
        }
        // Set after the owner, because `chown` clears some mode bits.
        file.set_permissions(known.permissions())
    })?
}

fn replace_with(
    path: &Path,
    temporary_suffix: &str,
    bytes: &[u8],
    mode: u32,
    set_metadata: impl Fn(&File) -> io::Result<()>,
) -> Replaced {
    // Opened before anything changes, because the process may be out of file descriptors.
    let directory = File::open(directory_of(path))?;
    let (mut file, mut pending) = PendingFile::create(
        with_suffix(path, temporary_suffix),
        File::options().write(true).create(true).truncate(true).mode(mode),
    )?;
    set_metadata(&file)?;
    file.write_all(bytes)?;
    pending.publish(&file, path)?;
    Ok(directory.sync_all())
}

/// Removes the file durably. A missing file is not an error.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        result => result?,
    }
    sync_directory_of(path)
}

/// Returns the file's contents, or `None` if it does not exist. Fails if it is larger than `bytes_max`.
pub(crate) fn read(path: &Path, bytes_max: u64) -> io::Result<Option<Vec<u8>>> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let mut bytes = Vec::new();
    io::Read::read_to_end(&mut io::Read::take(file, bytes_max + 1), &mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        let message = format!("the file is too large: the limit is {bytes_max} bytes");
        return Err(io::Error::new(io::ErrorKind::InvalidData, message));
    }
    Ok(Some(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replace_keeps_latest_contents_and_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state");
        assert_eq!(read(&path, 10).unwrap(), None);
        replace(&path, b"one").unwrap();
        replace(&path, b"two").unwrap();
        assert_eq!(read(&path, 10).unwrap().as_deref(), Some(&b"two"[..]));
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        assert!(read(&path, 2).is_err());
    }

    #[test]
    fn mode_is_private_unless_given() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state");
        let mode = || fs::metadata(&path).unwrap().permissions().mode() & 0o777;
        replace(&path, b"secret").unwrap();
        assert_eq!(mode(), 0o600);
        replace_with_mode(&path, b"data", 0o644).unwrap().unwrap();
        let plain = dir.path().join("plain");
        fs::write(&plain, "").unwrap();
        // The expected mode depends on this process's umask.
        assert_eq!(mode(), fs::metadata(&plain).unwrap().permissions().mode() & 0o644);
    }

    #[test]
    fn replace_preserves_permissions_and_symlink() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        let (path, name) = (dir.path().join("real.conf"), dir.path().join("name.conf"));
        fs::write(&path, "one").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        std::os::unix::fs::symlink(&path, &name).unwrap();
        replace_preserving_metadata(&name, b"two").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"two");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o640);
        assert!(fs::symlink_metadata(&name).unwrap().is_symlink());
    }
}
