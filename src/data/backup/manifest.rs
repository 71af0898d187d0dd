//! `manifest.json`, the first file of a cluster's archive. docs/internals/formats.md specifies it.

use super::error::BackupError;
use super::snapshot::Snapshot;
use crate::base::model::cluster::SlotSet;
use crate::base::stdx::text::one_line;
use serde::{Deserialize, Serialize};

pub(super) const VERSION: u64 = 1;
pub(super) const FILE_NAME: &str = "manifest.json";
/// Several times the size for the largest cluster.
pub(super) const MANIFEST_BYTES_MAX: u64 = 4 * 1024 * 1024;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub version: u64,
    pub cluster: String,
    /// When the backup began, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// In the order of their files.
    pub shards: Vec<ShardEntry>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardEntry {
    pub name: String,
    pub file: String,
    pub slots: SlotSet,
    pub keys: u64,
    pub bytes: u64,
    /// The checksum at the end of the file, which ties the file to this archive.
    pub crc64: String,
}

impl Manifest {
    pub fn new(cluster: &str, created_ms: u64) -> Self {
        Manifest { version: VERSION, cluster: cluster.to_owned(), created_ms, shards: Vec::new() }
    }

    pub fn add_shard(&mut self, name: &str, slots: &SlotSet, snapshot: &Snapshot) {
        self.shards.push(ShardEntry {
            name: name.to_owned(),
            // Group names are not used, because they may not be valid or safe as paths.
            file: format!("{}.rdb", self.shards.len() + 1),
            slots: slots.clone(),
            keys: snapshot.keys(),
            bytes: snapshot.bytes,
            crc64: checksum_text(snapshot),
        });
    }

    pub(super) fn parse(json: &[u8]) -> Result<Self, BackupError> {
        #[derive(Deserialize)]
        struct Marker {
            version: u64,
        }
        let invalid = |error: serde_json::Error| {
            BackupError::Invalid(format!("{FILE_NAME} is invalid: {}", one_line(&error.to_string())))
        };
        match serde_json::from_slice::<Marker>(json).map_err(invalid)?.version {
            0 => return Err(BackupError::Invalid(format!("{FILE_NAME} has the invalid version 0"))),
            VERSION => {}
            newer => return Err(BackupError::Newer(newer)),
        }
        let manifest: Manifest = serde_json::from_slice(json).map_err(invalid)?;
        manifest.check_slots()?;
        Ok(manifest)
    }

    /// Every slot must belong to exactly one shard.
    pub(super) fn check_slots(&self) -> Result<(), BackupError> {
        let mut covered = SlotSet::default();
        for shard in &self.shards {
            if let Some(slot) = covered.intersection(&shard.slots).iter().next() {
                return Err(BackupError::Invalid(format!("{FILE_NAME} lists slot {slot} twice")));
            }
            covered = covered.union(&shard.slots);
        }
        let missing = covered.complement().iter().next();
        missing.map_or(Ok(()), |slot| Err(BackupError::Invalid(format!("{FILE_NAME} lacks slot {slot}"))))
    }
}

impl ShardEntry {
    pub(super) fn check(&self, snapshot: &Snapshot) -> Result<(), BackupError> {
        let problem = if snapshot.foreign_keys > 0 {
            format!("it has {} keys outside its slots", snapshot.foreign_keys)
        } else if snapshot.keys() != self.keys {
            format!("it has {} keys, but the manifest lists {}", snapshot.keys(), self.keys)
        } else if snapshot.bytes != self.bytes || checksum_text(snapshot) != self.crc64 {
            "its size or checksum differs from the manifest".to_owned()
        } else {
            return Ok(());
        };
        Err(BackupError::Invalid(problem))
    }
}

fn checksum_text(snapshot: &Snapshot) -> String {
    format!("{:016x}", snapshot.checksum)
}
