//! Estimates a key's memory use: the key, its table slot and its value, which may be sampled. The result is
//! only informational.

use super::entry::Entry;
use super::value::Value;

/// Table overhead per entry.
const INDEX_BYTES: usize = 4;

/// Estimates an entry's size from `samples` elements of its value.
pub fn of_entry(entry: &Entry, samples: usize) -> usize {
    size_of::<Entry>() + INDEX_BYTES + entry.key_heap_bytes() + of_value(entry.value(), samples)
}

/// Estimates a value's heap size, excluding its table slot.
pub fn of_value(value: &Value, samples: usize) -> usize {
    match value {
        Value::Str(string) => string.heap_bytes(),
        Value::List(list) => size_of_val(&**list) + list.heap_bytes(),
        Value::Hash(hash) => hash.heap_bytes(samples),
        Value::Set(set) => set.heap_bytes(samples),
        Value::ZSet(zset) => zset.heap_bytes(samples),
        Value::Stream(stream) => size_of_val(&**stream) + stream.heap_bytes(),
    }
}

/// Extrapolates the size of `len` parts from the first `samples`.
pub(super) fn estimate(len: usize, samples: usize, parts: impl Iterator<Item = usize>) -> usize {
    let (mut seen, mut bytes) = (0, 0);
    for part in parts.take(samples) {
        seen += 1;
        bytes += part;
    }
    (bytes * len).checked_div(seen).unwrap_or(0)
}
