//! Keeps damaged data files in `damaged-TIME`. The files are hard links, so they need no space until the originals
//! are replaced. The originals must therefore not be changed in place.

use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Links those of `files` that exist into a directory below `dir`, and returns it. Its name has the time of the last
/// change to the files, so a server that keeps restarting makes only one.
pub(crate) fn keep(dir: &Path, files: &[PathBuf]) -> io::Result<PathBuf> {
    let existing: Vec<_> =
        files.iter().filter_map(|file| Some((file, file.file_name()?, file.metadata().ok()?))).collect();
    let mut time_s = existing.iter().map(|(_, _, metadata)| metadata.mtime()).max().unwrap_or(0);
    let kept = loop {
        let kept = dir.join(format!("damaged-{time_s}"));
        let has_other_files = existing.iter().any(|(_, name, metadata)| {
            kept.join(name).metadata().is_ok_and(|other| version(&other) != version(metadata))
        });
        if !has_other_files {
            break kept;
        }
        time_s += 1;
    };
    fs::create_dir_all(&kept)?;
    for (file, name, metadata) in existing {
        match fs::hard_link(file.canonicalize()?, kept.join(name)) {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            // The AOF directory may be a volume of its own.
            Err(_) => copy(file, &kept.join(name), &metadata)?,
        }
    }
    File::open(&kept)?.sync_all()?;
    File::open(dir)?.sync_all()?;
    Ok(kept)
}

fn version(file: &Metadata) -> (u64, i64, i64) {
    (file.len(), file.mtime(), file.mtime_nsec())
}

fn copy(from: &Path, to: &Path, metadata: &Metadata) -> io::Result<()> {
    fs::copy(from, to).inspect_err(|_| drop(fs::remove_file(to)))?;
    let file = File::open(to)?;
    file.set_modified(metadata.modified()?)?;
    file.sync_all()
}
