//! The files that a command generates. They are collected first, so that an error in the input writes none.

use crate::cli::Failure;
use crate::disk::atomic_file;
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

struct File {
    /// Relative to the folder.
    path: String,
    text: String,
    mode: u32,
}

/// Only the owner can read the files, because many hold secrets. `install` sets the final modes.
#[derive(Default)]
pub(super) struct Folder {
    files: Vec<File>,
}

impl Folder {
    pub(super) fn add(&mut self, path: impl Into<String>, text: impl Into<String>) {
        self.files.push(File { path: path.into(), text: text.into(), mode: 0o600 });
    }

    pub(super) fn add_script(&mut self, path: String, text: String) {
        self.files.push(File { path, text, mode: 0o700 });
    }

    pub(super) fn write(&self, dir: &Path) -> Result<(), Failure> {
        self.files.iter().try_for_each(|file| {
            let path = dir.join(&file.path);
            write_file(&path, file).map_err(|error| {
                Failure::new(format!("cannot write {}: {error}; the folder is incomplete", path.display()))
            })
        })
    }
}

fn write_file(path: &Path, file: &File) -> io::Result<()> {
    if let Some(parent) = path.parent() {
        DirBuilder::new().recursive(true).mode(0o700).create(parent)?;
    }
    atomic_file::replace_with_mode(path, file.text.as_bytes(), file.mode)?
}
