//! Connects production server cores to the simulated network, sentinels and clients.
//!
//! Faults, addresses and liveness are kept in each host's `DataNode` in all worlds. Where a process runs on the
//! host, that model gets no input and only holds this state.

use super::cluster::ClusterEvent;
use crate::simulation::adapter;
use crate::simulation::cluster::{Answer, Keys, Observation, Request, Step, key_name};
use crate::simulation::process::{
    ConnectionId, Directory, Effect, FSYNC_USUAL_MAX_US, Options, Persistence, Process, socket_address,
};
use crate::simulation::world::{Event, MS, World, sentinel_address};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use vedette::base::model::RunId;
use vedette::base::model::cluster::{ExportPhase, ServerReport};
use vedette::base::model::info::Info;
use vedette::base::resp::link::LinkError;
use vedette::base::resp::{Reply, encode, reply};
use vedette::base::stdx::time::{Instant, Now, Wall};
use vedette::data::rdb::{Decoded, Item, Reader};

/// Client connections have this bit in their ID. Sentinel channels are small numbers.
pub(super) const CLIENT_CONNECTION: ConnectionId = 1 << 62;
/// The virtual time that one turn of the server's loop takes.
const TURN_US: u64 = 100;
/// As for sentinels, loss on a stream ends the connection after this long.
pub(super) const RESET_AFTER_US: u64 = 1_000 * MS;
const WAIT_MS: &str = "400";

/// One process: a server and the number of its run.
pub type Endpoint = (usize, u64);

#[derive(Clone, Debug)]
pub struct Segment {
    connection: ConnectionId,
    from: Endpoint,
    pub(super) to: Endpoint,
    content: Content,
}

#[derive(Clone, Debug)]
pub(super) enum Content {
    Open,
    Data(Vec<u8>),
    Close,
}

/// The other end of a connection. Replies to sentinels and clients are parsed before they cross the network.
enum Peer {
    Server(Endpoint),
    /// The requests that await a reply. The one that names the connection has no ID.
    Sentinel {
        index: usize,
        requests: VecDeque<Option<u64>>,
        unparsed: Vec<u8>,
    },
    Client {
        request: Request,
        unparsed: Vec<u8>,
    },
    /// A client of a durability world, with its own number of the connection.
    Workload(ConnectionId),
    /// A client on the server's own host, with the bytes that it has received.
    Local(Vec<u8>),
}

#[derive(Default)]
pub(super) struct ProcessHost {
    pub(super) process: Option<Process>,
    /// The directory while no process runs, and the node uuid of the model, which changes when it is lost.
    pub(super) directory: Directory,
    pub(super) directory_uuid: String,
    /// The run ID of the running process.
    run_id: Option<RunId>,
    /// The longest duration of an fsync during a fault, and when that fault ends.
    slow_fsync_us: (u64, u64),
    peers: BTreeMap<ConnectionId, Peer>,
    /// Connections that have lost a segment, and sentinel connections that the server has closed.
    broken: BTreeSet<ConnectionId>,
    /// By sentinel connection, the command that first named its fleet.
    fleet_commands: BTreeMap<ConnectionId, Vec<Vec<u8>>>,
    wake_us: Option<u64>,
    /// The attempt and the phase that the export last reported.
    export: Option<(u64, ExportPhase)>,
}

impl World {
    pub(super) fn has_real_servers(&self) -> bool {
        self.plan.cluster.as_ref().is_some_and(|cluster| cluster.real_servers)
    }

    pub(super) fn process_host(&mut self, node: usize) -> &mut ProcessHost {
        &mut self.cluster_mut().processes[node]
    }

    pub(super) fn process_now(&self, node: usize) -> Now {
        Now {
            mono: Instant::from_micros(self.node_clock(node)),
            wall: Wall(1_700_000_000_000 + self.now_us / MS),
        }
    }

    pub(super) fn endpoint(&self, node: usize) -> Endpoint {
        (node, self.nodes[node].node.run)
    }

    pub(super) fn is_running(&self, (node, run): Endpoint) -> bool {
        self.nodes[node].node.alive && self.nodes[node].node.run == run
    }

    fn process_options(&self, node: usize) -> Options {
        if self.is_combined() {
            return self.combined_options(node);
        }
        if let Some(layout) = &self.plan.layout {
            return layout.process_options(node);
        }
        let durability = self.plan.durability.as_ref();
        Options {
            is_clustered: self.cluster().plan.shards > 0,
            sends_notifications: durability.is_some(),
            persistence: match self.plan.restore {
                Some((_, persistence)) => persistence,
                None if durability.is_some_and(|plan| plan.append_only) => Persistence::AppendOnly,
                None => Persistence::None,
            },
            bugs: durability.map(|plan| plan.bugs).unwrap_or_default(),
            completion_bugs: self.plan.proxy.as_ref().map(|plan| plan.server_bugs()).unwrap_or_default(),
            ..Options::default()
        }
    }

    pub(super) fn start_process(&mut self, node: usize, keep_data: bool) {
        let (now, seed, (_, run)) = (self.process_now(node), self.rng.u64(..), self.endpoint(node));
        let (address, uuid) = (self.nodes[node].node.address.clone(), self.nodes[node].node.uuid());
        let master = Some(self.committed_master_for(node)).filter(|master| *master != node);
        let master = master.map(|master| self.nodes[master].node.address.clone());
        let options = self.process_options(node);
        if !keep_data || self.process_host(node).directory_uuid != uuid {
            self.record_data_loss(node);
        }
        let host = self.process_host(node);
        let mut directory = std::mem::take(&mut host.directory);
        if host.directory_uuid != uuid {
            directory = Directory::default();
        } else if !keep_data {
            directory.discard_data();
        }
        let first_connection = (node as u64 + 1) << 48 | run << 32;
        let process =
            Process::start(now, seed, &address, master.as_ref(), options, directory, first_connection);
        let slow_fsync_us = host.slow_fsync_us;
        *host = ProcessHost {
            process: Some(process),
            directory_uuid: uuid,
            slow_fsync_us,
            ..ProcessHost::default()
        };
        if self.has_workload() || self.is_combined() {
            let info = self.query_process(node, &["INFO", "server"]).expect("INFO does not block");
            let run_id = info.as_str().and_then(|text| RunId::parse(Info::parse(text).get("run_id")?));
            self.process_host(node).run_id = Some(run_id.expect("INFO has the run ID"));
        }
        self.at_process(node, Process::tick);
    }

    pub(super) fn kill_process(&mut self, node: usize, keep_data: bool) {
        let (now, acknowledges_after_fsync) = (self.process_now(node), self.acknowledges_after_fsync(node));
        // In combined and restore worlds, a server keeps only what it has saved by itself.
        let saves = keep_data && !self.is_combined() && self.plan.restore.is_none();
        let host = self.process_host(node);
        let Some(mut process) = host.process.take() else { return };
        // With `sync-disk`, a server must not acknowledge what its files lack, so an incomplete file is no excuse.
        let is_data_kept = saves && (process.persist_and_stop(now) || acknowledges_after_fsync);
        if !keep_data {
            process.directory.discard_data();
        }
        (host.directory, host.run_id) = (process.directory, None);
        for connection in host.peers.keys().copied().collect::<Vec<_>>() {
            self.close_connection(node, connection);
        }
        if !is_data_kept {
            self.record_data_loss(node);
        }
    }

    pub(super) fn tear_directory(&mut self, node: usize, epoch_too: bool) {
        if !epoch_too && self.acknowledges_after_fsync(node) {
            return self.drop_unsynced_data(node);
        }
        let seed = self.plan.seed ^ self.now_us;
        self.process_host(node).directory.tear(seed, epoch_too);
        self.record_data_loss(node);
    }

    /// The host of a stopped process loses power.
    pub(super) fn drop_unsynced_data(&mut self, node: usize) {
        let seed = self.rng.u64(..);
        self.process_host(node).directory.cut_power(seed);
        if !self.acknowledges_after_fsync(node) {
            self.record_data_loss(node);
        }
    }

    pub(super) fn slow_down_fsyncs(&mut self, node: usize, max_us: u64, for_us: u64) {
        self.process_host(node).slow_fsync_us = (max_us, self.now_us + for_us);
    }

    pub(super) fn process_run_id(&self, node: usize) -> Option<&RunId> {
        self.cluster().processes[node].run_id.as_ref()
    }

    pub(super) fn is_process_supervised(&self, node: usize) -> bool {
        self.cluster().processes[node].process.as_ref().is_some_and(Process::is_supervised)
    }

    pub(super) fn accept_workload_client(&mut self, node: usize, id: ConnectionId, number: ConnectionId) {
        self.process_host(node).peers.insert(id, Peer::Workload(number));
        self.at_process(node, |process, now| process.accept(now, id, ([10, 0, 3, 1], 50_000).into(), false));
    }

    /// Runs a command without the network.
    pub fn query_process(&mut self, node: usize, argv: &[&str]) -> Option<Reply> {
        let now = self.process_now(node);
        self.process_host(node).process.as_mut()?.query(now, argv)
    }

    /// Like `query_process`, for a command that blocks.
    pub(super) fn send_local_request(&mut self, node: usize, client: u64, command: &str) {
        let connection = CLIENT_CONNECTION | client;
        self.process_host(node).peers.insert(connection, Peer::Local(Vec::new()));
        self.at_process(node, |process, now| {
            process.accept(now, connection, ([127, 0, 0, 1], 50_000).into(), false);
            process.receive(now, connection, format!("{command}\r\n").into_bytes());
        });
    }

    /// `None` while the client must wait.
    pub(super) fn take_local_reply(&mut self, node: usize, client: u64) -> Option<Reply> {
        self.take_local_replies(node, client, 1)?.pop()
    }

    /// Like `take_local_reply`, for a pipeline of `count` commands.
    pub(super) fn take_local_replies(
        &mut self,
        node: usize,
        client: u64,
        count: usize,
    ) -> Option<Vec<Reply>> {
        let (connection, is_paused) = (CLIENT_CONNECTION | client, self.nodes[node].paused);
        let Some(Peer::Local(received)) = self.process_host(node).peers.get(&connection) else {
            return Some(vec![Reply::Error("connection closed".into())]);
        };
        let replies =
            Some(parse_replies(received).0).filter(|replies| replies.len() >= count && !is_paused)?;
        self.peer_closed_connection(node, connection);
        Some(replies)
    }

    /// Ends the process, so it is only for the checks at the end of a run.
    pub(super) fn final_process_keys(&mut self, node: usize) -> Keys {
        let (now, plan) = (self.process_now(node), self.cluster().plan.clone());
        let Some(mut process) = self.process_host(node).process.take() else { return Keys::new() };
        let snapshot = process.save_and_stop(now).expect("an idle server can write a snapshot");
        let mut reader = Reader::new(snapshot).expect("the snapshot is valid");
        let mut keys = Keys::new();
        loop {
            match reader.next_item().expect("the snapshot is valid") {
                Item::Entry(entry) => {
                    let key = (0..plan.keys).find(|key| key_name(plan.slot_of(*key)).as_bytes() == entry.key);
                    let Decoded::List(values) = entry.value else { panic!("clients write only lists") };
                    let values = values.into_iter().filter_map(|value| Reply::Bulk(value).as_integer());
                    keys.insert(
                        key.expect("clients write only these keys"),
                        values.map(|n| n as u64).collect(),
                    );
                }
                Item::End => return keys,
                Item::Aux { .. } | Item::Function(_) => {}
            }
        }
    }

    pub(super) fn at_process(&mut self, node: usize, act: impl FnOnce(&mut Process, Now)) {
        let (now, is_disk_full) = (self.process_now(node), self.nodes[node].node.disk_full);
        let (slow_us, until_us) = self.process_host(node).slow_fsync_us;
        let fsync_max_us = FSYNC_USUAL_MAX_US.max(if self.now_us < until_us { slow_us } else { 0 });
        let Some(process) = &mut self.process_host(node).process else { return };
        (process.is_disk_full, process.fsync_max_us) = (is_disk_full, fsync_max_us);
        act(process, now);
        if process.has_exited {
            process.finish_files(now);
        }
        let (effects, has_exited) = (process.take_effects(), process.has_exited);
        self.observe_features(node);
        // A fault at a step of a move precedes the messages that announce the step.
        self.observe_export(node, &effects);
        for effect in effects {
            self.execute_effect(node, effect);
        }
        if has_exited {
            self.on_process_exit(node);
        }
        self.schedule_wakeup(node);
    }

    fn schedule_wakeup(&mut self, node: usize) {
        let process = self.cluster().processes[node].process.as_ref();
        let Some(at) = process.and_then(|process| process.next_wakeup(self.process_now(node))) else {
            return;
        };
        let at_us = self.nodes[node].clock.when(at.as_micros()).max(self.now_us + TURN_US);
        let host = self.process_host(node);
        if host.wake_us.is_none_or(|wake_us| at_us < wake_us) {
            host.wake_us = Some(at_us);
            self.schedule(at_us, Event::Cluster(ClusterEvent::Wake { node, at_us }));
        }
    }

    pub(super) fn wake_process(&mut self, node: usize, at_us: u64) {
        if self.process_host(node).wake_us.take_if(|wake_us| *wake_us == at_us).is_none() {
            return;
        }
        // The simulated sentinels send no message when they close a connection.
        let is_abandoned = |(connection, peer): &(&ConnectionId, &Peer)| match peer {
            Peer::Sentinel { index, .. } => {
                let address = self.dialled_address(**connection, node);
                self.sentinels[*index].links.get(address).is_none_or(|(channel, _)| channel != *connection)
            }
            _ => false,
        };
        let peers = self.cluster().processes[node].peers.iter();
        for connection in peers.filter(is_abandoned).map(|(connection, _)| *connection).collect::<Vec<_>>() {
            self.peer_closed_connection(node, connection);
        }
        self.at_process(node, Process::tick);
    }

    pub(super) fn peer_closed_connection(&mut self, node: usize, connection: ConnectionId) {
        self.process_host(node).peers.remove(&connection);
        self.at_process(node, |process, now| process.closed(now, connection));
    }

    /// Reports the steps of an export, while a fault waits for one.
    fn observe_export(&mut self, node: usize, effects: &[Effect]) {
        let cluster = self.cluster();
        let (group, address) = (self.group_of(node), &self.nodes[node].node.address);
        // An export that was last seen connecting may have a hold point that must be lifted.
        let may_be_held = matches!(cluster.processes[node].export, Some((_, ExportPhase::Connecting)));
        if (cluster.step_faults.is_empty() && !may_be_held) || !cluster.targets.contains_key(&group) {
            return;
        }
        let Some(shard) = cluster.checker.shard(group).filter(|shard| shard.master.address == *address)
        else {
            return;
        };
        let mut attempts = cluster.checker.map().into_iter().flat_map(|map| &map.moves);
        let is_source = attempts.any(|attempt| attempt.source == shard.name);
        let sends_trim = |effect: &Effect| matches!(effect, Effect::Send { bytes, .. } if memchr::memmem::find(bytes, b"TRIMSLOTS").is_some());
        if effects.iter().any(sends_trim) {
            self.observe(node, Observation::Reached(Step::Trim));
        }
        let Some(info) = is_source.then(|| self.server_info(node)).flatten() else { return };
        let report = Info::parse(&info).get("vedette_cluster").and_then(ServerReport::decode);
        let Some(export) = report.and_then(|report| report.export) else { return };
        let state = (export.attempt, export.phase);
        if self.process_host(node).export.replace(state) == Some(state) {
            return;
        }
        // The simulated keys are so few that the copy would otherwise end in the turn in which it begins.
        let waits_for_copy = self.cluster().step_faults.iter().any(|(_, step, _)| *step == Step::Copying);
        let hold = if waits_for_copy && export.phase == ExportPhase::Connecting { "copying" } else { "off" };
        self.query_process(node, &["DEBUG", "CLUSTER-HOLD-MOVE", hold]);
        if let Some(step) = Step::of(export.phase) {
            self.observe(node, Observation::Reached(step));
        }
    }

    fn execute_effect(&mut self, node: usize, effect: Effect) {
        if self.process_host(node).process.is_none() {
            return;
        }
        match effect {
            Effect::Dial { connection, address } => {
                self.check_dial(node, &address);
                let own = self.endpoint(node);
                let reached =
                    self.resolve_name(self.node_host(node), &address).and_then(|at| self.node_at(&at));
                // Both ends of a connection have one ID, so a server cannot connect to itself.
                match reached.filter(|other| *other != node).map(|other| self.endpoint(other)) {
                    Some(to) => {
                        self.watch_name(connection, self.node_host(node), &address, to.0);
                        self.process_host(node).peers.insert(connection, Peer::Server(to));
                        self.send_segment(Segment { connection, from: own, to, content: Content::Open });
                    }
                    None => self.schedule_reset(MS, connection, own, own),
                }
            }
            Effect::Send { connection, bytes } => self.send_bytes(node, connection, bytes),
            Effect::Close { connection } => self.close_connection(node, connection),
            Effect::Executed { connection, command, reply } => {
                let Some(Peer::Client { request, .. }) = self.process_host(node).peers.get(&connection)
                else {
                    return;
                };
                let key = request.key;
                match (command.as_slice(), parse_replies(&reply).0.pop()) {
                    (b"RPUSH", Some(Reply::Integer(_))) => self.observe(node, Observation::Wrote(key)),
                    (b"LRANGE", Some(Reply::Array(values))) => {
                        let values = values.iter().filter_map(Reply::as_integer).map(|value| value as u64);
                        self.observe(node, Observation::Read(key, values.collect()));
                    }
                    _ => {}
                }
            }
            Effect::Log(text) => self.note(format!("{}: {text}", self.nodes[node].node.address)),
            Effect::Unexpected(text) => {
                self.checkers.fail(violation!(Unexpected, "{} causes {text}", self.nodes[node].node.address));
            }
        }
    }

    fn send_bytes(&mut self, node: usize, connection: ConnectionId, bytes: Vec<u8>) {
        let (from, instance) = (self.endpoint(node), self.dialled_address(connection, node).clone());
        match self.process_host(node).peers.get_mut(&connection) {
            None => {}
            Some(&mut Peer::Server(to)) => {
                self.send_segment(Segment { connection, from, to, content: Content::Data(bytes) });
            }
            Some(Peer::Local(received)) => received.extend(bytes),
            Some(&mut Peer::Workload(number)) => self.send_to_client(number, Content::Data(bytes)),
            Some(Peer::Sentinel { index, requests, unparsed }) => {
                unparsed.extend(bytes);
                let (replies, used) = parse_replies(unparsed);
                unparsed.drain(..used);
                let (sentinel, channel) = (*index, connection);
                let event = |reply: Reply| match (reply, instance.clone()) {
                    (Reply::Push(message), instance) => {
                        Some(Event::Pushed { sentinel, channel, instance, message })
                    }
                    (reply, instance) => Some(Event::Replied {
                        sentinel,
                        channel,
                        instance,
                        request: requests.pop_front()??,
                        reply,
                    }),
                };
                for event in replies.into_iter().filter_map(event).collect::<Vec<_>>() {
                    self.send(channel, self.node_host(node), self.sentinel_host(sentinel), event);
                }
            }
            Some(Peer::Client { request, unparsed }) => {
                unparsed.extend(bytes);
                let Request { id, key, .. } = *request;
                if let Some(answer) = client_answer(&parse_replies(unparsed).0) {
                    self.send_answer(node, id, key, answer);
                    self.process_host(node).peers.remove(&connection);
                    self.schedule_reset(0, connection, from, from);
                }
            }
        }
    }

    /// Tells the other end that the process on `node` has closed the connection.
    pub(super) fn close_connection(&mut self, node: usize, connection: ConnectionId) {
        match self.process_host(node).peers.remove(&connection) {
            None | Some(Peer::Local(_)) => {}
            Some(Peer::Server(to)) => {
                self.send_segment(Segment {
                    connection,
                    from: self.endpoint(node),
                    to,
                    content: Content::Close,
                });
            }
            Some(Peer::Workload(number)) => self.send_to_client(number, Content::Close),
            Some(Peer::Sentinel { index, .. }) => {
                self.process_host(node).broken.insert(connection);
                let (life, instance) =
                    (self.sentinels[index].life, self.dialled_address(connection, node).clone());
                let (channel, why) = (Some(connection), LinkError::Reset);
                let event = Event::LinkDown { sentinel: index, life, channel, instance, why };
                self.send(connection, self.node_host(node), self.sentinel_host(index), event);
            }
            Some(Peer::Client { request, .. }) => {
                self.send_answer(node, request.id, request.key, Answer::Error("connection closed".into()));
            }
        }
    }

    fn send_segment(&mut self, segment: Segment) {
        let (connection, from, to) = (segment.connection, segment.from.0, segment.to.0);
        if !self.process_host(from).broken.contains(&connection) {
            let event = Event::Cluster(ClusterEvent::Segment(segment));
            self.send(connection, self.node_host(from), self.node_host(to), event);
        }
    }

    pub(super) fn schedule_reset(
        &mut self,
        after_us: u64,
        connection: ConnectionId,
        from: Endpoint,
        to: Endpoint,
    ) {
        let segment = Segment { connection, from, to, content: Content::Close };
        self.schedule(self.now_us + after_us, Event::Cluster(ClusterEvent::Segment(segment)));
    }

    /// A stream has no gaps, so nothing follows a lost segment.
    pub(super) fn segment_lost(&mut self, Segment { connection, from, to, .. }: Segment) {
        if self.process_host(from.0).broken.insert(connection) {
            self.schedule_reset(RESET_AFTER_US, connection, from, to);
            self.schedule_reset(RESET_AFTER_US, connection, to, from);
        }
    }

    pub(super) fn on_segment(&mut self, Segment { connection, from, to, content }: Segment) {
        let node = to.0;
        match content {
            Content::Close if !self.is_running(to) => {}
            _ if !self.is_running(to) => {
                self.send_segment(Segment { connection, from: to, to: from, content: Content::Close });
            }
            Content::Open => {
                let peer = socket_address(&self.nodes[from.0].node.address);
                self.process_host(node).peers.insert(connection, Peer::Server(from));
                self.at_process(node, |process, now| process.accept(now, connection, peer, false));
            }
            Content::Data(bytes) => {
                self.at_process(node, |process, now| process.receive(now, connection, bytes))
            }
            Content::Close => self.peer_closed_connection(node, connection),
        }
    }

    pub(super) fn send_command_to_process(
        &mut self,
        sentinel: usize,
        channel: u64,
        node: usize,
        request: u64,
        argv: &[Vec<u8>],
    ) {
        // Without its arguments, the command gets an error reply in its turn.
        let argv = if self.refuses_map(node, argv) { &argv[..2] } else { argv };
        let life = self.sentinels[sentinel].life;
        let host = self.process_host(node);
        if host.broken.contains(&channel) {
            return;
        }
        let (is_new, mut bytes) = (!host.peers.contains_key(&channel), Vec::new());
        let peer = host.peers.entry(channel).or_insert_with(|| {
            let name = format!("sentinel-{}-cmd", &adapter::run_id(sentinel, life)[..8]);
            encode::command(&mut bytes, &["CLIENT", "SETNAME", &name]);
            Peer::Sentinel { index: sentinel, requests: VecDeque::from([None]), unparsed: Vec::new() }
        });
        if let Peer::Sentinel { requests, .. } = peer {
            // A delayed command reopens a connection that the sentinel has abandoned. In TCP it is the same session.
            if let Some(command) = host.fleet_commands.get(&channel).filter(|_| is_new) {
                encode::command(&mut bytes, command);
                requests.push_back(None);
            }
            requests.push_back(Some(request));
        }
        if argv.get(1).is_some_and(|word| word == b"FLEET") {
            host.fleet_commands.entry(channel).or_insert_with(|| argv.to_vec());
        }
        encode::command(&mut bytes, argv);
        self.at_process(node, |process, now| {
            if is_new {
                process.accept(now, channel, socket_address(&sentinel_address(sentinel)), false);
            }
            process.receive(now, channel, bytes);
        });
    }

    /// Each request has a connection of its own.
    pub(super) fn send_request_to_process(&mut self, node: usize, request: Request) {
        let (name, mut bytes) = (key_name(self.cluster().plan.slot_of(request.key)), Vec::new());
        match request.wait {
            Some(replicas) => {
                encode::command(&mut bytes, &["RPUSH", name, &request.id.to_string()]);
                encode::command(&mut bytes, &["WAIT", &replicas.to_string(), WAIT_MS]);
            }
            None => encode::command(&mut bytes, &["LRANGE", name, "0", "-1"]),
        }
        let connection = CLIENT_CONNECTION | request.id;
        self.process_host(node).peers.insert(connection, Peer::Client { request, unparsed: Vec::new() });
        self.at_process(node, |process, now| {
            process.accept(now, connection, ([10, 0, 3, 1], 50_000).into(), true);
            process.receive(now, connection, bytes);
        });
    }
}

/// The complete replies at the front of `bytes`, and their total length.
pub(super) fn parse_replies(bytes: &[u8]) -> (Vec<Reply>, usize) {
    let (mut replies, mut used) = (Vec::new(), 0);
    while let Some((reply, length)) =
        reply::parse(&bytes[used..], usize::MAX).expect("the server speaks RESP")
    {
        replies.push(reply);
        used += length;
    }
    (replies, used)
}

/// `None` while the reply to WAIT is outstanding.
fn client_answer(replies: &[Reply]) -> Option<Answer> {
    Some(match replies {
        [] | [Reply::Integer(_)] => return None,
        [Reply::Array(_)] => Answer::Read,
        [Reply::Integer(_), Reply::Integer(acks)] => Answer::Written { acks: *acks as usize },
        [Reply::Error(text), ..] if text.starts_with("MOVED ") => {
            let address = text.rsplit(' ').next().and_then(|address| address.parse().ok());
            Answer::Moved(address.expect("MOVED names an address"))
        }
        other => Answer::Error(format!("{other:?}")),
    })
}
