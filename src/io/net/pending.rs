//! Limits the connections that have not finished a handshake. At the limit a new connection replaces the oldest,
//! because refusing it would let stalled connections keep valid clients and peers out.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::oneshot;

/// Clones share their slots.
#[derive(Clone)]
pub(crate) struct PendingConnections {
    limit: usize,
    slots: Arc<Mutex<Slots>>,
}

#[derive(Default)]
struct Slots {
    next_id: u64,
    /// Dropping a sender tells its connection that it has been replaced.
    by_id: BTreeMap<u64, oneshot::Sender<()>>,
}

/// Counts towards the limit until it is dropped or replaced.
pub(crate) struct PendingSlot {
    id: u64,
    replaced: oneshot::Receiver<()>,
    slots: Arc<Mutex<Slots>>,
}

impl PendingConnections {
    pub(crate) fn new(limit: usize) -> Self {
        PendingConnections { limit, slots: Arc::default() }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.slots.lock().by_id.len() >= self.limit
    }

    pub(crate) fn admit(&self) -> PendingSlot {
        self.admit_with_extra(0)
    }

    /// Like [`PendingConnections::admit`], with a limit that is higher by `extra`.
    pub(crate) fn admit_with_extra(&self, extra: usize) -> PendingSlot {
        let mut slots = self.slots.lock();
        while slots.by_id.len() >= self.limit + extra && slots.by_id.pop_first().is_some() {}
        let (id, (sender, replaced)) = (slots.next_id, oneshot::channel());
        slots.next_id += 1;
        slots.by_id.insert(id, sender);
        PendingSlot { id, replaced, slots: self.slots.clone() }
    }
}

impl PendingSlot {
    /// Runs `work`, or returns `None` if the connection is replaced first. Do not call it again after that.
    pub(crate) async fn run<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            result = work => Some(result),
            _ = &mut self.replaced => None,
        }
    }
}

impl Drop for PendingSlot {
    fn drop(&mut self) {
        self.slots.lock().by_id.remove(&self.id);
    }
}
