//! Pub/sub between the servers of a cluster. The server that runs PUBLISH or SPUBLISH sends the message
//! directly to each other server that needs it. Receivers deliver it locally and never forward it, so no
//! subscriber gets it twice. Messages are not retransmitted after a link fails.

mod held;
mod inbound;
mod outbound;
#[cfg(test)]
mod outbound_tests;

use super::routing::node_id;
use crate::base::model::cluster::Shard;
use crate::base::resp::encode;
use crate::base::session::{Session, SessionId};
use crate::base::stdx::buffer::BufferKind;
use crate::base::stdx::time::Now;
use crate::server::cluster::Cluster;
use crate::server::cluster::link::LinkEvent;
use crate::server::common::SENTINEL_HELLO_CHANNEL;
use crate::server::context::Context;
use crate::server::durability::Commits;
use crate::server::replication::Replicator;
use held::HeldMessages;
use inbound::InboundLink;
use outbound::{Audience, LinkContext, Outbound, PeerStatus};
use std::collections::{BTreeMap, VecDeque};

/// The `REPLCONF` options of the bus.
const HANDSHAKE: &str = "vedette-bus";
const PUBLISH: &str = "vedette-publish";
const SHARD_PUBLISH: &str = "vedette-spublish";

/// A batch of this size is sent before its turn ends, so that the link limits also bound a long script.
const BATCH_BYTES_MAX: usize = 64 * 1024;
/// Applies if `cluster-link-sendbuf-limit` is 0.
const LINK_BYTES_DEFAULT: usize = 64 << 20;

#[derive(Default)]
pub(crate) struct Bus {
    outbound: Outbound,
    /// The encoded messages of this turn, which all go to `audience`.
    batch: Vec<u8>,
    batch_messages: u64,
    audience: Audience,
    held: VecDeque<HeldMessages>,
    /// Sessions that are links from other servers.
    inbound: BTreeMap<SessionId, InboundLink>,
    received: u64,
}

/// Figures for `CLUSTER INFO` and `INFO`. A message counts once for each server that it is sent to.
pub(crate) struct BusStats {
    pub(crate) sent: u64,
    pub(crate) received: u64,
    pub(crate) dropped: u64,
    pub(crate) limit_exceeded: u64,
    pub(crate) connections: usize,
    pub(crate) buffered_bytes: usize,
}

impl Bus {
    pub(crate) fn stats(&self) -> BusStats {
        let counters = self.outbound.counters();
        BusStats {
            sent: counters.sent,
            received: self.received,
            dropped: counters.dropped,
            limit_exceeded: counters.limit_exceeded,
            connections: self.inbound.len() + self.outbound.connections(),
            buffered_bytes: self.outbound.buffered_bytes(),
        }
    }

    pub(crate) fn is_link(&self, session: SessionId) -> bool {
        self.inbound.contains_key(&session)
    }

    pub(crate) fn forget(&mut self, session: SessionId) {
        self.inbound.remove(&session);
    }
}

impl Cluster {
    /// Replaces the outgoing links without dropping a message.
    pub(crate) fn reconnect_bus(&mut self) {
        self.bus.outbound.mark_links_outdated();
    }

    /// Passes a PUBLISH or SPUBLISH that was delivered locally on to other servers. Returns whether it must
    /// also be put into the replication stream.
    pub(crate) fn publish(
        &mut self,
        cx: &mut Context,
        replication: &Replicator,
        commits: &mut Commits,
        now: Now,
        session: &Session,
        argv: &[&[u8]],
    ) -> bool {
        let Some(shard) = self.own_shard() else {
            return true;
        };
        let &[command, channel, message] = argv else { return true };
        // Session 0 replays the master's stream, and the master has already served the other servers. Sentinels
        // find each other through the hello channel, so its messages must stay within one group.
        if session.id == 0 || channel == SENTINEL_HELLO_CHANNEL {
            return true;
        }
        let is_sharded = command.eq_ignore_ascii_case(b"spublish");
        let uses_stream = has_replica_without_bus(replication, shard);
        let audience = match (is_sharded, uses_stream) {
            (true, true) => return true,
            (true, false) => Audience::OwnShard,
            (false, true) => Audience::OtherShards,
            (false, false) => Audience::All,
        };
        if audience != self.bus.audience {
            self.flush_bus(cx, commits, now);
        }
        let option = if is_sharded { SHARD_PUBLISH } else { PUBLISH };
        let bus = &mut self.bus;
        bus.audience = audience;
        bus.batch_messages += 1;
        encode::command(&mut bus.batch, &[b"REPLCONF".as_slice(), option.as_bytes(), channel, message]);
        if bus.batch.len() >= BATCH_BYTES_MAX {
            self.flush_bus(cx, commits, now);
        }
        uses_stream
    }

    /// Sends the messages of this turn.
    #[inline]
    pub(crate) fn flush_bus(&mut self, cx: &mut Context, commits: &mut Commits, now: Now) {
        if !self.bus.batch.is_empty() {
            self.send_bus_batch(cx, commits, now);
        }
    }

    fn send_bus_batch(&mut self, cx: &mut Context, commits: &mut Commits, now: Now) {
        let bus = &mut self.bus;
        let (bytes, messages) =
            (cx.buffers.buffer(BufferKind::Bus, bus.batch.clone()).freeze(), bus.batch_messages);
        bus.batch.clear();
        bus.batch.shrink_to(2 * BATCH_BYTES_MAX);
        bus.batch_messages = 0;
        let audience = bus.audience;
        let hold = cx.hub.open_batch.hold();
        if hold.is_some() {
            commits.count_held_bytes(bytes.len());
        }
        self.bus.held.push_back(HeldMessages { hold, audience, bytes, count: messages });
        self.release_bus_batches(cx, now);
    }

    /// Makes the links match the slot map.
    pub(crate) fn update_bus_peers(
        &mut self,
        cx: &mut Context,
        replication: &Replicator,
        commits: &mut Commits,
        now: Now,
    ) {
        self.flush_bus(cx, commits, now);
        let (mut handshake, mut peers) = (Vec::new(), BTreeMap::new());
        if let Some(topology) = &self.topology
            && let Some(own_shard) = topology.own_shard()
        {
            let (map, own_id) = (topology.map(), node_id(replication));
            let args = ["REPLCONF", HANDSHAKE, map.id.as_str(), "vedette-run-id", cx.run_id.as_str()];
            encode::command(&mut handshake, &args);
            for shard in &map.shards {
                let others = shard.nodes().filter(|node| node.announced.id != own_id);
                let others = others.filter(|node| !node.address.is_placeholder());
                let is_in_own_shard = shard.name == own_shard.name;
                for node in others {
                    peers
                        .insert(node.address.clone(), PeerStatus { is_in_own_shard, is_failed: node.failed });
                }
            }
        }
        let (outbound, mut context) = self.outbound_bus(cx, now);
        outbound.set_peers(&mut context, handshake.into(), peers);
    }

    /// Opens the links that have messages waiting and whose backoff has ended.
    pub(crate) fn tick_bus(&mut self, cx: &mut Context, now: Now) {
        let (outbound, mut context) = self.outbound_bus(cx, now);
        outbound.retry(&mut context);
    }

    pub(super) fn on_bus_link_event(&mut self, cx: &mut Context, now: Now, event: &LinkEvent) {
        let (outbound, mut context) = self.outbound_bus(cx, now);
        outbound.on_event(&mut context, event);
    }

    fn outbound_bus<'a>(&'a mut self, cx: &'a mut Context, now: Now) -> (&'a mut Outbound, LinkContext<'a>) {
        let link_bytes_max = match cx.config.cluster.link_buffer_bytes_max {
            0 => LINK_BYTES_DEFAULT,
            bytes => usize::try_from(bytes).unwrap_or(usize::MAX),
        };
        let (buffers, link_ids, actions) = (&cx.buffers, &mut self.link_ids, &mut cx.actions);
        (&mut self.bus.outbound, LinkContext { now: now.mono, link_bytes_max, buffers, link_ids, actions })
    }
}

/// Whether this master has a replica that is not in cluster mode or not in the map yet. Only the
/// replication stream reaches it, and the stream reaches all other replicas too.
fn has_replica_without_bus(replication: &Replicator, shard: &Shard) -> bool {
    let is_listed = |id: &String| shard.replicas.iter().any(|node| node.announced.id == *id);
    let mut replicas = replication.replicas().attached();
    !replication.is_replica()
        && replicas.any(|replica| !replica.cluster_node_id.as_ref().is_some_and(is_listed))
}
