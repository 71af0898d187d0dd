//! The effects of gaining and losing slots: hidden keys, notifications to clients, the `REPLCONF vedette-slots`
//! record for replicas, and the deletion of keys that belong to other shards.

use super::Cluster;
use super::moves::count_keys;
use super::topology::Topology;
use crate::base::model::cluster::{Slot, SlotSet, key_slot};
use crate::base::stdx::time::Now;
use crate::server::Level;
use crate::server::context::Context;
use crate::server::replication::Replicator;

const SLOTS_OPTION: &[u8] = b"vedette-slots";

#[derive(Debug, Default)]
pub(super) struct Ownership {
    /// The slots whose keys clients may have read here, as of the last update.
    readable: SlotSet,
    /// On a replica: the last record from the master. The map and the data reach a replica by different paths,
    /// and only this record is ordered with the data.
    replicated: Option<SlotSet>,
    /// On a master: the last record that all replicas receive.
    announced: Option<SlotSet>,
    is_announcement_due: bool,
    pub(super) is_trim_due: bool,
}

impl Ownership {
    pub(super) fn is_replicated(&self, slot: Slot) -> bool {
        self.replicated.as_ref().is_none_or(|slots| slots.contains(slot))
    }
}

impl Cluster {
    /// Returns the slots that clients can no longer read here.
    pub(crate) fn update_owned_slots(&mut self, cx: &mut Context, replication: &Replicator) -> SlotSet {
        let topology = self.topology.as_ref();
        let own = topology.and_then(Topology::own_shard).map(|shard| shard.slots.clone());
        cx.keyspace.set_hidden_slots(&own.as_ref().map(SlotSet::complement).unwrap_or_default());
        let own = own.unwrap_or_default();
        cx.hub.unsubscribe_shard_channels(|channel| !own.contains(key_slot(channel)));

        let ownership = &mut self.ownership;
        if replication.is_master() || topology.is_none() {
            ownership.replicated = None;
        }
        if replication.is_replica() {
            ownership.announced = None;
        }
        (ownership.is_announcement_due, ownership.is_trim_due) = (true, true);
        self.update_readable_slots()
    }

    fn update_readable_slots(&mut self) -> SlotSet {
        let own = self.own_shard().map(|shard| shard.slots.clone()).unwrap_or_default();
        let ownership = &mut self.ownership;
        let readable = ownership.replicated.as_ref().map(|slots| slots.intersection(&own)).unwrap_or(own);
        let lost = ownership.readable.difference(&readable);
        ownership.readable = readable;
        lost
    }

    /// Handles a REPLCONF from the master's stream. Returns the slots that clients can no longer read here.
    pub(crate) fn apply_slots_record(&mut self, cx: &Context, argv: &[&[u8]]) -> Option<SlotSet> {
        let [_, option, ranges] = argv else { return None };
        (cx.config.cluster.enabled && option.eq_ignore_ascii_case(SLOTS_OPTION)).then(|| {
            // A malformed record counts as no slots, which sends readers to the master.
            let slots = std::str::from_utf8(ranges).ok().and_then(|text| text.parse().ok());
            self.ownership.replicated = Some(slots.unwrap_or_default());
            self.update_readable_slots()
        })
    }

    /// Repeats the record at the end of this turn, for a replica that starts to read the stream.
    pub(crate) fn repeat_slots_record(&mut self) {
        self.ownership.announced = None;
        self.ownership.is_announcement_due = true;
    }

    #[inline]
    pub(crate) fn must_propagate_ownership(&self) -> bool {
        self.ownership.is_announcement_due || self.ownership.is_trim_due
    }

    /// Writes the record, and returns the foreign slots whose keys must be deleted. The record comes first, so that
    /// replicas stop serving a slot before its keys disappear. Call it only while the stream and the data set may change.
    pub(crate) fn propagate_ownership(
        &mut self,
        cx: &mut Context,
        replication: &mut Replicator,
        now: Now,
    ) -> Option<SlotSet> {
        if std::mem::take(&mut self.ownership.is_announcement_due) {
            self.announce_slots(replication);
        }
        if cx.hub.is_paused(now.mono, true) || !std::mem::take(&mut self.ownership.is_trim_due) {
            return None;
        }
        let topology = self.master_topology(replication)?;
        let kept = topology.own_shard()?.slots.union(&self.moves.retention.slots);
        let mut foreign = cx.keyspace.occupied_slots().difference(&kept);
        if let Some(attempt) = topology.own_move() {
            foreign = foreign.difference(&attempt.slots);
        }
        if foreign.is_empty() {
            return None;
        }
        let keys = count_keys(&cx.keyspace, &foreign);
        cx.log(Level::Info, format!("deleting {keys} keys in {} slots of other shards", foreign.len()));
        Some(foreign)
    }

    /// The layout version and the slots of a master that the map names.
    pub(crate) fn owned_slots(&self, replication: &Replicator) -> Option<(u64, SlotSet)> {
        let topology = self.master_topology(replication)?;
        Some((topology.map().version.layout, topology.own_shard()?.slots.clone()))
    }

    fn announce_slots(&mut self, replication: &mut Replicator) {
        let Some(shard) = self.master_topology(replication).and_then(Topology::own_shard) else { return };
        if self.ownership.announced.as_ref() != Some(&shard.slots) {
            let slots = shard.slots.clone();
            replication.feed_control(&[b"REPLCONF", SLOTS_OPTION, slots.to_string().as_bytes()]);
            self.ownership.announced = Some(slots);
        }
    }
}
