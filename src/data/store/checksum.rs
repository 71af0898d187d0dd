//! Checksums of values, for comparing a master with its replicas. They do not depend on encodings or hash seeds.
//!
//! A checksum is a sum of hashes of elements, so a large value can be processed in steps. It leaves out what
//! replication does not keep equal: a HyperLogLog's cached count, the sign of a zero score, and a stream's
//! counters, delivery times, idempotence records and idle consumers.

use super::hash_expiry::FieldWithExpiry;
use super::pieces::Piece;
use super::stream::node::EntryView;
use super::{Stream, StreamId, Value, hyperloglog};
use std::borrow::Cow;
use twox_hash::XxHash3_64;

const STRING_CHUNK_BYTES: usize = 64 * 1024;
/// The cost of visiting one element, in bytes hashed.
pub(crate) const ELEMENT_COST: usize = 128;

pub(crate) fn hash(seed: u64, bytes: &[u8]) -> u64 {
    // XXH3 mixes its seed only weakly with a short input, so the two are combined in a second round.
    combine(seed, XxHash3_64::oneshot(bytes))
}

pub(crate) fn combine(first: u64, second: u64) -> u64 {
    XxHash3_64::oneshot(&(u128::from(first) << 64 | u128::from(second)).to_le_bytes())
}

/// Returns a HyperLogLog in the dense encoding and without its cached count, which PFCOUNT also updates on a
/// replica. Other strings are unchanged.
pub(crate) fn normalize_string(bytes: &[u8]) -> Cow<'_, [u8]> {
    if bytes.len() >= STRING_CHUNK_BYTES || !hyperloglog::has_valid_header(bytes) {
        return Cow::Borrowed(bytes);
    }
    let mut dense = bytes.to_vec();
    if hyperloglog::make_dense(&mut dense).is_err() {
        return Cow::Borrowed(bytes);
    }
    let (at, cache) = hyperloglog::cache_bytes(0);
    dense[at..at + cache.len()].copy_from_slice(&cache);
    Cow::Owned(dense)
}

#[derive(Default)]
pub(crate) struct Checksum {
    /// Hash fields that expired before this time are left out.
    now_ms: u64,
    sum: u64,
    elements: u64,
    cost: usize,
    /// The next chunk of a string, or the next consumer group of a stream.
    next_part: usize,
    /// The next pending entry of that group.
    next_pending: StreamId,
}

impl Checksum {
    pub(crate) fn new(now_ms: u64) -> Self {
        Checksum { now_ms, ..Checksum::default() }
    }

    /// `None` for a hash whose fields have all expired.
    pub(crate) fn finish(&self) -> Option<u64> {
        (self.elements > 0).then_some(self.sum)
    }

    /// The work since the last call, in bytes hashed.
    pub(crate) fn take_cost(&mut self) -> usize {
        std::mem::take(&mut self.cost)
    }

    /// Whether [`Checksum::add_unshared`] may need several steps.
    pub(crate) fn needs_steps(value: &Value) -> bool {
        match value {
            Value::Str(string) => string.len() > STRING_CHUNK_BYTES,
            Value::Stream(stream) => !stream.consumer_groups().is_empty(),
            _ => false,
        }
    }

    /// Continues with what [`Value::share`] cannot share: a string's bytes or a stream's groups. Returns whether
    /// that is complete. The value must not change between calls.
    pub(crate) fn add_unshared(&mut self, value: &Value, cost_max: usize) -> bool {
        match value {
            Value::Str(string) => {
                let mut scratch = itoa::Buffer::new();
                let bytes = normalize_string(string.bytes(&mut scratch));
                for chunk in bytes.chunks(STRING_CHUNK_BYTES).skip(self.next_part) {
                    if self.cost >= cost_max {
                        return false;
                    }
                    self.add(self.next_part as u64, chunk);
                    self.next_part += 1;
                }
                // An empty string still exists.
                self.elements += 1;
                true
            }
            Value::Stream(stream) => self.add_groups(stream, cost_max),
            _ => true,
        }
    }

    fn add_groups(&mut self, stream: &Stream, cost_max: usize) -> bool {
        if self.elements == 0 {
            self.add(hash_id(1, stream.last_id()), b"");
        }
        for (name, group) in stream.consumer_groups().iter().skip(self.next_part) {
            let seed = hash(2, name);
            for (&id, pending) in group.pending_entries().iter_from(self.next_pending) {
                if self.cost >= cost_max {
                    self.next_pending = id;
                    return false;
                }
                self.add(hash_id(seed, id), group.name_of(pending.consumer));
            }
            self.add(hash_id(3, group.last_id), name);
            (self.next_part, self.next_pending) = (self.next_part + 1, StreamId::default());
        }
        true
    }

    /// Adds the elements of a collection. Adding all its pieces in order has the same result.
    pub(crate) fn add_elements(&mut self, value: &Value) {
        match value {
            Value::Str(_) => {}
            Value::List(list) => list.iter().for_each(|item| self.add(self.elements, item.as_slice())),
            Value::Set(set) => set.iter().for_each(|member| self.add(0, &member)),
            Value::Hash(fields) => fields.iter_with_expiry().for_each(|field| self.add_field(field)),
            Value::ZSet(zset) => {
                zset.visit(0..zset.len(), &mut |scored| self.add_scored(&scored.member, scored.score))
            }
            Value::Stream(stream) => {
                stream.range(StreamId::default(), StreamId::MAX).for_each(|entry| self.add_entry(&entry));
            }
        }
    }

    pub(crate) fn add_piece(&mut self, piece: &Piece) {
        match piece {
            Piece::List(node) => node.visit(|item| self.add(self.elements, item)),
            Piece::Set(_) | Piece::ShortSet(_) => piece.set_members().for_each(|member| self.add(0, member)),
            Piece::HashEntries(_) | Piece::ExpiringHash(_) => {
                piece.hash_fields().for_each(|field| self.add_field(field))
            }
            Piece::ZSet(_) | Piece::LongZSet(_) => {
                piece.scored_members().for_each(|(member, score)| self.add_scored(member, score))
            }
            Piece::Stream(nodes) => {
                let entries = nodes.iter().flat_map(|node| node.entries());
                entries.filter(|entry| !entry.deleted).for_each(|entry| self.add_entry(&entry));
            }
        }
    }

    fn add_field(&mut self, (name, value, expire_at_ms): FieldWithExpiry<'_>) {
        let at_ms = expire_at_ms.unwrap_or(u64::MAX);
        self.cost += name.as_slice().len();
        if at_ms >= self.now_ms {
            self.add(hash(at_ms, name.as_slice()), value.as_slice());
        }
    }

    fn add_scored(&mut self, member: &[u8], score: f64) {
        // The addition turns -0 into 0, as the compact encoding does.
        self.add((score + 0.0).to_bits(), member);
    }

    fn add_entry(&mut self, entry: &EntryView<'_>) {
        let mut seed = hash_id(0, entry.id);
        for (name, value) in entry.pairs() {
            seed = hash(seed, name.bytes(&mut itoa::Buffer::new()));
            self.add(seed, value.bytes(&mut itoa::Buffer::new()));
        }
    }

    fn add(&mut self, seed: u64, bytes: &[u8]) {
        self.sum = self.sum.wrapping_add(hash(seed, bytes));
        self.elements += 1;
        self.cost += ELEMENT_COST + bytes.len();
    }
}

fn hash_id(seed: u64, id: StreamId) -> u64 {
    combine(seed, combine(id.ms, id.seq))
}
