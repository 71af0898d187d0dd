//! Cluster clients, one per key. Each writes unique values with WAIT, reads its key, and follows MOVED. A value
//! is sent only once, so a server that has it twice has duplicated it.

use super::ClusterEvent;
use crate::simulation::cluster::{Answer, Key, Request};
use crate::simulation::world::{CLIENT, Event, MS, World};
use vedette::base::stdx::Rng;

/// Longer than the WAIT timeout and than any freeze without faults.
const TIMEOUT_US: u64 = 1_500 * MS;

#[derive(Clone, Default)]
struct Client {
    /// The server that last served the key or was named in a MOVED.
    server: Option<usize>,
    /// The last server that served the key before `served_by`.
    former_owner: Option<usize>,
    served_by: Option<usize>,
    /// The request in flight, and when it was sent.
    pending: Option<(u64, u64)>,
    /// When the newest confirmed write was sent.
    confirmed_sent_us: u64,
}

pub(in crate::simulation::world) struct Clients {
    rng: Rng,
    by_key: Vec<Client>,
    newest_id: u64,
}

impl Clients {
    pub(in crate::simulation::world) fn new(seed: u64, keys: usize) -> Self {
        Clients { rng: Rng::with_seed(seed), by_key: vec![Client::default(); keys], newest_id: 0 }
    }

    pub(in crate::simulation::world) fn newest_id(&self) -> u64 {
        self.newest_id
    }
}

impl World {
    pub(in crate::simulation::world) fn start_clients(&mut self) {
        for key in 0..self.cluster().plan.keys {
            let delay_us = self.cluster_mut().clients.rng.u64(0..50 * MS);
            self.schedule(self.now_us + delay_us, Event::Cluster(ClusterEvent::ClientTurn { key }));
        }
    }

    /// The keys that have no confirmed write that was sent after this time.
    pub fn keys_unconfirmed_since(&self, since_us: u64) -> Vec<Key> {
        let clients = &self.cluster().clients.by_key;
        (0..clients.len()).filter(|key| clients[*key].confirmed_sent_us <= since_us).collect()
    }

    pub(in crate::simulation::world) fn cluster_client_turn(&mut self, key: Key) {
        let (now_us, quorum) = (self.now_us, self.plan.sync_quorum());
        let cluster = self.cluster_mut();
        let Clients { rng, by_key, newest_id } = &mut cluster.clients;
        let client = &mut by_key[key];
        // Some requests stand for another client, whose slot map is out of date.
        let outdated = client.former_owner.filter(|_| rng.u32(0..6) == 0);
        let seed_servers = 0..cluster.plan.shards * cluster.plan.group_size;
        let node = outdated.or(client.server).unwrap_or_else(|| rng.usize(seed_servers));
        *newest_id += 1;
        let id = *newest_id;
        client.pending = Some((id, now_us));
        let request = Request { id, key, wait: (rng.u32(0..4) > 0).then_some(quorum) };
        let event = ClusterEvent::Request { node, run: self.nodes[node].node.run, request };
        self.send(CLIENT, self.client_host(), self.node_host(node), Event::Cluster(event));
        self.schedule(now_us + TIMEOUT_US, Event::Cluster(ClusterEvent::Timeout { node, id, key }));
    }

    pub(in crate::simulation::world) fn send_answer(
        &mut self,
        node: usize,
        id: u64,
        key: Key,
        answer: Answer,
    ) {
        let event = Event::Cluster(ClusterEvent::Answer { node, id, key, answer });
        self.send(CLIENT, self.node_host(node), self.client_host(), event);
    }

    pub(in crate::simulation::world) fn on_timeout(&mut self, node: usize, id: u64, key: Key) {
        if self.cluster().clients.by_key[key].pending.is_some_and(|(pending, _)| pending == id) {
            self.on_answer(node, id, key, Answer::Error("timeout".into()));
        }
    }

    pub(in crate::simulation::world) fn on_answer(&mut self, node: usize, id: u64, key: Key, answer: Answer) {
        let is_confirmed = matches!(answer, Answer::Written { acks } if acks >= self.plan.sync_quorum());
        // A late confirmation is still a promise by the server.
        if is_confirmed {
            self.cluster_mut().checker.confirmed(key, id);
        }
        let client = &mut self.cluster_mut().clients.by_key[key];
        let Some((_, sent_us)) = client.pending.take_if(|(pending, _)| *pending == id) else { return };
        if is_confirmed {
            client.confirmed_sent_us = sent_us;
        }
        let server = match &answer {
            Answer::Written { .. } | Answer::Read => {
                if let Some(earlier) = client.served_by.replace(node).filter(|earlier| *earlier != node) {
                    client.former_owner = Some(earlier);
                }
                Some(node)
            }
            Answer::Moved(address) => {
                self.cluster_mut().checker.counts.redirects += 1;
                self.node_at(address)
            }
            Answer::Error(error) => {
                let (group, address) = (self.group_of(node), self.nodes[node].node.address.clone());
                let verdict = self.cluster_mut().checker.client_error(group, &address, key, error);
                self.check(verdict);
                None
            }
        };
        let cluster = self.cluster_mut();
        cluster.clients.by_key[key].server = server;
        // Moving keys get many requests, so that some arrive in every phase of the move.
        let is_urgent = matches!(answer, Answer::Moved(_)) || cluster.checker.is_moving(key);
        let pause_us = cluster.clients.rng.u64(if is_urgent { MS..15 * MS } else { 20 * MS..300 * MS });
        self.schedule(self.now_us + pause_us, Event::Cluster(ClusterEvent::ClientTurn { key }));
    }
}
