//! Finds the installations, shards and objects of a destination.

use super::ReadError;
use crate::archive::format::{
    CLOCK_SKEW_MS, NameError, ObjectKind, ObjectName, escape, raw_marker, unescape,
};
use crate::archive::io::shared_records;
use crate::archive::io::store::{Object, Store, StoreError, StoreErrorKind};
use crate::archive::policy;
use crate::archive::timeline::shard::{Shard, ShardBuilder};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

pub(super) fn no_archive(store: &Store) -> ReadError {
    ReadError::Failed(format!(
        "there is no archive at {}; give the URL that the archiver writes to",
        store.location()
    ))
}

/// The directories of the installations that `wanted` selects, by name. Fails if there are none.
pub(super) fn installations(
    store: &Store,
    wanted: Option<&str>,
) -> Result<BTreeMap<String, Vec<String>>, ReadError> {
    let (mut selected, mut others) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
    let mut refusal = None;
    for top in store.directories("")? {
        let Some(name) = unescape(&top).filter(|name| escape(name) == top) else { continue };
        let is_wanted = |wanted: &str| wanted == name || wanted.starts_with(&format!("{top}/"));
        // A destination can also hold the private directories of other users.
        let ids = match (store.directories(&top), wanted) {
            (Err(error), None) if error.kind() == StoreErrorKind::Refused => {
                return Err(ReadError::Failed(format!("{error}; to read only one archive, give --name")));
            }
            (Err(error), Some(wanted)) if error.kind() == StoreErrorKind::Refused && !is_wanted(wanted) => {
                refusal = Some(error);
                continue;
            }
            (ids, _) => ids?,
        };
        for id in ids {
            let directory = format!("{top}/{id}");
            if !id.starts_with("group-") && !id.starts_with("cluster-") {
                continue;
            }
            match wanted.is_none_or(|wanted| wanted == name || wanted == directory) {
                true => selected.entry(name.clone()).or_default().push(directory),
                false => others.push(name.clone()),
            }
        }
    }
    others.dedup();
    match wanted {
        _ if !selected.is_empty() => Ok(selected),
        Some(wanted) if !others.is_empty() => Err(ReadError::Usage(format!(
            "{} holds no archive of '{wanted}'; name one of: {}",
            store.location(),
            others.join(", ")
        ))),
        _ => Err(refusal.map_or_else(|| no_archive(store), ReadError::from)),
    }
}

pub(crate) fn shards(store: &Store, installation: &str) -> Result<Vec<String>, ReadError> {
    let is_shard = |it: &String| it != shared_records::DIRECTORY && it != policy::DIRECTORY;
    let shards = store.directories(installation)?.into_iter().filter(is_shard);
    Ok(shards.map(|shard| format!("{installation}/{shard}")).collect())
}

pub(crate) struct Snapshot {
    pub(crate) name: ObjectName,
    pub(crate) size: u64,
    /// It has values that cannot be replayed.
    pub(crate) is_raw: bool,
}

/// Oldest first.
pub(crate) fn snapshots(store: &Store, shard: &str) -> Result<Vec<Snapshot>, ReadError> {
    let objects: Vec<Object> = store.list(&format!("{shard}/snapshots"), None).collect::<Result<_, _>>()?;
    let names = BTreeSet::from_iter(objects.iter().map(|object| object.name.as_str()));
    let mut snapshots = Vec::new();
    for object in &objects {
        let is_raw = names.contains(raw_marker(&object.name).as_str());
        snapshots.extend(parse(Ok(object.clone()))?.map(|(name, size)| Snapshot { name, size, is_raw }));
    }
    Ok(snapshots)
}

/// Passes on a shard's segments whose names follow `after`, until `add` returns false, and then all its branches. A
/// branch is stored before its segments, so this order cannot miss it while an archiver runs.
pub(crate) fn segments_and_branches(
    store: &Store,
    shard: &str,
    after: Option<&str>,
    mut add: impl FnMut(ObjectName, u64) -> bool,
) -> Result<(), ReadError> {
    for (directory, after) in [("segments", after), ("branches", None)] {
        for object in store.list(&format!("{shard}/{directory}"), after) {
            if parse(object)?.is_some_and(|(name, size)| !add(name, size)) {
                break;
            }
        }
    }
    Ok(())
}

/// Lists what the moments in `times` normally need. `None` if the directory has no objects.
pub(super) fn shard(
    store: &Store,
    directory: &str,
    times: &RangeInclusive<u64>,
    now_ms: u64,
) -> Result<Option<Shard>, ReadError> {
    let snapshots = snapshots(store, directory)?;
    let base = snapshots.iter().map(|it| &it.name).rfind(|name| name.created_ms <= *times.start());
    let listed_from_ms = base.map_or(0, |base| base.created_ms);
    let after = base.map(|base| base.shard.segments_from(listed_from_ms.saturating_sub(CLOCK_SKEW_MS)));
    let (mut builder, mut raw_snapshots) = (None, Vec::new());
    for Snapshot { name, size, is_raw } in snapshots {
        let builder = builder.get_or_insert_with(|| ShardBuilder::new(&name.shard, now_ms));
        if is_raw { raw_snapshots.push((name, size)) } else { builder.add(name, size) }
    }
    segments_and_branches(store, directory, after.as_deref(), |name, size| {
        // An archiver that catches up stores segments long after their marks.
        let is_beyond = matches!(&name.kind, ObjectKind::Segment(segment)
            if segment.from_ms.min(name.created_ms.saturating_sub(CLOCK_SKEW_MS)) > *times.end());
        builder.get_or_insert_with(|| ShardBuilder::new(&name.shard, now_ms)).add(name, size);
        !is_beyond
    })?;
    Ok(builder.map(|builder| Shard { raw_snapshots, listed_from_ms, ..builder.finish() }))
}

/// Other files are ignored.
fn parse(object: Result<Object, StoreError>) -> Result<Option<(ObjectName, u64)>, ReadError> {
    let object = object?;
    match ObjectName::parse(&object.name) {
        Ok(name) => Ok(Some((name, object.size))),
        Err(NameError::Unknown) => Ok(None),
        Err(error) => Err(ReadError::Failed(format!("cannot read {}: {error}", object.name))),
    }
}
