//! One simulated world: sentinel cores with Raft, modelled data nodes, a client, a clock and a seed. The
//! cores are the daemon's own; only their environment is simulated.

mod acks;
mod addresses;
mod cluster;
mod combined;
mod copies;
mod disk;
mod dns;
mod durability;
mod event;
mod inject;
mod joining;
mod members;
mod nodes;
mod other_installation;
mod outside;
mod processes;
mod proxy;
mod restore;
mod sentinels;
mod shared_change;
mod shared_state;
mod transport;
pub mod zones;

use super::checkers::Checkers;
use super::clock::Clock;
use super::data_node::{DataNode, ReplMessage};
use super::network::{Delivery, Host, Network, NetworkFault};
use super::newest_copy::NewestCopy;
use super::schedule::Plan;
use disk::Disk;
pub use event::Event;
use event::Queue;
pub use members::setting_of;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use vedette::base::model::Address;
use vedette::base::resp::Reply;
use vedette::base::resp::link::LinkError;
use vedette::base::stdx::Rng;
use vedette::base::stdx::time::{Instant, Now, Wall};
use vedette::sentinel::ledger::Ledger;
use vedette::sentinel::{Command, Input, PeerMessage, Sentinel};

pub const GROUP: &str = "mymaster";
pub const MS: u64 = 1000;
const NODE_TICK_US: u64 = 20 * MS;
const PROBE_US: u64 = 50 * MS;
const FIRST_PORT: u16 = 7001;

/// Fixed channel IDs for peer, replication, client and agent traffic. Each command connection gets its own ID, above
/// `FIRST_LINK`.
const PEERS: u64 = 1;
const REPLICATION: u64 = 2;
const CLIENT: u64 = 3;
const AGENTS: u64 = 4;
const FIRST_LINK: u64 = 10;

pub struct SentinelHost {
    pub core: Option<Sentinel>,
    /// Started at least once.
    pub enrolled: bool,
    /// It reported that its ID is lost. An operator would re-add it as a new member.
    pub lost: bool,
    pub disk: Disk,
    pub life: u64,
    pub paused: bool,
    clock: Clock,
    wall_skew_ms: i64,
    wake_generation: u64,
    deferred: VecDeque<Event>,
    /// Open command links: channel per instance, and which process is at its other end.
    links: BTreeMap<Address, (u64, u64)>,
    /// By channel.
    acks: BTreeMap<u64, acks::LinkAcks>,
    watched: BTreeSet<Address>,
    connected_peers: BTreeSet<usize>,
    /// The servers that reject its password.
    refused_by: BTreeSet<Address>,
    /// The modelled servers that do not permit it SLAVEOF.
    denied_slaveof_by: BTreeSet<Address>,
}

pub struct NodeHost {
    pub node: DataNode,
    pub paused: bool,
    /// Length of the intermittent stalls caused by its disk.
    stutter_us: u64,
    clock: Clock,
    deferred: VecDeque<Event>,
    /// Since when it has been fault-free and reachable by a majority of sentinels.
    healthy_since: Option<u64>,
    /// Since when the server itself has been fault-free, regardless of the network.
    fault_free_since: Option<u64>,
    /// Since when its path to each other server has been fault-free.
    paths_fault_free_since: Vec<Option<u64>>,
    /// The sentinel whose LEASE came last, and its connection.
    lessor: Option<(usize, u64)>,
    /// The last connection on which each sentinel sent a VEDETTE command.
    supervisors: BTreeMap<usize, u64>,
}

impl NodeHost {
    fn new(node: DataNode, clock: Clock, own_nodes: usize) -> Self {
        NodeHost {
            node,
            paused: false,
            stutter_us: 0,
            clock,
            deferred: VecDeque::new(),
            healthy_since: None,
            fault_free_since: None,
            paths_fault_free_since: vec![None; own_nodes],
            lessor: None,
            supervisors: BTreeMap::new(),
        }
    }

    pub fn calm_disk(&mut self) {
        self.stutter_us = 0;
    }
}

pub struct World {
    pub plan: Plan,
    pub faults: Vec<super::schedule::Fault>,
    pub now_us: u64,
    pub sentinels: Vec<SentinelHost>,
    /// The group's servers, then those of the other installation.
    pub nodes: Vec<NodeHost>,
    pub network: Network,
    pub rng: Rng,
    pub client: super::client::Client,
    pub checkers: Checkers,
    /// What happened, newest last; printed when a seed fails.
    pub trace: Vec<(u64, String)>,
    /// A hash of the run, used to check determinism.
    pub digest: u64,
    /// Hosts excluded from the final healing.
    pub abandoned: BTreeSet<Host>,
    pub chained_faults: super::dense::ChainedFaults,
    network_faults: BTreeMap<u64, NetworkFault>,
    queue: Queue,
    held: Vec<(Host, Host, u64, Event)>,
    sequence: u64,
    next_channel: u64,
    /// Triggers faults at a given step of a failover.
    pub step_trigger: super::grid::StepTrigger,
    pub left_to_operator: bool,
    pub joining: joining::Joining,
    addresses: addresses::Addresses,
    other: other_installation::OtherInstallation,
    newest_copy: NewestCopy,
    /// The last state that I12 has checked. Encoding an equal one again would be slow and show nothing.
    compared_ledger: Option<Ledger>,
    pub cluster: Option<Box<cluster::Cluster>>,
}

impl World {
    pub fn new(plan: Plan, faults: Vec<super::schedule::Fault>) -> Self {
        let mut rng = Rng::with_seed(plan.seed);
        // Cluster worlds do not track the paths between servers, because they can have thousands of servers.
        let tracked_paths = if plan.cluster.is_some() { 0 } else { plan.nodes };
        // The other installation and the client are hosts too.
        let hosts = plan.sentinels + plan.spares + plan.nodes + 3;
        let nodes = (0..plan.nodes)
            .map(|index| {
                let mut node =
                    DataNode::new(node_address(index), plan.bundled, index as u64 + 1, plan.node_bugs);
                if let Some(deployment) = &plan.deployment {
                    deployment.configure(&mut node, index, plan.nodes);
                }
                if let Some(layout) = &plan.layout {
                    layout.configure_model(&mut node, index);
                }
                NodeHost::new(node, Clock::new(rng.u64(1..1_000_000_000)), tracked_paths)
            })
            .collect();
        let sentinels = (0..plan.sentinels + plan.spares)
            .map(|index| SentinelHost {
                core: None,
                refused_by: BTreeSet::new(),
                denied_slaveof_by: BTreeSet::new(),
                enrolled: index < plan.sentinels,
                lost: false,
                disk: Disk::default(),
                life: 0,
                paused: false,
                clock: Clock::new(rng.u64(1..1_000_000_000)),
                wall_skew_ms: rng.i64(-5000..5000),
                wake_generation: 0,
                deferred: VecDeque::new(),
                links: BTreeMap::new(),
                acks: BTreeMap::new(),
                watched: BTreeSet::new(),
                connected_peers: BTreeSet::new(),
            })
            .collect();
        let mut world = World {
            network: Network::new(rng.u64(..), hosts),
            client: super::client::Client::new(rng.u64(..), plan.sync_quorum()),
            checkers: Checkers::new(&plan),
            joining: joining::Joining::new(&plan, &faults),
            faults,
            now_us: 0,
            sentinels,
            nodes,
            rng,
            trace: Vec::new(),
            digest: 0xcbf2_9ce4_8422_2325,
            abandoned: BTreeSet::new(),
            chained_faults: Default::default(),
            network_faults: BTreeMap::new(),
            queue: Queue::default(),
            held: Vec::new(),
            sequence: 0,
            next_channel: 0,
            step_trigger: Default::default(),
            left_to_operator: false,
            addresses: Default::default(),
            other: Default::default(),
            newest_copy: NewestCopy::new(&plan),
            compared_ledger: None,
            cluster: None,
            plan,
        };
        match world.plan.cluster.clone() {
            Some(cluster) => world.boot_cluster(cluster),
            None => world.boot(),
        }
        world
    }

    fn boot(&mut self) {
        let master = node_address(0);
        for index in 0..self.nodes.len() {
            if index > 0 {
                let argv =
                    ["REPLICAOF", &master.host, &master.port.to_string()].map(|w| w.as_bytes().to_vec());
                let mut out = Vec::new();
                self.nodes[index].node.command(0, &argv, &mut out);
                if self.plan.deployment.is_some() {
                    self.nodes[index].node.configure_master(0, Some(master.clone()), &mut out);
                }
            }
            self.schedule(NODE_TICK_US + index as u64, Event::NodeTick { node: index });
        }
        self.boot_other_installation();
        for index in 0..self.plan.sentinels {
            self.start_sentinel(index);
        }
        self.boot_members();
        self.schedule(500 * MS, Event::ClientTurn);
        self.schedule(100 * MS, Event::Probe);
    }

    // ---- hosts: sentinels first, then nodes, then the client ----

    pub fn sentinel_host(&self, index: usize) -> Host {
        index
    }

    pub fn node_host(&self, index: usize) -> Host {
        self.sentinels.len() + index
    }

    pub fn client_host(&self) -> Host {
        self.sentinels.len() + self.nodes.len()
    }

    pub fn own_nodes(&self) -> &[NodeHost] {
        &self.nodes[..self.plan.nodes]
    }

    /// The servers of the group that `node` belongs to.
    fn group_servers(&self, node: usize) -> std::ops::Range<usize> {
        self.plan
            .cluster
            .as_ref()
            .map_or(0..self.plan.nodes, |cluster| cluster.nodes_of(cluster.group_of(node)))
    }

    /// The group's server at this address.
    pub fn node_at(&self, address: &Address) -> Option<usize> {
        self.server_at(address).filter(|node| !self.is_foreign(*node))
    }

    /// The server of either installation at this address.
    fn server_at(&self, address: &Address) -> Option<usize> {
        let is_there = |node: &usize| self.nodes.get(*node).is_some_and(|host| host.node.address == *address);
        // A group's server keeps its port, which avoids a search in large clusters.
        let by_port = usize::from(address.port.wrapping_sub(FIRST_PORT));
        Some(by_port).filter(is_there).or_else(|| (0..self.nodes.len()).find(is_there))
    }

    pub fn host_name(&self, host: Host) -> String {
        if host < self.sentinels.len() {
            format!("s{}", host + 1)
        } else if host < self.client_host() {
            self.nodes[host - self.sentinels.len()].node.address.to_string()
        } else {
            "client".into()
        }
    }

    pub fn note(&mut self, text: String) {
        self.mix(super::checkers::hash(text.as_bytes()));
        self.trace.push((self.now_us, text));
        if self.trace.len() > 6000 {
            self.trace.drain(..2000);
        }
    }

    pub(super) fn mix(&mut self, value: u64) {
        self.digest = (self.digest ^ value).wrapping_mul(0x100_0000_01b3).rotate_left(5);
    }

    // ---- time ----

    pub fn schedule(&mut self, at_us: u64, event: Event) {
        self.sequence += 1;
        self.queue.push(at_us.max(self.now_us), self.sequence, event);
    }

    /// Sends on a channel. A held message waits until the path is unblocked.
    fn send(&mut self, channel: u64, from: Host, to: Host, event: Event) {
        let stream = !matches!(
            &event,
            Event::Peer {
                message: PeerMessage::Raft(_)
                    | PeerMessage::Heartbeat { .. }
                    | PeerMessage::HeartbeatAck { .. }
                    | PeerMessage::RelayLease { .. }
                    | PeerMessage::Relayed { .. },
                ..
            }
        );
        match self.network.send(self.now_us, channel, from, to, stream) {
            Delivery::At(at) => self.schedule(at, event),
            Delivery::Twice(first, second) => {
                self.schedule(first, event.clone());
                self.schedule(second, event);
            }
            Delivery::Held if self.held.len() < 20_000 => self.held.push((from, to, channel, event)),
            Delivery::Held if self.has_real_servers() => self.lost(event),
            Delivery::Held => {}
            Delivery::Lost => self.lost(event),
        }
    }

    /// Loss on a stream closes the connection on the sentinel's side.
    fn lost(&mut self, event: Event) {
        let (sentinel, channel, instance) = match event {
            Event::Command { sentinel, channel, node, .. } => {
                (sentinel, channel, self.nodes[node].node.address.clone())
            }
            Event::Replied { sentinel, channel, instance, .. }
            | Event::Pushed { sentinel, channel, instance, .. } => (sentinel, channel, instance),
            Event::Cluster(cluster::ClusterEvent::Segment(segment)) => return self.segment_lost(segment),
            Event::Cluster(cluster::ClusterEvent::ClientSegment(segment)) => {
                return self.client_segment_lost(segment);
            }
            _ => return,
        };
        let life = self.sentinels[sentinel].life;
        let why = LinkError::Reset;
        let down = Event::LinkDown { sentinel, life, channel: Some(channel), instance, why };
        self.schedule(self.now_us + 1000 * MS, down);
    }

    pub(super) fn begin_network_fault(&mut self, fault: NetworkFault, for_us: u64) {
        self.network.begin(&fault);
        self.sequence += 1;
        let id = self.sequence;
        self.network_faults.insert(id, fault);
        self.schedule(self.now_us + for_us, Event::NetworkFaultEnd { fault: id });
    }

    fn end_network_fault(&mut self, id: u64) {
        if let Some(fault) = self.network_faults.remove(&id) {
            self.network.end(&fault);
            self.note(format!("over: {}", self.describe(&fault)));
            self.deliver_held();
        }
    }

    /// Delivers held messages in order on unblocked paths.
    fn deliver_held(&mut self) {
        for (from, to, channel, event) in std::mem::take(&mut self.held) {
            self.send(channel, from, to, event);
        }
        self.reconnect_peers();
    }

    /// Unblocks all paths except those of abandoned hosts.
    pub fn heal_network(&mut self) {
        for fault in std::mem::take(&mut self.network_faults).into_values() {
            self.network.end(&fault);
        }
        if !self.abandoned.is_empty() {
            let hosts = 0..=self.client_host();
            let pairs = hosts
                .clone()
                .flat_map(|a| hosts.clone().map(move |b| (a, b)))
                .filter(|(a, b)| a != b && (self.abandoned.contains(a) || self.abandoned.contains(b)))
                .collect();
            self.network.begin(&NetworkFault::Blocks { pairs, lose: false });
        }
        self.deliver_held();
    }

    pub fn run_until(&mut self, until_us: u64) {
        while self.run_next_event(until_us) {}
    }

    /// If no event is due by `until_us`, advances the time to it and returns false.
    fn run_next_event(&mut self, until_us: u64) -> bool {
        let next = if self.checkers.failed() { None } else { self.queue.pop(until_us) };
        let Some((at_us, sequence, event)) = next else {
            self.now_us = self.now_us.max(until_us);
            return false;
        };
        self.now_us = at_us;
        self.mix(at_us ^ sequence.rotate_left(40));
        self.dispatch(event);
        true
    }

    pub(super) fn sentinel_now(&self, index: usize) -> Now {
        let host = &self.sentinels[index];
        let wall = 1_700_000_000_000i64 + (self.now_us / MS) as i64 + host.wall_skew_ms;
        Now { mono: Instant::from_micros(host.clock.read(self.now_us)), wall: Wall(wall as u64) }
    }

    pub fn node_clock(&self, index: usize) -> u64 {
        self.nodes[index].clock.read(self.now_us)
    }

    /// The host that must be running to handle this event, if any.
    fn recipient(&self, event: &Event) -> Option<Host> {
        Some(match event {
            Event::Wake { sentinel, .. }
            | Event::Replied { sentinel, .. }
            | Event::Pushed { sentinel, .. }
            | Event::AcksChecked { sentinel, .. }
            | Event::Synced { sentinel, .. }
            | Event::LinkUp { sentinel, .. }
            | Event::LinkDown { sentinel, .. } => *sentinel,
            Event::Peer { to, .. } => *to,
            Event::Join(event) => event.receiver(),
            Event::PeerClosed { at, .. } | Event::PeerLink { at, .. } => *at,
            Event::Command { node, .. }
            | Event::ClientWrite { node, .. }
            | Event::ClientRead { node, .. } => self.node_host(*node),
            Event::Repl { to, .. } => self.node_host(*to),
            Event::Cluster(event) => self.node_host(event.server()?),
            _ => return None,
        })
    }

    fn is_stalled(&self, host: Host) -> bool {
        match host.checked_sub(self.sentinels.len()) {
            None => self.sentinels[host].paused,
            Some(node) => self.nodes[node].paused,
        }
    }

    fn deferred(&mut self, host: Host) -> &mut VecDeque<Event> {
        match host.checked_sub(self.sentinels.len()) {
            None => &mut self.sentinels[host].deferred,
            Some(node) => &mut self.nodes[node].deferred,
        }
    }

    /// Delivers deferred events in order while the process is running.
    fn catch_up(&mut self, host: Host) {
        while !self.is_stalled(host) {
            let Some(event) = self.deferred(host).pop_front() else { break };
            self.handle_event(event);
        }
    }

    fn dispatch(&mut self, event: Event) {
        self.acknowledge(&event);
        match self.recipient(&event) {
            Some(host) if self.is_stalled(host) => self.deferred(host).push_back(event),
            _ => self.handle_event(event),
        }
    }

    fn handle_event(&mut self, event: Event) {
        match event {
            Event::Wake { sentinel, generation } => {
                if self.sentinels[sentinel].wake_generation == generation {
                    self.input(sentinel, Input::Tick);
                }
            }
            Event::Peer { from, directory, to, life, message } => {
                let host = &self.sentinels[to];
                let is_current = host.life == life && directory == self.joining.directory(from);
                if is_current && host.connected_peers.contains(&from) {
                    self.input(to, Input::Peer { from: from as u64 + 1, message });
                }
            }
            Event::PeerClosed { at, peer, life } => self.peer_closed(at, peer, life),
            Event::Join(event) => self.on_join(event),
            Event::Redial => self.redial(),
            Event::Operator { via, command } => self.propose(via, 1, &command),
            Event::PeerLink { at, peer, up, life } => self.on_peer_link(at, peer, up, life),
            Event::Command { sentinel, channel, node, run, request, argv } => {
                if self.nodes[node].node.alive && self.nodes[node].node.run == run {
                    self.on_command(sentinel, channel, node, request, &argv);
                }
            }
            Event::Replied { sentinel, channel, instance, request, reply } => {
                let open = self.sentinels[sentinel].links.get(&instance);
                if open.is_some_and(|(open, _)| *open == channel) {
                    self.observe_reply(sentinel, &instance, &reply);
                    self.input(sentinel, Input::Replied { instance, request, reply });
                }
            }
            Event::Pushed { sentinel, channel, instance, message } => {
                let open = self.sentinels[sentinel].links.get(&instance);
                if open.is_some_and(|(open, _)| *open == channel) {
                    self.input(sentinel, Input::Pushed { instance, message });
                }
            }
            Event::LinkUp { sentinel, life, channel, run, instance } => {
                let host = &mut self.sentinels[sentinel];
                if host.life == life && host.watched.contains(&instance) {
                    host.links.insert(instance.clone(), (channel, run));
                    self.input(sentinel, Input::LinkUp { instance });
                }
            }
            Event::LinkDown { sentinel, life, channel, instance, why } => {
                let host = &mut self.sentinels[sentinel];
                let meant = channel.is_none_or(|channel| {
                    host.links.get(&instance).is_some_and(|(open, _)| *open == channel)
                });
                if host.life == life && meant {
                    host.links.remove(&instance);
                    self.input(sentinel, Input::LinkDown { instance, why });
                }
            }
            Event::AcksChecked { sentinel, channel, instance, unacknowledged } => {
                if self.sentinels[sentinel].links.get(&instance).is_some_and(|(open, _)| *open == channel) {
                    self.input(sentinel, Input::AcksChecked { instance, unacknowledged });
                }
            }
            Event::NodeTick { node } => {
                self.schedule(self.now_us + NODE_TICK_US, Event::NodeTick { node });
                if self.nodes[node].node.alive && !self.nodes[node].paused {
                    self.at_node(node, |node, now, out| node.tick(now, out));
                }
            }
            Event::Repl { from, to, run, message } => {
                if self.nodes[to].node.alive && self.nodes[to].node.run == run {
                    self.at_node(to, |node, now, out| node.on_repl(now, &from, message, out));
                }
            }
            Event::ClientWrite { node, value, wait } => {
                if self.nodes[node].node.alive {
                    self.newest_copy.written(node, value);
                    self.at_node(node, |node, now, out| node.write(now, value, wait, out));
                }
            }
            Event::ClientRead { node, read } => self.on_read(node, read),
            Event::ClientAnswer { value, result } if self.is_combined() => {
                self.on_stock_reply(value, result.ok())
            }
            Event::ClientAnswer { value, result } => self.on_client_answer(value, result),
            Event::ClientTurn => self.client_turn(),
            Event::Resume { host } => self.resume(host),
            Event::Restart { host, keep_data, keep_dir } => self.restart(host, keep_data, keep_dir),
            Event::InjectFault { index } => self.inject_scheduled_fault(index),
            Event::NetworkFaultEnd { fault } => self.end_network_fault(fault),
            Event::DiskFaultEnd { host, generation } => self.on_disk_repair(host, generation),
            Event::Synced { sentinel, life } => self.synced(sentinel, life),
            Event::Stutter { node, until_us } => self.stutter(node, until_us),
            Event::ApplyFaultEnd { node } => self.nodes[node].node.apply_fault = None,
            Event::Cluster(event) => self.on_cluster_event(event),
            Event::Probe => {
                self.schedule(self.now_us + PROBE_US, Event::Probe);
                self.probe();
                self.advance_chained_faults();
                self.run_deployment();
                self.run_other_installation();
            }
        }
    }

    pub fn pause(&mut self, host: Host) {
        self.note(format!("pause {}", self.host_name(host)));
        match host.checked_sub(self.sentinels.len()) {
            None => self.sentinels[host].paused = self.sentinels[host].core.is_some(),
            Some(node) => self.nodes[node].paused = self.nodes[node].node.alive,
        }
    }

    pub fn resume(&mut self, host: Host) {
        let paused = match host.checked_sub(self.sentinels.len()) {
            None => &mut self.sentinels[host].paused,
            Some(node) => &mut self.nodes[node].paused,
        };
        if !std::mem::take(paused) {
            return;
        }
        self.note(format!("resume {}", self.host_name(host)));
        self.catch_up(host);
        if host < self.sentinels.len() && !self.is_stalled(host) {
            self.input(host, Input::Tick);
        }
    }
}

pub fn node_address(index: usize) -> Address {
    Address::new("10.0.1.1", FIRST_PORT + index as u16)
}

pub fn sentinel_address(index: usize) -> Address {
    Address::new("10.0.0.1", 26379 + index as u16)
}
