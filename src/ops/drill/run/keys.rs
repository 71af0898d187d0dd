//! The keys that a drill writes. On a shard they must hash to a slot that the shard owns.

use super::PREFIX;
use crate::base::model::cluster::status::{ClusterStatus, ShardStatus};
use crate::base::model::cluster::{Slot, SlotSet, key_slot};
use crate::base::model::status::Status;

/// About 60 candidates per slot, so that a tag is found even for a single slot.
const TAG_CANDIDATES: u32 = 1_000_000;

/// The keys of one drill. They share a hash tag.
#[derive(Clone, Debug)]
pub(super) struct Keys {
    /// A set of the canary's numbers.
    pub(super) canary: String,
    /// Written before the fault. A server that lacks it has lost its data.
    pub(super) baseline: String,
    /// Written by the client that stays connected to the old master.
    pub(super) late: String,
    /// The slot of the keys, if the group is a shard.
    pub(super) slot: Option<Slot>,
}

impl Keys {
    /// Keys that the group serves and that no open move will take from it.
    pub(super) fn choose(id: u64, status: &Status, group: &str) -> Result<Self, String> {
        let Some((cluster, shard)) = shard_of(status, group) else {
            return Ok(Keys::with_tag(&id.to_string(), None));
        };
        let open_moves = cluster.moves.iter().filter(|slot_move| slot_move.state.is_open());
        let staying = open_moves.fold(shard.slots.clone(), |slots, open| slots.difference(&open.slots));
        let tag = tags_in(id, &staying).next().ok_or_else(|| {
            format!("shard {group} has no slot for the canary's keys: it owns none, or all are being moved")
        })?;
        Ok(Keys::with_tag(&tag, Some(key_slot(tag.as_bytes()))))
    }

    fn with_tag(tag: &str, slot: Option<Slot>) -> Self {
        Keys { canary: key(tag, "canary"), baseline: key(tag, "baseline"), late: key(tag, "late"), slot }
    }

    pub(super) fn all(&self) -> [&str; 3] {
        [&self.canary, &self.baseline, &self.late]
    }

    /// Fails if the keys have moved to another shard, where the drill would mistake them for lost.
    pub(super) fn check_owner(&self, status: &Status, group: &str) -> Result<(), String> {
        match (self.slot, shard_of(status, group)) {
            (Some(slot), shard) if shard.is_none_or(|(_, shard)| !shard.slots.contains(slot)) => Err(
                format!("slot {slot}, which holds the canary's keys, left shard {group} during the drill"),
            ),
            _ => Ok(()),
        }
    }
}

pub(super) fn key(tag: &str, purpose: &str) -> String {
    format!("{PREFIX}{{{tag}}}:{purpose}")
}

/// Hash tags of drill `id` that map to one of `slots`.
pub(super) fn tags_in(id: u64, slots: &SlotSet) -> impl Iterator<Item = String> {
    let candidates = if slots.is_empty() { 0 } else { TAG_CANDIDATES };
    let tags = (0..candidates).map(move |number| format!("{id}-{number}"));
    tags.filter(|tag| slots.contains(key_slot(tag.as_bytes())))
}

/// The cluster and shard that this group is, if any.
pub(super) fn shard_of<'a>(status: &'a Status, group: &str) -> Option<(&'a ClusterStatus, &'a ShardStatus)> {
    status.clusters.iter().find_map(|cluster| {
        cluster.shards.iter().find(|shard| shard.name == group).map(|shard| (cluster, shard))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::model::Address;

    fn status(slots: &str) -> Status {
        let shard = ShardStatus {
            name: "s".to_owned(),
            slots: slots.parse().unwrap(),
            weight: 100,
            master: Address::new("127.0.0.1", 1),
            replicas: Vec::new(),
            serving: true,
            keys: None,
            data_bytes: None,
            colocated: false,
        };
        Status {
            clusters: vec![ClusterStatus { shards: vec![shard], ..Default::default() }],
            ..Status::default()
        }
    }

    #[test]
    fn keys_of_a_shard_hash_to_its_slots() {
        let keys = Keys::choose(7, &status("16383"), "s").unwrap();
        assert!(keys.all().iter().all(|key| key_slot(key.as_bytes()) == 16383), "{keys:?}");
        assert_eq!(keys.check_owner(&status("16383"), "s"), Ok(()));
        assert!(keys.check_owner(&status("0-9"), "s").unwrap_err().contains("slot 16383"));
        assert!(Keys::choose(7, &status(""), "s").unwrap_err().contains("no slot"));
    }

    #[test]
    fn keys_of_other_groups_use_the_drill_id_as_tag() {
        assert_eq!(Keys::choose(7, &status("0"), "other").unwrap().canary, "vedette:drill:{7}:canary");
    }
}
