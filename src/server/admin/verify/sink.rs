//! The snapshot sink that reduces a data set to one checksum per bucket of keys.

use crate::base::model::verify::{BUCKETS, KEY_BYTES_MAX, Marker};
use crate::data::store::access::KeyUsage;
use crate::data::store::checksum::{Checksum, ELEMENT_COST, combine, hash};
use crate::data::store::cow::Retained;
use crate::data::store::pieces::Piece;
use crate::data::store::{SnapshotSink, Value};
use std::collections::VecDeque;

const LISTED_KEYS_MAX: usize = 100_000;
/// The work on one large string or stream per slice, in bytes hashed.
const STEP_COST: usize = 256 * 1024;

pub(super) struct ListedKey {
    pub db: usize,
    /// At most [`KEY_BYTES_MAX`] + 1 bytes, so that the client can tell a truncated name.
    pub name: Box<[u8]>,
    /// A hash of the database and the full name.
    pub id: u64,
    pub checksum: u64,
}

/// A key whose value is being hashed.
struct OpenKey {
    db: usize,
    id: u64,
    /// Set if its bucket is listed.
    name: Option<Box<[u8]>>,
    /// A hash of its id, type and expiry time.
    header: u64,
    value: Checksum,
}

pub(super) struct ChecksumSink {
    marker: Marker,
    pub buckets: Vec<u64>,
    pub keys: u64,
    pub listed: Vec<ListedKey>,
    pub is_list_truncated: bool,
    name_bytes: usize,
    /// The work so far, in bytes hashed.
    cost: usize,
    /// The key at the scan's position, by its id, if it needs several slices.
    prepared: Option<(u64, Checksum)>,
    deferred: VecDeque<(OpenKey, std::vec::IntoIter<Piece>)>,
    retained: Retained,
}

fn bucket_of(id: u64) -> usize {
    (id % BUCKETS as u64) as usize
}

impl ChecksumSink {
    pub(super) fn new(marker: Marker) -> Self {
        ChecksumSink {
            marker,
            buckets: vec![0; BUCKETS],
            keys: 0,
            listed: Vec::new(),
            is_list_truncated: false,
            name_bytes: 0,
            cost: 0,
            prepared: None,
            deferred: VecDeque::new(),
            retained: Retained::default(),
        }
    }

    fn take_checksum(&mut self, id: u64) -> Checksum {
        let prepared = self.prepared.take_if(|(prepared, _)| *prepared == id);
        prepared.map_or_else(|| Checksum::new(self.marker.now_ms), |(_, checksum)| checksum)
    }

    fn finish_key(&mut self, mut key: OpenKey) {
        self.cost += key.value.take_cost();
        let Some(checksum) = key.value.finish().map(|value| combine(key.header, value)) else { return };
        let bucket = &mut self.buckets[bucket_of(key.id)];
        *bucket = bucket.wrapping_add(checksum);
        self.keys += 1;
        let Some(name) = key.name else { return };
        if self.listed.len() < LISTED_KEYS_MAX {
            self.name_bytes += name.len();
            self.listed.push(ListedKey { db: key.db, name, id: key.id, checksum });
        } else {
            self.is_list_truncated = true;
        }
    }
}

impl SnapshotSink for ChecksumSink {
    fn prepare(&mut self, db: usize, key: &[u8], value: &Value) -> bool {
        if !Checksum::needs_steps(value) {
            return true;
        }
        let id = hash(db as u64, key);
        let mut checksum = self.take_checksum(id);
        let is_complete = checksum.add_unshared(value, STEP_COST);
        self.cost += checksum.take_cost();
        self.prepared = Some((id, checksum));
        is_complete
    }

    fn entry(
        &mut self,
        db: usize,
        key: &[u8],
        value: &mut Value,
        expire_at_ms: Option<u64>,
        _: Option<KeyUsage>,
    ) {
        let (id, at_ms) = (hash(db as u64, key), expire_at_ms.unwrap_or(u64::MAX));
        let mut checksum = self.take_checksum(id);
        if at_ms < self.marker.now_ms {
            return;
        }
        checksum.add_unshared(value, usize::MAX);
        let is_listed = self.marker.listed.contains(&bucket_of(id));
        let name = is_listed.then(|| key[..key.len().min(KEY_BYTES_MAX + 1)].into());
        let header = hash(combine(id, at_ms), value.type_name().as_bytes());
        let mut open = OpenKey { db, id, name, header, value: checksum };
        match value.share(&self.retained) {
            Some(pieces) => self.deferred.push_back((open, pieces.into_iter())),
            None => {
                open.value.add_elements(value);
                self.finish_key(open);
            }
        }
    }

    fn is_behind(&self) -> bool {
        !self.deferred.is_empty()
    }

    fn catch_up(&mut self) {
        let Some((mut key, mut pieces)) = self.deferred.pop_front() else { return };
        let Some(piece) = pieces.next() else { return self.finish_key(key) };
        key.value.add_piece(&piece);
        self.cost += ELEMENT_COST + key.value.take_cost();
        self.deferred.push_front((key, pieces));
    }

    /// There is no output, so the work done limits a slice instead.
    fn held_bytes(&self) -> usize {
        self.cost
    }

    fn allocated_bytes(&self) -> usize {
        let listed = self.listed.capacity() * size_of::<ListedKey>() + self.name_bytes;
        BUCKETS * size_of::<u64>() + listed + self.retained.bytes()
    }
}
