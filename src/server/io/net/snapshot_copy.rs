//! The copy of a received snapshot on disk. It has no name unless it becomes the base of the AOF, which saves the
//! replica from serializing and compressing what it has just received.

use super::temp_file::TempFile;
use crate::io::disk::pending_file::{PendingFile, sync_directory_of};
use rustix::fs::{Advice, fadvise};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::JoinHandle;

/// A smaller snapshot is rewritten in a moment, and is then compressed.
const BASE_BYTES_MIN: u64 = 16 << 20;
/// Sync after this many bytes, so that the final sync is short and does not stall other users of the disk.
const SYNC_BYTES: u64 = 32 << 20;
const MAGIC_BYTES: usize = 9;
const CHECKSUM_BYTES: usize = 8;

pub(crate) struct SnapshotCopy {
    content: TempFile,
    base: Option<ReceivedBase>,
}

/// The means to give the copy a name.
pub(crate) struct ReceivedBase {
    file: Arc<File>,
    magic: Vec<u8>,
    temporary: PathBuf,
    pending: PendingFile,
    /// Syncs on request, so that a slow disk does not delay the full sync.
    syncer: Option<(SyncSender<()>, JoinHandle<io::Result<()>>)>,
}

impl SnapshotCopy {
    /// A copy that is only read back.
    pub(super) fn temporary(dir: &Path) -> io::Result<Self> {
        Ok(SnapshotCopy { content: TempFile::create(dir)?, base: None })
    }

    /// `None` if the file system cannot name the file later.
    pub(super) fn for_aof(aof_dir: &Path) -> Option<Self> {
        let temporary = aof_dir.join("temp-received.rdb");
        // As in Redis, the umask controls read access: backups may run as another user in the group.
        let (file, pending) = PendingFile::create_unnamed_with_mode(temporary.clone(), 0o666)?;
        let content = TempFile::of(file.try_clone().ok()?);
        let base = ReceivedBase { file: Arc::new(file), magic: Vec::new(), temporary, pending, syncer: None };
        Some(SnapshotCopy { content, base: Some(base) })
    }

    pub(super) fn content(&mut self) -> &mut TempFile {
        &mut self.content
    }

    /// After a failure, the content is unchanged.
    pub(super) fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let before = self.content.written();
        self.content.append(bytes, 0)?;
        if let Some(base) = self.base.as_mut()
            && before / SYNC_BYTES != self.content.written() / SYNC_BYTES
        {
            base.request_sync();
        }
        Ok(())
    }

    /// For a complete and valid copy. `None` if a rewrite is better.
    pub(super) fn take_base(&mut self) -> Option<ReceivedBase> {
        let bytes = self.content.written();
        // It is not compressed. The AOF grows by as much again before its next rewrite, which needs room too.
        if bytes < BASE_BYTES_MIN || self.content.free_bytes().ok()? < 2 * bytes {
            return None;
        }
        let checksum = self.content.read_at(bytes - CHECKSUM_BYTES as u64, CHECKSUM_BYTES).ok()?;
        let magic = self.content.read_at(0, MAGIC_BYTES).ok()?;
        let base = self.base.take().filter(|_| checksum != [0; CHECKSUM_BYTES])?;
        Some(ReceivedBase { magic, ..base })
    }
}

impl ReceivedBase {
    /// The start of the file, which names its RDB version.
    pub(crate) fn magic(&self) -> &[u8] {
        &self.magic
    }

    fn request_sync(&mut self) {
        if self.syncer.is_none() {
            let (file, (requests, inbox)) = (self.file.clone(), sync_channel(1));
            let sync = move || inbox.iter().try_for_each(|()| file.sync_data());
            let thread = std::thread::Builder::new().name("sync-snapshot".into()).spawn(sync);
            self.syncer = thread.ok().map(|thread| (requests, thread));
        }
        if let Some((requests, _)) = &self.syncer {
            // A request that already waits covers these bytes too.
            let _ = requests.try_send(());
        }
    }

    /// Syncs the file and durably gives it the name `path`, which is in the AOF's directory.
    pub(crate) fn publish(mut self, path: &Path) -> io::Result<()> {
        // The kernel reports a failed write only to the first sync after it.
        if let Some((requests, thread)) = self.syncer.take() {
            drop(requests);
            thread.join().map_err(|_| io::Error::other("the syncing thread panicked"))??;
        }
        // A crash may have left the temporary name.
        let _ = std::fs::remove_file(&self.temporary);
        self.pending.publish(&self.file, path)?;
        // A cached copy of the data set would count against a container's memory limit.
        let _ = fadvise(&self.file, 0, None, Advice::DontNeed);
        sync_directory_of(path)
    }
}
