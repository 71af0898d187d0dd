//! What `simulation/proxy` needs from a durability world: byte streams to the servers, the sentinels' view of the
//! topology, and direct queries. The proxy runs on the client host.

use super::processes::Content;
use crate::simulation::cluster::{CLUSTER, Key};
use crate::simulation::process::ConnectionId;
use crate::simulation::world::{MS, World};
use std::collections::VecDeque;
use vedette::base::resp::Reply;
use vedette::proxy::{Shard, Topology};

/// Differs from the IDs of the proxy's connections, which count from 0.
const OPERATOR: u64 = 1 << 40;

/// The segments that have reached the proxy, each with its client.
pub(super) type ProxyInbox = VecDeque<(usize, ConnectionId, Content)>;

impl World {
    pub fn open_proxy_link(&mut self, client: usize, node: usize) -> ConnectionId {
        self.connect_client(client, node)
    }

    pub fn write_proxy_link(&mut self, connection: ConnectionId, bytes: &[u8]) {
        if !bytes.is_empty() {
            self.send_to_server(connection, Content::Data(bytes.to_vec()));
        }
    }

    pub fn close_proxy_link(&mut self, connection: ConnectionId) {
        self.send_to_server(connection, Content::Close);
    }

    /// Runs until a segment reaches the proxy, or else until `until_us`. A segment without bytes ends its link.
    pub fn await_proxy_segment(&mut self, until_us: u64) -> Option<(usize, ConnectionId, Option<Vec<u8>>)> {
        loop {
            match self.cluster_mut().proxy_inbox.pop_front() {
                Some((client, connection, Content::Data(bytes))) => {
                    return Some((client, connection, Some(bytes)));
                }
                Some((client, connection, _)) => return Some((client, connection, None)),
                None if self.run_next_event(until_us) => {}
                None => return None,
            }
        }
    }

    /// The applied index and the topology of a random sentinel, if it answers the proxy.
    pub fn ask_for_topology(&mut self, current: &Topology) -> Option<(u64, Topology)> {
        let index = self.rng.usize(..self.plan.sentinels);
        let (master, epoch) =
            self.answer(index).filter(|_| self.network.reachable(self.client_host(), index))?;
        let ledger = self.sentinels[index].core.as_ref()?.ledger();
        let is_down = |shard: &Shard| {
            ledger.groups.values().any(|group| group.odown && Some(&group.master) == shard.master.as_ref())
        };
        let topology = match ledger.clusters.get(CLUSTER) {
            Some(cluster) => {
                // Unlike the real proxy, this one leaves its home shard at once, so that short outages test the change.
                let home = current.shards().first().map(|shard| &shard.name);
                let mut shards = Topology::from_map(&cluster.map).shards().to_vec();
                shards.sort_by_key(|shard| (is_down(shard), Some(&shard.name) != home));
                Topology::cluster(shards)
            }
            None => Topology::group(Some(master), epoch),
        };
        Some((ledger.applied, topology.with_down_masters(is_down)))
    }

    /// Rises from the start of each failover.
    pub fn sum_of_epochs(&self) -> u64 {
        let groups = (0..self.group_count()).filter_map(|group| self.committed_group(group));
        groups.map(|group| group.epoch + u64::from(group.failover.is_some())).sum()
    }

    /// For how long the master of a single group has seen every message.
    pub fn message_history_us(&self) -> u64 {
        let node = self.master_of(0);
        let process = self.cluster().processes[node].process.as_ref();
        process.map_or(0, |process| self.node_clock(node) - process.has_messages_since().as_micros())
    }

    /// The master that serves this key.
    pub fn master_of(&self, key: Key) -> usize {
        let cluster = self.cluster();
        self.committed_master_for(cluster.plan.nodes_of(cluster.checker.owner(key)).start)
    }

    /// Runs a command on the server's own host, and lets time pass until it is answered.
    pub fn call_server(&mut self, node: usize, command: &str) -> Reply {
        self.send_local_request(node, OPERATOR, command);
        for _ in 0..5_000 {
            match self.take_local_reply(node, OPERATOR) {
                Some(reply) => return reply,
                None => self.run_until(self.now_us + MS),
            }
        }
        panic!("server {node} does not answer {command}")
    }
}
