//! The effects of gaining and losing slots: hidden keys, notifications to clients, the `REPLCONF vedette-slots`
//! record for replicas, and the deletion of keys that belong to other shards.

use super::topology::Topology;
use crate::model::cluster::{Slot, SlotSet, key_slot};
use crate::server::{Level, Server};
use crate::stdx::time::Now;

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

impl Server {
    pub(super) fn update_owned_slots(&mut self) {
        let topology = self.cluster.topology.as_ref();
        let own = topology.and_then(Topology::own_shard).map(|shard| shard.slots.clone());
        self.cx.keyspace.set_hidden_slots(&own.as_ref().map(SlotSet::complement).unwrap_or_default());
        let own = own.unwrap_or_default();
        self.cx.hub.unsubscribe_shard_channels(|channel| !own.contains(key_slot(channel)));

        let ownership = &mut self.cluster.ownership;
        if self.replication.is_master() || topology.is_none() {
            ownership.replicated = None;
        }
        if self.replication.is_replica() {
            ownership.announced = None;
        }
        (ownership.is_announcement_due, ownership.is_trim_due) = (true, true);
        self.update_readable_slots();
    }

    /// Keys of a lost slot change on another server from now on, so cached copies and watches become invalid.
    fn update_readable_slots(&mut self) {
        let own = self.cluster.topology.as_ref().and_then(Topology::own_shard);
        let own = own.map(|shard| shard.slots.clone()).unwrap_or_default();
        let ownership = &mut self.cluster.ownership;
        let readable = ownership.replicated.as_ref().map(|slots| slots.intersection(&own)).unwrap_or(own);
        let lost = ownership.readable.difference(&readable);
        ownership.readable = readable;
        if !lost.is_empty() {
            let is_lost = |key: &[u8]| lost.contains(key_slot(key));
            self.transactions.touch_matching(|_, key| is_lost(key));
            self.cx.hub.invalidate_where(is_lost);
        }
    }

    /// Handles a REPLCONF from the master's stream.
    pub(crate) fn apply_slots_record(&mut self, argv: &[&[u8]]) {
        if let [_, option, ranges] = argv
            && self.cx.config.cluster.enabled
            && option.eq_ignore_ascii_case(SLOTS_OPTION)
        {
            // A malformed record counts as no slots, which sends readers to the master.
            let slots = std::str::from_utf8(ranges).ok().and_then(|text| text.parse().ok());
            self.cluster.ownership.replicated = Some(slots.unwrap_or_default());
            self.update_readable_slots();
        }
    }

    /// Repeats the record at the end of this turn, for a replica that starts to read the stream.
    pub(crate) fn repeat_slots_record(&mut self) {
        self.cluster.ownership.announced = None;
        self.cluster.ownership.is_announcement_due = true;
    }

    /// Writes the record and deletes foreign keys, as soon as the stream and the data set may change. The record
    /// comes first, so that replicas stop serving a slot before its keys disappear.
    pub(super) fn propagate_ownership(&mut self, now: Now) {
        let ownership = &self.cluster.ownership;
        let is_due = ownership.is_announcement_due || ownership.is_trim_due;
        if !is_due || self.persistence.loading || self.scripting.is_busy() || self.stream_is_held() {
            return;
        }
        if std::mem::take(&mut self.cluster.ownership.is_announcement_due) {
            self.announce_slots();
        }
        if !self.cx.hub.is_paused(now.mono, true) && std::mem::take(&mut self.cluster.ownership.is_trim_due) {
            self.trim_foreign_slots(now);
        }
    }

    fn announce_slots(&mut self) {
        let Some(shard) = self.master_topology().and_then(Topology::own_shard) else { return };
        if self.cluster.ownership.announced.as_ref() != Some(&shard.slots) {
            let slots = shard.slots.clone();
            self.replication.stream.control(&[b"REPLCONF", SLOTS_OPTION, slots.to_string().as_bytes()]);
            self.cluster.ownership.announced = Some(slots);
        }
    }

    fn trim_foreign_slots(&mut self, now: Now) {
        let Some(topology) = self.master_topology() else { return };
        let Some(shard) = topology.own_shard() else { return };
        let mut foreign = self
            .cx
            .keyspace
            .occupied_slots()
            .difference(&shard.slots)
            .difference(&self.cluster.moves.retention.slots);
        if let Some(attempt) = topology.own_move() {
            foreign = foreign.difference(&attempt.slots);
        }
        if !foreign.is_empty() {
            let keys: usize = foreign.iter().map(|slot| self.cx.keyspace.slot_len(slot)).sum();
            let message = format!("deleting {keys} keys in {} slots of other shards", foreign.len());
            self.cx.log(Level::Info, message);
            self.trim_slots(now, &foreign);
        }
    }
}
