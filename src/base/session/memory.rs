//! Memory accounting for sessions, and the eviction of the largest ones (`maxmemory-clients`).
//!
//! Summing all sessions before every request would be too slow. The hub keeps the sum from the last scan and a
//! counter of all growth since then, and scans again only when the two together exceed the limit.

use super::{Class, Close, Hub, Session, SessionId};
use crate::base::stdx::time::{Duration, Instant};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Approximate size of the index entries for one watched key, and for one subscription or tracking prefix.
const WATCH_OVERHEAD_BYTES: usize = 200;
const SUBSCRIPTION_OVERHEAD_BYTES: usize = 350;

/// A scan needs at least this fraction of the limit in growth, or usage just below the limit would cause one
/// scan per request.
const SCAN_GROWTH_DIVISOR: usize = 128;

/// With more sessions, INFO reports a sum that is up to `REPORTED_AGE_MAX` old, as Redis always does.
const SUMMED_SESSIONS_MAX: usize = 100;
const REPORTED_AGE_MAX: Duration = Duration::from_secs(1);

/// Memory for one watched key. The session and the index each store its name.
pub(crate) fn watch_bytes(key: &[u8]) -> usize {
    WATCH_OVERHEAD_BYTES + 2 * key.len()
}

pub(super) fn subscription_bytes(name: &[u8]) -> usize {
    SUBSCRIPTION_OVERHEAD_BYTES + 2 * name.len()
}

/// The parts of a session's memory that are too slow to compute on demand. Each is valid only while the session
/// is in the matching state, so the code that ends the state need not reset it.
#[derive(Debug, Default)]
pub(crate) struct SessionMemory {
    pub(crate) watched_keys: usize,
    pub(crate) subscriptions: usize,
    pub(crate) tracking_prefixes: usize,
    /// The stored arguments of a blocked command.
    pub(crate) blocked_command: usize,
    /// The session's total before its previous request.
    last_total: usize,
}

impl Session {
    /// Memory used by the session, including its input and output buffers.
    pub(crate) fn memory_bytes(&self) -> usize {
        let only_if = |condition: bool, bytes: usize| if condition { bytes } else { 0 };
        size_of::<Session>()
            + self.outbox.memory_bytes()
            + self.name.len()
            + self.lib_name.len()
            + self.lib_version.len()
            + self.memory.subscriptions
            + only_if(self.multi.is_some(), self.multi_bytes)
            + only_if(self.watching > 0, self.memory.watched_keys)
            + only_if(self.tracks, self.memory.tracking_prefixes)
            + only_if(self.blocked, self.memory.blocked_command)
    }
}

/// Counts the bytes by which sessions have grown. Clones share the counter.
#[derive(Clone, Debug, Default)]
pub(super) struct Growth(Arc<AtomicUsize>);

impl Growth {
    pub(crate) fn add(&self, bytes: usize) {
        if bytes > 0 {
            self.0.fetch_add(bytes, Ordering::Relaxed);
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct ClientMemory {
    pub growth: Growth,
    scanned_total: usize,
    /// Evicted sessions whose connections still hold their memory.
    evicted: BTreeMap<SessionId, usize>,
    reported: Mutex<Option<(Instant, MemoryTotals)>>,
}

/// The memory of all sessions except the running one, without their fixed part.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MemoryTotals {
    pub replicas: u64,
    pub clients: u64,
}

impl ClientMemory {
    pub(crate) fn forget(&mut self, id: SessionId) {
        self.evicted.remove(&id);
    }
}

impl Hub {
    pub(crate) fn memory_totals(&self) -> MemoryTotals {
        let mut totals = MemoryTotals::default();
        for session in self.others() {
            let total =
                if session.class == Class::Replica { &mut totals.replicas } else { &mut totals.clients };
            let counted_elsewhere = size_of::<Session>() + session.outbox.shared_output_bytes();
            *total += session.memory_bytes().saturating_sub(counted_elsewhere) as u64;
        }
        totals
    }

    /// Like [`Hub::memory_totals`], but frequent calls do not each visit thousands of sessions.
    pub(crate) fn recent_memory_totals(&self, now: Instant) -> MemoryTotals {
        let mut reported = self.memory.reported.lock();
        reported.take_if(|(at, _)| self.len() <= SUMMED_SESSIONS_MAX || now.since(*at) >= REPORTED_AGE_MAX);
        reported.get_or_insert_with(|| (now, self.memory_totals())).1
    }

    /// Memory that evicted clients are about to release.
    pub(crate) fn evicted_client_bytes(&self) -> usize {
        self.memory.evicted.values().sum()
    }

    /// Like [`Hub::close_over_total`]. With a running session and the size of its unreported buffers, it scans
    /// only if the limit may be exceeded.
    pub(crate) fn enforce_memory_limit(
        &mut self,
        limit: usize,
        running: Option<(&mut Session, usize)>,
        is_exempt: impl Fn(SessionId) -> bool,
    ) -> Vec<String> {
        let Some((session, buffer_bytes)) = running else { return self.scan_memory(limit, None, is_exempt) };
        let total = session.memory_bytes() + buffer_bytes;
        let previous = std::mem::replace(&mut session.memory.last_total, total);
        self.memory.growth.add(total.saturating_sub(previous));
        let headroom = limit.saturating_sub(self.memory.scanned_total).max(limit / SCAN_GROWTH_DIVISOR);
        if self.memory.growth.0.load(Ordering::Relaxed) <= headroom {
            return Vec::new();
        }
        self.scan_memory(limit, Some((session, total)), is_exempt)
    }

    fn scan_memory(
        &mut self,
        limit: usize,
        running: Option<(&Session, usize)>,
        is_exempt: impl Fn(SessionId) -> bool,
    ) -> Vec<String> {
        let memory = &mut self.memory;
        memory.growth.0.store(0, Ordering::Relaxed);
        let others = self.sessions.values().filter_map(|session| session.as_deref());
        let mut sessions: Vec<(&Session, usize)> = others
            .map(|session| (session, session.memory_bytes()))
            .chain(running)
            .filter(|(session, _)| session.class != Class::Replica && !session.outbox.is_closed_now())
            // A slot move or a cluster link must not cost clients their connections.
            .filter(|(session, _)| !is_exempt(session.id))
            .collect();
        memory.scanned_total = sessions.iter().map(|(_, bytes)| bytes).sum();
        let mut closed = Vec::new();
        if memory.scanned_total <= limit {
            return closed;
        }
        sessions.retain(|(session, _)| !session.no_evict);
        sessions.sort_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
        for (session, bytes) in sessions {
            if memory.scanned_total <= limit {
                break;
            }
            memory.scanned_total -= bytes;
            session.outbox.kill(Close::Now);
            memory.evicted.insert(session.id, bytes);
            closed.push(session.peer_text());
        }
        closed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::session::{HubSettings, PortCallbacks};
    use crate::base::stdx::time::Now;

    #[test]
    fn reported_totals_are_exact_for_few_sessions_and_at_most_a_second_old_for_many() {
        for (sessions, age_ms, is_exact) in [(100, 0, true), (101, 999, false), (101, 1000, true)] {
            let settings = HubSettings {
                mode: "standalone",
                version: String::new(),
                protected_mode: false,
                clients_max: sessions,
                output_bytes_max: [0; 3],
                output_soft: Default::default(),
                databases: 1,
                port: PortCallbacks::default(),
            };
            let (mut hub, address) = (Hub::new(settings, None), ([127, 0, 0, 1], 5).into());
            for _ in 0..sessions {
                hub.open(Now::at_millis(0), address, address, Arc::default()).unwrap();
            }
            let before = hub.recent_memory_totals(Instant::ZERO);
            hub.others().next().unwrap().outbox.note_input(5000);
            let after = hub.recent_memory_totals(Instant::from_millis(age_ms));
            assert_eq!(
                after.clients - before.clients,
                if is_exact { 5000 } else { 0 },
                "{sessions}, {age_ms}"
            );
        }
    }
}
