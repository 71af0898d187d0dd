//! The file in which a former master keeps what only it has: written whole and synced, or not there.
//!
//! The extension is the format marker. `.resp` must stay plain commands for `redis-cli --pipe`, so it cannot
//! have a header; a new format takes a new extension, and thus never shares a name with a file written here.

use super::atomic_file;
use std::fs::{self, File};
use std::io;
use std::path::Path;

/// Commands under `name` in `dir`.
pub fn write(dir: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    atomic_file::replace(&dir.join(name), bytes)
}

/// The snapshot as it is now under a second name: when it is replaced, this one keeps the old bytes.
pub fn link(dir: &Path, snapshot: &str, name: &str) -> io::Result<()> {
    match fs::hard_link(dir.join(snapshot), dir.join(name)) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    File::open(dir)?.sync_all()
}

/// The same of a folder: a directory named `name` with all its files as they are now.
pub fn link_all(dir: &Path, folder: &str, name: &str) -> io::Result<()> {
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
