//! A queue of deadlines by key, so that the next wakeup is exact and cheap for any number of groups.

use crate::base::model::Address;
use crate::base::stdx::time::{Duration, Instant};
use std::collections::{BTreeSet, HashMap};
use std::hash::Hash;

/// Inexact deadlines are aligned to multiples of this, so that they fire together.
pub(crate) const GRID: Duration = Duration::from_millis(25);
/// Instances probed per batch: enough that their replies are read together, and few enough to delay a client
/// request by less than 2 ms.
const BATCH_SIZE: usize = 64;

/// A deadline at most `pace` from now, aligned with other instances of the same interval. Many instances are
/// spread over several slots by `key`.
pub(crate) fn aligned_deadline(now: Instant, pace: Duration, key: &Address, instances: usize) -> Instant {
    if pace <= GRID * 2 {
        return now + pace;
    }
    let slots = (instances.div_ceil(BATCH_SIZE) as u128).min(pace.as_micros() / GRID.as_micros()).max(1);
    let bytes = key.host.bytes().chain(key.port.to_be_bytes());
    let hash = bytes.fold(0u32, |hash, byte| hash.wrapping_mul(31).wrapping_add(u32::from(byte)));
    let phase = GRID * (u128::from(hash) % slots) as u32;
    let at = now + pace;
    // Just after the clock's origin, no such slot exists yet.
    if at < Instant::ZERO + phase { at } else { at.earlier_by(phase).down_to(pace) + phase }
}

/// What a deadline is for: a group check or an instance probe.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Timer {
    Group(String),
    Instance(Address),
    /// The next samples of a group whose master may be slow.
    Samples(String),
}

#[derive(Clone, Debug)]
pub(crate) struct Schedule<K> {
    /// Hashed, because every probe looks its key up. Only `queue` decides the order.
    at: HashMap<K, Instant, foldhash::fast::FixedState>,
    queue: BTreeSet<(Instant, K)>,
}

impl<K> Default for Schedule<K> {
    fn default() -> Self {
        Schedule { at: HashMap::default(), queue: BTreeSet::new() }
    }
}

impl<K: Ord + Hash + Clone> Schedule<K> {
    /// Sets or replaces the key's deadline.
    pub(crate) fn set(&mut self, key: &K, at: Instant) {
        match self.at.get_mut(key) {
            Some(old) if *old == at => return,
            Some(old) => {
                let entry = (std::mem::replace(old, at), key.clone());
                self.queue.remove(&entry);
            }
            None => {
                self.at.insert(key.clone(), at);
            }
        }
        self.queue.insert((at, key.clone()));
    }

    /// Moves the key's deadline to `at` unless it is already earlier.
    pub(crate) fn sooner(&mut self, key: &K, at: Instant) {
        if self.at.get(key).is_none_or(|old| *old > at) {
            self.set(key, at);
        }
    }

    pub(crate) fn remove(&mut self, key: &K) {
        if let Some(at) = self.at.remove(key) {
            self.queue.remove(&(at, key.clone()));
        }
    }

    pub(crate) fn next(&self) -> Option<Instant> {
        self.queue.first().map(|(at, _)| *at)
    }

    /// Removes and returns the earliest key that is due.
    pub(crate) fn pop_due(&mut self, now: Instant) -> Option<K> {
        if self.next()? > now {
            return None;
        }
        let (_, key) = self.queue.pop_first()?;
        self.at.remove(&key);
        Some(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_come_when_due_and_once() {
        let mut schedule = Schedule::default();
        let at = Instant::from_millis;
        schedule.set(&"b", at(20));
        schedule.set(&"a", at(30));
        schedule.sooner(&"a", at(10));
        schedule.sooner(&"b", at(40));
        assert_eq!(schedule.next(), Some(at(10)));
        assert_eq!(schedule.pop_due(at(9)), None);
        assert_eq!(schedule.pop_due(at(25)), Some("a"));
        schedule.remove(&"a");
        assert_eq!(schedule.pop_due(at(25)), Some("b"));
        assert_eq!(schedule.next(), None);
    }
}
