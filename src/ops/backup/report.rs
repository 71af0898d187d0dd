//! The description of a backup, as text and as JSON.

use super::shared::describe;
use crate::base::model::Address;
use crate::base::model::cluster::SlotSet;
use crate::base::stdx::calendar;
use crate::base::stdx::text::one_line;
use crate::base::stdx::time::Wall;
use crate::client::Failure;
use crate::client::output::summary::counted;
use crate::data::backup::{Contents, SharedCounts, SharedRecord, Snapshot};
use indicatif::BinaryBytes;
use serde::Serialize;
use std::collections::BTreeMap;
use std::path::Path;

#[derive(Serialize)]
pub(crate) struct BackupReport {
    file: String,
    /// `rdb` or `tar`.
    format: &'static str,
    cluster: Option<String>,
    created_ms: Option<u64>,
    keys: u64,
    keys_by_db: BTreeMap<u64, u64>,
    /// The size of the RDB files.
    bytes: u64,
    shards: Vec<ShardReport>,
    shared: SharedCounts,
    /// The servers that sent the snapshots. Known only when the backup is taken.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    sources: Vec<Address>,
    pub(crate) warnings: Vec<String>,
}

#[derive(Serialize)]
struct ShardReport {
    name: String,
    slots: SlotSet,
    keys: u64,
    bytes: u64,
}

impl BackupReport {
    pub(crate) fn new(
        path: &Path,
        contents: &Contents,
        shared: Option<&SharedRecord>,
        sources: &[Address],
    ) -> Self {
        let Contents { manifest, snapshots } = contents;
        let mut keys_by_db = BTreeMap::new();
        for (db, keys) in snapshots.iter().flat_map(|snapshot| &snapshot.keys_by_db) {
            *keys_by_db.entry(*db).or_default() += keys;
        }
        let shards = manifest.iter().flat_map(|manifest| &manifest.shards).map(|shard| ShardReport {
            name: shard.name.clone(),
            slots: shard.slots.clone(),
            keys: shard.keys,
            bytes: shard.bytes,
        });
        let shared = shared.map_or(SharedCounts::NONE, SharedRecord::counts);
        let mut warnings = shared.warnings("the backup");
        if snapshots.iter().any(|snapshot| snapshot.checksum == 0) {
            warnings.push("the file has no checksum, so damaged values cannot be detected".to_owned());
        }
        BackupReport {
            file: path.display().to_string(),
            format: if manifest.is_some() { "tar" } else { "rdb" },
            cluster: manifest.as_ref().map(|manifest| manifest.cluster.clone()),
            created_ms: manifest.as_ref().map(|it| it.created_ms).or_else(|| snapshots.first()?.created_ms),
            keys: snapshots.iter().map(Snapshot::keys).sum(),
            keys_by_db,
            bytes: snapshots.iter().map(|snapshot| snapshot.bytes).sum(),
            shards: shards.collect(),
            shared,
            sources: sources.to_vec(),
            warnings,
        }
    }

    /// `120 keys in 3 shards of mycluster, 4.00 KiB, taken 2026-01-01T00:00:00.000Z`
    pub(crate) fn summary(&self) -> String {
        let mut text = counted(self.keys as usize, "key");
        match &self.cluster {
            Some(name) => {
                text += &format!(" in {} of {}", counted(self.shards.len(), "shard"), one_line(name))
            }
            None if self.keys_by_db.len() > 1 => text += &format!(" in {} databases", self.keys_by_db.len()),
            None => {}
        }
        if self.shared != SharedCounts::NONE {
            text += &format!(", {}", describe(self.shared));
        }
        text += &format!(", {}", BinaryBytes(self.bytes));
        if let Some(created_ms) = self.created_ms {
            text += &format!(", taken {}", calendar::rfc3339(Wall(created_ms)));
        }
        if !self.sources.is_empty() {
            let sources: Vec<String> = self.sources.iter().map(Address::to_string).collect();
            text += &format!(" from {}", sources.join(", "));
        }
        text
    }

    pub(crate) fn render(&self, headline: &str, json: bool) -> Result<String, Failure> {
        match json {
            true => Ok(serde_json::to_string_pretty(self).map_err(std::io::Error::from)? + "\n"),
            false => Ok(format!("{headline}: {}.\n", self.summary())),
        }
    }
}
