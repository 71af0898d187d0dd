//! Cluster mode on a data server: the slot map, routing, slot moves and pub/sub between servers.

pub(crate) mod bus;
pub(crate) mod commands;
pub(crate) mod holds;
pub mod link;
mod map_commands;
pub(crate) mod moves;
mod ownership;
mod replies;
mod report;
pub(crate) mod routing;
mod slot_stats;
pub(crate) mod topology;
pub(crate) mod trim;

use crate::model::cluster::{Slot, SlotSet};
use crate::model::{Epoch, GroupId};
use crate::server::Server;
use crate::stdx::time::{Instant, Now};
use holds::Holds;
use link::{LinkEvent, LinkIds};
pub(crate) use map_commands::MAP_BYTES_MAX;
use moves::Moves;
use ownership::Ownership;
use topology::Topology;

/// The state of cluster mode. A standalone server leaves it empty.
#[derive(Default)]
pub(crate) struct Cluster {
    /// `None` until the server has a slot map.
    pub(crate) topology: Option<Topology>,
    /// The cluster id and layout version in the slot map file.
    pub(crate) stored_map: Option<(GroupId, u64)>,
    pub(crate) link_ids: LinkIds,
    pub(crate) bus: bus::Bus,
    /// Slots whose commands wait for the end of a move: frozen on the source, sealed on the target.
    pub(crate) waiting_slots: SlotSet,
    pub(crate) holds: Holds,
    pub(crate) moves: Moves,
    /// The slot of the declared keys of the script that is about to start.
    pub(crate) script_slot: Option<Slot>,
    /// When this server last stopped being a master.
    pub(crate) demoted_at: Option<Instant>,
    ownership: Ownership,
    /// The epoch under which the map names this master, and the link generation, which any change of role raises.
    named_as_master: Option<(Epoch, u64)>,
    /// The role at the last call of `on_topology_changed`.
    known_role: RoleVersion,
}

/// Differs after every change of role or epoch, and after loading has replaced the keyspace.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct RoleVersion {
    epoch: Epoch,
    /// Rises with every role transition.
    link_generation: u64,
    is_loading: bool,
}

impl Server {
    /// Applies a new map, role or epoch to everything that depends on them.
    pub(crate) fn on_topology_changed(&mut self, now: Now) {
        self.cluster.known_role = self.role_version();
        let own = self.master_topology().and_then(Topology::own_shard);
        self.cluster.named_as_master = own.map(|shard| (shard.epoch, self.replication.generation));
        self.update_bus_peers(now);
        self.update_owned_slots();
        self.update_moves(now);
        self.retry_waiting_clients(now);
        self.propagate_ownership(now);
    }

    /// Passes the event to each user of links. A user ignores the links that it did not open.
    pub(crate) fn on_link_event(&mut self, now: Now, event: &LinkEvent) {
        self.cluster.moves.on_link_event(now.mono, event);
        self.on_bus_link_event(now, event);
    }

    /// Runs at the end of every turn in cluster mode. Comparing roles here covers every path that changes one.
    pub(crate) fn end_cluster_turn(&mut self, now: Now) {
        self.flush_bus(now);
        if self.cluster.known_role == self.role_version() {
            self.propagate_ownership(now);
        } else {
            self.on_topology_changed(now);
        }
    }

    fn role_version(&self) -> RoleVersion {
        RoleVersion {
            epoch: self.replication.supervision.epoch,
            link_generation: self.replication.generation,
            is_loading: self.persistence.loading,
        }
    }

    /// Replaces the slots whose commands wait, and retries the commands that waited for the previous ones.
    pub(crate) fn set_waiting_slots(&mut self, now: Now, slots: SlotSet) {
        if self.cluster.waiting_slots != slots {
            self.cluster.waiting_slots = slots;
            self.retry_waiting_clients(now);
        }
    }
}
