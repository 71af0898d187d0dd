//! What an archive can restore. The timeline is built from object names, and reads only the few segment headers that
//! a question needs.

mod chain;
mod installations;
mod losses;
mod marks;
mod periods;
mod plan;
pub(crate) mod shard;
#[cfg(test)]
mod tests;

use super::format::{Header, ObjectName, ShardPath, escape};
pub use chain::{Chain, Step};
pub(crate) use losses::{Cause, Loss, SEARCH_MS};
pub(crate) use periods::Period;
pub(super) use plan::HANDOVER_MS_MAX;
pub(crate) use plan::Part;
pub(crate) use plan::SEGMENT_DELAY_MS_MAX;
pub use plan::{Plan, PlanError};
use shard::{Shard, ShardBuilder};
use std::collections::BTreeMap;

/// Reads the header of a segment. The error names the object.
pub(crate) type Headers<'a> = dyn FnMut(&ObjectName) -> Result<Header, String> + 'a;

/// The archive of one installation of a group or cluster.
pub struct Timeline {
    /// The path of any of its shards.
    path: ShardPath,
    shards: Vec<Shard>,
}

impl Timeline {
    /// Takes objects with their sizes, in any order. Returns a timeline for each installation, oldest first.
    pub fn from_objects(objects: impl IntoIterator<Item = (ObjectName, u64)>) -> Vec<Timeline> {
        Timeline::from_objects_at(objects, u64::MAX)
    }

    /// Objects that are dated well after `now_ms` do not count as the newest.
    pub fn from_objects_at(
        objects: impl IntoIterator<Item = (ObjectName, u64)>,
        now_ms: u64,
    ) -> Vec<Timeline> {
        let mut builders = BTreeMap::new();
        for (name, size) in objects {
            let builder = builders.entry(name.shard.clone());
            builder.or_insert_with_key(|path| ShardBuilder::new(path, now_ms)).add(name, size);
        }
        Timeline::from_shards(builders.into_values().map(ShardBuilder::finish))
    }

    pub(crate) fn from_shards(shards: impl IntoIterator<Item = Shard>) -> Vec<Timeline> {
        let mut timelines = BTreeMap::new();
        for shard in shards {
            let path = shard.path.clone();
            let timeline = timelines.entry((path.name.clone(), path.is_cluster, path.id.clone()));
            timeline.or_insert(Timeline { path, shards: Vec::new() }).shards.push(shard);
        }
        let mut timelines = Vec::from_iter(timelines.into_values());
        timelines.sort_by_cached_key(|timeline| timeline.written().to_ms);
        timelines
    }

    pub(crate) fn name(&self) -> &str {
        &self.path.name
    }

    /// The installation's directory, which also selects it on the command line.
    pub(crate) fn directory(&self) -> String {
        installation_directory(&self.path)
    }

    pub(crate) fn is_cluster(&self) -> bool {
        self.path.is_cluster
    }

    pub(crate) fn shard_count(&self) -> usize {
        self.shards.len()
    }

    /// From the creation of the first object to that of the last.
    pub(crate) fn written(&self) -> Period {
        let histories = || self.shards.iter().flat_map(|shard| &shard.histories);
        Period {
            from_ms: histories().map(|history| history.first_created_ms).min().unwrap_or(0),
            to_ms: histories().map(|history| history.last_created_ms).max().unwrap_or(0),
        }
    }

    /// Whether a running archiver may still store a segment that this time needs.
    pub(crate) fn is_pending(&self, unix_ms: u64) -> bool {
        self.shards.iter().any(|shard| shard.segments().all(|segment| segment.to_ms < unix_ms))
    }

    /// The snapshots that cannot be replayed, with their sizes.
    pub(crate) fn raw_snapshots(&self) -> impl Iterator<Item = &(ObjectName, u64)> {
        self.shards.iter().flat_map(|shard| &shard.raw_snapshots)
    }

    /// All snapshots and segments, with their sizes.
    pub(crate) fn objects(&self) -> impl Iterator<Item = (ObjectName, u64)> + '_ {
        self.shards.iter().flat_map(Shard::objects)
    }

    /// Describes the objects that other objects prove to have existed.
    pub(crate) fn missing_objects(&self) -> Vec<String> {
        self.shards.iter().flat_map(Shard::missing_objects).collect()
    }

    /// For each snapshot, the longest replay that a restore can start from it.
    pub(crate) fn longest_chains(&self) -> impl Iterator<Item = Chain> + '_ {
        self.shards.iter().flat_map(Shard::longest_chains)
    }
}

pub(crate) fn installation_directory(path: &ShardPath) -> String {
    let mut directory = path.to_string();
    directory.truncate(directory.len() - escape(&path.shard).len() - 1);
    directory
}
