//! Deletes the objects that retention no longer keeps. It reads only names, so it needs no key.

use super::read::{ReadError, listing};
use super::shared_records;
use super::store::Store;
use crate::archive::format::{ObjectName, ShardPath, raw_marker};
use crate::archive::retention::Retention;
use std::time::Duration;

/// The most that S3 deletes in one request.
const BATCH: usize = 1000;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Pruned {
    pub(crate) objects: u64,
    pub(crate) bytes: u64,
}

/// Tells without listing any segments whether `prune` is likely to delete something.
pub(crate) fn has_expired_snapshot(
    store: &Store,
    shard: &ShardPath,
    retain: Duration,
    now_ms: u64,
) -> Result<bool, ReadError> {
    let cutoff_ms = Retention::cutoff_ms(u64::try_from(retain.as_millis()).unwrap_or(u64::MAX), now_ms);
    // The newest snapshot before the cutoff is kept.
    Ok(listing::snapshots(store, &shard.to_string())?.get(1).is_some_and(|it| it.name.created_ms < cutoff_ms))
}

/// Lists all of each shard's segments, because after a wrong clock any of them can need an old snapshot.
/// `current` are the shards that the fleet has now.
pub(crate) fn prune(
    store: &Store,
    shards: &[String],
    current: &[String],
    retain_ms: u64,
    now_ms: u64,
) -> Result<Pruned, ReadError> {
    let mut pruned = Pruned::default();
    for shard in shards {
        let snapshots = listing::snapshots(store, shard)?;
        let mut retention = None;
        let mut add = |name: ObjectName, size| {
            retention.get_or_insert_with(|| Retention::new(&name.shard, retain_ms, now_ms)).add(name, size);
            true
        };
        for snapshot in &snapshots {
            add(snapshot.name.clone(), snapshot.size);
        }
        listing::segments_and_branches(store, shard, None, add)?;
        let Some(mut retention) = retention else { continue };
        if !current.contains(shard) {
            retention.set_removed(oldest_base_ms(store, current, Retention::cutoff_ms(retain_ms, now_ms))?);
        }
        let expired = retention.finish();
        delete(store, expired.snapshots(), &mut pruned)?;
        let is_raw = |name: &ObjectName| snapshots.iter().any(|it| it.is_raw && it.name == *name);
        let raw = expired.snapshots().filter(|(name, _)| is_raw(name));
        raw.map(|(name, _)| [raw_marker(&name.to_string())]).try_for_each(|marker| store.delete(&marker))?;
        delete(store, expired.segments_and_branches(), &mut pruned)?;
    }
    Ok(pruned)
}

/// The creation time of the oldest snapshot from which one of these shards replays the cutoff, or 0.
fn oldest_base_ms(store: &Store, shards: &[String], cutoff_ms: u64) -> Result<u64, ReadError> {
    let mut bases = Vec::new();
    for shard in shards {
        let times = listing::snapshots(store, shard)?.into_iter().map(|it| it.name.created_ms);
        bases.extend(times.filter(|&ms| ms < cutoff_ms).max());
    }
    Ok(bases.into_iter().min().unwrap_or(0))
}

/// Keeps the record of shared users and settings that was in effect at the cutoff, and all later ones.
pub(crate) fn prune_shared_records(
    store: &Store,
    installation: &str,
    cutoff_ms: u64,
    pruned: &mut Pruned,
) -> Result<(), ReadError> {
    let Some(kept) = shared_records::at(store, installation, cutoff_ms)?.into_iter().next() else {
        return Ok(());
    };
    let mut expired = Vec::new();
    shared_records::list(store, installation, cutoff_ms, |name, size| {
        if name.rank() < kept.rank() && name.created_ms < cutoff_ms {
            expired.push((name, size));
        }
        if expired.len() == BATCH {
            delete(store, expired.drain(..), pruned)?;
        }
        Ok(true)
    })?;
    delete(store, expired.into_iter(), pruned)
}

fn delete<N: ToString>(
    store: &Store,
    objects: impl Iterator<Item = (N, u64)>,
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
