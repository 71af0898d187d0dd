//! The durable Raft log: one redb database, `raft.redb`, in the sentinel's directory.
//!
//! Each [`Persist`] is one atomic, synced commit, so entries, term, vote and snapshot are always consistent.
//! The database is bound to one node ID, has a UUID generated at creation, and is bound to one cluster once
//! the cluster's name is known. A damaged file gives an error with a fix, never an older state: commits are
//! two-phase, so redb does not fall back to the previous one, and every page is checked on open. A log from a
//! newer version is reported as newer, not as damaged, because a damaged log is moved aside when the node
//! rejoins.

use crate::base::model::NodeId;
use crate::base::stdx::cursor::{Malformed, Reader};
use crate::sentinel::consensus::{HardState, Persist, Stored, codec};
use redb::backends::FileBackend;
use redb::{Database, DatabaseError, ReadableDatabase, ReadableTable, TableDefinition};
use rustix::fs::{FlockOperation, flock};
use std::fs::{DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, chown};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

pub(crate) const FILE: &str = "raft.redb";
const BACKUP: &str = "raft.redb.before-recover";
const UNFINISHED: &str = "raft.redb.new";
/// Version of the tables and of the records in them. Every later format must keep it in `meta`.
const FORMAT: u64 = 1;
/// Version of redb's own file layout that the linked redb reads and writes.
const REDB_VERSION: u8 = 3;
/// The log between two snapshots is small, and redb's default cache is 1 GiB.
const CACHE_BYTES: usize = 1024 * 1024;

const META: TableDefinition<&str, &[u8]> = TableDefinition::new("meta");
const ENTRIES: TableDefinition<u64, &[u8]> = TableDefinition::new("entries");

/// Identifies the node that owns the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeIdentity {
    pub id: NodeId,
    /// 32 hex digits, generated when the database was created. Distinguishes data directories with the same
    /// node ID.
    pub uuid: String,
    /// The cluster that the log is bound to, once known.
    pub cluster: Option<String>,
    /// The database was just created, so this node has never voted.
    pub fresh: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("cannot {what} {}: {source}", path.display())]
    Io { what: &'static str, path: PathBuf, source: io::Error },
    #[error(
        "{} is in use by another process: a sentinel is already running in this directory; stop it, or \
         give this one a directory of its own", path.display()
    )]
    InUse { path: PathBuf },
    #[error(
        "{} belongs to node {found}, but this node is configured as {asked}: start it with the id {found}, or give \
         node {asked} a directory of its own", path.display()
    )]
    OtherNode { path: PathBuf, found: NodeId, asked: NodeId },
    #[error(
        "{} has format {found}, which is newer than this version reads ({FORMAT}): upgrade Vedette",
        path.display()
    )]
    OtherFormat { path: PathBuf, found: u64 },
    /// The file is intact, but redb's layout or a record in it belongs to another version.
    #[error("{} cannot be read by this version: {detail}", path.display())]
    OtherVersion { path: PathBuf, detail: String },
    #[error(
        "{} is damaged: {detail}. This node's past votes are unknown, so it must not vote again from this file", path.display()
    )]
    Damaged { path: PathBuf, detail: String },
}

/// A commit failed. The process must exit, because the state on disk is unknown.
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    #[error("cannot write {}: {detail}. Check the disk's space and health, then start again", path.display())]
    Failed { path: PathBuf, detail: String },
    #[error(
        "{} belongs to cluster {found} and cannot join cluster {asked}: give this node an empty directory",
        path.display()
    )]
    OtherCluster { path: PathBuf, found: String, asked: String },
}

/// Any failure of a read or write inside the database.
type Detail = Box<dyn std::error::Error + Send + Sync>;

pub struct RaftLog {
    database: Database,
    path: PathBuf,
    /// Holds the directory lock until the log is dropped.
    _lock: File,
}

pub(crate) fn exists(dir: &Path) -> bool {
    dir.join(FILE).exists()
}

/// Opens the log in `dir`, or creates an empty one for node `id`.
pub fn open(dir: &Path, id: NodeId) -> Result<(RaftLog, Stored, NodeIdentity), OpenError> {
    let path = dir.join(FILE);
    let io_error = |what| {
        let path = path.clone();
        move |source| OpenError::Io { what, path, source }
    };
    DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(|source| OpenError::Io {
        what: "create the directory",
        path: dir.to_owned(),
        source,
    })?;
    let lock = File::open(dir).map_err(io_error("open the directory of"))?;
    match flock(&lock, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => {}
        Err(rustix::io::Errno::WOULDBLOCK) => return Err(OpenError::InUse { path }),
        Err(error) => return Err(io_error("lock the directory of")(error.into())),
    }
    let fresh = !path.try_exists().map_err(io_error("look for"))?;
    if fresh {
        // Create it under a temporary name, so that a crash cannot leave a partial database.
        let unfinished = dir.join(UNFINISHED);
        create_database(&unfinished, id).map_err(|error| io_error("create")(io::Error::other(error)))?;
        std::fs::rename(&unfinished, &path).map_err(io_error("rename"))?;
        lock.sync_all().map_err(io_error("sync the directory of"))?;
        // The directory may be new as well. Best effort: its parent may be unreadable or on a read-only mount.
        if let Ok(parent) = File::open(dir.join("..")) {
            let _ = parent.sync_all();
        }
    }
    // redb may panic on a damaged file. Catching that is safe, because no state of this database outlives the
    // panic.
    catch_unwind(AssertUnwindSafe(|| open_existing(lock, &path, id, fresh))).unwrap_or_else(|_| {
        Err(OpenError::Damaged { path: path.clone(), detail: "its pages are inconsistent".to_owned() })
    })
}

/// Like `open`, for a node that joins as a new member. A log that is damaged or belongs to another ID is
/// renamed and never read again.
pub fn open_to_join(dir: &Path, id: NodeId) -> Result<(RaftLog, Stored, NodeIdentity), OpenError> {
    let aside = match open(dir, id) {
        Err(OpenError::OtherNode { found, .. }) => format!("{FILE}.of-{found}"),
        Err(OpenError::Damaged { .. }) => format!("{FILE}.damaged"),
        opened => return opened,
    };
    set_aside(dir, &aside)?;
    open(dir, id)
}

/// Renames the log of a fleet that was recovered without it, and returns its new path.
pub(crate) fn set_aside_superseded(dir: &Path) -> Result<PathBuf, OpenError> {
    set_aside(dir, &format!("{FILE}.superseded"))
}

fn set_aside(dir: &Path, name: &str) -> Result<PathBuf, OpenError> {
    let (path, kept) = (dir.join(FILE), free_name(dir, name));
    std::fs::rename(&path, &kept).map_err(|source| OpenError::Io { what: "set aside", path, source })?;
    Ok(kept)
}

/// The first of `name`, `name.2`, `name.3`, ... that is not taken.
pub(crate) fn free_name(dir: &Path, name: &str) -> PathBuf {
    let numbered = (2..).map(|number| dir.join(format!("{name}.{number}")));
    let mut names = std::iter::once(dir.join(name)).chain(numbered);
    names.find(|path| !path.exists()).unwrap_or_else(|| dir.join(name))
}

fn open_existing(
    lock: File,
    path: &Path,
    id: NodeId,
    fresh: bool,
) -> Result<(RaftLog, Stored, NodeIdentity), OpenError> {
    let damaged = |detail: String| OpenError::Damaged { path: path.to_owned(), detail };
    let io_error = |source| OpenError::Io { what: "open", path: path.to_owned(), source };
    let refused = |error: DatabaseError| match error {
        DatabaseError::DatabaseAlreadyOpen | DatabaseError::LockProtocolMismatch => {
            OpenError::InUse { path: path.to_owned() }
        }
        DatabaseError::Storage(redb::StorageError::Io(source))
            if !matches!(source.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof) =>
        {
            io_error(source)
        }
        other => damaged(other.to_string()),
    };
    let file = OpenOptions::new().read(true).write(true).open(path).map_err(io_error)?;
    if file.metadata().map_err(io_error)?.len() == 0 {
        return Err(damaged("it is empty".to_owned()));
    }
    let other_version = |detail: String| OpenError::OtherVersion { path: path.to_owned(), detail };
    if let Some(found) = other_redb_version(&file) {
        let (age, remedy) = match found > REDB_VERSION {
            true => ("newer", "upgrade Vedette"),
            false => ("older", "start the version of Vedette that wrote it"),
        };
        return Err(other_version(format!(
            "its redb file format, {found}, is {age} than {REDB_VERSION}: {remedy}"
        )));
    }
    let database = database(file).map_err(refused)?;
    match read_format(&database).map_err(|error| damaged(error.to_string()))? {
        FORMAT => {}
        0 => return Err(damaged("its format number is 0".to_owned())),
        found => return Err(OpenError::OtherFormat { path: path.to_owned(), found }),
    }
    let (stored, identity) = read(&database, fresh).map_err(|error| match error.downcast_ref() {
        Some(Malformed::NewerKind(_)) => other_version(format!("a log entry is unknown: {error}")),
        _ => damaged(error.to_string()),
    })?;
    if identity.id != id {
        return Err(OpenError::OtherNode { path: path.to_owned(), found: identity.id, asked: id });
    }
    Ok((RaftLog { database, path: path.to_owned(), _lock: lock }, stored, identity))
}

/// The file's redb version, if it is intact and not [`REDB_VERSION`].
///
/// redb's errors cannot be used for this: it reports a newer file as corrupted, and one flipped bit as a
/// required upgrade. Its header has the version in each of two commit slots, and damage rarely changes both
/// in the same way.
fn other_redb_version(file: &File) -> Option<u8> {
    const MAGIC: &[u8] = b"redb\x1a\n\xa9\r\n";
    const SLOTS: [usize; 2] = [64, 192];
    /// Larger values are more likely to be overwritten bytes than versions.
    const PLAUSIBLE_MAX: u8 = 31;
    let mut header = [0; SLOTS[1] + 1];
    file.read_exact_at(&mut header, 0).ok()?;
    let [first, second] = SLOTS.map(|offset| header[offset]);
    let (lower, version) = (first.min(second), first.max(second));
    // An upgrade by one version may have rewritten only one slot so far.
    let consistent = lower > 0 && version - lower <= 1 && version <= PLAUSIBLE_MAX;
    (header.starts_with(MAGIC) && consistent && version != REDB_VERSION).then_some(version)
}

fn database(file: File) -> Result<Database, DatabaseError> {
    let mut builder = Database::builder();
    builder.set_cache_size(CACHE_BYTES).set_check_integrity_on_open(true);
    builder.create_with_backend(FileBackend::new(file))
}

/// Creates a database that contains only its identity.
fn create_database(path: &Path, id: NodeId) -> Result<(), Detail> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(true).mode(0o600);
    let database = database(options.open(path)?)?;
    let mut uuid = [0u8; 16];
    getrandom::fill(&mut uuid).map_err(|error| error.to_string())?;
    let uuid = hex::encode(uuid);
    let mut write = database.begin_write()?;
    write.set_two_phase_commit(true);
    {
        let mut meta = write.open_table(META)?;
        meta.insert("format", FORMAT.to_le_bytes().as_slice())?;
        meta.insert("node", id.to_le_bytes().as_slice())?;
        meta.insert("uuid", uuid.as_bytes())?;
        write.open_table(ENTRIES)?;
    }
    write.commit()?;
    Ok(())
}

fn read_format(database: &Database) -> Result<u64, Detail> {
    let meta = database.begin_read()?.open_table(META)?;
    let format = meta.get("format")?.ok_or("it has no field format")?;
    Ok(decode_exact(format.value(), Reader::u64)?)
}

fn read(database: &Database, fresh: bool) -> Result<(Stored, NodeIdentity), Detail> {
    let read = database.begin_read()?;
    let meta = read.open_table(META)?;
    let field = |name: &str| -> Result<Vec<u8>, Detail> {
        let value = meta.get(name)?.ok_or_else(|| format!("it has no field {name}"))?;
        Ok(value.value().to_vec())
    };
    let identity = NodeIdentity {
        id: decode_exact(&field("node")?, Reader::u64)?,
        uuid: String::from_utf8(field("uuid")?)?,
        cluster: match meta.get("cluster")? {
            Some(name) => Some(String::from_utf8(name.value().to_vec())?),
            None => None,
        },
        fresh,
    };
    let mut stored = Stored::default();
    if let Some(bytes) = meta.get("hard_state")? {
        stored.hard_state = decode_exact(bytes.value(), codec::read_hard_state)?;
    }
    if let Some(bytes) = meta.get("snapshot")? {
        stored.snapshot = Some(decode_exact(bytes.value(), codec::read_snapshot)?);
    }
    for row in read.open_table(ENTRIES)?.iter()? {
        let (key, value) = row?;
        let entry = decode_exact(value.value(), codec::read_entry)?;
        if entry.index != key.value() {
            return Err(format!("entry {} is stored at index {}", entry.index, key.value()).into());
        }
        stored.entries.push(entry);
    }
    Ok((stored, identity))
}

fn decode_exact<'a, T>(
    bytes: &'a [u8],
    read: impl FnOnce(&mut Reader<'a>) -> Result<T, Malformed>,
) -> Result<T, Malformed> {
    let mut reader = Reader::new(bytes);
    let value = read(&mut reader)?;
    reader.end()?;
    Ok(value)
}

impl RaftLog {
    /// Applies one change atomically and durably. After an error the process must exit.
    pub fn append(&mut self, persist: &Persist) -> Result<(), AppendError> {
        self.append_all(std::slice::from_ref(persist))
    }

    /// The same for several changes, applied in order in one commit.
    pub(crate) fn append_all(&mut self, batch: &[Persist]) -> Result<(), AppendError> {
        self.try_append(batch, None).map_err(|error| self.failed(&error))
    }

    /// Stores one change and binds the log to another cluster, in one commit.
    pub(crate) fn replace(&mut self, persist: &Persist, cluster: &str) -> Result<(), AppendError> {
        self.try_append(std::slice::from_ref(persist), Some(cluster)).map_err(|error| self.failed(&error))
    }

    /// Copies the log to a new file beside it. The copy keeps the log's owner, so that a sentinel can use it even if
    /// root made it.
    pub(crate) fn back_up(&self) -> io::Result<PathBuf> {
        let dir = self.path.parent().unwrap_or(Path::new("."));
        let (backup, owner) = (free_name(dir, BACKUP), std::fs::metadata(&self.path)?);
        crate::io::disk::atomic_file::replace(&backup, &std::fs::read(&self.path)?)?;
        // Only root can change the owner, and any other user already owns both files.
        let _ = chown(&backup, Some(owner.uid()), Some(owner.gid()));
        Ok(backup)
    }

    fn try_append(&self, batch: &[Persist], cluster: Option<&str>) -> Result<(), Detail> {
        let mut write = self.database.begin_write()?;
        write.set_two_phase_commit(true);
        for persist in batch {
            let mut meta = write.open_table(META)?;
            let mut entries = write.open_table(ENTRIES)?;
            let mut bytes = Vec::new();
            if let Some(cluster) = cluster {
                meta.insert("cluster", cluster.as_bytes())?;
            }
            if let Some(snapshot) = &persist.snapshot {
                entries.retain_in(..=snapshot.index, |_, _| false)?;
                codec::put_snapshot(&mut bytes, snapshot);
                meta.insert("snapshot", bytes.as_slice())?;
            }
            if let Some(from) = persist.truncate_from {
                entries.retain_in(from.., |_, _| false)?;
            }
            for entry in &persist.entries {
                bytes.clear();
                codec::put_entry(&mut bytes, entry);
                entries.insert(entry.index, bytes.as_slice())?;
            }
            if let Some(HardState { term, vote, commit }) = persist.hard_state {
                bytes.clear();
                codec::put_hard_state(&mut bytes, HardState { term, vote, commit });
                // To replace a value of the same size, redb copies its whole page, which may also hold the snapshot.
                // An insertion splits that page.
                meta.remove("hard_state")?;
                meta.insert("hard_state", bytes.as_slice())?;
            }
        }
        write.commit()?;
        Ok(())
    }

    /// Permanently binds this log to `cluster`. Idempotent.
    pub fn bind_cluster(&mut self, cluster: &str) -> Result<(), AppendError> {
        match self.try_bind(cluster) {
            Ok(None) => Ok(()),
            Ok(Some(found)) => {
                let (path, asked) = (self.path.clone(), cluster.to_owned());
                Err(AppendError::OtherCluster { path, found, asked })
            }
            Err(error) => Err(self.failed(&error)),
        }
    }

    /// Returns the other cluster's name if the log is already bound to a different one.
    fn try_bind(&self, cluster: &str) -> Result<Option<String>, Detail> {
        let mut write = self.database.begin_write()?;
        write.set_two_phase_commit(true);
        {
            let mut meta = write.open_table(META)?;
            let known = meta.get("cluster")?.map(|name| String::from_utf8_lossy(name.value()).into_owned());
            match known {
                Some(known) if known != cluster => return Ok(Some(known)),
                Some(_) => return Ok(None),
                None => drop(meta.insert("cluster", cluster.as_bytes())?),
            }
        }
        write.commit()?;
        Ok(None)
    }

    fn failed(&self, error: &Detail) -> AppendError {
        AppendError::Failed { path: self.path.clone(), detail: error.to_string() }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

#[cfg(test)]
#[path = "raft_log_tests.rs"]
mod tests;
