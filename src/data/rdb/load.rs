//! Loads an RDB snapshot into a new keyspace, either completely or not at all.

use super::SkippedModules;
use super::build::ValueBuilder;
use super::error::RdbError;
use super::outline;
use super::read::{Entry, Item, Reader};
use super::write::Position;
use crate::base::model::carrier::{RDB_FIELD, StateRecord};
use crate::data::store::access::AccessClock;
use crate::data::store::table::AHEAD_MAX;
use crate::data::store::{DATABASES, Keyspace, Limits, Value};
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
    read_snapshot(Target::New, from, options, expire_before_ms, |_, _| {}, skipped)
}

/// Adds the snapshot's keys to `keyspace`, replacing those that exist. `visit` is called before each, with its expiry
/// time. Also returns the snapshot's length.
pub(crate) fn load_into(
    keyspace: Keyspace,
    from: impl Read,
    options: LoadOptions,
    visit: impl FnMut(&mut Keyspace, Option<u64>),
) -> Result<(Loaded, u64), RdbError> {
    let target = Target::Existing(Box::new(keyspace));
    read_snapshot(target, from, options, None, visit, &mut SkippedModules::default())
}

/// Fails whenever [`load`] would, but keeps no keys.
pub(crate) fn verify(
    from: impl Read,
    options: LoadOptions,
    skipped: &mut SkippedModules,
) -> Result<Loaded, RdbError> {
    read_snapshot(Target::None, from, options, None, |_, _| {}, skipped).map(|(loaded, _)| loaded)
}

/// The keyspace that receives the keys.
enum Target {
    New,
    /// The snapshot is a backup, whose state records must not replace those of the group.
    Existing(Box<Keyspace>),
    None,
}

fn read_snapshot(
    target: Target,
    from: impl Read,
    options: LoadOptions,
    expire_before_ms: Option<u64>,
    mut visit: impl FnMut(&mut Keyspace, Option<u64>),
    skipped: &mut SkippedModules,
) -> Result<(Loaded, u64), RdbError> {
    let ages = options.ages;
    let (mut reader, mut builder) = (Reader::new(from)?, ValueBuilder::default());
    let (mut expired, mut pending) = (0, Vec::with_capacity(AHEAD_MAX));
    let keeps_keys = !matches!(target, Target::None);
    let (mut keyspace, takes_records) = match target {
        Target::Existing(keyspace) => (*keyspace, false),
        Target::New | Target::None => (options.empty_keyspace(), true),
    };
    let mut records = Vec::new();
    let mut functions = Vec::new();
    let mut position = PositionFields::default();
    loop {
        let expire_before_ms = expire_before_ms.filter(|_| position.replid.is_none());
        builder.expire_before_ms = expire_before_ms;
        let item = reader.next_with(|source, version, kind, key| {
            if !keeps_keys {
                return Ok(outline::read(source, version, kind, key)?.map(|_| None));
            }
            let value = builder.read(source, version, kind, key, keyspace.seed())?;
            Ok((!value.is_empty_collection()).then_some(Some(value)))
        })?;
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
            Item::Entry(Entry { db, key, value, expires_at_ms, used }) => {
                if expires_at_ms.zip(expire_before_ms).is_some_and(|(at_ms, now_ms)| at_ms < now_ms) {
                    expired += 1;
                    continue;
                }
                let db = keyspace.database(db)?;
                let Some(value) = value else { continue };
                visit(&mut keyspace, expires_at_ms);
                let access = used.and_then(|used| ages.note(used));
                pending.push(LoadedKey { db, key, value, expires_at_ms, access });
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
    let expired = expired + builder.expired_hashes();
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
