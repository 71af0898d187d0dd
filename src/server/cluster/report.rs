//! The `vedette_cluster` field of INFO, from which sentinels learn a server's addresses, map and size.

use super::Cluster;
use super::routing::node_id;
use crate::base::config::server::ServerConfig;
use crate::base::model::cluster::{Announcement, ServerReport, SlotSet};
use crate::server::context::Context;
use crate::server::replication::Replicator;

impl Cluster {
    /// `used_bytes` is the memory that counts against `maxmemory`, of which an empty server uses `startup_bytes`.
    pub(crate) fn report(
        &self,
        cx: &Context,
        replication: &Replicator,
        used_bytes: u64,
        startup_bytes: u64,
    ) -> ServerReport {
        let topology = self.topology.as_ref();
        let max_bytes = cx.config.memory.max_bytes;
        ServerReport {
            announced: announcement(&cx.config, replication),
            cluster_id: topology.map(|topology| topology.map().id.clone()),
            version: topology.map(|topology| topology.map().version).unwrap_or_default(),
            confirmed: self.confirmed_topology().is_some(),
            keys: cx.keyspace.visible_len(0) as u64,
            key_slots: if topology.is_none() { cx.keyspace.occupied_slots() } else { SlotSet::default() },
            data_bytes: used_bytes.saturating_sub(startup_bytes),
            free_bytes: (max_bytes > 0).then(|| max_bytes.saturating_sub(used_bytes)),
            export: self.export_report(replication),
        }
    }
}

pub(super) fn announcement(config: &ServerConfig, replication: &Replicator) -> Announcement {
    let cluster = &config.cluster;
    // The default host is the one that the sentinels use, so the default port must follow
    // `replica-announce-port` too.
    let replicates_over_tls = config.tls_port != 0 && (config.tls_replication || config.port == 0);
    let port = |announced: u16, listening: u16, is_tls: bool| {
        let for_replication = if is_tls == replicates_over_tls { config.replica_announce_port } else { 0 };
        [announced, for_replication, listening].into_iter().find(|&port| port != 0)
    };
    let tls_port = port(cluster.announce_tls_port, config.tls_port, true);
    // Plaintext clients look for their port under its own name in CLUSTER SHARDS.
    let shared_port = tls_port.filter(|_| config.tls.allow_plaintext);
    Announcement {
        id: node_id(replication),
        ip: cluster.announce_ip.clone(),
        hostname: cluster.announce_hostname.clone(),
        port: port(cluster.announce_port, config.port, false).or(shared_port),
        tls_port,
        bus_port: Some(cluster.announce_bus_port).filter(|&port| port != 0),
    }
}
