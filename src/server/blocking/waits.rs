//! Registry of blocked clients: their keys, arrival order and deadlines. Does not depend on command handlers.

use super::Kind;
use crate::resp::Protocol;
use crate::session::SessionId;
use crate::stdx::time::Instant;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

type Key = (usize, Box<[u8]>);

#[derive(Debug, Default)]
pub struct Blocking {
    pub(super) waits: BTreeMap<SessionId, Wait>,
    pub(super) by_key: BTreeMap<Key, VecDeque<Waiter>>,
    pub(super) deadlines: BTreeSet<(Instant, SessionId)>,
    /// Clients blocked in XREADGROUP with CLAIM, which the passing of time can serve.
    pub(super) claimers: BTreeSet<SessionId>,
    /// Modified keys not yet processed, in order. `is_ready` holds the same keys for lookup.
    ready: VecDeque<Key>,
    is_ready: BTreeSet<Key>,
    /// The ACL version against which all blocked clients were last checked.
    pub allowed_at: u64,
    /// The event loop must recompute its next wakeup, for example because a deadline was added.
    pub stirred: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Waiter {
    pub(super) id: SessionId,
    /// A stream reader. It removes nothing and is tried regardless of earlier waiters.
    pub(super) reads: bool,
}

#[derive(Debug)]
pub(super) struct Wait {
    pub(super) db: usize,
    pub(super) protocol: Protocol,
    pub(super) kind: Kind,
    /// Shared, so that a retry does not copy a long argument list.
    pub(super) argv: Arc<[Box<[u8]>]>,
    pub(super) keys: Vec<Box<[u8]>>,
    pub(super) deadline: Option<Instant>,
}

/// A modified key whose blocked clients are being retried.
pub(crate) struct ReadyKey {
    pub db: usize,
    pub key: Box<[u8]>,
    pub(super) waiters: std::collections::vec_deque::IntoIter<Waiter>,
    pub(super) is_empty: bool,
}

impl Blocking {
    pub fn is_empty(&self) -> bool {
        self.waits.is_empty()
    }

    pub fn len(&self) -> usize {
        self.waits.len()
    }

    /// Number of blocked clients that have a timeout.
    pub fn with_timeout(&self) -> usize {
        self.deadlines.len()
    }

    /// Number of keys with blocked clients.
    pub fn keys(&self) -> usize {
        self.by_key.len()
    }

    /// Number of keys whose deletion unblocks a client, that is, keys with a blocked XREADGROUP.
    pub fn keys_missed(&self) -> usize {
        let is_group_reader = |waiter: &Waiter| {
            self.waits.get(&waiter.id).is_some_and(|wait| wait.kind == Kind::Read { group: true })
        };
        self.by_key.values().filter(|queue| queue.iter().any(is_group_reader)).count()
    }

    /// Returns each blocked client with the arguments of its command.
    pub fn asked(&self) -> impl Iterator<Item = (SessionId, &[Box<[u8]>])> {
        self.waits.iter().map(|(id, wait)| (*id, &wait.argv[..]))
    }

    pub fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|&(deadline, _)| deadline)
    }

    pub fn forget(&mut self, id: SessionId) {
        let Some(wait) = self.waits.remove(&id) else { return };
        self.claimers.remove(&id);
        if let Some(deadline) = wait.deadline {
            self.deadlines.remove(&(deadline, id));
        }
        for key in wait.keys {
            let key = (wait.db, key);
            if let Some(queue) = self.by_key.get_mut(&key) {
                queue.retain(|other| other.id != id);
                if queue.is_empty() {
                    self.by_key.remove(&key);
                }
            }
        }
    }

    pub fn signal(&mut self, db: usize, key: &[u8]) {
        if self.by_key.is_empty() {
            return;
        }
        let key = (db, key.into());
        if self.by_key.contains_key(&key) && self.is_ready.insert(key.clone()) {
            self.ready.push_back(key);
        }
    }

    pub(crate) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    pub(crate) fn next_ready(&mut self) -> Option<ReadyKey> {
        let key = self.ready.pop_front()?;
        self.is_ready.remove(&key);
        let waiters = self.by_key.get(&key).cloned().unwrap_or_default().into_iter();
        Some(ReadyKey { db: key.0, key: key.1, waiters, is_empty: false })
    }

    pub fn signal_all(&mut self) {
        self.ready = self.by_key.keys().cloned().collect();
        self.is_ready = self.by_key.keys().cloned().collect();
    }

    pub(super) fn add(&mut self, id: SessionId, wait: Wait) {
        if let Some(deadline) = wait.deadline {
            self.deadlines.insert((deadline, id));
            self.stirred = true;
        }
        for key in &wait.keys {
            let queue = self.by_key.entry((wait.db, key.clone())).or_default();
            if queue.iter().all(|other| other.id != id) {
                queue.push_back(Waiter { id, reads: matches!(wait.kind, Kind::Read { .. }) });
            }
        }
        self.waits.insert(id, wait);
    }
}
