//! Faults with their ages. Sentinels notice a restart or a repair at different moments, so a fault counts only once it
//! has lasted.

use crate::base::stdx::time::{Duration, Instant};
use std::collections::BTreeMap;

#[derive(Debug)]
pub(super) struct Lasting<K, V> {
    since: BTreeMap<K, Instant>,
    confirmed: BTreeMap<K, V>,
}

impl<K, V> Default for Lasting<K, V> {
    fn default() -> Self {
        Lasting { since: BTreeMap::new(), confirmed: BTreeMap::new() }
    }
}

impl<K: Ord + Clone, V> Lasting<K, V> {
    /// Takes all present faults, each with the time that it must last.
    pub(super) fn update(&mut self, now: Instant, faults: impl IntoIterator<Item = (K, V, Duration)>) {
        let before = std::mem::take(self);
        for (key, value, grace) in faults {
            let since = before.since.get(&key).copied().unwrap_or(now);
            if now.since(since) >= grace || before.confirmed.contains_key(&key) {
                self.confirmed.insert(key.clone(), value);
            }
            self.since.insert(key, since);
        }
    }

    pub(super) fn confirmed(&self) -> &BTreeMap<K, V> {
        &self.confirmed
    }

    pub(super) fn on_process_pause(&mut self, pause: Duration) {
        self.since.values_mut().for_each(|since| *since = *since + pause);
    }
}
