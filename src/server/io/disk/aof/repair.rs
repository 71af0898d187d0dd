//! Cuts an AOF before its first fault. After an interruption the fault is still there, and the repair can be repeated.

use super::Folder;
use super::folder::{create, remove, sync_dir};
use super::manifest::Manifest;
use super::read::Cut;
use super::writer_file::WriterFile;
use crate::io::disk::atomic_file;
use crate::server::io::disk::damaged;
use crate::server::io::disk::position_file::PositionFile;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};

/// Shortens the file `path` and drops the later ones. Returns the directory below `keep_in` that has the original.
pub(crate) fn repair(
    folder: &Folder,
    manifest: &Manifest,
    path: &Path,
    cut: Cut,
    keep_in: &Path,
) -> io::Result<PathBuf> {
    WriterFile::of(folder).remove()?;
    // What remains is an older copy of the same data, which must not count as an operator's edit.
    PositionFile::remove_all(keep_in)?;
    let original = damaged::keep(keep_in, &folder.paths(manifest))?;
    let temporary = folder.new_increment_path();
    copy_prefix(path, &temporary, cut.intact_bytes).inspect_err(|_| drop(remove(&temporary)))?;
    let mut shortened = manifest.clone();
    let dropped = shortened.increments.split_off(manifest.increments.len() - cut.later_files);
    if !dropped.is_empty() {
        // The manifest changes first, because later files after a shortened one would hide a gap.
        atomic_file::replace_preserving_metadata(&folder.manifest_path(), shortened.text().as_bytes())?;
    }
    fs::rename(&temporary, path)?;
    dropped.iter().try_for_each(|part| remove(&folder.path(&part.name)))?;
    sync_dir(folder.dir())?;
    Ok(original)
}

/// Shortens the file in place, after copying the removed bytes to `keep_as` if that is given.
pub(crate) fn truncate(path: &Path, length: u64, keep_as: Option<&Path>) -> io::Result<()> {
    let mut file = File::options().read(true).write(true).open(path)?;
    if let Some(kept) = keep_as {
        let mut copy = create(kept)?;
        file.seek(SeekFrom::Start(length))?;
        io::copy(&mut file, &mut copy).and_then(|_| copy.sync_all()).inspect_err(|_| drop(remove(kept)))?;
        sync_dir(&kept.with_file_name("."))?;
    }
    file.set_len(length)?;
    file.sync_all()
}

fn copy_prefix(from: &Path, to: &Path, bytes: u64) -> io::Result<()> {
    let (source, mut copy) = (File::open(from)?, create(to)?);
    let metadata = source.metadata()?;
    // The server must still be able to append after a repair by root.
    if copy.metadata()?.uid() != metadata.uid() {
        fchown(&copy, Some(metadata.uid()), Some(metadata.gid()))?;
    }
    copy.set_permissions(metadata.permissions())?;
    io::copy(&mut source.take(bytes), &mut copy)?;
    copy.sync_all()
}
