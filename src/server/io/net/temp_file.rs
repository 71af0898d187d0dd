//! A file without a name, for the data of a full sync. Its space is freed when it is dropped or the process ends.

use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

/// Left free for the AOF and the state file.
const RESERVED_BYTES: u64 = 64 << 20;

/// Written at its end and read from its start.
pub(crate) struct TempFile {
    file: File,
    written: u64,
    read: u64,
}

impl TempFile {
    pub(crate) fn create(dir: &Path) -> io::Result<Self> {
        // `O_TMPFILE` is missing on network file systems.
        let path = dir.join(format!("temp-sync-{:016x}", RandomState::new().hash_one(())));
        let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
        std::fs::remove_file(path)?;
        Ok(TempFile::of(file))
    }

    /// `file` is empty and has no name.
    pub(super) fn of(file: File) -> Self {
        TempFile { file, written: 0, read: 0 }
    }

    pub(crate) fn written(&self) -> u64 {
        self.written
    }

    pub(crate) fn read_at(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; len];
        self.file.read_exact_at(&mut bytes, offset).map(|()| bytes)
    }

    pub(super) fn free_bytes(&self) -> io::Result<u64> {
        let disk = rustix::fs::fstatvfs(&self.file)?;
        Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
    }

    /// Fails unless `spare_bytes` of the disk stay free. After a failure, the content is unchanged.
    pub(crate) fn append(&mut self, bytes: &[u8], spare_bytes: u64) -> io::Result<()> {
        if self.free_bytes()? < spare_bytes.max(RESERVED_BYTES) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.file.write_all_at(bytes, self.written)?;
        self.written += bytes.len() as u64;
        Ok(())
    }
}

impl Read for TempFile {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = (self.written - self.read).min(out.len() as u64) as usize;
        self.file.read_exact_at(&mut out[..count], self.read)?;
        self.read += count as u64;
        Ok(count)
    }
}
