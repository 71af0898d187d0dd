//! Backups: receiving a snapshot, the archive of a cluster, verification, and the parts and commands of a restore.
//!
//! A group's backup is a plain RDB file. A cluster's is a tar archive with a manifest and one RDB file per
//! shard. Input is untrusted and is read one key at a time. The callers provide readers, writers and the time.

mod archive;
mod digest;
mod error;
mod key;
mod manifest;
mod requirements;
mod snapshot;
mod split;
mod transfer;

pub(crate) use crate::rdb::{Item, VERSION_READ_MAX, display_key};
pub use archive::{Contents, read, write_archive};
pub(crate) use digest::DataDigest;
pub use error::BackupError;
pub(crate) use key::{Key, Selection, Selector};
pub use manifest::{Manifest, ShardEntry};
pub(crate) use requirements::Requirements;
pub use snapshot::{Snapshot, copy_snapshot};
pub(crate) use split::split;
pub use transfer::Transfer;
