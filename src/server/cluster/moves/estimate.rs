//! Estimates from samples how much memory a move needs, and how much its target can free by eviction.
//!
//! If a sample misses a rare large key, or clients add data, the move fails later, when no evictable key is left.

use super::copy::count_keys;
use crate::base::model::cluster::{Slot, SlotSet};
use crate::base::stdx::Rng;
use crate::data::store::eviction::{Policy, Pool};
use crate::data::store::{Keyspace, footprint};

const SAMPLED_KEYS: usize = 2048;
/// Lower than `SAMPLED_KEYS`, because finding a key with an expiry can take a scan.
const SAMPLED_VOLATILE_KEYS: usize = 512;
/// Every node of a list or stream is measured, because one large element in a sample would be multiplied.
const ALL_NODES: usize = usize::MAX;
/// This many of a sample's largest keys are too few to show how common their size is.
const OUTLIERS: usize = 4;

/// The memory that the keys of `slots` use.
pub(super) fn slot_bytes(keyspace: &Keyspace, slots: &SlotSet) -> u64 {
    let occupied: Vec<Slot> = slots.iter().filter(|&slot| keyspace.slot_len(slot) > 0).collect();
    let keys = count_keys(keyspace, slots);
    let stride = (keys as usize).div_ceil(SAMPLED_KEYS);
    let (mut measured, mut sample, mut keys_before) = (Vec::new(), Vec::new(), 0);
    for &slot in &occupied {
        // Hash tags make slots uneven, so each contributes to the sample in proportion to its keys. Small slots are
        // still measured, because their only key may be large.
        let share = (keys_before % stride + keyspace.slot_len(slot)) / stride;
        keys_before += keyspace.slot_len(slot);
        let names = keyspace.slot_keys(slot, share.max(SAMPLED_KEYS / occupied.len()));
        let sizes: Vec<u64> = names.into_iter().map(|key| key_bytes(keyspace, key)).collect();
        sample.extend(sizes.iter().copied().take(share));
        measured.extend(sizes);
    }
    extrapolate(keys, &measured, sample)
}

/// The memory of the keys that a `volatile-*` policy may evict.
pub(super) fn volatile_bytes(keyspace: &mut Keyspace, rng: &mut Rng) -> u64 {
    if keyspace.visible_len(0) <= SAMPLED_KEYS {
        let entries = keyspace.iter_visible(0).filter(|entry| entry.expire_at_ms().is_some());
        return entries.map(|entry| footprint::of_entry(entry, ALL_NODES) as u64).sum();
    }
    let (keys, mut pool) = (keyspace.visible_expires_len(0), Pool::default());
    let draw = |_| {
        let (_, key) = keyspace.choose_victim(Policy::VolatileRandom, 1, 0, &mut pool, rng)?;
        Some(key_bytes(keyspace, &key))
    };
    let sample: Vec<u64> = (0..keys.min(SAMPLED_VOLATILE_KEYS)).filter_map(draw).collect();
    extrapolate(keys as u64, &sample, sample.clone())
}

fn key_bytes(keyspace: &Keyspace, key: &[u8]) -> u64 {
    keyspace.entry(0, key).map_or(0, |entry| footprint::of_entry(entry, ALL_NODES) as u64)
}

/// Keys that were not measured count with the sample's mean. Outliers are capped, because a refusal is final and one
/// large key must not cause it.
fn extrapolate(keys: u64, measured: &[u64], mut sample: Vec<u64>) -> u64 {
    sample.sort_unstable();
    let cap = sample.get(sample.len().saturating_sub(OUTLIERS + 1)).copied().unwrap_or(0);
    let mean = sample.iter().map(|&bytes| bytes.min(cap)).sum::<u64>() / sample.len().max(1) as u64;
    measured.iter().sum::<u64>() + keys.saturating_sub(measured.len() as u64) * mean
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::store::{List, Value};

    #[test]
    fn one_large_element_is_counted_once() {
        for large_at in 0..20 {
            let mut keyspace = Keyspace::with_slots(1);
            let mut list = List::new(keyspace.seed());
            (0..20)
                .for_each(|at| list.push_back(&vec![b'x'; if at == large_at { 1_000_000 } else { 10_000 }]));
            keyspace.insert(0, b"key", Value::List(list.into()), None);
            let bytes = slot_bytes(&keyspace, &SlotSet::all());
            assert!((1_190_000..1_600_000).contains(&bytes), "{large_at}: {bytes}");
        }
    }
}
