//! The masters that the proxy serves, and the slots of each. A group is one shard without routing.

use crate::base::model::Address;
use crate::base::model::cluster::{ClusterMap, SLOT_COUNT, Slot, SlotSet};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The index of the shard that gets requests without keys.
pub(super) const HOME: usize = 0;
const NO_OWNER: u16 = u16::MAX;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shard {
    /// Identifies the shard across topologies. Empty for a group.
    pub name: String,
    /// Without a master, existing links stay and no new ones are made.
    pub master: Option<Address>,
    pub epoch: u64,
    pub slots: SlotSet,
}

/// How far the outage of a master that is objectively down has gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Downtime {
    /// A failover may end it at any moment.
    Recent,
    /// The sentinels can promote no replica.
    FailoverRefused,
    /// It has lasted for all of `--wait`.
    Overdue,
}

#[derive(Clone, PartialEq, Eq)]
pub struct Topology {
    shards: Vec<Shard>,
    /// The shard of each slot. Empty for a group.
    owners: Vec<u16>,
    /// The shards whose master is objectively down.
    down: BTreeMap<String, Downtime>,
    /// The shards to whose master this proxy cannot connect. Their existing links may still work.
    unreachable: BTreeSet<String>,
}

impl Topology {
    /// No sentinel has said yet whether the name is a group or a cluster.
    pub fn unknown() -> Self {
        Topology {
            shards: Vec::new(),
            owners: Vec::new(),
            down: BTreeMap::new(),
            unreachable: BTreeSet::new(),
        }
    }

    pub fn group(master: Option<Address>, epoch: u64) -> Self {
        let shard = Shard { name: String::new(), master, epoch, slots: SlotSet::all() };
        Topology { shards: vec![shard], ..Self::unknown() }
    }

    /// `shards` includes those without slots, which may still have completion records. The first gets the requests
    /// without keys.
    pub fn cluster(shards: Vec<Shard>) -> Self {
        let mut owners = vec![NO_OWNER; SLOT_COUNT];
        for (index, shard) in (0..NO_OWNER).zip(&shards) {
            shard.slots.iter().for_each(|slot| owners[usize::from(slot)] = index);
        }
        Topology { shards, owners, ..Self::unknown() }
    }

    pub fn from_map(map: &ClusterMap) -> Self {
        let shards = map.shards.iter().map(|shard| Shard {
            name: shard.name.clone(),
            master: Some(shard.master.address.clone()),
            epoch: shard.epoch,
            slots: shard.slots.clone(),
        });
        Self::cluster(shards.collect())
    }

    /// Marks the shards whose master a quorum of sentinels considers down.
    pub fn with_down_masters(self, is_down: impl Fn(&Shard) -> bool) -> Self {
        self.with_downtimes(|shard| is_down(shard).then_some(Downtime::Recent))
    }

    pub(super) fn with_downtimes(mut self, downtime: impl Fn(&Shard) -> Option<Downtime>) -> Self {
        self.down = self.shards.iter().filter_map(|it| Some((it.name.clone(), downtime(it)?))).collect();
        self
    }

    pub(super) fn with_unreachable_masters(self, shards: BTreeSet<String>) -> Self {
        Topology { unreachable: shards, ..self }
    }

    /// Whether a request that can do without this shard should still go to it.
    pub(super) fn is_master_available(&self, shard: &str) -> bool {
        !self.is_master_down(shard) && !self.unreachable.contains(shard)
    }

    /// Whether a shard other than the one with this index has slots and an available master.
    pub(super) fn serves_keys_without(&self, shard: usize) -> bool {
        self.shards.iter().enumerate().any(|(index, other)| {
            index != shard
                && other.master.is_some()
                && !other.slots.is_empty()
                && self.is_master_available(&other.name)
        })
    }

    pub(super) fn downtime(&self, shard: &str) -> Option<Downtime> {
        self.down.get(shard).copied()
    }

    pub(super) fn is_master_down(&self, shard: &str) -> bool {
        self.down.contains_key(shard)
    }

    pub fn shards(&self) -> &[Shard] {
        &self.shards
    }

    pub fn is_cluster(&self) -> bool {
        !self.owners.is_empty()
    }

    /// Whether every shard has a master.
    pub(crate) fn is_ready(&self) -> bool {
        self.is_known() && self.shards.iter().all(|shard| shard.master.is_some())
    }

    /// An index into [`Topology::shards`].
    pub(crate) fn owner(&self, slot: Slot) -> Option<usize> {
        match self.owners.get(usize::from(slot)) {
            Some(&owner) => (owner != NO_OWNER).then_some(usize::from(owner)),
            None => self.is_known().then_some(HOME),
        }
    }

    pub(super) fn is_known(&self) -> bool {
        !self.shards.is_empty()
    }

    pub(super) fn position(&self, name: &str) -> Option<usize> {
        self.shards.iter().position(|shard| shard.name == name)
    }

    /// Whether both route every request to the same shard.
    pub(super) fn has_same_layout(&self, other: &Topology) -> bool {
        self.shards.len() == other.shards.len()
            && self.shards.iter().zip(&other.shards).all(|(a, b)| a.name == b.name && a.slots == b.slots)
    }
}

impl fmt::Debug for Topology {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(&self.shards).finish()
    }
}
