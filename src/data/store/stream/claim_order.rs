//! The order in which `XREADGROUP ... CLAIM` takes pending entries: released entries in the order of their
//! release, then the others by delivery time. A group that uses neither XNACK nor CLAIM allocates nothing.

use super::id::StreamId;
use crate::data::store::defrag::{Cycle, Defrag};
use crate::data::store::sorted_map::SortedMap;

/// A time, and a sequence number that keeps equal times in insertion order.
type Position = (u64, u64);

#[derive(Clone, Default)]
struct Queue {
    ids: SortedMap<Position, StreamId>,
    positions: SortedMap<StreamId, Position>,
    next_sequence: u64,
}

impl Queue {
    fn insert(&mut self, id: StreamId, time_ms: u64) {
        let position = (time_ms, self.next_sequence);
        self.next_sequence += 1;
        self.ids.insert(position, id);
        if let Some(old) = self.positions.insert(id, position) {
            self.ids.remove(&old);
        }
    }

    fn remove(&mut self, id: StreamId) {
        if let Some(position) = self.positions.remove(&id) {
            self.ids.remove(&position);
        }
    }
}

#[derive(Clone, Default)]
struct Queues {
    released: Queue,
    /// Built by the first CLAIM, so that other groups do not pay for maintaining it.
    delivered: Option<Queue>,
}

#[derive(Clone, Default)]
pub(in crate::data::store) struct ClaimOrder(Option<Box<Queues>>);

impl ClaimOrder {
    pub(in crate::data::store) fn released_count(&self) -> usize {
        self.0.as_ref().map_or(0, |queues| queues.released.ids.len())
    }

    pub(in crate::data::store) fn released(&self) -> impl Iterator<Item = StreamId> + '_ {
        self.0.iter().flat_map(|queues| queues.released.ids.values().copied())
    }

    /// Entries that have a consumer, oldest delivery first. Empty before [`Self::index_deliveries`].
    pub(in crate::data::store) fn delivered(&self) -> impl Iterator<Item = StreamId> + '_ {
        let queue = self.0.as_ref().and_then(|queues| queues.delivered.as_ref());
        queue.into_iter().flat_map(|queue| queue.ids.values().copied())
    }

    pub(in crate::data::store) fn has_delivery_index(&self) -> bool {
        self.0.as_ref().is_some_and(|queues| queues.delivered.is_some())
    }

    pub(in crate::data::store) fn index_deliveries(
        &mut self,
        deliveries: impl Iterator<Item = (StreamId, u64)>,
    ) {
        let queue = self.0.get_or_insert_default().delivered.insert(Queue::default());
        deliveries.for_each(|(id, time_ms)| queue.insert(id, time_ms));
    }

    pub(in crate::data::store) fn release(&mut self, id: StreamId) {
        self.remove(id);
        self.0.get_or_insert_default().released.insert(id, 0);
    }

    pub(in crate::data::store) fn deliver(&mut self, id: StreamId, time_ms: u64) {
        let Some(queues) = &mut self.0 else { return };
        queues.released.remove(id);
        if let Some(delivered) = &mut queues.delivered {
            delivered.insert(id, time_ms);
        }
    }

    pub(in crate::data::store) fn remove(&mut self, id: StreamId) {
        let Some(queues) = &mut self.0 else { return };
        queues.released.remove(id);
        if let Some(delivered) = &mut queues.delivered {
            delivered.remove(id);
        }
    }

    pub(in crate::data::store) fn heap_bytes(&self) -> usize {
        let Some(queues) = &self.0 else { return 0 };
        let of_queue = |queue: &Queue| queue.ids.heap_bytes() + queue.positions.heap_bytes();
        size_of::<Queues>() + of_queue(&queues.released) + queues.delivered.as_ref().map_or(0, of_queue)
    }
}

/// The delivery index is derived from the pending entries, so only the order of release is compared.
impl PartialEq for ClaimOrder {
    fn eq(&self, other: &Self) -> bool {
        self.released().eq(other.released())
    }
}

impl Defrag for ClaimOrder {
    fn defrag(&mut self, cycle: &mut Cycle) {
        let Some(queues) = &mut self.0 else { return };
        cycle.boxed(queues);
        let Queues { released, delivered } = &mut **queues;
        cycle.all(&mut [released, delivered]);
    }
}

impl Defrag for Queue {
    fn defrag(&mut self, cycle: &mut Cycle) {
        cycle.all(&mut [&mut self.ids, &mut self.positions]);
    }
}
