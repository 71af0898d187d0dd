//! Connects the production proxy core to one client, the sentinels' topology and the servers, and cuts its links.

use super::FIRST_PROXY_CLIENT;
use super::proxied_writes::ProxiedWrites;
use crate::simulation::combined::features::{Bug, FeatureCount};
use crate::simulation::process::ConnectionId;
use crate::simulation::proxy::link::{Cut, Link};
use crate::simulation::values::Values;
use crate::simulation::world::World;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use vedette::base::model::Address;
use vedette::base::stdx::Rng;
use vedette::base::stdx::time::Instant;
use vedette::proxy::{
    Action, Client, Counter, InjectedBugs, Input, LinkId, Settings, Shared, Socket, Topology,
};

/// The mean number of turns between two cuts.
const TURNS_PER_CUT: u32 = 30;

pub(super) struct Proxy {
    rng: Rng,
    shared: Arc<Shared>,
    topology: Arc<Topology>,
    /// Whether the fleet had been replaced, which restarts its log, and the log index of the topology.
    topology_version: (bool, u64),
    core: Option<Client>,
    links: BTreeMap<LinkId, Link>,
    /// Links that the proxy has closed, and when the server sees that.
    closed_links: Vec<(u64, Link)>,
    writes: ProxiedWrites,
}

impl Proxy {
    pub(super) fn new(world: &mut World) -> Self {
        let mut rng = world.rng.fork();
        let bugs = InjectedBugs {
            repeats_without_resume: world.has_bug(Bug::ProxyRepeatsWithoutResume),
            acks_unanswered: world.has_bug(Bug::ProxyAcksUnanswered),
            ..InjectedBugs::default()
        };
        let has_short_wait = rng.u32(..3) == 0;
        let wait = if has_short_wait { Duration::from_millis(700) } else { Settings::default().wait };
        Proxy {
            writes: ProxiedWrites::new(rng.fork(), has_short_wait),
            rng,
            shared: Arc::new(Shared::new(Settings { wait, bugs, ..Settings::default() })),
            topology: Arc::new(Topology::unknown()),
            topology_version: (false, 0),
            core: None,
            links: BTreeMap::new(),
            closed_links: Vec::new(),
        }
    }

    pub(super) fn take_turn(&mut self, world: &mut World) {
        let (now_us, now) = (world.now_us, Instant::from_micros(world.now_us));
        for (_, link) in self.closed_links.extract_if(.., |(at_us, _)| *at_us <= now_us) {
            link.close_at_server(world);
        }
        if world.is_turn_of(100) {
            self.refresh_topology(world);
        }
        if self.rng.u32(..TURNS_PER_CUT) == 0
            && let Some(link) = self.rng.choice(self.links.values_mut())
        {
            link.plan_cut(Cut::draw(&mut self.rng));
        }
        let core = self.core.get_or_insert_with(|| {
            let (peer, seed) = (([127, 0, 0, 1], 1024).into(), self.rng.u128(..).to_le_bytes());
            Client::new(self.shared.clone(), peer, seed, self.topology.clone(), now)
        });
        if core.deadline().is_some_and(|deadline| deadline <= now) {
            core.handle(now, Input::Timer);
        }
        if let Some(requests) = self.writes.take_turn(world, core.wants_read(Socket::Client)) {
            core.handle(now, Input::Received(Socket::Client, &requests));
        }
        self.run(world);
    }

    pub(super) fn unanswered_writes(&self) -> Values {
        self.writes.unanswered()
    }

    fn refresh_topology(&mut self, world: &mut World) {
        let Some((index, topology)) = world.ask_for_topology(&self.topology) else { return };
        let version = (world.combined().operator.has_replaced_fleet, index);
        let is_formed =
            topology.is_cluster() == (world.cluster().plan.shards > 0) && !topology.shards().is_empty();
        if version <= self.topology_version || !is_formed {
            return;
        }
        self.topology_version = version;
        if topology != *self.topology {
            self.topology = Arc::new(topology);
            if let Some(core) = &mut self.core {
                core.handle(Instant::from_micros(world.now_us), Input::Topology(self.topology.clone()));
            }
        }
    }

    pub(super) fn receive(&mut self, world: &mut World, connection: ConnectionId, bytes: Option<Vec<u8>>) {
        if let Some(link) = self.links.values_mut().find(|link| link.connection == connection) {
            link.receive(world.now_us, bytes);
            self.run(world);
        }
    }

    fn run(&mut self, world: &mut World) {
        let Some(mut core) = self.core.take() else { return };
        let mut has_worked = true;
        while std::mem::take(&mut has_worked) {
            let mut close_reason = None;
            while let Some(action) = core.poll_action() {
                match action {
                    Action::Connect { link, address } => self.connect(world, &mut core, link, &address),
                    Action::Disconnect(link) => self.close_link(world, link),
                    Action::RefreshTopology => {}
                    Action::Close(reason) => close_reason = Some(reason),
                }
            }
            let written = core.output(Socket::Client).len();
            self.writes.receive(world, core.output(Socket::Client));
            if let Some(reason) = close_reason {
                while let Some((&id, link)) = self.links.iter_mut().next() {
                    link.write(world, core.output(Socket::Link(id)));
                    self.close_link(world, id);
                }
                return self.writes.on_close(world, reason);
            }
            if written > 0 {
                core.handle(Instant::from_micros(world.now_us), Input::Written(Socket::Client, written));
                has_worked = true;
            }
            for id in Vec::from_iter(self.links.keys().copied()) {
                has_worked |= self.serve_link(world, &mut core, id);
            }
        }
        self.core = Some(core);
    }

    fn connect(&mut self, world: &mut World, core: &mut Client, link: LinkId, address: &Address) {
        let now = Instant::from_micros(world.now_us);
        match world.node_at(address) {
            // The core's connect timeout ends this attempt.
            Some(node) if !world.network.reachable(world.client_host(), world.node_host(node)) => {}
            Some(node) if world.nodes[node].node.alive => {
                self.links
                    .insert(link, Link::new(world.open_proxy_link(FIRST_PROXY_CLIENT, node), false, None));
                core.handle(now, Input::Connected { link, is_loopback: false });
            }
            _ => core.handle(now, Input::Closed(Socket::Link(link))),
        }
    }

    fn close_link(&mut self, world: &World, id: LinkId) {
        if let Some(link) = self.links.remove(&id) {
            self.closed_links.push((world.now_us + link.cut().map_or(0, |cut| cut.server_delay_us), link));
        }
    }

    /// Returns whether the core got an input.
    fn serve_link(&mut self, world: &mut World, core: &mut Client, id: LinkId) -> bool {
        let (now, socket) = (Instant::from_micros(world.now_us), Socket::Link(id));
        let (link, written) = (self.links.get_mut(&id).unwrap(), core.output(socket).len());
        if written > 0 {
            link.write(world, core.output(socket));
            core.handle(now, Input::Written(socket, written));
        } else if !core.wants_read(socket) {
            return false;
        } else if !link.received.is_empty() {
            core.handle(now, Input::Received(socket, &std::mem::take(&mut link.received)));
        } else if link.fails_at_us.is_some_and(|at_us| at_us <= world.now_us) {
            self.close_link(world, id);
            core.handle(now, Input::Closed(socket));
        } else {
            return false;
        }
        true
    }

    pub(super) fn finish(&mut self, world: &mut World) {
        self.writes.check_servers(world);
        world.count_feature(FeatureCount::ResumedSessions, self.shared.count(Counter::SessionsResumed));
        world.count_feature(FeatureCount::RecoveredReplies, self.shared.count(Counter::RepliesRecovered));
    }
}
