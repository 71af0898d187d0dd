//! Estimates a key's memory use: the key, its table slot and its value, which may be sampled.

use super::entry::Entry;
use super::keyspace::DbTable;
use super::value::Value;

/// Table overhead per entry.
const INDEX_BYTES: usize = 4;
/// Elements that are sampled for the accounting of lazy frees and snapshots.
pub(super) const SAMPLES: usize = 8;
const SAMPLED_KEYS: usize = 128;

/// Estimates the size of a database. Adjacent keys have a similar age, and in cluster mode the same slot, so the sample
/// is spread over segments and positions. The largest key is not extrapolated, because it may be the only one of its size.
pub(super) fn of_table(table: &DbTable) -> usize {
    let segments = (0..table.segment_count()).step_by((table.segment_count() / SAMPLED_KEYS).max(1));
    let count = segments.len().max(1);
    let entries = segments.enumerate().flat_map(|(rank, index)| {
        let segment = table.segment(index);
        let step = (segment.len() / SAMPLED_KEYS.div_ceil(count)).max(1);
        (step * rank / count..segment.len()).step_by(step).filter_map(|place| segment.get(place))
    });
    let mut sizes = Vec::from_iter(entries.map(|entry| of_entry(entry, SAMPLES)));
    sizes.sort_unstable();
    sizes
        .pop()
        .map_or(0, |largest| largest + estimate(table.len().saturating_sub(1), usize::MAX, sizes.into_iter()))
}

/// Estimates an entry's size from `samples` elements of its value.
pub(crate) fn of_entry(entry: &Entry, samples: usize) -> usize {
    size_of::<Entry>() + INDEX_BYTES + entry.key_heap_bytes() + of_value(entry.value(), samples)
}

/// Estimates a value's heap size, excluding its table slot.
pub(crate) fn of_value(value: &Value, samples: usize) -> usize {
    match value {
        Value::Str(string) => string.heap_bytes(),
        Value::List(list) => size_of_val(&**list) + list.sampled_bytes(samples),
        Value::Hash(hash) => hash.heap_bytes(),
        Value::Set(set) => set.heap_bytes(),
        Value::ZSet(zset) => zset.heap_bytes(),
        Value::Stream(stream) => size_of_val(&**stream) + stream.sampled_bytes(samples),
    }
}

/// Extrapolates the size of `len` parts from the first `samples`.
pub(super) fn estimate(len: usize, samples: usize, parts: impl Iterator<Item = usize>) -> usize {
    let (mut seen, mut bytes) = (0, 0_usize);
    for part in parts.take(samples) {
        seen += 1;
        bytes += part;
    }
    if seen == len { bytes } else { bytes.saturating_mul(len).checked_div(seen).unwrap_or(0) }
}
