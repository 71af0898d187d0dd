//! Decides for one slot whether this server runs a command, redirects it or lets it wait. `pipeline::route`
//! finds the slot of a request.

use super::Cluster;
use crate::base::config::server::ServerConfig;
use crate::base::config::server::cluster::EndpointType;
use crate::base::model::cluster::{Announcement, Node, Slot};
use crate::base::session::Session;
use crate::server::context::Context;
use crate::server::replication::Replicator;

pub(crate) const CLUSTER_DOWN: &str = "CLUSTERDOWN The cluster is down";
const SLOT_NOT_SERVED: &str = "CLUSTERDOWN Hash slot not served";

/// What a command needs from the server that runs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Write,
    MasterRead,
    /// A read on a connection that has sent READONLY.
    ReplicaRead,
    /// Sharded pub/sub, which every server of the shard serves.
    Channel,
}

impl Access {
    pub(crate) fn of(session: &Session, writes: bool) -> Access {
        match (writes, session.is_readonly) {
            (true, _) => Access::Write,
            (false, false) => Access::MasterRead,
            (false, true) => Access::ReplicaRead,
        }
    }
}

/// The state of a master's write lease.
#[derive(Clone, Copy)]
pub(crate) struct Lease {
    pub(crate) is_missing: bool,
    pub(crate) is_needed_for_reads: bool,
}

impl Cluster {
    /// Whether this server runs every kind of command for the slot. This is the common case on a master.
    #[inline]
    pub(crate) fn serves_slot_fully(&self, replication: &Replicator, slot: Slot) -> bool {
        self.master_topology(replication).is_some_and(|topology| topology.is_own(slot))
            && !self.waiting_slots.contains(slot)
            && !replication.write_hold().has_timed_out()
    }

    /// Whether the confirmed map gives the slot to this server's shard, and no move makes it wait.
    pub(crate) fn is_local_slot(&self, slot: Slot) -> bool {
        self.confirmed_topology().is_some_and(|topology| topology.is_own(slot))
            && !self.waiting_slots.contains(slot)
    }

    pub(crate) fn serves_slot(
        &self,
        replication: &Replicator,
        lease: Lease,
        slot: Slot,
        access: Access,
    ) -> bool {
        if !self.is_local_slot(slot) {
            return false;
        }
        let is_master = self.master_topology(replication).is_some();
        // Until the write hold times out, it lets requests wait for the lease.
        let has_lost_lease = replication.write_hold().has_timed_out() && lease.is_missing;
        match access {
            Access::Write => is_master && !has_lost_lease,
            _ if has_lost_lease && lease.is_needed_for_reads => false,
            Access::MasterRead => is_master,
            Access::ReplicaRead if is_master => true,
            Access::ReplicaRead => {
                replication.upstream().is_some()
                    && replication.is_synced()
                    && replication.refuse_read().is_none()
                    && self.ownership.is_replicated(slot)
            }
            Access::Channel => true,
        }
    }

    /// The error for a command that this server does not serve. `None` if the command must wait, because no
    /// other server is known to serve it.
    pub(crate) fn redirection(
        &self,
        cx: &Context,
        replication: &Replicator,
        session: &Session,
        slot: Slot,
    ) -> Option<String> {
        let Some(topology) = &self.topology else { return Some(SLOT_NOT_SERVED.to_owned()) };
        if !topology.is_confirmed() || self.waiting_slots.contains(slot) {
            return None;
        }
        let shard = topology.owner(slot);
        if topology.is_own(slot) {
            let epoch = replication.supervision().epoch;
            // A map from before this server's last role change names the previous master.
            let is_outdated = shard.epoch < epoch || (shard.epoch == epoch && replication.is_master());
            let is_failing_over = replication.is_awaiting_role() && shard.master.failed;
            let is_self =
                shard.master.announced.id == node_id(replication) || is_listener(&shard.master, session);
            if is_outdated || is_failing_over || is_self {
                return None;
            }
        }
        let host = endpoint(&cx.config, &shard.master).unwrap_or_default();
        Some(format!("MOVED {slot} {host}:{}", shard.master.client_port(uses_tls(&cx.config, session))))
    }
}

/// Whether the session is connected to the node's address. This identifies a server whose ID the map does not
/// have yet, such as one that restarted with an empty directory.
pub(super) fn is_listener(node: &Node, session: &Session) -> bool {
    node.address.port == session.local.port()
        && node.address.host.parse() == Ok(session.local.ip().to_canonical())
}

/// The ID under which the slot map lists this server.
pub(crate) fn node_id(replication: &Replicator) -> String {
    Announcement::id_of(&replication.supervision().node)
}

/// The host by which clients should reach the node. `None`: the host that they already use.
pub(super) fn endpoint<'a>(config: &ServerConfig, node: &'a Node) -> Option<&'a str> {
    match config.cluster.endpoint_type {
        EndpointType::Ip => Some(node.ip()),
        EndpointType::Hostname => Some(node.announced.hostname.as_deref().unwrap_or("?")),
        EndpointType::Unknown => None,
    }
}

pub(super) fn uses_tls(config: &ServerConfig, session: &Session) -> bool {
    !session.is_plaintext && config.tls_port != 0 && session.local.port() == config.tls_port
}
