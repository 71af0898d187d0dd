//! The objects that hold an installation's shared users and settings: their names, lookup and retention.
//!
//! Names sort from the highest revision to the lowest, so one listing request finds the record of any moment.

use super::read::ReadError;
use super::store::{Object, Store};
use crate::base::model::shared_state::Revision;
use crate::data::backup::SharedCounts;
use std::fmt;

/// A shard's directory never has a dot.
pub(super) const DIRECTORY: &str = "shared.state";
const VERSION: u32 = 1;
/// A name has the difference between this number and the revision.
const REVISION_LIMIT: u64 = 9_999_999_999_999_999;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecordName {
    pub(super) installation: String,
    /// Also the time of the change, in milliseconds since the Unix epoch.
    pub(crate) revision: Revision,
    pub(super) created_ms: u64,
    pub(crate) counts: SharedCounts,
    pub(super) writer: u32,
    pub(super) is_encrypted: bool,
}

impl RecordName {
    /// Of two copies of one revision, the later one has the current encryption keys.
    pub(super) fn rank(&self) -> (Revision, bool, u64, u32) {
        (self.revision, self.counts.is_complete(), self.created_ms, self.writer)
    }

    /// `None` for other files.
    fn parse(installation: &str, text: &str) -> Result<Option<Self>, ReadError> {
        let mut parts = text.rsplit('/').next().unwrap_or_default().split('.');
        let fields = parts.next().unwrap_or_default();
        let version = parts.next().and_then(|part| part.strip_prefix('v')?.parse::<u32>().ok());
        if let Some(newer) = version.filter(|version| *version > VERSION) {
            return Err(ReadError::Failed(format!(
                "cannot read {text}: it has version {newer}, but this release reads only {VERSION}; upgrade Vedette"
            )));
        }
        let name = Self::from_fields(installation, fields, text.ends_with(".age"));
        // Readers fetch an object by its formatted name, so only that spelling is valid.
        Ok(name.filter(|name| name.to_string() == text))
    }

    fn from_fields(installation: &str, fields: &str, is_encrypted: bool) -> Option<Self> {
        let [inverse, created, users, settings, writer] = Vec::from_iter(fields.split('-'))[..] else {
            return None;
        };
        Some(RecordName {
            installation: installation.to_owned(),
            revision: REVISION_LIMIT.checked_sub(inverse.parse().ok()?)?,
            created_ms: created.parse().ok()?,
            counts: SharedCounts { users: users.parse().ok(), settings: settings.parse().ok() },
            writer: u32::from_str_radix(writer, 16).ok()?,
            is_encrypted,
        })
    }
}

impl fmt::Display for RecordName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RecordName { installation, revision, created_ms, counts, writer, is_encrypted } = self;
        let [users, settings] = [counts.users, counts.settings]
            .map(|count| count.map_or_else(|| "x".to_owned(), |count| count.to_string()));
        let (start, age) = (name_start(installation, *revision), if *is_encrypted { ".age" } else { "" });
        write!(f, "{start}-{created_ms:013}-{users}-{settings}-{writer:08x}.v{VERSION}.json.zst{age}")
    }
}

fn name_start(installation: &str, revision: Revision) -> String {
    format!("{installation}/{DIRECTORY}/{:016}", REVISION_LIMIT.saturating_sub(revision))
}

/// Passes on the records up to this time with their sizes, from the highest revision down, until `visit` returns false.
pub(super) fn list(
    store: &Store,
    installation: &str,
    until_ms: u64,
    mut visit: impl FnMut(RecordName, u64) -> Result<bool, ReadError>,
) -> Result<(), ReadError> {
    let after = name_start(installation, until_ms);
    for object in store.list(&format!("{installation}/{DIRECTORY}"), Some(&after)) {
        let Object { name, size } = object?;
        if let Some(name) = RecordName::parse(installation, &name)?
            && !visit(name, size)?
        {
            break;
        }
    }
    Ok(())
}

/// The copies of the record that was in effect at this time, the preferred one first.
pub(super) fn at(store: &Store, installation: &str, unix_ms: u64) -> Result<Vec<RecordName>, ReadError> {
    let mut copies: Vec<RecordName> = Vec::new();
    list(store, installation, unix_ms, |name, _| {
        let is_copy = copies.first().is_none_or(|first| first.revision == name.revision);
        copies.extend(is_copy.then_some(name));
        Ok(is_copy)
    })?;
    copies.sort_by_key(|name| std::cmp::Reverse(name.rank()));
    Ok(copies)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::io::prune::{Pruned, prune_shared_records};
    use crate::archive::io::store::Location;
    use bytes::Bytes;

    const INSTALLATION: &str = "g/group-1";

    #[test]
    fn retention_keeps_the_record_of_every_moment_since_the_cutoff() {
        let root = tempfile::tempdir().unwrap();
        let store = Store::open(&Location::Directory(root.path().to_owned())).unwrap();
        let record = |revision, created_ms, users| RecordName {
            installation: INSTALLATION.to_owned(),
            revision,
            created_ms,
            counts: SharedCounts { users, settings: Some(1) },
            writer: 7,
            is_encrypted: false,
        };
        let (old, copy, kept) = (record(10, 11, Some(1)), record(20, 21, Some(2)), record(20, 22, Some(2)));
        let (incomplete, newest) = (record(20, 23, None), record(40, 41, Some(3)));
        for name in [&old, &copy, &kept, &incomplete, &newest] {
            store.put(&name.to_string(), Bytes::new()).unwrap();
        }
        let first_at = |unix_ms| at(&store, INSTALLATION, unix_ms).unwrap().into_iter().next();
        assert_eq!([9, 10, 19].map(first_at), [None, Some(old.clone()), Some(old)]);

        let mut pruned = Pruned::default();
        prune_shared_records(&store, INSTALLATION, 30, &mut pruned).unwrap();
        assert_eq!(pruned.objects, 3);
        assert_eq!([19, 30, u64::MAX].map(first_at), [None, Some(kept), Some(newest)]);
    }
}
