//! One client connection of the proxy. This is the simulator's counterpart of `proxy/io`: it moves bytes between
//! the application, the core and the links, in pieces of random size, and only while the core wants them.

use super::application::{Context, Role, Runner};
use super::link::{Cut, Direction, Link};
use super::{Verdict, excerpt};
use crate::simulation::check::Violation;
use crate::simulation::process::ConnectionId;
use crate::simulation::world::{MS, World};
use std::collections::BTreeMap;
use std::sync::Arc;
use vedette::base::model::Address;
use vedette::base::stdx::Rng;
use vedette::base::stdx::time::Instant;
use vedette::proxy::{Action, Client, CloseReason, Input, LinkId, Shared, Socket, Topology};

pub const READ_BYTES_MAX: usize = 16 << 10;
/// More rounds at one instant mean that the core is in a loop.
const ROUNDS_MAX: usize = 100_000;

/// What the connections of the proxy process share.
pub struct Shell {
    pub shared: Arc<Shared>,
    pub topology: Arc<Topology>,
    pub wants_topology: bool,
    /// A third of the new links are cut within their first bytes, which interrupts recoveries.
    pub cuts_new_links: bool,
    /// Links that the proxy has closed, by the time at which the server sees that.
    pub closed_links: BTreeMap<(u64, ConnectionId), Link>,
    /// The client whose traffic goes into the trace.
    pub traced_client: Option<usize>,
}

pub struct Connection {
    pub application: Runner,
    pub close_reason: Option<CloseReason>,
    /// Applies to the next link.
    pub planned_cut: Option<Cut>,
    pub wakeup_us: u64,
    /// A link has ended, or the topology has changed.
    pub was_interrupted: bool,
    /// When links ended while the client was still connected.
    pub link_ends_us: Vec<u64>,
    id: usize,
    core: Client,
    links: BTreeMap<LinkId, Link>,
}

fn piece_length(rng: &mut Rng, available: usize) -> usize {
    let most = available.min(READ_BYTES_MAX);
    if most > 0 && rng.u8(..6) == 0 { rng.usize(1..=most) } else { most }
}

impl Connection {
    pub fn new(id: usize, role: Role, shell: &Shell, context: &mut Context) -> Self {
        let (peer, now) = (([127, 0, 0, 1], 1024 + id as u16).into(), Instant::from_micros(context.now_us));
        let seed = context.rng.u128(..).to_le_bytes();
        Connection {
            application: Runner::new(id, role, context),
            close_reason: None,
            planned_cut: None,
            was_interrupted: false,
            link_ends_us: Vec::new(),
            wakeup_us: context.now_us,
            id,
            core: Client::new(shell.shared.clone(), peer, seed, shell.topology.clone(), now),
            links: BTreeMap::new(),
        }
    }

    pub fn links(&mut self) -> impl Iterator<Item = &mut Link> {
        self.links.values_mut()
    }

    pub fn set_topology(&mut self, now_us: u64, topology: Arc<Topology>) {
        if topology.is_cluster() {
            self.application.pipeline.interrupted_us = now_us;
        }
        self.core.handle(Instant::from_micros(now_us), Input::Topology(topology));
        (self.wakeup_us, self.was_interrupted) = (now_us, true);
    }

    pub fn run(&mut self, world: &mut World, shell: &mut Shell, context: &mut Context) -> Verdict {
        let now = Instant::from_micros(world.now_us);
        if self.core.deadline().is_some_and(|deadline| deadline <= now) {
            self.core.handle(now, Input::Timer);
        }
        self.application.take_turn(context);
        for _ in 0..ROUNDS_MAX {
            let mut has_worked = self.execute_actions(world, shell, context);
            if self.close_reason.is_some() {
                return self.finish(world, shell, context);
            }
            has_worked |= self.serve_application(world, shell, context)?;
            for id in self.links.keys().copied().collect::<Vec<_>>() {
                has_worked |= self.serve_link(id, world, shell, context);
            }
            if !has_worked {
                let failures = self.links.values().filter_map(|link| link.fails_at_us);
                let timer = self.core.deadline().map(|deadline| deadline.as_micros().max(world.now_us + MS));
                let times = failures.filter(|at_us| *at_us > world.now_us).chain(timer);
                self.wakeup_us = times.fold(self.application.next_turn_us, u64::min);
                return Ok(());
            }
        }
        Err(violation!(I48, "the core never comes to rest"))
    }

    fn trace(&self, world: &mut World, shell: &Shell, text: impl FnOnce() -> String) {
        if shell.traced_client == Some(self.id) {
            world.trace.push((world.now_us, format!("client {}: {}", self.id, text())));
        }
    }

    fn execute_actions(&mut self, world: &mut World, shell: &mut Shell, context: &mut Context) -> bool {
        let mut has_worked = false;
        while let Some(action) = self.core.poll_action() {
            has_worked = true;
            self.trace(world, shell, || format!("{action:?}"));
            match action {
                Action::Connect { link, address } => self.connect(link, &address, world, shell, context),
                Action::Disconnect(link) => self.close_link(link, shell, context),
                Action::RefreshTopology => shell.wants_topology = true,
                Action::Close(reason) => self.close_reason = Some(reason),
            }
        }
        has_worked
    }

    fn connect(
        &mut self,
        link: LinkId,
        address: &Address,
        world: &mut World,
        shell: &Shell,
        context: &mut Context,
    ) {
        let now = Instant::from_micros(world.now_us);
        match world.node_at(address) {
            // The core's connect timeout ends this attempt.
            Some(node) if !world.network.reachable(world.client_host(), world.node_host(node)) => {}
            Some(node) if world.nodes[node].node.alive => {
                let rng = &mut context.rng;
                let random_cut = (shell.cuts_new_links && rng.u8(..3) == 0).then(|| Cut::draw(rng));
                let cut = self.planned_cut.take().or(random_cut);
                self.links.insert(
                    link,
                    Link::new(world.open_proxy_link(self.id, node), context.plan.has_plain_links, cut),
                );
                self.core.handle(now, Input::Connected { link, is_loopback: false });
            }
            _ => self.core.handle(now, Input::Closed(Socket::Link(link))),
        }
    }

    fn close_link(&mut self, id: LinkId, shell: &mut Shell, context: &mut Context) {
        let Some(link) = self.links.remove(&id) else { return };
        if self.close_reason.is_none() {
            self.was_interrupted = true;
            self.link_ends_us.push(context.now_us);
        }
        self.application.pipeline.interrupted_us = context.now_us;
        match link.cut().map(|cut| cut.direction) {
            Some(Direction::ToServer) => context.counts.count("cut_requests"),
            Some(Direction::ToProxy) => context.counts.count("cut_replies"),
            None => {}
        }
        context.counts.increase("late_deliveries", link.has_delayed_bytes().into());
        let at_us = context.now_us + link.cut().map_or(0, |cut| cut.server_delay_us);
        shell.closed_links.insert((at_us, link.connection), link);
    }

    fn serve_application(
        &mut self,
        world: &mut World,
        shell: &Shell,
        context: &mut Context,
    ) -> Result<bool, Violation> {
        let now = Instant::from_micros(world.now_us);
        let unsent = &mut self.application.pipeline.unsent;
        let wants_read = self.core.wants_read(Socket::Client);
        let read = if wants_read { piece_length(&mut context.rng, unsent.len()) } else { 0 };
        if read > 0 {
            self.core.handle(now, Input::Received(Socket::Client, &unsent[..read]));
            unsent.drain(..read);
        } else if !unsent.is_empty() {
            context.counts.count("back_pressure");
        }
        let output = self.core.output(Socket::Client);
        let written =
            if self.application.is_reading { piece_length(&mut context.rng, output.len()) } else { 0 };
        if written > 0 {
            self.trace(world, shell, || format!("gets {}", excerpt(&output[..written])));
            self.application.receive(context, &output[..written])?;
            self.core.handle(now, Input::Written(Socket::Client, written));
        }
        let leaves = self.application.try_to_leave(context);
        if leaves {
            let is_reset = context.rng.bool();
            self.core.handle(now, if is_reset { Input::Closed(Socket::Client) } else { Input::ClientEof });
        }
        Ok(read + written > 0 || leaves)
    }

    fn serve_link(
        &mut self,
        id: LinkId,
        world: &mut World,
        shell: &mut Shell,
        context: &mut Context,
    ) -> bool {
        let (now, socket) = (Instant::from_micros(world.now_us), Socket::Link(id));
        let output = self.core.output(socket);
        let written = piece_length(&mut context.rng, output.len());
        if written > 0 {
            self.trace(world, shell, || format!("{id:?} > {}", excerpt(&output[..written])));
            if let Some(at) = memchr::memmem::find(output, b"REJOIN") {
                // Only the REJOIN of a spare session has a request behind it.
                context.counts.count(if output[at..].contains(&b'*') { "spare_sessions" } else { "rejoins" });
            }
            self.links.get_mut(&id).unwrap().write(world, &output[..written]);
            self.core.handle(now, Input::Written(socket, written));
        }
        if !self.core.wants_read(socket) {
            return written > 0;
        }
        let link = self.links.get_mut(&id).unwrap();
        let read = piece_length(&mut context.rng, link.received.len());
        if read > 0 {
            self.application.observe_link(context, &link.received, read);
            let bytes: Vec<u8> = link.received.drain(..read).collect();
            context
                .counts
                .increase("delayed_writes", memchr::memmem::find(&bytes, b"@A\r\n").is_some().into());
            self.trace(world, shell, || format!("{id:?} < {}", excerpt(&bytes)));
            self.core.handle(now, Input::Received(socket, &bytes));
        } else if link.fails_at_us.is_some_and(|at_us| at_us <= world.now_us) {
            self.trace(world, shell, || format!("{id:?} fails: {:?}", self.links[&id].cut()));
            self.close_link(id, shell, context);
            self.core.handle(now, Input::Closed(socket));
        } else {
            return written > 0;
        }
        true
    }

    fn finish(&mut self, world: &mut World, shell: &mut Shell, context: &mut Context) -> Verdict {
        while let Some((&id, link)) = self.links.iter_mut().next() {
            link.write(world, self.core.output(Socket::Link(id)));
            self.close_link(id, shell, context);
        }
        self.application.receive(context, self.core.output(Socket::Client))?;
        self.application.check_closed()
    }
}
