//! The event loop of one I/O thread. Each turn runs the requests of all ready connections before it writes
//! the first reply. The AOF is thus written once for all of them, and a client with many sockets (a proxy or
//! a pool) wakes once for many replies. Idle time after a turn is offered to the service in steps, and the
//! sockets are polled before each step.

use super::handle::{Accepted, Alarm, ThreadHandle, ThreadMessage};
use crate::base::session::Outbox;
use crate::base::stdx::time;
use crate::io::net::ready::Ready;
use crate::io::net::socket::{INTEREST, Socket};
use crate::server::common::pacer::IdleDetector;
use crate::server::io::net::server_clients::{Connection, ThreadBuffers, batch_io};
use crate::server::io::net::service::Ring;
use crate::server::io::net::service::{Service, TOGETHER_MAX};
use parking_lot::Mutex;
use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, Event, EventData, EventFlags};
use rustix::event::{EventfdFlags, PollFd, PollFlags, eventfd};
use rustix::time::Timespec;
use slab::Slab;
use std::collections::VecDeque;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Waker};
use std::time::{Duration, Instant};

/// Maximum number of sockets per turn, because the first reply waits until the last request has run.
const EVENTS_MAX: usize = 256;
/// Delay between the turns of a replica that is catching up after a full sync. Without it, every client's
/// turn would also send part of the backlog, and the replica would use a whole core to apply it.
const CATCH_UP_DELAY: Duration = Duration::from_micros(1500);
/// An idle period may end the catch-up delay this much earlier.
const CATCH_UP_LEEWAY: Duration = Duration::from_millis(1);
/// Reserved tokens that no connection can have.
const ALARM: usize = usize::MAX;
const MESSAGES: usize = usize::MAX - 1;

pub(super) struct Thread<S> {
    service: Arc<S>,
    poll: OwnedFd,
    alarm: Arc<Alarm>,
    /// `alarm` as a `Waker`.
    waker: Waker,
    /// Connections that were woken by something other than their socket.
    ready: Arc<Ready<usize>>,
    /// Taken from `ready`, and not yet given a turn.
    woken: Vec<usize>,
    pub(super) handle: Arc<ThreadHandle>,
    connections: Slab<Connection>,
    /// Connections to serve in the next turn.
    turn: Vec<usize>,
    /// Connections that are not served before the given time, whatever their events. Earliest first.
    delayed: VecDeque<(Instant, usize)>,
    buffers: ThreadBuffers,
    idle: IdleDetector,
    /// The origin of the times that are reported to `idle`.
    started: Instant,
    /// The earliest authentication or close deadline of any connection.
    deadline: Option<Instant>,
}

impl<S: Service> Thread<S> {
    pub(super) fn new(service: Arc<S>) -> io::Result<Self> {
        let poll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        let event = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        // Edge-triggered: every write raises an event, so the eventfd never has to be read.
        epoll::add(&poll, &event, EventData::new_u64(ALARM as u64), EventFlags::IN | EventFlags::ET)?;
        let alarm = Arc::new(Alarm { asleep: AtomicBool::new(false), event });
        let ready = Arc::new(Ready::default());
        Ok(Thread {
            service,
            poll,
            waker: alarm.clone().into(),
            alarm,
            handle: Arc::new(ThreadHandle { messages: Mutex::default(), waker: ready.waker_for(MESSAGES) }),
            ready,
            woken: Vec::new(),
            connections: Slab::new(),
            turn: Vec::new(),
            delayed: VecDeque::new(),
            buffers: ThreadBuffers::default(),
            idle: IdleDetector::default(),
            started: Instant::now(),
            deadline: None,
        })
    }

    pub(super) fn run(mut self) {
        let mut events = Vec::with_capacity(EVENTS_MAX);
        while self.process_messages() {
            // Deadlines are compared with the time before the poll, so that a login that arrived during a slow
            // command is read first.
            let polled_at = self.deadline.map(|_| Instant::now());
            self.sleep(&mut events);
            self.serve();
            if let Some(polled_at) = polled_at {
                self.close_expired(polled_at);
            }
        }
    }

    /// Processes queued messages. Returns `false` if the thread must exit.
    fn process_messages(&mut self) -> bool {
        let messages = std::mem::take(&mut *self.handle.messages.lock());
        for message in messages {
            match message {
                ThreadMessage::Serve(accepted) => self.add_connection(accepted),
                ThreadMessage::Do(work) => work(),
                ThreadMessage::OpenRing => self.buffers.ring = Ring::open().unwrap_or_default(),
                ThreadMessage::End => return false,
            }
        }
        true
    }

    fn add_connection(&mut self, accepted: Accepted) {
        let outbox = Arc::new(Outbox::default());
        let (mut socket, peer, opened) = match accepted {
            Accepted::Tcp(stream, peer, tls) => {
                let Ok(local) = stream.local_addr() else { return };
                let opened = match tls {
                    Some(_) => self.service.open(peer, local, outbox.clone()),
                    None => self.service.open_plaintext(peer, local, outbox.clone()),
                };
                (Socket::new(stream.into(), tls.map(|tls| Box::new((*tls).into()))), peer, opened)
            }
            Accepted::Unix(stream, path) => {
                let opened = self.service.open_unix(&path, outbox.clone());
                (Socket::new(stream.into(), None), (Ipv4Addr::LOCALHOST, 0).into(), opened)
            }
        };
        let session = match opened {
            Ok(session) => session,
            Err(refusal) => {
                // A new socket's send buffer always has room for this.
                let _ = socket.write(refusal.to_string().as_bytes());
                return socket.shutdown();
            }
        };
        let slot = self.connections.vacant_entry();
        let data = EventData::new_u64(slot.key() as u64);
        if epoll::add(&self.poll, &socket, data, INTEREST).is_err() {
            return self.service.close(session.0);
        }
        let waker = self.ready.waker_for(slot.key());
        slot.insert(Connection::new(socket, peer, session, outbox, waker));
    }

    /// Waits until there is work, and queues the connections that have some.
    fn sleep(&mut self, events: &mut Vec<Event>) {
        // Set the flag before checking for wakeups, so that a later wakeup is not lost.
        self.alarm.asleep.store(true, Ordering::Release);
        let was_woken = self.collect_woken();
        let is_idle = !was_woken && self.turn.is_empty();
        let wants_idle = self.idle.is_active();
        let idle_begins = is_idle
            && wants_idle
            && self.idle.begins(time_since(self.started), |silence| stays_silent(&self.poll, silence));
        let timeout = if !is_idle || wants_idle {
            Some(Duration::ZERO)
        } else {
            let delay_end = self.delayed.front().map(|&(until, _)| until);
            self.deadline
                .into_iter()
                .chain(delay_end)
                .min()
                .map(|moment| moment.saturating_duration_since(Instant::now()))
        };
        let timeout = timeout.and_then(|timeout| Timespec::try_from(timeout).ok());
        events.clear();
        // An error means that a signal interrupted the wait, and there are no events.
        let _ = epoll::wait(&self.poll, spare_capacity(events), timeout.as_ref());
        self.alarm.asleep.store(false, Ordering::Release);
        for event in events.iter() {
            let number = event.data.u64() as usize;
            if let Some(connection) = self.connections.get_mut(number) {
                connection.socket.update_readiness(event.flags);
                give_turn(&mut self.turn, number, connection);
            }
        }
        let leeway = if idle_begins { CATCH_UP_LEEWAY } else { Duration::ZERO };
        while let Some(&(until, number)) = self.delayed.front()
            && until <= Instant::now() + leeway
        {
            self.delayed.pop_front();
            self.turn.push(number);
        }
        for number in self.woken.drain(..) {
            if let Some(connection) = self.connections.get_mut(number) {
                give_turn(&mut self.turn, number, connection);
            }
        }
    }

    fn serve(&mut self) {
        if self.turn.is_empty() {
            self.idle.step(|| self.service.do_idle_work());
        }
        let mut turn = std::mem::take(&mut self.turn);
        self.run_connections(&turn);
        let polled = turn.len();
        self.add_unblocked(&mut turn);
        self.run_connections(&turn[polled..]);
        for chunk in turn.chunks(TOGETHER_MAX) {
            batch_io::write(&mut self.connections, chunk, &*self.service, &mut self.buffers);
            chunk.iter().for_each(|&number| self.flush(number));
        }
        turn.clear();
        // Reuse the allocation.
        turn.append(&mut self.turn);
        self.turn = turn;
        if std::mem::take(&mut self.buffers.had_requests)
            && (self.service.has_idle_work() || !self.delayed.is_empty())
        {
            self.idle.want(time_since(self.started));
        }
    }

    fn run_connections(&mut self, turn: &[usize]) {
        for chunk in turn.chunks(TOGETHER_MAX) {
            for ended in batch_io::read(&mut self.connections, chunk, &*self.service, &mut self.buffers) {
                self.close_connection(ended);
            }
            for &number in chunk {
                if let Some(connection) = self.connections.get_mut(number)
                    && connection.run(&*self.service, &mut self.buffers).is_err()
                {
                    self.close_connection(number);
                }
            }
        }
    }

    /// Returns whether any connection has been woken.
    fn collect_woken(&mut self) -> bool {
        self.ready.poll(&mut Context::from_waker(&self.waker), &mut self.woken).is_ready()
    }

    /// Adds the blocked clients that this turn's requests have served, which saves a poll and batches their replies.
    /// Replicas and subscribers wait for the next turn, so that their output accumulates.
    fn add_unblocked(&mut self, turn: &mut Vec<usize>) {
        self.collect_woken();
        self.woken.retain(|&number| match self.connections.get_mut(number) {
            Some(connection) if connection.is_blocked() && !connection.has_turn => {
                give_turn(turn, number, connection);
                false
            }
            _ => true,
        });
    }

    fn flush(&mut self, number: usize) {
        // The connection may have been closed earlier in this turn.
        let Some(connection) = self.connections.get_mut(number) else { return };
        connection.has_turn = false;
        if connection.flush(&*self.service, &mut self.buffers).is_err() {
            return self.close_connection(number);
        }
        if connection.wants_turn(&*self.service) {
            connection.has_turn = true;
            if connection.is_behind() {
                self.delayed.push_back((Instant::now() + CATCH_UP_DELAY, number));
            } else {
                self.turn.push(number);
            }
        }
        if let Some(deadline) = connection.deadline {
            self.deadline = Some(self.deadline.map_or(deadline, |earliest| earliest.min(deadline)));
        }
    }

    /// Closes the connections whose deadline has passed.
    fn close_expired(&mut self, now: Instant) {
        if self.deadline.is_none_or(|deadline| now < deadline) {
            return;
        }
        self.connections.iter_mut().for_each(|(_, connection)| connection.extend_deadline(now));
        let deadlines = self.connections.iter().filter_map(|(number, of)| Some((number, of.deadline?)));
        let (late, others): (Vec<_>, Vec<_>) = deadlines.partition(|&(_, deadline)| deadline <= now);
        self.deadline = others.into_iter().map(|(_, deadline)| deadline).min();
        late.into_iter().for_each(|(number, _)| self.close_connection(number));
        // A closed connection that kept sending may still be queued, and its slot will be reused by the next
        // connection.
        self.turn.retain(|&number| self.connections.contains(number));
        self.delayed.retain(|&(_, number)| self.connections.contains(number));
    }

    fn close_connection(&mut self, number: usize) {
        let connection = self.connections.remove(number);
        self.service.close(connection.id());
    }
}

fn time_since(origin: Instant) -> time::Instant {
    time::Instant::ZERO + origin.elapsed()
}

/// Whether no event arrives within `silence`. Uses `poll`, because epoll rounds its timeout up to 1 ms.
fn stays_silent(poll: &OwnedFd, silence: Duration) -> bool {
    let silence = Timespec::try_from(silence).unwrap_or_default();
    rustix::event::poll(&mut [PollFd::new(poll, PollFlags::IN)], Some(&silence)) == Ok(0)
}

fn give_turn(turn: &mut Vec<usize>, number: usize, connection: &mut Connection) {
    if !std::mem::replace(&mut connection.has_turn, true) {
        turn.push(number);
    }
}

#[cfg(test)]
#[path = "thread_tests.rs"]
mod tests;
