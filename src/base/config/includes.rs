//! Reads the files of `include` directives within the limits on their number and total size.

use super::limits;
use super::server::{ConfigFile, Reader};
use std::cell::Cell;
use std::io;
use std::path::Path;

/// The depth limit alone does not bound files that each include the next one many times.
pub(super) fn bounded<'a>(read: &'a Reader<'a>) -> impl Fn(&Path) -> io::Result<Vec<ConfigFile>> + 'a {
    let (files_read, bytes_read) = (Cell::new(0), Cell::new(0));
    move |path: &Path| {
        let files = read(path)?;
        let bytes: usize = files.iter().map(|file| file.text.len()).sum();
        files_read.set(files_read.get() + files.len().max(1));
        bytes_read.set(bytes_read.get() + bytes);
        let exceeded = limits::SERVER_FILES.exceeded_by(files_read.get());
        match exceeded.or_else(|| limits::SERVER_FILES_BYTES.exceeded_by(bytes_read.get())) {
            Some(message) => Err(io::Error::other(message)),
            None => Ok(files),
        }
    }
}

/// Reads `path`. A relative path that matches nothing is looked up in `dir`, which Redis makes its working
/// directory as soon as it reads that directive.
pub(super) fn read(read: &Reader<'_>, dir: &Path, path: &Path) -> io::Result<Vec<ConfigFile>> {
    let found = read(path);
    let is_missing = match &found {
        Ok(files) => files.is_empty(),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    };
    if is_missing && path.is_relative() && dir != Path::new(".") { read(&dir.join(path)) } else { found }
}
