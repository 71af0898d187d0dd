//! The store behind `file://` URLs.
//!
//! `object_store::local` is not used because it lists in no order, creates files that other users can read, and
//! never removes the partial files of a killed process.

use super::staged_file::{self, StagedFile};
use super::{Backend, Download, Listing, Object, PartialObject, StoreError, StoreErrorKind, is_object_name};
use std::fs::{self, File};
use std::io::{self, BufReader, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::Once;

pub(super) struct Directory {
    root: PathBuf,
    cleanup: Once,
}

impl Directory {
    pub(super) fn new(root: &Path) -> Directory {
        Directory { root: root.to_owned(), cleanup: Once::new() }
    }
}

impl Backend for Directory {
    fn upload(&self, name: &str) -> Result<Box<dyn PartialObject>, StoreError> {
        self.cleanup.call_once(|| staged_file::remove_abandoned(&self.root));
        let file = StagedFile::create(&self.root).map_err(|error| failure("write to", &self.root, &error))?;
        Ok(Box::new(FileWriter { file, path: self.root.join(name) }))
    }

    fn get(&self, name: &str) -> Result<Download, StoreError> {
        let path = self.root.join(name);
        match File::open(&path).and_then(|file| Ok((file.metadata()?.len(), BufReader::new(file)))) {
            Ok((size, file)) => Ok(Download { content: Box::new(FileReader { file, path }), size }),
            Err(error) if error.kind() == ErrorKind::NotFound => Err(StoreError::not_found(url(&path))),
            Err(error) => Err(failure("read", &path, &error)),
        }
    }

    fn list(&self, directory: &str, after: Option<&str>) -> Listing {
        let start = if directory.is_empty() { String::new() } else { format!("{directory}/") };
        let after = after.unwrap_or_default().to_owned();
        let mut walk = Walk { root: self.root.clone(), after, pending: vec![start] };
        Box::new(std::iter::from_fn(move || walk.next_object().transpose()))
    }

    fn directories(&self, directory: &str) -> Result<Vec<String>, StoreError> {
        let path = self.root.join(directory);
        let mut entries = sorted_entries(&path)?;
        entries.retain(|name| name.ends_with('/') || links_to_other_directory(&path, name));
        Ok(entries.iter().map(|name| name.trim_end_matches('/').to_owned()).collect())
    }

    fn delete(&self, names: &[String]) -> Result<(), StoreError> {
        for name in names {
            let path = self.root.join(name);
            if_present(fs::remove_file(&path)).map_err(|error| failure("delete", &path, &error))?;
            // Stops at the first directory that is not empty.
            let _ =
                path.ancestors().skip(1).take_while(|path| *path != self.root).try_for_each(fs::remove_dir);
        }
        Ok(())
    }
}

struct FileWriter {
    file: StagedFile,
    path: PathBuf,
}

impl PartialObject for FileWriter {
    fn append(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        self.file.append(bytes).map_err(|error| failure("write", &self.path, &error))
    }

    fn publish(self: Box<Self>) -> Result<(), StoreError> {
        let FileWriter { file, path } = *self;
        file.publish(&path).map_err(|error| failure("write", &path, &error))
    }
}

struct FileReader {
    file: BufReader<File>,
    path: PathBuf,
}

impl Read for FileReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read(buffer).map_err(|error| failure("read", &self.path, &error).into())
    }
}

/// A depth-first walk in the order of full names.
struct Walk {
    root: PathBuf,
    after: String,
    /// In descending order. A directory's name ends with a slash, and the root's is empty.
    pending: Vec<String>,
}

impl Walk {
    fn next_object(&mut self) -> Result<Option<Object>, StoreError> {
        while let Some(name) = self.pending.pop() {
            let path = self.root.join(&name);
            if name.is_empty() || name.ends_with('/') {
                if name > self.after || self.after.starts_with(&name) {
                    self.pending
                        .extend(sorted_entries(&path)?.iter().rev().map(|entry| format!("{name}{entry}")));
                }
            } else if name > self.after {
                // Retention may have deleted the file since its directory was read.
                let found =
                    if_present(fs::metadata(&path)).map_err(|error| failure("list", &path, &error))?;
                if let Some(metadata) = found.filter(fs::Metadata::is_file) {
                    return Ok(Some(Object { name, size: metadata.len() }));
                }
            }
        }
        Ok(None)
    }
}

/// Directories get a trailing slash, so that they sort as the names under them do.
fn sorted_entries(path: &Path) -> Result<Vec<String>, StoreError> {
    let failed = |error: io::Error| failure("list", path, &error);
    let mut names = Vec::new();
    for entry in if_present(fs::read_dir(path)).map_err(failed)?.into_iter().flatten() {
        let entry = entry.map_err(failed)?;
        let Ok(name) = entry.file_name().into_string() else { continue };
        // The root of a volume has a `lost+found` that only root can read.
        if is_object_name(&name) && name != "lost+found" {
            let is_directory =
                if_present(entry.file_type()).map_err(failed)?.is_some_and(|kind| kind.is_dir());
            names.push(if is_directory { format!("{name}/") } else { name });
        }
    }
    names.sort_unstable();
    Ok(names)
}

/// A link to a sibling does not count, because that archive would appear twice.
fn links_to_other_directory(parent: &Path, name: &str) -> bool {
    let link = parent.join(name);
    fs::read_dir(&link).is_ok()
        && link.canonicalize().is_ok_and(|target| target.parent() != parent.canonicalize().ok().as_deref())
}

fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn url(path: &Path) -> String {
    format!("file://{}", path.display())
}

fn failure(action: &str, path: &Path, error: &io::Error) -> StoreError {
    use StoreErrorKind::{Refused, Unavailable};
    let (kind, remedy) = match error.kind() {
        ErrorKind::PermissionDenied => (Refused, "run as the user who owns the directory"),
        ErrorKind::ReadOnlyFilesystem => {
            (Refused, "mount it writable; under systemd, add it to ReadWritePaths")
        }
        ErrorKind::NotADirectory => (Refused, "the archive's URL must name a directory"),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
            (Unavailable, "free space or inodes (see df and df -i), or lower --retain")
        }
        _ => (Unavailable, "check the disk and that it is mounted"),
    };
    StoreError::new(kind, action, url(path), format!("{error}; {remedy}"))
}
