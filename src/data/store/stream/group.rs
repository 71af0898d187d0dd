//! Consumer groups: the read position, the consumers and the pending entries. Works only with IDs and times
//! that are passed in, not with entry contents.

use super::claim_order::ClaimOrder;
use super::id::StreamId;
use crate::data::store::bytes::SmallBytes;
use crate::data::store::defrag::{Cycle, Defrag};
use crate::data::store::sorted_map::SortedMap;
use std::fmt;

/// A consumer within its group.
pub(crate) type ConsumerId = u32;

/// An entry that was delivered but not acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pending {
    pub consumer: ConsumerId,
    pub delivered_at_ms: u64,
    pub deliveries: u64,
}

/// The consumer of a released entry.
const NO_CONSUMER: ConsumerId = ConsumerId::MAX;

impl Pending {
    /// An entry that XNACK released: it has no consumer, and any consumer may claim it at once.
    pub(crate) fn released(deliveries: u64) -> Self {
        Pending { consumer: NO_CONSUMER, delivered_at_ms: 0, deliveries }
    }

    pub(crate) fn is_released(&self) -> bool {
        self.consumer == NO_CONSUMER
    }
}

#[derive(Clone, PartialEq)]
pub(crate) struct ConsumerState {
    pub(crate) name: SmallBytes,
    /// Time of the consumer's last request.
    pub(crate) seen_at_ms: u64,
    /// Time at which the consumer last read or claimed an entry, or -1 if it never did.
    pub(crate) active_at_ms: i64,
    pub(crate) pending: SortedMap<StreamId, ()>,
}

#[derive(Clone, Default, PartialEq)]
pub(crate) struct Group {
    pub last_id: StreamId,
    /// Total entries read by the group, or `None` if unknown.
    pub entries_read: Option<u64>,
    pending: SortedMap<StreamId, Pending>,
    consumers: SortedMap<ConsumerId, ConsumerState>,
    by_name: SortedMap<SmallBytes, ConsumerId>,
    next_consumer: ConsumerId,
    claim_order: ClaimOrder,
}

impl Group {
    pub(crate) fn new(last_id: StreamId, entries_read: Option<u64>) -> Self {
        Group { last_id, entries_read, ..Group::default() }
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        let consumers =
            self.consumers.values().map(|one| one.pending.heap_bytes() + 2 * one.name.heap_bytes());
        size_of::<Group>()
            + self.claim_order.heap_bytes()
            + self.pending.heap_bytes()
            + self.consumers.heap_bytes()
            + self.by_name.heap_bytes()
            + consumers.sum::<usize>()
    }

    pub(crate) fn consumer_id(&self, name: &[u8]) -> Option<ConsumerId> {
        self.by_name.get(name).copied()
    }

    pub(crate) fn consumer_state(&self, id: ConsumerId) -> Option<&ConsumerState> {
        self.consumers.get(&id)
    }

    pub(crate) fn consumer_count(&self) -> usize {
        self.by_name.len()
    }

    /// Consumers in the order of their names.
    pub(crate) fn consumer_states(&self) -> impl Iterator<Item = &ConsumerState> {
        self.by_name.values().filter_map(|id| self.consumers.get(id))
    }

    pub(crate) fn name_of(&self, id: ConsumerId) -> &[u8] {
        self.consumers.get(&id).map_or(&[], |consumer| consumer.name.as_slice())
    }

    /// Gets or creates the named consumer and updates its seen time. Also returns whether it was created.
    pub(crate) fn meet(&mut self, name: &[u8], now_ms: u64) -> (ConsumerId, bool) {
        if let Some(id) = self.consumer_id(name) {
            if let Some(consumer) = self.consumers.get_mut(&id) {
                consumer.seen_at_ms = now_ms;
            }
            return (id, false);
        }
        let id = self.next_consumer;
        self.next_consumer += 1;
        self.by_name.insert(name.into(), id);
        let pending = SortedMap::new();
        self.consumers
            .insert(id, ConsumerState { name: name.into(), seen_at_ms: now_ms, active_at_ms: -1, pending });
        (id, true)
    }

    pub(crate) fn set_active_time(&mut self, id: ConsumerId, active_at_ms: i64) {
        if let Some(consumer) = self.consumers.get_mut(&id) {
            consumer.active_at_ms = active_at_ms;
        }
    }

    /// Removes a consumer and its pending entries. Returns the number of those entries.
    pub(crate) fn remove_consumer(&mut self, name: &[u8]) -> Option<usize> {
        let consumer = self.by_name.remove(name).and_then(|id| self.consumers.remove(&id))?;
        for id in consumer.pending.keys() {
            self.pending.remove(id);
            self.claim_order.remove(*id);
        }
        Some(consumer.pending.len())
    }

    pub(crate) fn pending_entries(&self) -> &SortedMap<StreamId, Pending> {
        &self.pending
    }

    pub(crate) fn released_count(&self) -> usize {
        self.claim_order.released_count()
    }

    /// The pending entries without a consumer, in the order of their release.
    pub(crate) fn released(&self) -> impl Iterator<Item = (StreamId, Pending)> + '_ {
        self.claim_order.released().filter_map(|id| Some((id, *self.pending.get(&id)?)))
    }

    /// Makes [`Self::idle`] complete. Only the first call visits the pending entries.
    pub(crate) fn index_deliveries(&mut self) {
        if !self.claim_order.has_delivery_index() {
            let owned = self.pending.iter().filter(|(_, pending)| !pending.is_released());
            self.claim_order.index_deliveries(owned.map(|(&id, pending)| (id, pending.delivered_at_ms)));
        }
    }

    /// The entries that have been idle for `min_idle_ms`: the released ones, then the others from the oldest
    /// delivery on. Needs [`Self::index_deliveries`].
    pub(in crate::data::store) fn idle(
        &self,
        now_ms: u64,
        min_idle_ms: u64,
    ) -> impl Iterator<Item = (StreamId, Pending)> + '_ {
        let ids = self.claim_order.released().chain(self.claim_order.delivered());
        ids.filter_map(|id| Some((id, *self.pending.get(&id)?)))
            .take_while(move |(_, pending)| now_ms.saturating_sub(pending.delivered_at_ms) >= min_idle_ms)
    }

    /// Leaves out an entry that was deleted from the stream, so that not every CLAIM has to skip it again.
    pub(in crate::data::store) fn exclude_from_index(&mut self, id: StreamId) {
        if self.pending.get(&id).is_some_and(|pending| !pending.is_released()) {
            self.claim_order.remove(id);
        }
    }

    /// Assigns a pending entry to `pending.consumer` or releases it, removing it from its previous owner.
    pub(crate) fn assign(&mut self, id: StreamId, pending: Pending) {
        if pending.is_released() {
            self.claim_order.release(id);
        } else {
            self.claim_order.deliver(id, pending.delivered_at_ms);
        }
        if let Some(old) = self.pending.insert(id, pending)
            && old.consumer != pending.consumer
            && let Some(consumer) = self.consumers.get_mut(&old.consumer)
        {
            consumer.pending.remove(&id);
        }
        if let Some(consumer) = self.consumers.get_mut(&pending.consumer) {
            consumer.pending.insert(id, ());
        }
    }

    /// Removes a pending entry and returns whether it was pending.
    pub(crate) fn acknowledge(&mut self, id: StreamId) -> bool {
        let Some(pending) = self.pending.remove(&id) else { return false };
        self.claim_order.remove(id);
        if let Some(consumer) = self.consumers.get_mut(&pending.consumer) {
            consumer.pending.remove(&id);
        }
        true
    }
}

/// Lists consumers by name and omits their seen times, which differ between replicas.
impl fmt::Debug for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pending = self.pending.iter().map(|(id, p)| {
            format!("{id} {} {} {}", self.name_of(p.consumer).escape_ascii(), p.delivered_at_ms, p.deliveries)
        });
        f.debug_struct("Group")
            .field("last_id", &self.last_id)
            .field("entries_read", &self.entries_read)
            .field("pending", &pending.collect::<Vec<_>>())
            .field("released", &self.claim_order.released().collect::<Vec<_>>())
            .field(
                "consumers",
                &self
                    .consumer_states()
                    .map(|c| (c.name.escape_ascii().to_string(), c.pending.len()))
                    .collect::<Vec<_>>(),
            )
            .finish()
    }
}

impl Defrag for Group {
    fn defrag(&mut self, cycle: &mut Cycle) {
        cycle.all(&mut [&mut self.pending, &mut self.by_name, &mut self.consumers, &mut self.claim_order]);
    }
}

impl Defrag for ConsumerState {
    fn defrag(&mut self, cycle: &mut Cycle) {
        self.name.defrag(cycle);
        self.pending.defrag(cycle);
    }
}

impl Defrag for Pending {
    fn defrag(&mut self, _: &mut Cycle) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_small_again_once_its_entries_are_acknowledged() {
        let mut group = Group::default();
        let (consumer, _) = group.meet(b"worker", 1);
        let (idle_bytes, ids) = (group.heap_bytes(), (1..=1000).map(|ms| StreamId::new(ms, 0)));
        assert!(idle_bytes <= 256, "{idle_bytes}");
        ids.clone().for_each(|id| group.assign(id, Pending { consumer, delivered_at_ms: 1, deliveries: 1 }));
        assert!(group.heap_bytes() < 60 * 1000, "{}", group.heap_bytes());
        ids.for_each(|id| assert!(group.acknowledge(id)));
        assert_eq!(group.heap_bytes(), idle_bytes);
    }
}
