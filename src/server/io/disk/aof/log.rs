//! The AOF writer. Appends go to the last file, a rotation starts a new file, and a new base file replaces
//! everything before its rotation.
//!
//! A failed write leaves no partial data and can be retried. Does not depend on the meaning of the bytes or
//! on the sync policy.

use super::folder::{BaseKind, Folder, create, remove, sync_dir};
use super::manifest::{Manifest, Part};
use crate::io::disk::atomic_file::Replaced;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

/// The file being appended to. Its first `bytes` bytes are valid.
struct Current {
    file: Arc<File>,
    bytes: u64,
}

pub(crate) struct Log {
    folder: Folder,
    manifest: Manifest,
    current: Option<Current>,
    /// The current file is not in the manifest until its base file is installed.
    is_fresh: bool,
    /// Sequence number of the first incremental file that the pending base file does not cover.
    kept: Option<u64>,
    /// Total size of all files except the current one.
    others_bytes: u64,
    /// Keep the files that a new base file replaces.
    keeps_history: bool,
    /// If set, the reason why no file may be created: existing files would be overwritten.
    refused: Option<String>,
}

impl Log {
    /// Opens the AOF for appending after the files in `manifest`.
    pub(crate) fn open(folder: Folder, manifest: Manifest) -> io::Result<Log> {
        let mut log = Log::closed(folder, manifest);
        if log.manifest.increments.is_empty() {
            log.rotate(false)??;
            return Ok(log);
        }
        // The previous process may have died between renaming the manifest and syncing the directory.
        sync_dir(log.folder.dir())?;
        if let Some(last) = log.manifest.increments.last() {
            let file = File::options().write(true).open(log.folder.path(&last.name))?;
            // After a process crash the loaded tail may be in the page cache only, and the server reports
            // everything that it loaded as fsynced.
            file.sync_data()?;
            let bytes = file.metadata()?.len();
            log.current = Some(Current { file: Arc::new(file), bytes });
        }
        log.update_sizes();
        Ok(log)
    }

    /// Creates a closed log, which a fresh rotation opens.
    pub(crate) fn closed(folder: Folder, manifest: Manifest) -> Log {
        Log {
            folder,
            manifest,
            current: None,
            is_fresh: false,
            kept: None,
            others_bytes: 0,
            keeps_history: false,
            refused: None,
        }
    }

    /// Creates a log whose rotations always fail with `why`.
    pub(crate) fn refused(folder: Folder, why: String) -> Log {
        Log { refused: Some(why), ..Log::closed(folder, Manifest::default()) }
    }

    fn update_sizes(&mut self) {
        let listed = self.folder.bytes_of(&self.manifest);
        let own = self.current.as_ref().map_or(0, |current| current.bytes);
        self.others_bytes = if self.is_fresh { listed } else { listed.saturating_sub(own) };
    }

    pub(crate) fn is_open(&self) -> bool {
        self.current.is_some()
    }

    /// Total size of all files.
    pub(crate) fn bytes(&self) -> u64 {
        self.others_bytes + self.current.as_ref().map_or(0, |current| current.bytes)
    }

    /// Appends all the bytes or, as far as the disk allows, none.
    pub(crate) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(current) = &mut self.current else { return Ok(()) };
        match current.file.write_all_at(bytes, current.bytes) {
            Ok(()) => {
                current.bytes += bytes.len() as u64;
                Ok(())
            }
            Err(error) => {
                // A partial command at the end would look like a crash. If truncation fails, the next attempt
                // overwrites it.
                let _ = current.file.set_len(current.bytes);
                Err(error)
            }
        }
    }

    /// The current file, so that it can be synced while appends continue.
    pub(crate) fn file(&self) -> Option<Arc<File>> {
        self.current.as_ref().map(|current| current.file.clone())
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        self.current.as_ref().map_or(Ok(()), |current| current.file.sync_data())
    }

    /// Starts a new incremental file. With `fresh`, the file is not part of the AOF until its base file is
    /// installed. An inner error means that the rotation happened but may not survive a power failure.
    pub(crate) fn rotate(&mut self, fresh: bool) -> Replaced {
        if let Some(why) = &self.refused {
            return Err(io::Error::other(why.clone()));
        }
        self.folder.create()?;
        let mut dir_synced = Ok(());
        if fresh {
            self.current = None;
            let file = create(&self.folder.new_increment_path())?;
            self.current = Some(Current { file: Arc::new(file), bytes: 0 });
            self.is_fresh = true;
            self.kept = Some(u64::MAX);
        } else {
            // Only the last file of a log may have a torn end.
            self.sync()?;
            let part = Part {
                name: self.folder.increment_name(self.manifest.next_increment()),
                seq: self.manifest.next_increment(),
            };
            let path = self.folder.path(&part.name);
            let file = create(&path)?;
            sync_dir(self.folder.dir())?;
            let mut next = self.manifest.clone();
            let seq = part.seq;
            next.increments.push(part);
            dir_synced = match self.folder.write_manifest(&next) {
                Ok(dir_synced) => dir_synced,
                Err(error) => {
                    let _ = remove(&path);
                    return Err(error);
                }
            };
            self.manifest = next;
            self.current = Some(Current { file: Arc::new(file), bytes: 0 });
            self.is_fresh = false;
            self.kept = Some(seq);
        }
        self.update_sizes();
        Ok(dir_synced)
    }

    /// Installs the base file at `new_base_path`, replacing everything before the last rotation.
    pub(crate) fn take_base(&mut self) -> io::Result<()> {
        let Some(kept) = self.kept.filter(|_| self.current.is_some()) else {
            return Err(io::Error::other("no incremental file was started for this base file"));
        };
        let folder = &self.folder;
        let (seq, kind) = (self.manifest.next_base(), BaseKind::of(&folder.new_base_path())?);
        let base = Part { name: folder.base_name(seq, kind), seq };
        let mut next = self.manifest.with_base(base.clone(), kept);
        folder.begin_install()?;
        if self.is_fresh {
            self.sync()?;
            let seq = self.manifest.next_increment();
            let part = Part { name: folder.increment_name(seq), seq };
            fs::rename(folder.new_increment_path(), folder.path(&part.name))?;
            next.increments.push(part);
        }
        fs::rename(folder.new_base_path(), folder.path(&base.name))?;
        sync_dir(folder.dir())?;
        folder.finish_install(&next)?;
        self.kept = None;
        self.is_fresh = false;
        // The new base is now durable. Files that cannot be deleted now are deleted at the next start.
        if !self.keeps_history {
            let _ = folder.delete_history(&mut next);
        }
        self.manifest = next;
        self.update_sizes();
        Ok(())
    }

    /// Sets whether files replaced by a new base file are kept. Turning it off deletes them.
    pub(crate) fn set_keeps_history(&mut self, keeps_history: bool) {
        self.keeps_history = keeps_history;
        // Ignore the previous value: the setting may have changed before the first call.
        if !keeps_history && !self.manifest.history.is_empty() {
            let _ = self.folder.delete_history(&mut self.manifest);
        }
    }

    pub(crate) fn close(&mut self) {
        self.current = None;
        self.kept = None;
    }
}
