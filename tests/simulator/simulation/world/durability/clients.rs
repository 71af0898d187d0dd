//! The clients of a durability world. Like a client library, each one gets a master from a sentinel, checks
//! `ROLE`, follows MOVED, and never repeats a request. None sends WAIT.

use super::Workload;
use crate::simulation::adapter;
use crate::simulation::cluster::{Key, group_name, key_name};
use crate::simulation::durability::history::{Operation, Outcome};
use crate::simulation::durability::model::{Command, KeyType};
use crate::simulation::durability::requests::{self, Form};
use crate::simulation::process::ConnectionId;
use crate::simulation::world::cluster::ClusterEvent;
use crate::simulation::world::processes::{Content, parse_replies};
use crate::simulation::world::{Event, MS, World};
use std::collections::{BTreeMap, VecDeque};
use vedette::base::resp::{Reply, encode};
use vedette::base::stdx::Rng;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Writer,
    /// Only reads, so that no held write blocks its connection.
    Reader,
    Subscriber,
    /// Sends `DURABILITY ASYNC`. Its writes go to keys of its own, and nothing that it reads is checked.
    OptedOut,
}

#[derive(Clone, Copy)]
struct Behavior {
    role: Role,
    /// It keeps using a server for as long as that one claims to be the master. Others leave a master as soon as
    /// a sentinel names another.
    keeps_old_master: bool,
    /// The number of requests that may await their replies.
    pipeline: usize,
    timeout_ms: u64,
    pause_max_ms: u64,
}

const fn behavior(
    role: Role,
    keeps_old_master: bool,
    pipeline: usize,
    timeout_ms: u64,
    pause_max_ms: u64,
) -> Behavior {
    Behavior { role, keeps_old_master, pipeline, timeout_ms, pause_max_ms }
}

const BEHAVIORS: [Behavior; 9] = [
    behavior(Role::Writer, false, 1, 600, 20),
    behavior(Role::Writer, false, 4, 1_500, 60),
    behavior(Role::Writer, true, 1, 400, 20),
    // It outwaits the commit timeout of the server.
    behavior(Role::Writer, true, 4, 6_000, 60),
    behavior(Role::Reader, true, 2, 200, 30),
    behavior(Role::Reader, false, 1, 1_000, 30),
    behavior(Role::Subscriber, true, 1, 500, 40),
    behavior(Role::Subscriber, false, 1, 500, 40),
    behavior(Role::OptedOut, true, 2, 500, 80),
];

/// What the next replies on a connection answer.
#[derive(Clone, Copy)]
enum Request {
    Role,
    OptOut,
    UncheckedWrite(Key),
    UncheckedRead(Key),
    Operation { id: usize, form: Form },
}

struct Session {
    connection: ConnectionId,
    node: usize,
    is_verified: bool,
    /// Each with the time at which it was sent.
    pending: VecDeque<(u64, Request)>,
    unparsed: Vec<u8>,
    replies: Vec<Reply>,
}

pub(super) struct Client {
    behavior: Behavior,
    rng: Rng,
    /// By key, the group that this client takes for its owner.
    owners: Vec<usize>,
    /// By group, the server that this client takes for its master.
    masters: BTreeMap<usize, usize>,
    sessions: BTreeMap<usize, Session>,
    /// The token of each lock that this client has acquired.
    tokens: BTreeMap<Key, u64>,
}

impl Client {
    fn draw_command(&mut self, key: Key, value: u64) -> (Command, Form) {
        let rng = &mut self.rng;
        let command = match KeyType::of(key) {
            _ if self.behavior.role == Role::Reader || rng.u32(0..8) == 0 => Command::Read,
            KeyType::Register | KeyType::ExpiringRegister if rng.bool() => Command::Swap(value),
            KeyType::Register | KeyType::ExpiringRegister => Command::Set(value),
            KeyType::Lock => self.tokens.remove(&key).map_or(Command::Acquire(value), Command::Release),
            KeyType::Counter => Command::Increment,
            // Pops outnumber pushes, so that many of them block.
            KeyType::Queue if rng.u32(0..9) < 5 => Command::Pop,
            KeyType::List | KeyType::Queue => Command::Push(value),
        };
        // As in Redis, a script that fails in a transaction does not stop the message that follows it.
        let may_publish = !matches!(command, Command::Read | Command::Release(_));
        let form = match rng.u32(0..10) {
            0 => Form::Script,
            1 => Form::Transaction,
            2 if may_publish => Form::Published,
            3 if may_publish => Form::Notified,
            _ => Form::Plain,
        };
        (command, form)
    }

    fn group_of_connection(&self, connection: ConnectionId) -> Option<usize> {
        self.sessions.iter().find(|(_, session)| session.connection == connection).map(|(group, _)| *group)
    }
}

impl World {
    fn workload_client(&mut self, client: usize) -> &mut Client {
        &mut self.workload_mut().clients[client]
    }

    pub(in crate::simulation::world) fn start_workload(&mut self) {
        for (client, behavior) in BEHAVIORS.into_iter().enumerate() {
            let (rng, owners) = (self.rng.fork(), vec![0; self.cluster().plan.keys]);
            let (masters, sessions, tokens) = Default::default();
            self.workload_mut().clients.push(Client { behavior, rng, owners, masters, sessions, tokens });
            self.schedule(self.now_us, Event::Cluster(ClusterEvent::WorkloadTurn { client }));
        }
    }

    pub(in crate::simulation::world) fn workload_turn(&mut self, client: usize) {
        let now_us = self.now_us;
        let Client { behavior, rng, owners, .. } = self.workload_client(client);
        let (behavior, key) = (*behavior, rng.usize(..owners.len()));
        let (group, next_us) = (owners[key], now_us + rng.u64(200..behavior.pause_max_ms * MS));
        self.schedule(next_us, Event::Cluster(ClusterEvent::WorkloadTurn { client }));
        if !behavior.keeps_old_master || !self.workload_client(client).masters.contains_key(&group) {
            self.ask_sentinel(client, group);
        }
        let Client { masters, sessions, .. } = self.workload_client(client);
        let Some(&master) = masters.get(&group) else { return };
        let Some(session) = sessions.get(&group) else { return self.open_session(client, group, master) };
        let is_overdue =
            session.pending.front().is_some_and(|(sent_us, _)| now_us > sent_us + behavior.timeout_ms * MS);
        if is_overdue || session.node != master {
            // A master that stops accepting connections is given up. One that only stops replying is not.
            if is_overdue && !session.is_verified {
                masters.remove(&group);
            }
            self.close_session(client, group);
        } else if session.is_verified && behavior.role != Role::Subscriber {
            let room = behavior.pipeline.saturating_sub(session.pending.len());
            self.send_requests(client, group, key, room);
        }
    }

    fn ask_sentinel(&mut self, client: usize, group: usize) {
        let count = self.sentinels.len();
        let index = self.workload_client(client).rng.usize(..count);
        if self.is_stalled(index) || !self.network.reachable(self.client_host(), index) {
            return;
        }
        let core = self.sentinels[index].core.as_ref();
        let answer =
            core.and_then(|core| adapter::answer(core, self.sentinel_now(index), &group_name(group)));
        if let Some(master) = answer.and_then(|(address, _)| self.node_at(&address)) {
            self.workload_client(client).masters.insert(group, master);
        }
    }

    fn open_session(&mut self, client: usize, group: usize, node: usize) {
        let (connection, mut bytes) = (self.connect_client(client, node), Vec::new());
        let mut pending = VecDeque::from([(self.now_us, Request::Role)]);
        encode::command(&mut bytes, &["ROLE"]);
        match self.workload_client(client).behavior.role {
            Role::Subscriber => requests::encode_subscriptions(&mut bytes),
            Role::OptedOut => {
                encode::command(&mut bytes, &["DURABILITY", "ASYNC"]);
                pending.push_back((self.now_us, Request::OptOut));
            }
            Role::Writer | Role::Reader => {}
        }
        let session = Session {
            connection,
            node,
            is_verified: false,
            pending,
            unparsed: Vec::new(),
            replies: Vec::new(),
        };
        self.workload_client(client).sessions.insert(group, session);
        self.send_to_server(connection, Content::Data(bytes));
    }

    /// The outcome of the pending operations stays unknown.
    fn close_session(&mut self, client: usize, group: usize) {
        if let Some(session) = self.workload_client(client).sessions.remove(&group) {
            self.send_to_server(session.connection, Content::Close);
        }
    }

    /// A reader that keeps its master reconnects to it, because only such a client can see a stale read. An
    /// isolated master closes waiting connections before its successor takes writes.
    pub(in crate::simulation::world) fn on_closed_by_server(
        &mut self,
        client: usize,
        connection: ConnectionId,
    ) {
        let state = self.workload_client(client);
        let Some(group) = state.group_of_connection(connection) else { return };
        let Behavior { role, keeps_old_master, .. } = state.behavior;
        if role == Role::Reader && keeps_old_master && state.sessions[&group].is_verified {
            self.close_session(client, group);
        } else {
            self.drop_client_session(client, connection);
        }
    }

    /// Closes the connection and makes the client ask a sentinel again.
    fn drop_client_session(&mut self, client: usize, connection: ConnectionId) {
        if let Some(group) = self.workload_client(client).group_of_connection(connection) {
            self.workload_client(client).masters.remove(&group);
            self.close_session(client, group);
        }
    }

    /// Sends up to `room` requests in one segment, the first of them for `key`.
    fn send_requests(&mut self, client: usize, group: usize, mut key: Key, room: usize) {
        let (now_us, plan, mut bytes) = (self.now_us, self.cluster().plan.clone(), Vec::new());
        let Workload { clients, operations, .. } = self.workload_mut();
        let (client, mut sent) = (&mut clients[client], Vec::new());
        let connection = client.sessions[&group].connection;
        while sent.len() < room && client.owners[key] == group {
            let (name, id) = (key_name(plan.slot_of(key)), operations.len());
            sent.push(if client.behavior.role != Role::OptedOut {
                let (command, form) = client.draw_command(key, id as u64);
                requests::encode_operation(&mut bytes, id, name, KeyType::of(key), command, form);
                let (start_us, end_us, outcome) = (now_us, now_us, Outcome::Unknown);
                operations.push((
                    key,
                    Operation { connection, start_us, end_us, command, outcome, published_us: None },
                ));
                Request::Operation { id, form }
            } else if client.rng.bool() {
                encode::command(&mut bytes, &["INCR", &format!("{{{name}}}:cache")]);
                Request::UncheckedWrite(key)
            } else {
                encode::command(&mut bytes, &["EXISTS", name]);
                Request::UncheckedRead(key)
            });
            match client.rng.u32(0..4) {
                0 | 1 => break,
                2 => key = client.rng.usize(..plan.keys),
                _ => {}
            }
        }
        let session = client.sessions.get_mut(&group).expect("the session is open");
        session.pending.extend(sent.into_iter().map(|request| (now_us, request)));
        if !bytes.is_empty() {
            self.send_to_server(connection, Content::Data(bytes));
        }
    }

    pub(in crate::simulation::world) fn client_receives(
        &mut self,
        client: usize,
        connection: ConnectionId,
        bytes: &[u8],
    ) {
        let Some(group) = self.workload_client(client).group_of_connection(connection) else { return };
        let session = self.workload_client(client).sessions.get_mut(&group).expect("the session is open");
        session.unparsed.extend_from_slice(bytes);
        let (replies, used) = parse_replies(&session.unparsed);
        session.unparsed.drain(..used);
        for reply in replies {
            let Some(session) = self.workload_client(client).sessions.get_mut(&group) else { return };
            let Some(&(_, request)) = session.pending.front() else {
                self.on_message(&reply);
                continue;
            };
            session.replies.push(reply);
            let expected = if let Request::Operation { form, .. } = request { form.reply_count() } else { 1 };
            if session.replies.len() == expected {
                session.pending.pop_front();
                let replies = std::mem::take(&mut session.replies);
                self.on_replies(client, group, request, &replies);
            }
        }
    }

    fn on_message(&mut self, message: &Reply) {
        let now_us = self.now_us;
        if let Some(id) = requests::published_operation(message) {
            self.workload_mut().operations[id].1.published_us.get_or_insert(now_us);
        }
    }

    fn on_replies(&mut self, client: usize, group: usize, request: Request, replies: &[Reply]) {
        let key = match request {
            Request::Role => return self.on_role(client, group, &replies[0]),
            Request::OptOut if replies[0].is_ok() => return,
            Request::OptOut => {
                return self.checkers.fail(violation!(Unexpected, "the opt-out got {replies:?}"));
            }
            Request::UncheckedRead(key) => key,
            Request::UncheckedWrite(key) => {
                self.workload_mut().counts.opted_out_writes += u64::from(replies[0].error().is_none());
                key
            }
            Request::Operation { id, .. } => self.complete_operation(client, id, replies),
        };
        let Some(error) = replies.iter().find_map(Reply::error) else { return };
        let moved_to = error.strip_prefix("MOVED ").and_then(|text| text.rsplit(' ').next()?.parse().ok());
        match moved_to.and_then(|address| self.node_at(&address)) {
            Some(node) => {
                let owner = self.group_of(node);
                let client = self.workload_client(client);
                client.owners[key] = owner;
                client.masters.insert(owner, node);
            }
            // Some requests follow an error on the same connection.
            None if self.workload_client(client).rng.u32(0..4) == 0 => self.ask_sentinel(client, group),
            None => {}
        }
    }

    fn on_role(&mut self, client: usize, group: usize, reply: &Reply) {
        let session = self.workload_client(client).sessions.get_mut(&group).expect("the session is open");
        session.is_verified = reply.as_array().and_then(|fields| fields.first()?.as_str()) == Some("master");
        let Session { is_verified, connection, node, .. } = *session;
        if is_verified {
            self.note(format!(
                "client {client} uses connection {connection} to {}",
                self.nodes[node].node.address
            ));
        } else {
            self.drop_client_session(client, connection);
        }
    }

    /// Returns the operation's key.
    fn complete_operation(&mut self, client: usize, id: usize, replies: &[Reply]) -> Key {
        let now_us = self.now_us;
        let Workload { clients, operations, .. } = self.workload_mut();
        let (key, operation) = (operations[id].0, &mut operations[id].1);
        match requests::decode_outcome(operation.command, replies) {
            Ok(outcome) => {
                if let Command::Acquire(token) = operation.command
                    && outcome == Outcome::Replied(vec![1])
                {
                    clients[client].tokens.insert(key, token);
                }
                (operation.end_us, operation.outcome) = (now_us, outcome);
            }
            Err(text) => self.checkers.fail(violation!(Unexpected, "{text}")),
        }
        key
    }
}
