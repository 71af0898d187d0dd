//! Cluster mode on a data server: the slot map, routing, slot moves and pub/sub between servers.

pub(crate) mod bus;
pub(crate) mod commands;
pub(crate) mod holds;
pub mod link;
mod map_commands;
pub(crate) mod moves;
mod ownership;
pub(crate) mod replies;
mod report;
pub(crate) mod routing;
mod slot_stats;
mod topology;
pub(crate) mod trim;

use crate::base::model::cluster::{Slot, SlotSet};
use crate::base::model::info::InfoWriter;
use crate::base::model::{Epoch, GroupId};
use crate::base::session::SessionId;
use crate::base::stdx::time::{Instant, Now};
use crate::server::context::Context;
use crate::server::replication::Replicator;
use holds::Holds;
use link::{LinkEvent, LinkIds};
pub(crate) use map_commands::{MAP_BYTES_MAX, MapRequest};
use moves::Moves;
use ownership::Ownership;
use topology::Topology;

/// The state of cluster mode. A standalone server leaves it empty.
#[derive(Default)]
pub(crate) struct Cluster {
    /// `None` until the server has a slot map.
    topology: Option<Topology>,
    /// The cluster id and layout version in the slot map file.
    stored_map: Option<(GroupId, u64)>,
    link_ids: LinkIds,
    bus: bus::Bus,
    /// Slots whose commands wait for the end of a move: frozen on the source, sealed on the target.
    waiting_slots: SlotSet,
    holds: Holds,
    moves: Moves,
    /// The IDs of the standby replicas that the running moves wait for. They come with the map, and are not stored.
    standby_nodes: Vec<String>,
    /// The slot of the declared keys of the script that is about to start.
    script_slot: Option<Slot>,
    /// When this server last stopped being a master.
    demoted_at: Option<Instant>,
    ownership: Ownership,
    /// The epoch under which the map names this master, and the link generation, which any change of role raises.
    named_as_master: Option<(Epoch, u64)>,
    /// The role at the last call of `update_role`.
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

impl RoleVersion {
    fn new(replication: &Replicator, is_loading: bool) -> Self {
        RoleVersion {
            epoch: replication.supervision().epoch,
            link_generation: replication.generation(),
            is_loading,
        }
    }
}

impl Cluster {
    #[inline]
    pub(crate) fn bus(&self) -> &bus::Bus {
        &self.bus
    }

    #[inline]
    pub(crate) fn holds(&self) -> &Holds {
        &self.holds
    }

    #[inline]
    pub(crate) fn moves(&self) -> &Moves {
        &self.moves
    }

    #[inline]
    pub(crate) fn waiting_slots(&self) -> &SlotSet {
        &self.waiting_slots
    }

    pub(crate) fn set_script_slot(&mut self, slot: Option<Slot>) {
        self.script_slot = slot;
    }

    pub(crate) fn take_script_slot(&mut self) -> Option<Slot> {
        self.script_slot.take()
    }

    pub(crate) fn on_demoted(&mut self, now: Instant) {
        self.demoted_at = Some(now);
    }

    pub(crate) fn demoted_at(&self) -> Option<Instant> {
        self.demoted_at
    }

    pub(crate) fn forget_session(&mut self, id: SessionId) {
        self.bus.forget(id);
        self.end_hold(id);
    }

    pub(crate) fn write_info(&self, cx: &Context, out: &mut InfoWriter) {
        out.section("Cluster").field("cluster_enabled", u8::from(cx.config.cluster.enabled));
        if cx.config.cluster.enabled {
            self.moves.write_info(cx, out);
        }
    }

    #[inline]
    pub(crate) fn has_role_changed(&self, replication: &Replicator, is_loading: bool) -> bool {
        self.known_role != RoleVersion::new(replication, is_loading)
    }

    /// The first step after a change of the map, the role or the epoch.
    pub(crate) fn update_role(&mut self, replication: &Replicator, is_loading: bool) {
        self.known_role = RoleVersion::new(replication, is_loading);
        let own = self.master_topology(replication).and_then(Topology::own_shard);
        self.named_as_master = own.map(|shard| (shard.epoch, self.known_role.link_generation));
    }

    /// Passes the event to each user of links. A user ignores the links that it did not open.
    pub(crate) fn on_link_event(&mut self, cx: &mut Context, now: Now, event: &LinkEvent) {
        self.moves.on_link_event(now.mono, event);
        self.on_bus_link_event(cx, now, event);
    }
}
