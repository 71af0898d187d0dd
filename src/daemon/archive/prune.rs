//! Deletes the objects that retention no longer keeps. It reads only names, so it needs no key.

use super::read::{ReadError, listing};
use super::store::Store;
use crate::archive::format::{ObjectName, ShardPath};
use crate::archive::retention::Retention;
use crate::archive::timeline::installation_directory;
use std::time::Duration;

/// The most that S3 deletes in one request.
const BATCH: usize = 1000;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Pruned {
    pub(crate) objects: u64,
    pub(crate) bytes: u64,
}

/// Prunes all shards of the installation of `own`, also removed ones. Other installations may keep theirs for longer.
pub(crate) fn prune(
    store: &Store,
    own: &ShardPath,
    retain: Duration,
    now_ms: u64,
) -> Result<Pruned, ReadError> {
    let retain_ms = u64::try_from(retain.as_millis()).unwrap_or(u64::MAX);
    let mut pruned = Pruned::default();
    for shard in listing::shards(store, &installation_directory(own))? {
        let mut retention = None;
        for object in listing::objects(store, &shard) {
            let (name, size) = object?;
            retention.get_or_insert_with(|| Retention::new(&name.shard, retain_ms, now_ms)).add(name, size);
        }
        if let Some(expired) = retention.map(Retention::finish) {
            delete(store, expired.snapshots(), &mut pruned)?;
            delete(store, expired.segments_and_branches(), &mut pruned)?;
        }
    }
    Ok(pruned)
}

fn delete(
    store: &Store,
    objects: impl Iterator<Item = (ObjectName, u64)>,
    pruned: &mut Pruned,
) -> Result<(), ReadError> {
    let mut objects = objects.map(|(name, size)| (name.to_string(), size)).peekable();
    while objects.peek().is_some() {
        let (names, sizes): (Vec<String>, Vec<u64>) = objects.by_ref().take(BATCH).unzip();
        store.delete(&names)?;
        pruned.objects += names.len() as u64;
        pruned.bytes += sizes.iter().sum::<u64>();
    }
    Ok(())
}
