//! One I/O thread. It sleeps until something happens to any of its connections, and serves in one turn what came together:
//! everybody's requests are run before the first reply is written. So the log is written once for all of
//! them, and one who serves many sockets himself (a proxy, a pool) wakes up once for many answers. The lull
//! after a turn is offered to the service step by step, with a look at the sockets before each.

use super::door::{Accepted, Alarm, Door, Errand};
use super::lull::{self, Lull};
use crate::net::connection::{Connection, Desk, together};
use crate::net::ready::Ready;
use crate::net::ring::Ring;
use crate::net::service::{Service, TOGETHER_MAX};
use crate::net::socket::{INTEREST, Socket};
use crate::session::Outbox;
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

/// Sockets served in one turn: the first reply waits until the last request has run.
const EVENTS_MAX: usize = 256;
/// Between two turns of a replica that catches up after a full sync. Without it every turn of every client would carry a
/// share of the arrears, and the replica would want a whole core for them.
const CATCH_UP_REST: Duration = Duration::from_micros(1500);
/// A lull may end a rest so much earlier.
const CATCH_UP_LEEWAY: Duration = Duration::from_millis(1);
/// Numbers that no connection has.
const ALARM: usize = usize::MAX;
const DOOR: usize = usize::MAX - 1;

pub(super) struct Thread<S> {
    service: Arc<S>,
    poll: OwnedFd,
    alarm: Arc<Alarm>,
    /// `alarm`, as it is given to others.
    waker: Waker,
    /// Who has news that do not come from a socket.
    ready: Arc<Ready<usize>>,
    pub(super) door: Arc<Door>,
    connections: Slab<Connection>,
    /// Whose turn it is next.
    turn: Vec<usize>,
    /// Whose turn comes at that moment, whatever their news; the earliest first.
    resting: VecDeque<(Instant, usize)>,
    desk: Desk,
    lull: Lull,
    /// The earliest moment by which a client must have logged in.
    deadline: Option<Instant>,
}

impl<S: Service> Thread<S> {
    pub(super) fn new(service: Arc<S>) -> io::Result<Self> {
        let poll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        let event = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        // Told at every write, so nobody has to read it.
        epoll::add(&poll, &event, EventData::new_u64(ALARM as u64), EventFlags::IN | EventFlags::ET)?;
        let alarm = Arc::new(Alarm { asleep: AtomicBool::new(false), event });
        let ready = Arc::new(Ready::default());
        Ok(Thread {
            service,
            poll,
            waker: alarm.clone().into(),
            alarm,
            door: Arc::new(Door { errands: Mutex::default(), bell: ready.bell(DOOR) }),
            ready,
            connections: Slab::new(),
            turn: Vec::new(),
            resting: VecDeque::new(),
            desk: Desk::default(),
            lull: Lull::Unwanted,
            deadline: None,
        })
    }

    pub(super) fn run(mut self) {
        let mut events = Vec::with_capacity(EVENTS_MAX);
        while self.errands() {
            self.sleep(&mut events);
            self.serve();
            self.end_late();
        }
    }

    /// Does what was handed in; `false`: the thread is to end.
    fn errands(&mut self) -> bool {
        let errands = std::mem::take(&mut *self.door.errands.lock());
        for errand in errands {
            match errand {
                Errand::Serve(accepted) => self.welcome(accepted),
                Errand::Do(work) => work(),
                Errand::OpenRing => self.desk.ring = Ring::open().unwrap_or_default(),
                Errand::End => return false,
            }
        }
        true
    }

    fn welcome(&mut self, accepted: Accepted) {
        let outbox = Arc::new(Outbox::default());
        let (mut socket, peer, opened) = match accepted {
            Accepted::Tcp(stream, peer, tls) => {
                let Ok(local) = stream.local_addr() else { return };
                (Socket::new(stream.into(), tls), peer, self.service.open(peer, local, outbox.clone()))
            }
            Accepted::Unix(stream, path) => {
                let opened = self.service.open_unix(&path, outbox.clone());
                (Socket::new(stream.into(), None), (Ipv4Addr::LOCALHOST, 0).into(), opened)
            }
        };
        let session = match opened {
            Ok(session) => session,
            Err(refusal) => {
                // A new connection has room for it.
                let _ = socket.write(refusal.to_string().as_bytes());
                return socket.shutdown();
            }
        };
        let place = self.connections.vacant_entry();
        let data = EventData::new_u64(place.key() as u64);
        if epoll::add(&self.poll, &socket, data, INTEREST).is_err() {
            return self.service.close(session.0);
        }
        let waker = self.ready.bell(place.key());
        place.insert(Connection::new(socket, peer, session, outbox, waker));
    }

    /// Until there is something to do; then it is known for whom.
    fn sleep(&mut self, events: &mut Vec<Event>) {
        // Before it looks whether anybody has news: who has some from here on wakes it.
        self.alarm.asleep.store(true, Ordering::Release);
        let mut woken = Vec::new();
        let has_news = self.ready.poll(&mut Context::from_waker(&self.waker), &mut woken).is_ready();
        let is_idle = !has_news && self.turn.is_empty();
        let wants_lull = self.lull != Lull::Unwanted;
        let lull_begins =
            is_idle && wants_lull && self.lull.begins(Instant::now(), || stays_silent(&self.poll));
        let patience = if !is_idle || wants_lull {
            Some(Duration::ZERO)
        } else {
            let rested = self.resting.front().map(|&(until, _)| until);
            self.deadline
                .into_iter()
                .chain(rested)
                .min()
                .map(|moment| moment.saturating_duration_since(Instant::now()))
        };
        let patience = patience.and_then(|patience| Timespec::try_from(patience).ok());
        events.clear();
        // An error is a signal that came in between: there are no events then.
        let _ = epoll::wait(&self.poll, spare_capacity(events), patience.as_ref());
        self.alarm.asleep.store(false, Ordering::Release);
        for event in events.iter() {
            let number = event.data.u64() as usize;
            if let Some(connection) = self.connections.get_mut(number) {
                connection.socket.heard(event.flags);
                give_turn(&mut self.turn, number, connection);
            }
        }
        let leeway = if lull_begins { CATCH_UP_LEEWAY } else { Duration::ZERO };
        while let Some(&(until, number)) = self.resting.front()
            && until <= Instant::now() + leeway
        {
            self.resting.pop_front();
            self.turn.push(number);
        }
        for number in woken {
            if let Some(connection) = self.connections.get_mut(number) {
                give_turn(&mut self.turn, number, connection);
            }
        }
    }

    fn serve(&mut self) {
        if self.turn.is_empty() {
            self.lull.step(|| self.service.use_lull());
        }
        let mut turn = std::mem::take(&mut self.turn);
        for some in turn.chunks(TOGETHER_MAX) {
            for ended in together::read(&mut self.connections, some, &*self.service, &mut self.desk) {
                self.end(ended);
            }
            for &number in some {
                if let Some(connection) = self.connections.get_mut(number)
                    && connection.run(&*self.service, &mut self.desk).is_err()
                {
                    self.end(number);
                }
            }
        }
        for some in turn.chunks(TOGETHER_MAX) {
            together::write(&mut self.connections, some, &*self.service, &mut self.desk);
            some.iter().for_each(|&number| self.flush(number));
        }
        turn.clear();
        // Its memory is used again.
        turn.append(&mut self.turn);
        self.turn = turn;
        if std::mem::take(&mut self.desk.was_asked) && (self.service.wants_lull() || !self.resting.is_empty())
        {
            self.lull.want(Instant::now());
        }
    }

    fn flush(&mut self, number: usize) {
        // Some have ended.
        let Some(connection) = self.connections.get_mut(number) else { return };
        connection.has_turn = false;
        if connection.flush(&*self.service, &mut self.desk).is_err() {
            return self.end(number);
        }
        if connection.wants_turn(&*self.service) {
            connection.has_turn = true;
            if connection.is_behind() {
                self.resting.push_back((Instant::now() + CATCH_UP_REST, number));
            } else {
                self.turn.push(number);
            }
        }
        if let Some(deadline) = connection.deadline {
            self.deadline = Some(self.deadline.map_or(deadline, |earliest| earliest.min(deadline)));
        }
    }

    /// Ends those that should have logged in by now.
    fn end_late(&mut self) {
        let Some(deadline) = self.deadline else { return };
        let now = Instant::now();
        if now < deadline {
            return;
        }
        let deadlines = self.connections.iter().filter_map(|(number, of)| Some((number, of.deadline?)));
        let (late, others): (Vec<_>, Vec<_>) = deadlines.partition(|&(_, deadline)| deadline <= now);
        self.deadline = others.into_iter().map(|(_, deadline)| deadline).min();
        late.into_iter().for_each(|(number, _)| self.end(number));
        // Who speaks on after he was told to go has a turn coming, and his number is given to the next who comes.
        self.turn.retain(|&number| self.connections.contains(number));
        self.resting.retain(|&(_, number)| self.connections.contains(number));
    }

    fn end(&mut self, number: usize) {
        let connection = self.connections.remove(number);
        self.service.close(connection.id());
    }
}

/// Whether nothing happens for a moment. The time limit of epoll itself would be rounded up to a millisecond.
fn stays_silent(poll: &OwnedFd) -> bool {
    let silence = Timespec::try_from(lull::SILENCE).unwrap_or_default();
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
