//! The clients of a combined world. Each write creates a key of its own, and no request is repeated.

use crate::simulation::adapter;
use crate::simulation::cluster::{Key, group_name, key_name};
use crate::simulation::combined::{Count, Exemption};
use crate::simulation::process::{ConnectionId, ID_SEPARATOR, Persistence};
use crate::simulation::world::cluster::ClusterEvent;
use crate::simulation::world::processes::{Content, parse_replies};
use crate::simulation::world::{CLIENT, Event, MS, World};
use vedette::base::resp::encode;
use vedette::base::stdx::Rng;

const PAUSE_MAX_US: u64 = 100 * MS;
const TIMEOUT_US: u64 = 700 * MS;
const WAIT_MS: &str = "200";

#[derive(Clone, Copy)]
struct Request {
    id: u64,
    node: usize,
    sent_us: u64,
    /// It may be evicted, so no guarantee covers it.
    has_ttl: bool,
}

/// Writes to one group, one request at a time.
pub(super) struct Client {
    group: usize,
    sends_wait: bool,
    /// It asks a sentinel only after an error. The others ask before each request.
    keeps_master: bool,
    rng: Rng,
    master: Option<usize>,
    connection: Option<(ConnectionId, usize)>,
    pending: Option<Request>,
    unparsed: Vec<u8>,
}

impl World {
    fn writer(&mut self, client: usize) -> &mut Client {
        &mut self.combined_mut().clients[client]
    }

    pub(super) fn start_writers(&mut self) {
        for group in 0..self.group_count() {
            for (sends_wait, keeps_master) in [(true, true), (true, false), (false, true)] {
                let sends_wait = sends_wait && !self.combined().plan.omits_wait;
                let (rng, master) = (self.rng.fork(), Some(self.cluster().plan.nodes_of(group).start));
                let (connection, pending, unparsed) = Default::default();
                let clients = &mut self.combined_mut().clients;
                let client = clients.len();
                clients.push(Client {
                    group,
                    sends_wait,
                    keeps_master,
                    rng,
                    master,
                    connection,
                    pending,
                    unparsed,
                });
                self.schedule(self.now_us, Event::Cluster(ClusterEvent::WorkloadTurn { client }));
            }
        }
    }

    /// The highest sync quorum that a group of this size can have. A single server confirms by itself.
    pub(super) fn confirming_replicas(&self) -> usize {
        self.cluster().plan.group_size / 2
    }

    pub(super) fn key_of_write(&self, id: u64) -> String {
        let slot = self.cluster().plan.slot_of(self.combined().checker.key_of(id));
        format!("{{{}}}{ID_SEPARATOR}{id}", key_name(slot))
    }

    pub(in crate::simulation::world) fn writer_turn(&mut self, client: usize) {
        let pause_max_us = PAUSE_MAX_US * self.group_count() as u64;
        let next_us = self.now_us + self.writer(client).rng.u64(200..pause_max_us);
        self.schedule(next_us, Event::Cluster(ClusterEvent::WorkloadTurn { client }));
        let Client { pending, keeps_master, master, .. } = *self.writer(client);
        match pending {
            Some(request) if self.now_us < request.sent_us + TIMEOUT_US => return,
            Some(_) => self.disconnect_writer(client),
            None => {}
        }
        if !keeps_master || master.is_none() || pending.is_some() {
            self.look_up_master(client);
        }
        let (Some(key), now_us) = (self.draw_key(client), self.now_us) else { return };
        if self.combined().checker.owners[key] == self.combined().clients[client].group {
            self.combined_mut().health.record_attempt(key, now_us);
        }
        if let Some(node) = self.writer(client).master {
            self.send_write(client, node, key);
        }
    }

    /// Mostly a slot of the client's group. Other slots stand for an outdated slot map.
    fn draw_key(&mut self, client: usize) -> Option<Key> {
        let owners = self.combined().checker.owners.clone();
        let Client { rng, group, .. } = self.writer(client);
        let is_outdated = rng.u32(0..5) == 0;
        let keys: Vec<Key> = (0..owners.len()).filter(|key| is_outdated || owners[*key] == *group).collect();
        rng.choice(keys)
    }

    fn look_up_master(&mut self, client: usize) {
        let count = self.sentinels.len();
        let (index, group) = (self.writer(client).rng.usize(..count), self.writer(client).group);
        let is_reachable = !self.is_stalled(index) && self.network.reachable(self.client_host(), index);
        let core = self.sentinels[index].core.as_ref().filter(|_| is_reachable);
        let answer =
            core.and_then(|core| adapter::answer(core, self.sentinel_now(index), &group_name(group)));
        if let Some((address, _)) = answer {
            self.writer(client).master = self.node_at(&address);
        }
    }

    fn send_write(&mut self, client: usize, node: usize, key: Key) {
        if self.writer(client).connection.is_some_and(|(_, connected)| connected != node) {
            self.disconnect_writer(client);
        }
        let sent_us = self.now_us;
        let id = self.begin_client_write(key);
        let has_ttl = self.may_be_evicted(id);
        self.writer(client).pending = Some(Request { id, node, sent_us, has_ttl });
        let wait = self.writer(client).sends_wait.then(|| self.confirming_replicas());
        if !self.has_real_servers() {
            let event = Event::ClientWrite { node, value: id, wait: wait.unwrap_or(0) };
            return self.send(CLIENT, self.client_host(), self.node_host(node), event);
        }
        let (name, mut bytes) = (self.key_of_write(id), Vec::new());
        encode::command(&mut bytes, &["SET", &name, "v", "EX", "3600"][..if has_ttl { 5 } else { 3 }]);
        if let Some(replicas) = wait {
            encode::command(&mut bytes, &["WAIT", &replicas.to_string(), WAIT_MS]);
        }
        let open = self.writer(client).connection;
        let connection = open.map_or_else(|| self.connect_client(client, node), |(connection, _)| connection);
        self.writer(client).connection = Some((connection, node));
        self.send_to_server(connection, Content::Data(bytes));
    }

    pub(super) fn begin_client_write(&mut self, key: Key) -> u64 {
        let sent_us = self.now_us;
        let id = self.checker().begin_write(key, sent_us);
        self.note_write_during_move(id);
        self.note_write_during_restore(id);
        id
    }

    pub(super) fn may_be_evicted(&self, id: u64) -> bool {
        self.combined().plan.is_cache && id.is_multiple_of(3)
    }

    /// Whether an acknowledgement confirms a write that was sent at this time.
    pub(super) fn is_synchronous_since(&self, sent_us: u64) -> bool {
        self.combined().operator.synchronous_since_us.is_some_and(|since_us| since_us <= sent_us)
    }

    pub(super) fn note_write_during_move(&mut self, id: u64) {
        let has_snapshots = matches!(self.combined().plan.persistence, Persistence::Snapshots { .. });
        if has_snapshots && self.cluster().checker.is_moving(self.combined().checker.key_of(id)) {
            self.checker().record_write_during_move(id);
        }
    }

    fn disconnect_writer(&mut self, client: usize) {
        let state = self.writer(client);
        (state.pending, state.unparsed) = Default::default();
        if let Some((connection, _)) = state.connection.take() {
            self.send_to_server(connection, Content::Close);
        }
    }

    pub(super) fn writer_receives(&mut self, client: usize, connection: ConnectionId, content: Content) {
        let state = self.writer(client);
        if state.connection.is_none_or(|(open, _)| open != connection) {
            return;
        }
        let is_closed = matches!(content, Content::Close);
        if let Content::Data(bytes) = content {
            state.unparsed.extend(bytes);
        }
        let (replies, _) = parse_replies(&state.unparsed);
        if is_closed || replies.len() > usize::from(state.sends_wait) {
            state.unparsed.clear();
            let acks = replies.get(1).and_then(|reply| reply.as_integer()).unwrap_or(0) as usize;
            self.complete_write(client, replies.first().is_some_and(|reply| reply.is_ok()).then_some(acks));
        }
        if is_closed {
            self.writer(client).master = None;
            self.disconnect_writer(client);
        }
    }

    pub(in crate::simulation::world) fn on_stock_reply(&mut self, id: u64, acks: Option<usize>) {
        let awaits = |client: &Client| client.pending.is_some_and(|request| request.id == id);
        if let Some(client) = self.combined().clients.iter().position(awaits) {
            self.complete_write(client, acks);
        }
    }

    /// `acks` is `None` after an error or a closed connection.
    fn complete_write(&mut self, client: usize, acks: Option<usize>) {
        let Some(Request { id, node, sent_us, has_ttl }) = self.writer(client).pending.take() else { return };
        self.note_write_during_move(id);
        if !self.plan.safe && !self.is_committed_master(node) {
            // A replaced master can go on confirming writes with its absent replicas.
            self.checker().exempt(id, Exemption::Available);
        }
        let (quorum, group) = (self.confirming_replicas(), self.group_of(node));
        // The model has one reply for a write and its WAIT, so its errors do not say whether the write ran.
        let is_fault_free = !self.combined().has_fault && self.has_real_servers();
        let now_us = self.now_us;
        let combined = self.combined_mut();
        combined
            .checker
            .counts
            .increase(Count::PlannedRequests, u64::from(is_fault_free && combined.has_planned_change));
        let Some(acks) = acks else {
            combined.clients[client].master = None;
            if is_fault_free {
                combined.checker.record_unanswered(id);
            }
            return;
        };
        combined.health.record_acknowledgement(combined.checker.key_of(id), now_us);
        combined.checker.acknowledge(id, !combined.has_fault);
        combined.last_acknowledged.insert(group, (node, sent_us));
        if !has_ttl && (self.is_synchronous_since(sent_us) || acks >= quorum) {
            self.checker().confirm(id);
        }
    }
}
