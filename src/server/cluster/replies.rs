//! The slot map in the formats of CLUSTER SLOTS, SHARDS, NODES and INFO. All servers list ranges and nodes in
//! the same order, because some clients compare the replies of several servers.

use super::Cluster;
use super::report::announcement;
use super::routing::{endpoint, is_listener, uses_tls};
use crate::base::config::server::ServerConfig;
use crate::base::config::server::cluster::EndpointType;
use crate::base::model::Address;
use crate::base::model::cluster::{Node, Shard, SlotSet};
use crate::base::resp::Writer;
use crate::base::session::Session;
use crate::base::stdx::sha1;
use crate::base::stdx::time::Now;
use crate::server::replication::Replicator;
use std::fmt::Write;

/// Redis derives the default port of the cluster bus in this way.
const BUS_PORT_OFFSET: u32 = 10_000;

/// The state of this server, as far as the replies show it.
#[derive(Clone, Copy)]
pub(crate) struct LocalNode<'a> {
    pub(crate) replication: &'a Replicator,
    pub(crate) is_loading: bool,
    pub(crate) is_isolated: bool,
}

/// The cluster as one client sees it.
pub(super) struct ClusterView<'a> {
    cluster: &'a Cluster,
    config: &'a ServerConfig,
    local: LocalNode<'a>,
    /// Empty without a confirmed map: a stored one may name a master that has been replaced.
    mapped: &'a [Shard],
    /// This server as a master without slots, if the map does not list it. Clients need a `myself` line.
    unlisted: Option<Shard>,
    own_id: String,
    uses_tls: bool,
    now: Now,
}

impl<'a> ClusterView<'a> {
    pub(super) fn new(
        cluster: &'a Cluster,
        config: &'a ServerConfig,
        local: LocalNode<'a>,
        session: &Session,
        now: Now,
    ) -> Self {
        let topology = cluster.confirmed_topology();
        let mapped = topology.map_or(&[][..], |topology| &topology.map().shards);
        let announced = announcement(config, local.replication);
        let own_shard = topology.and_then(|topology| topology.own_shard());
        let own_nodes = || own_shard.into_iter().flat_map(Shard::nodes);
        let listed = own_nodes()
            .find(|node| node.announced.id == announced.id)
            .or_else(|| own_nodes().find(|node| is_listener(node, session)));
        let own_id = listed.map_or(&announced.id, |node| &node.announced.id).clone();
        let unlisted = listed.is_none().then(|| {
            let address = Address::new(session.local.ip().to_canonical().to_string(), session.local.port());
            Shard {
                name: local.replication.supervision().group.clone(),
                slots: SlotSet::default(),
                epoch: 0,
                config_epoch: 0,
                master: Node { address, announced, failed: false },
                replicas: Vec::new(),
            }
        });
        ClusterView {
            cluster,
            config,
            local,
            mapped,
            unlisted,
            own_id,
            uses_tls: uses_tls(config, session),
            now,
        }
    }

    pub(super) fn own_id(&self) -> &str {
        &self.own_id
    }

    /// Derived from the group's name, so that all servers of a shard agree on it.
    pub(super) fn own_shard_id(&self) -> String {
        let group = &self.local.replication.supervision().group;
        match self.cluster.topology.as_ref() {
            Some(topology) => sha1::hex(format!("{} {group}", topology.map().id).as_bytes()),
            None => sha1::hex(self.own_id.as_bytes()),
        }
    }

    fn shards(&self) -> impl Iterator<Item = &Shard> {
        self.mapped.iter().chain(&self.unlisted)
    }

    pub(super) fn shard_of(&self, id: &[u8]) -> Option<&Shard> {
        self.shards().find(|shard| shard.nodes().any(|node| node.announced.id.as_bytes() == id))
    }

    pub(super) fn write_slots(&self, out: &mut Writer<'_>) {
        let mut ranges: Vec<_> = self
            .mapped
            .iter()
            .flat_map(|shard| shard.slots.ranges().map(move |range| (range, shard)))
            .collect();
        ranges.sort_unstable_by_key(|(range, _)| *range.start());
        out.array(ranges.len());
        for (range, shard) in ranges {
            // A failed master stays, because several clients reject a map with uncovered slots.
            let replicas = shard.replicas.iter().filter(|replica| !replica.failed);
            out.array(3 + replicas.clone().count());
            out.integer(i64::from(*range.start()));
            out.integer(i64::from(*range.end()));
            std::iter::once(&shard.master).chain(replicas).for_each(|node| self.write_slots_node(node, out));
        }
    }

    fn write_slots_node(&self, node: &Node, out: &mut Writer<'_>) {
        out.array(4);
        match endpoint(self.config, node) {
            Some(host) => out.bulk(host.as_bytes()),
            None => out.null(),
        }
        out.integer(i64::from(node.client_port(self.uses_tls)));
        out.bulk(node.announced.id.as_bytes());
        let preferred = self.config.cluster.endpoint_type;
        let ip = (preferred != EndpointType::Ip).then(|| node.ip());
        let hostname = node.announced.hostname.as_deref().filter(|_| preferred != EndpointType::Hostname);
        out.map(ip.iter().chain(&hostname).count());
        write_text_field("ip", ip, out);
        write_text_field("hostname", hostname, out);
    }

    pub(super) fn write_shards(&self, out: &mut Writer<'_>) {
        out.array(self.shards().count());
        for shard in self.shards() {
            out.map(2);
            out.bulk(b"slots");
            out.array(2 * shard.slots.ranges().len());
            for range in shard.slots.ranges() {
                out.integer(i64::from(*range.start()));
                out.integer(i64::from(*range.end()));
            }
            out.bulk(b"nodes");
            out.array(1 + shard.replicas.len());
            self.write_shards_node(&shard.master, "master", out);
            shard.replicas.iter().for_each(|replica| self.write_shards_node(replica, "replica", out));
        }
    }

    fn write_shards_node(&self, node: &Node, role: &str, out: &mut Writer<'_>) {
        let announced = &node.announced;
        let ports = [("port", announced.port), ("tls-port", announced.tls_port)];
        let ports = ports.into_iter().filter_map(|(name, port)| Some((name, port?)));
        out.map(6 + ports.clone().count() + usize::from(announced.hostname.is_some()));
        write_text_field("id", Some(&announced.id), out);
        for (name, port) in ports {
            out.bulk(name.as_bytes());
            out.integer(i64::from(port));
        }
        write_text_field("ip", Some(node.ip()), out);
        write_text_field("endpoint", Some(endpoint(self.config, node).unwrap_or_default()), out);
        write_text_field("hostname", announced.hostname.as_deref(), out);
        write_text_field("role", Some(role), out);
        out.bulk(b"replication-offset");
        out.integer(self.offset_of(node) as i64);
        let is_loading = announced.id == self.own_id && self.local.is_loading;
        let health = match (node.failed, is_loading) {
            (true, _) => "fail",
            (false, true) => "loading",
            (false, false) => "online",
        };
        write_text_field("health", Some(health), out);
    }

    /// Without gossip, a server knows only its own offset and those of its replicas. Others are shown as 0.
    fn offset_of(&self, node: &Node) -> u64 {
        let replication = self.local.replication;
        if node.announced.id == self.own_id {
            return replication.stream().offset();
        }
        let replica = replication.replicas().online().find(|replica| replica.address == node.address);
        replica.map_or(0, |replica| replica.acked)
    }

    pub(super) fn nodes(&self) -> String {
        let lines =
            self.shards().flat_map(|shard| shard.nodes().map(move |node| self.node_line(shard, node)));
        lines.map(|line| line + "\n").collect()
    }

    pub(super) fn node_line(&self, shard: &Shard, node: &Node) -> String {
        let announced = &node.announced;
        let is_self = announced.id == self.own_id;
        let is_master = std::ptr::eq(node, &shard.master);
        let is_failed = node.failed && !is_self;
        let port = node.client_port(self.uses_tls);
        let bus_port =
            announced.bus_port.map_or(u32::from(node.client_port(false)) + BUS_PORT_OFFSET, u32::from);
        // Clients parse this field as a port.
        let bus_port = u16::try_from(bus_port).unwrap_or(0);
        let mut line = format!(
            "{} {}:{port}@{bus_port}{} {}{}{} {} 0 {} {} {}",
            announced.id,
            node.ip(),
            announced.hostname.as_ref().map(|name| format!(",{name}")).unwrap_or_default(),
            if is_self { "myself," } else { "" },
            if is_master { "master" } else { "slave" },
            if is_failed { ",fail" } else { "" },
            if is_master { "-" } else { &shard.master.announced.id },
            if is_self || is_failed { 0 } else { self.now.wall.as_millis() },
            shard.config_epoch,
            if is_failed { "disconnected" } else { "connected" },
        );
        if is_master && !shard.slots.is_empty() {
            line.push(' ');
            line.push_str(&shard.slots.to_string().replace(',', " "));
        }
        line
    }

    /// The state stays `ok` while a shard is down, because the other shards keep serving.
    pub(super) fn info(&self) -> String {
        let slots = |failed: bool| -> usize {
            let shards = self.mapped.iter().filter(|shard| shard.master.failed == failed);
            shards.map(|shard| shard.slots.len()).sum()
        };
        let own_shard = self.cluster.confirmed_topology().and_then(|topology| topology.own_shard());
        let bus = self.cluster.bus.stats();
        let fields = [
            ("cluster_slots_assigned", (slots(false) + slots(true)) as u64),
            ("cluster_slots_ok", slots(false) as u64),
            ("cluster_slots_pfail", 0),
            ("cluster_slots_fail", slots(true) as u64),
            ("cluster_known_nodes", self.shards().flat_map(Shard::nodes).count() as u64),
            ("cluster_size", self.mapped.iter().filter(|shard| !shard.slots.is_empty()).count() as u64),
            ("cluster_current_epoch", self.mapped.iter().map(|shard| shard.config_epoch).max().unwrap_or(0)),
            ("cluster_my_epoch", own_shard.map_or(0, |shard| shard.config_epoch)),
            ("cluster_stats_messages_sent", bus.sent),
            ("cluster_stats_messages_received", bus.received),
            ("cluster_stats_messages_dropped", bus.dropped),
            ("total_cluster_links_buffer_limit_exceeded", bus.limit_exceeded),
        ];
        let is_down = self.mapped.is_empty() || self.local.is_isolated;
        let mut text = format!("cluster_state:{}\r\n", if is_down { "fail" } else { "ok" });
        for (name, value) in fields {
            // Writing to a string cannot fail.
            let _ = write!(text, "{name}:{value}\r\n");
        }
        text
    }
}

fn write_text_field(name: &str, value: Option<&str>, out: &mut Writer<'_>) {
    if let Some(value) = value {
        out.bulk(name.as_bytes());
        out.bulk(value.as_bytes());
    }
}
