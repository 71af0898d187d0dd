//! Backups: receiving a snapshot, the archive of a cluster, verification, and the parts and commands of a restore.
//!
//! A group's backup is a plain RDB file. A cluster's is a tar archive with a manifest and one RDB file per
//! shard. Input is untrusted and is read one key at a time. The callers provide readers, writers and the time.

mod digest;
mod error;
mod extract;
mod key;
mod manifest;
mod requirements;
mod shared;
mod snapshot;
mod split;
mod tar_file;
mod transfer;

pub(crate) use crate::data::rdb::{Item, VERSION_READ_MAX, display_key};
pub(crate) use digest::DataDigest;
pub(crate) use error::BackupError;
pub(crate) use extract::extract;
pub(crate) use key::{Key, KeyFilter, Selection, Selector};
pub use manifest::Manifest;
pub(crate) use requirements::Requirements;
pub use shared::SharedRecord;
pub(crate) use shared::{SHARED_FIELD, SharedCounts, SharedField, is_restorable};
pub(crate) use snapshot::copy_snapshot_with;
pub use snapshot::{Snapshot, copy_snapshot};
pub(crate) use split::split;
pub(crate) use tar_file::{Contents, check};
pub use tar_file::{read, write_archive};
pub use transfer::Transfer;

/// The flush with which a restore that is not atomic begins. Servers replicate its spelling, by which the archive
/// distinguishes it from a mistake.
pub(crate) const RESTORE_FLUSH: &str = "flushALL";
