//! The files that a command generates. They are collected first, so that an error in the input writes none.

use crate::base::stdx::byte_text;
use crate::client::Failure;
use crate::io::disk::atomic_file;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, lchown};
use std::path::Path;

struct File {
    /// Relative to the folder.
    path: String,
    /// In the form of `base::stdx::byte_text`, because a copied password need not be UTF-8.
    text: String,
    mode: u32,
}

/// Only the owner can read the files, because many hold secrets. `install` sets the final modes.
#[derive(Default)]
pub(in crate::deploy) struct Folder {
    files: Vec<File>,
}

impl Folder {
    pub(in crate::deploy) fn add(&mut self, path: impl Into<String>, text: impl Into<String>) {
        self.files.push(File { path: path.into(), text: text.into(), mode: 0o600 });
    }

    pub(in crate::deploy) fn add_script(&mut self, path: String, text: String) {
        self.files.push(File { path, text, mode: 0o700 });
    }

    pub(in crate::deploy) fn write(&self, dir: &Path) -> Result<(), Failure> {
        self.files.iter().try_for_each(|file| {
            let path = dir.join(&file.path);
            write_file(&path, file).map_err(|error| {
                Failure::new(format!("cannot write {}: {error}; the folder is incomplete", path.display()))
            })
        })
    }

    /// Writes files that are all below `name`. An earlier folder of that name may have other ids and ports, so it is
    /// renamed to `NAME.~N~`.
    pub(in crate::deploy) fn replace_subfolder(&self, dir: &Path, name: &str) -> Result<(), Failure> {
        let path = dir.join(name);
        let failed = |error: io::Error| Failure::new(format!("cannot write {}: {error}", path.display()));
        if path.exists() {
            let mut number = 1;
            while dir.join(format!("{name}.~{number}~")).exists() {
                number += 1;
            }
            fs::rename(&path, dir.join(format!("{name}.~{number}~"))).map_err(failed)?;
        }
        self.write(dir)?;
        // Under sudo, the folder's owner must still be able to copy the files.
        let owner = fs::metadata(dir).map_err(failed)?;
        if rustix::process::geteuid().is_root() {
            for created in self.files.iter().flat_map(|file| Path::new(&file.path).ancestors()) {
                lchown(dir.join(created), Some(owner.uid()), Some(owner.gid())).map_err(failed)?;
            }
        }
        Ok(())
    }
}

fn write_file(path: &Path, file: &File) -> io::Result<()> {
    if let Some(parent) = path.parent() {
        DirBuilder::new().recursive(true).mode(0o700).create(parent)?;
    }
    atomic_file::replace_with_mode(path, &byte_text::decode(&file.text), file.mode)?
}
