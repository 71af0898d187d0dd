//! Loads an RDB snapshot into a new keyspace, either completely or not at all.

use super::SkippedModules;
use super::error::RdbError;
use super::read::{Entry, Item, Reader};
use super::value::Decoded;
use super::write::Position;
use crate::base::model::carrier::{RDB_FIELD, StateRecord};
use crate::data::store::access::AccessClock;
use crate::data::store::listpack::Element;
use crate::data::store::table::AHEAD_MAX;
use crate::data::store::{DATABASES, Hash, HashSeed, Keyspace, Limits, List, Set, Str, Value, ZSet};
use std::io::Read;

/// The contents of an RDB snapshot.
pub struct Loaded {
    pub keyspace: Keyspace,
    /// The replication position, if the snapshot has one. Its selected database may not exist on this server.
    pub position: Option<Position>,
    /// Number of expired keys that were skipped.
    pub expired: u64,
    /// Source code of the function libraries.
    pub functions: Vec<Vec<u8>>,
}

impl Loaded {
    /// The database in which the replication stream continues.
    pub(crate) fn stream_db(&self) -> usize {
        self.position.as_ref().map_or(0, |position| position.stream_db)
    }
}

/// Settings for the keyspace that a snapshot is loaded into.
#[derive(Clone, Copy, Debug)]
pub struct LoadOptions {
    /// Hash table seed, unless the snapshot has one.
    pub seed: u64,
    /// Size limits for the compact encodings.
    pub limits: Limits,
    /// LRU or LFU tracking mode and the current time.
    pub ages: AccessClock,
    /// Number of databases on the server, or `CLUSTER_LAYOUT`.
    pub databases: usize,
}

impl LoadOptions {
    pub(crate) fn empty_keyspace(&self) -> Keyspace {
        let mut keyspace = Keyspace::with_layout(self.seed, self.databases);
        keyspace.set_limits(self.limits);
        keyspace
    }
}

/// Default settings with the given seed.
impl From<u64> for LoadOptions {
    fn from(seed: u64) -> Self {
        LoadOptions { seed, limits: Limits::default(), ages: AccessClock::default(), databases: DATABASES }
    }
}

/// Loads a complete RDB snapshot. Keys and hash fields that expired before `expire_before_ms` are skipped, unless the
/// snapshot has a replication ID: replicas may then resume from it and must receive a DEL for each expired
/// key. A replica also keeps expired keys, because only its master may delete them.
pub fn load(
    from: impl Read,
    options: impl Into<LoadOptions>,
    expire_before_ms: Option<u64>,
) -> Result<Loaded, RdbError> {
    load_front(from, options, expire_before_ms).map(|(loaded, _)| loaded)
}

/// Like `load`, for a file with more data after the snapshot. Also returns the snapshot's length in bytes.
pub(crate) fn load_front(
    from: impl Read,
    options: impl Into<LoadOptions>,
    expire_before_ms: Option<u64>,
) -> Result<(Loaded, u64), RdbError> {
    load_noting_modules(from, options.into(), expire_before_ms, &mut SkippedModules::default())
}

pub(crate) fn load_noting_modules(
    from: impl Read,
    options: LoadOptions,
    expire_before_ms: Option<u64>,
    skipped: &mut SkippedModules,
) -> Result<(Loaded, u64), RdbError> {
    read_snapshot(None, from, options, expire_before_ms, |_, _, _| true, skipped)
}

/// Adds the snapshot's keys to `keyspace`, replacing those that exist. `visit` sees each one first, with its database.
/// Also returns the snapshot's length.
pub(crate) fn load_into(
    keyspace: Keyspace,
    from: impl Read,
    options: LoadOptions,
    mut visit: impl FnMut(&mut Keyspace, usize, &Entry),
) -> Result<(Loaded, u64), RdbError> {
    let keeps = |keyspace: &mut Keyspace, db, entry: &Entry| {
        visit(keyspace, db, entry);
        true
    };
    read_snapshot(Some(keyspace), from, options, None, keeps, &mut SkippedModules::default())
}

/// Fails whenever [`load`] would, but keeps no keys.
pub(crate) fn verify(
    from: impl Read,
    options: LoadOptions,
    skipped: &mut SkippedModules,
) -> Result<Loaded, RdbError> {
    read_snapshot(None, from, options, None, |_, _, _| false, skipped).map(|(loaded, _)| loaded)
}

/// With a `base`, the snapshot is a backup, whose state records must not replace those of the group.
fn read_snapshot(
    base: Option<Keyspace>,
    from: impl Read,
    options: LoadOptions,
    expire_before_ms: Option<u64>,
    mut keeps: impl FnMut(&mut Keyspace, usize, &Entry) -> bool,
    skipped: &mut SkippedModules,
) -> Result<(Loaded, u64), RdbError> {
    let ages = options.ages;
    let mut reader = Reader::new(from)?;
    let (mut expired, mut pending) = (0, Vec::with_capacity(AHEAD_MAX));
    let (takes_records, mut records) = (base.is_none(), Vec::new());
    let mut keyspace = base.unwrap_or_else(|| options.empty_keyspace());
    let mut functions = Vec::new();
    let mut position = PositionFields::default();
    loop {
        let item = reader.next_item()?;
        skipped.note(&item);
        match item {
            Item::Aux { name, value } if takes_records && name == RDB_FIELD => {
                if let Some(StateRecord::ScanOrder(order)) = StateRecord::parse(&value) {
                    insert_batch(&mut keyspace, &mut pending);
                    keyspace.reconcile_scan_order(order);
                }
                records.push(value);
            }
            Item::Aux { name, value } => position.note(&name, &value),
            Item::Entry(mut entry) => {
                if let Some(now_ms) = expire_before_ms.filter(|_| position.replid.is_none()) {
                    entry.value.remove_expired_fields(now_ms);
                    if entry.expires_at_ms.is_some_and(|at_ms| at_ms < now_ms)
                        || entry.value.is_empty_aggregate()
                    {
                        expired += 1;
                        continue;
                    }
                }
                let db = keyspace.database(entry.db)?;
                if !keeps(&mut keyspace, db, &entry) {
                    continue;
                }
                let value = to_store(entry.value, keyspace.seed());
                let access = entry.used.and_then(|used| ages.note(used));
                pending.push(LoadedKey {
                    db,
                    key: entry.key,
                    value,
                    expires_at_ms: entry.expires_at_ms,
                    access,
                });
                if pending.len() == AHEAD_MAX {
                    insert_batch(&mut keyspace, &mut pending);
                }
            }
            Item::Function(text) => functions.push(text),
            Item::End => break,
        }
    }
    insert_batch(&mut keyspace, &mut pending);
    keyspace.loaded_records = records;
    let position = position.finish();
    Ok((Loaded { keyspace, position, expired, functions }, reader.offset()))
}

/// Collects the replication position from auxiliary fields.
#[derive(Default)]
pub(crate) struct PositionFields {
    replid: Option<String>,
    offset: Option<u64>,
    stream_db: usize,
}

impl PositionFields {
    pub(crate) fn note(&mut self, name: &[u8], value: &[u8]) {
        let text = std::str::from_utf8(value).unwrap_or_default();
        match name {
            b"repl-id" if value.len() == 40 => self.replid = Some(text.to_owned()),
            b"repl-offset" => self.offset = text.parse().ok(),
            b"repl-stream-db" => self.stream_db = text.parse().unwrap_or(0),
            _ => {}
        }
    }

    pub(crate) fn finish(self) -> Option<Position> {
        Some(Position { replid: self.replid?, offset: self.offset?, stream_db: self.stream_db })
    }
}

struct LoadedKey {
    db: usize,
    key: Vec<u8>,
    value: Value,
    expires_at_ms: Option<u64>,
    access: Option<u32>,
}

/// Overlaps the cache misses of the inserts, which grow with the table. A cluster's snapshot is grouped by slot, as
/// its table is, so it causes few.
fn insert_batch(keyspace: &mut Keyspace, keys: &mut Vec<LoadedKey>) {
    if let Some(first) = keys.first().filter(|_| !keyspace.has_slots()) {
        keyspace.look_ahead(first.db, keys.len(), |index, _| keys.get(index).map(|loaded| &loaded.key[..]));
    }
    for LoadedKey { db, key, value, expires_at_ms, access } in keys.drain(..) {
        keyspace.insert_loaded(db, &key, value, expires_at_ms, access);
    }
}

fn is_large(lengths: impl Iterator<Item = usize>) -> bool {
    lengths.map(|length| size_of::<Vec<u8>>() + length).sum::<usize>() > 4 << 20
}

pub(crate) fn to_store(decoded: Decoded, seed: &HashSeed) -> Value {
    let was_packed = matches!(
        decoded,
        Decoded::PackedHash(_) | Decoded::PackedSortedSet(_) | Decoded::PackedExpiringHash(_)
    );
    match decoded {
        // A large collection is freed element by element, so that loading does not hold it twice.
        Decoded::Set(members) if is_large(members.iter().map(Vec::len)) => {
            let mut set = Set::default();
            members.into_iter().for_each(|member| _ = set.insert(seed, &member));
            Value::Set(set)
        }
        Decoded::Hash(pairs) if is_large(pairs.iter().map(|(name, value)| name.len() + value.len())) => {
            let mut hash = Hash::default();
            pairs.into_iter().for_each(|(name, value)| _ = hash.set(seed, &name, &value));
            Value::Hash(hash)
        }
        Decoded::SortedSet(mut pairs) if is_large(pairs.iter().map(|(member, _)| member.len())) => {
            // Ascending inserts are faster and fill the tree's leaves.
            pairs.sort_unstable_by(|one, other| one.1.total_cmp(&other.1).then_with(|| one.0.cmp(&other.0)));
            let mut zset = ZSet::default();
            zset.grow(seed);
            pairs.into_iter().for_each(|(member, score)| _ = zset.insert(seed, score, &member));
            Value::ZSet(zset)
        }

        Decoded::String(bytes) => Value::Str(Str::new(&bytes)),
        Decoded::List(items) => {
            let mut list = List::new(seed);
            for item in items {
                list.push_back(&item);
            }
            Value::List(Box::new(list))
        }
        Decoded::Set(members) => {
            Value::Set(Set::from_members(seed, members.iter().map(|member| Element::Text(member))))
        }
        Decoded::Hash(pairs) | Decoded::PackedHash(pairs) => Value::Hash(Hash::from_fields(
            seed,
            pairs.iter().map(|(name, value)| (&name[..], &value[..], None)),
            was_packed,
        )),
        Decoded::ExpiringHash(fields) | Decoded::PackedExpiringHash(fields) => {
            Value::Hash(Hash::from_fields(
                seed,
                fields.iter().map(|(name, value, at_ms)| (&name[..], &value[..], *at_ms)),
                was_packed,
            ))
        }
        Decoded::SortedSet(pairs) | Decoded::PackedSortedSet(pairs) => Value::ZSet(ZSet::from_members(
            seed,
            pairs.iter().map(|(member, score)| (Element::Text(member), *score)).collect(),
            was_packed,
        )),
        Decoded::Stream(stream) => Value::Stream(stream),
    }
}
