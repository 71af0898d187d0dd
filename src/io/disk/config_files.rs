//! Reads the files that a configuration path refers to. Wildcards are expanded as glob(3) does for Redis.

use super::text_file;
use crate::base::config::limits::{SERVER_FILES_BYTES, SERVER_FILES_BYTES_MAX};
use crate::base::config::server::ConfigFile;
use crate::base::stdx::glob;
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// Reads the matching files in alphabetical order. A wildcard may match nothing, because a directory for
/// local overrides is often empty.
pub(crate) fn read(path: &Path) -> io::Result<Vec<ConfigFile>> {
    if !has_wildcard(path.as_os_str()) {
        return Ok(vec![ConfigFile::new(path, text_file::read(path, SERVER_FILES_BYTES_MAX)?)]);
    }
    let mut bytes = 0;
    let read = |path: &PathBuf| {
        let text = text_file::read(path, SERVER_FILES_BYTES_MAX)
            .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))?;
        bytes += text.len();
        if let Some(message) = SERVER_FILES_BYTES.exceeded_by(bytes) {
            return Err(io::Error::other(message));
        }
        Ok(ConfigFile::new(path, text))
    };
    matching(path).iter().map(read).collect()
}

/// Finds a file that a configuration names. A relative path that does not exist in the working directory is
/// looked up in `dir`, which is the working directory of Redis.
pub(crate) fn locate(dir: &Path, path: &Path) -> PathBuf {
    let in_dir = dir.join(path);
    if path.exists() || !in_dir.exists() {
        return path.to_owned();
    }
    std::path::absolute(&in_dir).unwrap_or(in_dir)
}

fn has_wildcard(text: &OsStr) -> bool {
    text.as_bytes().iter().any(|byte| b"*?[".contains(byte))
}

/// The files that exist and match, in alphabetical order.
pub(crate) fn matching(pattern: &Path) -> Vec<PathBuf> {
    let mut found = vec![PathBuf::new()];
    for part in pattern {
        found = match has_wildcard(part) {
            false => found.iter().map(|path| path.join(part)).collect(),
            true => found.iter().flat_map(|folder| children(folder, part)).collect(),
        };
    }
    // Keep dangling symlinks, so that the read error is reported.
    found.retain(|path| path.symlink_metadata().is_ok() && !path.is_dir());
    found.sort();
    found
}

/// A directory that cannot be listed has no matches.
fn children(folder: &Path, pattern: &OsStr) -> Vec<PathBuf> {
    let listed = if folder.as_os_str().is_empty() { Path::new(".") } else { folder };
    // Shells and glob(3) negate by `!`, Redis' own patterns by `^`.
    let pattern = pattern.to_string_lossy().replace("[!", "[^");
    let matches = |name: &OsStr| {
        let is_hidden = name.as_bytes().starts_with(b".") && !pattern.starts_with('.');
        !is_hidden && glob::matches(pattern.as_bytes(), name.as_bytes())
    };
    let names = fs::read_dir(listed).into_iter().flatten().flatten().map(|entry| entry.file_name());
    names.filter(|name| matches(name)).map(|name| folder.join(name)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_find_files_in_order_or_none() {
        let dir = tempfile::tempdir().unwrap();
        for folder in ["one", "two", "one/d.conf"] {
            fs::create_dir(dir.path().join(folder)).unwrap();
        }
        for name in ["one/b.conf", "one/a.conf", "one/.c.conf", "one/a.conf.old", "two/0.conf"] {
            fs::write(dir.path().join(name), name).unwrap();
        }
        let texts = |pattern: &str| -> Vec<String> {
            read(&dir.path().join(pattern)).unwrap().into_iter().map(|file| file.text).collect()
        };
        assert_eq!(texts("one/*.conf"), ["one/a.conf", "one/b.conf"]);
        assert_eq!(texts("one/[!a]*.conf"), ["one/b.conf"]);
        assert_eq!(texts("*/?.conf"), ["one/a.conf", "one/b.conf", "two/0.conf"]);
        assert_eq!(texts("one/a.conf"), ["one/a.conf"]);
        assert!(texts("none/*.conf").is_empty() && texts("two/*.txt").is_empty());
        assert!(read(&dir.path().join("one/none.conf")).is_err(), "a path without wildcards must exist");
        std::os::unix::fs::symlink("nowhere", dir.path().join("two/1.conf")).unwrap();
        let error = read(&dir.path().join("two/*.conf")).unwrap_err().to_string();
        assert!(error.contains("two/1.conf"), "{error}");
    }
}
