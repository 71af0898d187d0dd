//! Files in which a former master saves its divergent writes. Each file is either complete and synced, or
//! absent.
//!
//! The extension is the format marker. `.resp` must stay plain commands for `redis-cli --pipe`, so it cannot
//! have a header. A new format takes a new extension, and thus never shares a name with a file written here.

use crate::io::disk::atomic_file;
use std::fs::{self, File};
use std::io;
use std::path::Path;

/// Writes encoded commands to `name` in `dir`.
pub(crate) fn write(dir: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    atomic_file::replace(&dir.join(name), bytes)
}

/// Hard-links the current snapshot as `name`, which keeps its contents when the snapshot is replaced.
pub(crate) fn link(dir: &Path, snapshot: &str, name: &str) -> io::Result<()> {
    match fs::hard_link(dir.join(snapshot), dir.join(name)) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    File::open(dir)?.sync_all()
}

/// Like `link` for a directory: creates `name` with hard links to all files in `folder`.
pub(crate) fn link_all(dir: &Path, folder: &str, name: &str) -> io::Result<()> {
    let kept = dir.join(name);
    fs::create_dir_all(&kept)?;
    for entry in fs::read_dir(dir.join(folder))? {
        let file = entry?.file_name();
        link(&kept, &Path::new("..").join(folder).join(&file).to_string_lossy(), &file.to_string_lossy())?;
    }
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_linked_snapshot_outlives_the_next_one() {
        let dir = tempfile::tempdir().unwrap();
        write(dir.path(), "dump.rdb", b"old").unwrap();
        link(dir.path(), "dump.rdb", "divergent-a-1-2.rdb").unwrap();
        link(dir.path(), "dump.rdb", "divergent-a-1-2.rdb").unwrap();
        write(dir.path(), "dump.rdb", b"new").unwrap();
        assert_eq!(fs::read(dir.path().join("divergent-a-1-2.rdb")).unwrap(), b"old");
        assert!(link(dir.path(), "nothing.rdb", "x").is_err());
        fs::create_dir(dir.path().join("log")).unwrap();
        write(&dir.path().join("log"), "a.aof", b"kept").unwrap();
        link_all(dir.path(), "log", "divergent-a-1-2.aof").unwrap();
        fs::remove_dir_all(dir.path().join("log")).unwrap();
        assert_eq!(fs::read(dir.path().join("divergent-a-1-2.aof/a.aof")).unwrap(), b"kept");
    }
}
