//! Loads an RDB snapshot into a new keyspace, either completely or not at all.

use super::VERSION_READ_MAX;
use super::error::RdbError;
use super::read::{Item, Reader};
use super::source::Source;
use super::value::{self, Decoded};
use super::write::Position;
use crate::store::access::AccessClock;
use crate::store::{DATABASES, Hash, HashSeed, Keyspace, Limits, List, Set, Str, Value, ZSet};
use crc_fast::CrcAlgorithm;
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

/// Settings for the keyspace that a snapshot is loaded into.
#[derive(Clone, Copy, Debug)]
pub struct LoadOptions {
    /// Hash table seed.
    pub seed: u64,
    /// Size limits for the compact encodings.
    pub limits: Limits,
    /// LRU or LFU tracking mode and the current time.
    pub ages: AccessClock,
    /// Number of databases on the server, or [`CLUSTER_LAYOUT`](crate::store::CLUSTER_LAYOUT).
    pub databases: usize,
}

/// Default settings with the given seed.
impl From<u64> for LoadOptions {
    fn from(seed: u64) -> Self {
        LoadOptions { seed, limits: Limits::default(), ages: AccessClock::default(), databases: DATABASES }
    }
}

/// Loads a complete RDB snapshot. Keys that expired before `expire_before_ms` are skipped, unless the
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
pub fn load_front(
    from: impl Read,
    options: impl Into<LoadOptions>,
    expire_before_ms: Option<u64>,
) -> Result<(Loaded, u64), RdbError> {
    let mut reader = Reader::new(from)?;
    let LoadOptions { seed, limits, ages, databases } = options.into();
    let mut keyspace = Keyspace::with_layout(seed, databases);
    keyspace.set_limits(limits);
    let mut expired = 0;
    let mut functions = Vec::new();
    let (mut replid, mut offset, mut stream_db) = (None, None, 0);
    loop {
        match reader.next_item()? {
            Item::Aux { name, value } => {
                let text = std::str::from_utf8(&value).unwrap_or_default();
                match name.as_slice() {
                    b"repl-id" if value.len() == 40 => replid = Some(text.to_owned()),
                    b"repl-offset" => offset = text.parse().ok(),
                    b"repl-stream-db" => stream_db = text.parse().unwrap_or(0),
                    _ => {}
                }
            }
            Item::Entry(entry) => {
                if let (Some(now_ms), Some(at_ms)) = (expire_before_ms, entry.expires_at_ms)
                    && at_ms < now_ms
                    && replid.is_none()
                {
                    expired += 1;
                    continue;
                }
                let db = keyspace.database(entry.db)?;
                let value = to_store(entry.value, keyspace.seed());
                let access = entry.used.and_then(|used| ages.note(used));
                keyspace.insert_loaded(db, &entry.key, value, entry.expires_at_ms, access);
            }
            Item::Function(text) => functions.push(text),
            Item::End => break,
        }
    }
    let position = match (replid, offset) {
        (Some(replid), Some(offset)) => Some(Position { replid, offset, stream_db }),
        _ => None,
    };
    Ok((Loaded { keyspace, position, expired, functions }, reader.offset()))
}

/// Length of the DUMP footer, which holds the version and checksum.
pub const DUMP_FOOT_BYTES: usize = 10;

/// The value in a DUMP payload, for RESTORE.
pub fn restore(payload: &[u8], seed: &HashSeed) -> Result<Value, RdbError> {
    let cut_off = || RdbError::Truncated(payload.len() as u64);
    let body = payload.len().checked_sub(DUMP_FOOT_BYTES).ok_or_else(cut_off)?;
    let (value, foot) = payload.split_at(body);
    let version = u16::from_le_bytes([foot[0], foot[1]]);
    if version > VERSION_READ_MAX {
        return Err(RdbError::Version(version));
    }
    let found = u64::from_le_bytes([foot[2], foot[3], foot[4], foot[5], foot[6], foot[7], foot[8], foot[9]]);
    let computed = crc_fast::checksum(CrcAlgorithm::Crc64Redis, &payload[..body + 2]);
    if found != computed {
        return Err(RdbError::Checksum { found, computed });
    }
    // A payload with only a footer is invalid, but as in Redis the version and checksum are checked first.
    let (kind, rest) = value.split_first().ok_or_else(cut_off)?;
    let mut source = Source::new(rest);
    let decoded = value::read(&mut source, *kind, b"")?;
    if source.offset() != rest.len() as u64 || decoded.is_empty_aggregate() {
        return Err(source.malformed("payload is not exactly one value"));
    }
    Ok(to_store(decoded, seed))
}

fn to_store(decoded: Decoded, seed: &HashSeed) -> Value {
    match decoded {
        Decoded::String(bytes) => Value::Str(Str::new(&bytes)),
        Decoded::List(items) => {
            let mut list = List::new(seed);
            for item in items {
                list.push_back(&item);
            }
            Value::List(Box::new(list))
        }
        Decoded::Set(members) => {
            let mut set = Set::default();
            for member in members {
                set.insert(seed, &member);
            }
            Value::Set(set)
        }
        Decoded::Hash(pairs) => {
            let mut hash = Hash::default();
            for (field, value) in pairs {
                hash.set(seed, &field, &value);
            }
            Value::Hash(hash)
        }
        Decoded::SortedSet(mut pairs) => {
            // Redis writes members in descending order, and we write large sets unordered. Ascending inserts
            // are faster and fill the tree's leaves.
            pairs.sort_unstable_by(|one, other| one.1.total_cmp(&other.1).then_with(|| one.0.cmp(&other.0)));
            let mut zset = ZSet::default();
            for (member, score) in pairs {
                zset.insert(seed, score, &member);
            }
            Value::ZSet(zset)
        }
        Decoded::PackedHash(pairs) => {
            let mut hash = Hash::default();
            for (field, value) in pairs {
                hash.set_as_it_is(seed, &field, &value);
            }
            Value::Hash(hash)
        }
        Decoded::PackedSortedSet(pairs) => {
            let mut zset = ZSet::default();
            for (member, score) in pairs {
                zset.insert_as_it_is(seed, score, &member);
            }
            Value::ZSet(zset)
        }
        Decoded::Stream(stream) => Value::Stream(stream),
    }
}
