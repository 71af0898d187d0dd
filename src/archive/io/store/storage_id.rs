//! Identifies the storage behind a `file://` URL, because one path can be a shared volume or a disk on each host.
//!
//! A hidden file holds a random id and a random heartbeat, which active archivers change. A copy of the directory has
//! the same id but receives no heartbeat, so a standby that sees none gives its directory a new id.
//!
//! A lost race or a lost write only makes two archivers active until the next read, so there is no lock and no fsync.

use super::Location;
use super::staged_file::create_directories;
use crate::archive::format::escape;
use rustix::fs::OFlags;
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The length of the id, and of the heartbeat that follows it.
const FIELD_BYTES: usize = 16;
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct StorageId {
    root: PathBuf,
    file_name: String,
    /// The file's content, and when that content was first read.
    seen: Option<(Vec<u8>, Instant)>,
}

impl StorageId {
    pub(crate) const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

    /// Returns `None` for a bucket. Each group or cluster has its own file, because the archiver of another one does
    /// not prove that the writes of `name` arrive here.
    pub(crate) fn new(location: &Location, name: &str) -> Option<StorageId> {
        let Location::Directory(root) = location else { return None };
        Some(StorageId { root: root.clone(), file_name: format!(".storage-id-{}", escape(name)), seen: None })
    }

    /// Returns the current id. Blocks for as long as the mount hangs.
    pub(crate) fn refresh(&mut self, now: Instant, is_standby: bool) -> io::Result<String> {
        create_directories(&self.root)?;
        // NFS shows another host's changes at the next open, but may cache a name that was replaced by a rename.
        // The file is therefore opened each time, and changed in place.
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .custom_flags(OFlags::NOFOLLOW.bits() as i32)
            .open(self.root.join(&self.file_name))?;
        let mut content = Vec::new();
        (&file).take(2 * FIELD_BYTES as u64).read_to_end(&mut content)?;
        let changed_at = self.seen.take().filter(|(seen, _)| *seen == content).map_or(now, |(_, at)| at);
        let is_copy = is_standby && now.duration_since(changed_at) >= HEARTBEAT_TIMEOUT;
        let id = match content.get(..FIELD_BYTES) {
            Some(id) if !is_copy && id.iter().all(u8::is_ascii_hexdigit) => {
                String::from_utf8_lossy(id).into_owned()
            }
            _ => write_random_field(&file, 0)?,
        };
        self.seen = Some((content, changed_at));
        if !is_standby {
            write_random_field(&file, FIELD_BYTES as u64)?;
        }
        Ok(id)
    }
}

fn write_random_field(file: &File, offset: u64) -> io::Result<String> {
    let field = format!("{:016x}", RandomState::new().hash_one(()));
    file.write_all_at(field.as_bytes(), offset)?;
    Ok(field)
}
