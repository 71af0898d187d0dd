//! The event loop of one I/O thread. A turn reads all ready sockets before it writes any, so that a peer with many
//! connections wakes once for many messages.

use super::Context;
use super::connection::{self, Connection};
use super::inbox::{Accepted, ClientKey, Inbox, Message};
use super::schedule::{Next, Schedule};
use super::transfer::Transfer;
use crate::base::stdx::time::{Duration, Instant};
use crate::io::net::clock;
use crate::io::net::socket::{INTEREST, Socket};
use crate::io::process::memory_meter;
use crate::proxy::{Input, Socket as SocketId, Topology};
use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, Event, EventData, EventFlags};
use rustix::time::Timespec;
use slab::Slab;
use slog::info;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;

/// Maximum number of sockets per turn, because the first write waits for the last read.
const EVENTS_MAX: usize = 256;
/// How many clients close their links to a replaced master in one turn.
const CLOSES_PER_TURN: usize = 8;
/// An epoll token that no socket can have.
const INBOX: u64 = u64::MAX;
/// The allocator returns freed buffers to the OS only while it is in use, so an idle thread must ask for that.
const PURGE_AFTER: Duration = Duration::from_secs(2);

pub(super) fn start_all(context: &Arc<Context>) -> io::Result<()> {
    for (number, inbox) in context.workers.iter().enumerate() {
        let mut worker = Worker::new(context.clone(), inbox.clone())?;
        std::thread::Builder::new().name(format!("io-{number}")).spawn(move || {
            if let (Err(error), 0) = (worker.transfer.open_ring(), number) {
                let logger = &worker.context.logger;
                info!(
                    logger,
                    "io_uring is unavailable ({error}): using separate system calls for each socket"
                );
            }
            worker.run();
        })?;
    }
    Ok(())
}

struct Worker {
    context: Arc<Context>,
    inbox: Arc<Inbox>,
    poll: OwnedFd,
    connections: Slab<Connection>,
    next_serial: u64,
    schedule: Schedule,
    /// Clients that still have links to a replaced master to close.
    with_dropped_links: Vec<usize>,
    transfer: Transfer,
    topology: Arc<Topology>,
    cancels_blocking: bool,
    /// Set once the port is closed.
    exit_at: Option<Instant>,
    is_draining: bool,
    purge_at: Option<Instant>,
}

impl Worker {
    fn new(context: Arc<Context>, inbox: Arc<Inbox>) -> io::Result<Self> {
        let poll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        // Edge-triggered: every write raises an event, so the eventfd never has to be read.
        epoll::add(&poll, &*inbox, EventData::new_u64(INBOX), EventFlags::IN | EventFlags::ET)?;
        Ok(Worker {
            context,
            inbox,
            poll,
            connections: Slab::new(),
            next_serial: 0,
            schedule: Schedule::default(),
            with_dropped_links: Vec::new(),
            transfer: Transfer::new(),
            topology: Arc::new(Topology::unknown()),
            cancels_blocking: false,
            exit_at: None,
            is_draining: false,
            purge_at: None,
        })
    }

    /// Runs until the process exits.
    fn run(&mut self) {
        let mut events = Vec::with_capacity(EVENTS_MAX);
        loop {
            let has_messages = self.wait(&mut events);
            let now = clock::mono();
            // Reads come first, so that a timeout or a new topology does not discard replies that have arrived.
            self.transfer.read(&mut self.connections, self.schedule.turn(), now);
            if has_messages {
                self.inbox.take().into_iter().for_each(|message| self.handle_message(now, message));
            }
            while let Some(index) = self.schedule.pop_expired(now) {
                self.connections[index].handle(now, Input::Timer);
            }
            self.transfer.write(&mut self.connections, self.schedule.turn(), now);
            self.close_dropped_links();
            self.end_turn(now);
        }
    }

    /// Waits until there is work, and queues the clients that have some. Returns whether messages have arrived.
    fn wait(&mut self, events: &mut Vec<Event>) -> bool {
        let timeout = if self.schedule.turn().is_empty() && self.with_dropped_links.is_empty() {
            self.schedule
                .next_timer()
                .into_iter()
                .chain(self.purge_at)
                .min()
                .map(|at| at.since(clock::mono()))
        } else {
            Some(Duration::ZERO)
        };
        // Before Linux 5.11, epoll refuses a timeout of more than 24 days.
        let timeout =
            timeout.and_then(|timeout| Timespec::try_from(timeout.min(Duration::from_secs(3600))).ok());
        events.clear();
        // An error means that a signal interrupted the wait, and there are no events.
        let _ = epoll::wait(&self.poll, spare_capacity(events), timeout.as_ref());
        let mut has_messages = false;
        for event in events.iter() {
            let token = event.data.u64();
            has_messages |= token == INBOX;
            let index = (token >> 32) as usize;
            if let Some(connection) = self.connections.get_mut(index) {
                connection.update_readiness(token as u32, event.flags);
                self.schedule.queue(index);
            }
        }
        has_messages
    }

    fn handle_message(&mut self, now: Instant, message: Message) {
        match message {
            Message::Client(accepted) => self.add_client(now, accepted),
            Message::LinkConnected(key, link, dialed) => {
                let is_registered = self.register(&dialed.socket, key.index, SocketId::Link(link));
                match self.queue(key) {
                    Some(connection) if is_registered => connection.handle_connected(now, link, dialed),
                    Some(connection) => connection.handle_closed(now, SocketId::Link(link)),
                    None => {}
                }
            }
            Message::LinkFailed(key, link) => {
                if let Some(connection) = self.queue(key) {
                    connection.handle_closed(now, SocketId::Link(link));
                }
            }
            Message::Topology(topology) => {
                for (index, connection) in &mut self.connections {
                    if connection.handle_topology(now, topology.clone()) {
                        self.with_dropped_links.push(index);
                    }
                    self.schedule.queue(index);
                }
                self.topology = topology;
            }
            Message::CancelBlocking(pending) => {
                self.cancels_blocking = true;
                for (index, connection) in &mut self.connections {
                    connection.cancel_blocking_commands(now, Some(pending.clone()));
                    self.schedule.queue(index);
                }
            }
            Message::PortClosed(remaining) => {
                let exit_at = *self.exit_at.insert(now + remaining);
                self.handle_in_all(now, || Input::PortClosed { exit_at });
            }
            Message::Drain => {
                self.is_draining = true;
                self.handle_in_all(now, || Input::Drain);
            }
        }
    }

    fn handle_in_all(&mut self, now: Instant, input: impl Fn() -> Input<'static>) {
        for (index, connection) in &mut self.connections {
            connection.handle(now, input());
            self.schedule.queue(index);
        }
    }

    fn add_client(&mut self, now: Instant, accepted: Accepted) {
        let key = ClientKey { index: self.connections.vacant_key(), serial: self.next_serial };
        self.next_serial += 1;
        if !self.register(&accepted.socket, key.index, SocketId::Client) {
            return;
        }
        let mut connection = Connection::new(key, accepted, self.topology.clone(), self.context.clone(), now);
        if self.cancels_blocking {
            connection.cancel_blocking_commands(now, None);
        }
        if let Some(exit_at) = self.exit_at {
            connection.handle(now, Input::PortClosed { exit_at });
        }
        if self.is_draining {
            connection.handle(now, Input::Drain);
        }
        self.schedule.queue(self.connections.insert(connection));
    }

    /// Returns whether epoll now watches the socket. Dropping the socket ends that.
    fn register(&self, socket: &Socket, index: usize, id: SocketId) -> bool {
        let token = ((index as u64) << 32) | u64::from(connection::tag(id));
        epoll::add(&self.poll, socket, EventData::new_u64(token), INTEREST)
            .inspect_err(|error| {
                self.context.warnings.log("epoll", format_args!("cannot watch a socket: {error}"))
            })
            .is_ok()
    }

    /// Adds the client to this turn, if it still exists.
    fn queue(&mut self, key: ClientKey) -> Option<&mut Connection> {
        let connection = self.connections.get_mut(key.index).filter(|connection| connection.key == key)?;
        self.schedule.queue(key.index);
        Some(connection)
    }

    fn close_dropped_links(&mut self) {
        for index in std::iter::from_fn(|| self.with_dropped_links.pop()).take(CLOSES_PER_TURN) {
            if let Some(connection) = self.connections.get_mut(index) {
                connection.close_dropped_links();
            }
        }
    }

    fn end_turn(&mut self, now: Instant) {
        if !self.schedule.turn().is_empty() {
            self.purge_at = Some(now + PURGE_AFTER);
        } else if self.purge_at.take_if(|at| *at <= now).is_some() {
            memory_meter::purge();
        }
        self.schedule.end_turn(|index| {
            let connection = &mut self.connections[index];
            if connection.settle(now) {
                self.connections.remove(index);
                return None;
            }
            Some(Next { has_work: connection.has_work(), deadline: connection.deadline() })
        });
    }
}
