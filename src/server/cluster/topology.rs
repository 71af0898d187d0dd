//! A server's copy of the slot map, indexed for routing.

use super::Cluster;
use crate::base::model::cluster::{ClusterMap, MoveAttempt, SLOT_COUNT, Shard, Slot};
use crate::server::replication::Replicator;

pub(crate) struct Topology {
    map: ClusterMap,
    /// For each slot, the index of its shard in `map`.
    owners: Box<[u16]>,
    /// The index of this server's shard, unless its group is not a shard.
    own: Option<usize>,
    is_confirmed: bool,
}

impl Topology {
    /// `map` must be valid. `is_confirmed`: it comes from a sentinel and not from disk.
    pub(crate) fn new(map: ClusterMap, group: &str, is_confirmed: bool) -> Self {
        let mut owners = vec![0; SLOT_COUNT].into_boxed_slice();
        for (index, shard) in map.shards.iter().enumerate() {
            shard.slots.iter().for_each(|slot| owners[usize::from(slot)] = index as u16);
        }
        let own = map.shards.iter().position(|shard| shard.name == group);
        Topology { map, owners, own, is_confirmed }
    }

    pub(crate) fn map(&self) -> &ClusterMap {
        &self.map
    }

    pub(crate) fn is_confirmed(&self) -> bool {
        self.is_confirmed
    }

    pub(crate) fn owner(&self, slot: Slot) -> &Shard {
        &self.map.shards[usize::from(self.owners[usize::from(slot)])]
    }

    /// Whether this server's shard owns the slot.
    #[inline]
    pub(crate) fn is_own(&self, slot: Slot) -> bool {
        self.own == Some(usize::from(self.owners[usize::from(slot)]))
    }

    #[inline]
    pub(crate) fn own_shard(&self) -> Option<&Shard> {
        self.map.shards.get(self.own?)
    }

    /// The running attempt in which this server's shard is the source or the target.
    pub(crate) fn own_move(&self) -> Option<&MoveAttempt> {
        self.map.move_of(&self.own_shard()?.name)
    }
}

impl Cluster {
    /// This server's shard, even if the map is not confirmed.
    pub(crate) fn own_shard(&self) -> Option<&Shard> {
        self.topology.as_ref()?.own_shard()
    }

    pub(crate) fn has_unconfirmed_map(&self) -> bool {
        self.topology.as_ref().is_some_and(|topology| !topology.is_confirmed())
    }

    /// The topology, if a sentinel has sent it to this process.
    #[inline]
    pub(crate) fn confirmed_topology(&self) -> Option<&Topology> {
        self.topology.as_ref().filter(|topology| topology.is_confirmed)
    }

    /// The topology, if this server is a master and the map names its epoch. Such a map includes every move
    /// that was committed before the promotion, so only then may the server serve, send or delete slots.
    /// A new epoch without a change of role is no promotion, so the master need not wait for a new map.
    #[inline]
    pub(crate) fn master_topology(&self, replication: &Replicator) -> Option<&Topology> {
        let topology = self.confirmed_topology()?;
        let epoch = topology.own_shard()?.epoch;
        let is_named = epoch == replication.supervision().epoch
            || self.named_as_master == Some((epoch, replication.generation()));
        (is_named && !replication.is_replica()).then_some(topology)
    }
}
