//! The `vedette_cluster` field of INFO, from which sentinels learn a server's addresses, map and size.

use crate::model::cluster::{Announcement, ServerReport, SlotSet};
use crate::server::Server;

impl Server {
    pub(crate) fn cluster_report(&self) -> ServerReport {
        let topology = self.cluster.topology.as_ref();
        let used_bytes = self.used_bytes().saturating_sub(self.not_counted_bytes());
        let max_bytes = self.cx.config.memory.max_bytes;
        ServerReport {
            announced: self.announcement(),
            cluster_id: topology.map(|topology| topology.map().id.clone()),
            version: topology.map(|topology| topology.map().version).unwrap_or_default(),
            confirmed: self.confirmed_topology().is_some(),
            keys: self.cx.keyspace.visible_len(0) as u64,
            key_slots: if topology.is_none() {
                self.cx.keyspace.occupied_slots()
            } else {
                SlotSet::default()
            },
            data_bytes: used_bytes.saturating_sub(self.memory.eviction.startup_bytes),
            free_bytes: (max_bytes > 0).then(|| max_bytes.saturating_sub(used_bytes)),
            export: self.export_report(),
        }
    }

    pub(super) fn announcement(&self) -> Announcement {
        let config = &self.cx.config;
        let cluster = &config.cluster;
        // The default host is the one that the sentinels use, so the default port must follow
        // `replica-announce-port` too.
        let replicates_over_tls = config.tls_port != 0 && (config.tls_replication || config.port == 0);
        let port = |announced: u16, listening: u16, is_tls: bool| {
            let for_replication =
                if is_tls == replicates_over_tls { config.replica_announce_port } else { 0 };
            [announced, for_replication, listening].into_iter().find(|&port| port != 0)
        };
        let tls_port = port(cluster.announce_tls_port, config.tls_port, true);
        // Plaintext clients look for their port under its own name in CLUSTER SHARDS.
        let shared_port = tls_port.filter(|_| config.tls.allow_plaintext);
        Announcement {
            id: self.node_id(),
            ip: cluster.announce_ip.clone(),
            hostname: cluster.announce_hostname.clone(),
            port: port(cluster.announce_port, config.port, false).or(shared_port),
            tls_port,
            bus_port: Some(cluster.announce_bus_port).filter(|&port| port != 0),
        }
    }
}
