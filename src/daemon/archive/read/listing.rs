//! Finds the installations, shards and objects of a destination.

use super::ReadError;
use crate::archive::format::{NameError, ObjectName, escape, unescape};
use crate::daemon::archive::store::{Object, Store, StoreError};
use std::collections::BTreeMap;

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
    for top in store.directories("")? {
        let Some(name) = unescape(&top).filter(|name| escape(name) == top) else { continue };
        for id in store.directories(&top)? {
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
        _ => Err(no_archive(store)),
    }
}

pub(crate) fn shards(store: &Store, installation: &str) -> Result<Vec<String>, ReadError> {
    Ok(store.directories(installation)?.iter().map(|shard| format!("{installation}/{shard}")).collect())
}

/// The objects of a shard with their sizes. Other files are ignored.
pub(crate) fn objects<'a>(
    store: &'a Store,
    shard: &'a str,
) -> impl Iterator<Item = Result<(ObjectName, u64), ReadError>> + 'a {
    // A branch is stored before its segments. Listing it after them cannot miss it while an archiver runs.
    let kinds = ["snapshots", "segments", "branches"].into_iter();
    kinds
        .flat_map(move |kind| store.list(&format!("{shard}/{kind}"), None))
        .filter_map(|it| parse(it).transpose())
}

fn parse(object: Result<Object, StoreError>) -> Result<Option<(ObjectName, u64)>, ReadError> {
    let object = object?;
    match ObjectName::parse(&object.name) {
        Ok(name) => Ok(Some((name, object.size))),
        Err(NameError::Unknown) => Ok(None),
        Err(error) => Err(ReadError::Failed(format!("cannot read {}: {error}", object.name))),
    }
}
