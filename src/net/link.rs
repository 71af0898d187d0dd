//! Outbound links to data servers, all carried by the task that owns them.
//!
//! A link dials only when it is told to, logs in, names itself, and then carries requests whose
//! replies it matches in order. Dialling is a task of its own; a link that is up has none: what was
//! sent leaves with [`Links::flush`], and all that has arrived is read in one go.
//! Promises: nothing the caller does here waits; every attempt ends within its deadline; a reply
//! larger than [`REPLY_BYTES_MAX`] ends the link; after `Down` no reply to an earlier request arrives;
//! a link at rest holds no buffer. Has never heard of masters, failovers or schedules.

mod carrier;
mod login;
mod trial;

use super::dial::Ways;
use super::ready::Ready;
use super::tls::{Connector, fault_of};
use crate::model::Address;
use crate::resp::{Reply, encode};
use crate::sentinel::request::RequestId;
use crate::sentinel::{Auth, LinkError};
use carrier::{Carrier, Said};
use login::{Wire, open};
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio::time::timeout;
use trial::Trial;

/// No healthy server answers more to what we ask.
pub const REPLY_BYTES_MAX: usize = 1 << 20;
/// Requests that may wait for their replies; further ones are dropped, as on a link that is down.
const PENDING_MAX: usize = 256;
/// Read at a time, into one place for all links.
const SCRATCH_BYTES: usize = 16 * 1024;

/// What a link tells its owner; `K` is the owner's name for it.
#[derive(Debug)]
pub enum LinkEvent<K> {
    Up {
        whom: K,
    },
    Down {
        whom: K,
        why: LinkError,
    },
    /// Whether the server takes the credentials that a link which is up was given last.
    Tried {
        whom: K,
        accepted: bool,
    },
    Replied {
        whom: K,
        request: RequestId,
        reply: Reply,
    },
    /// What the server says unasked: the items of a push message.
    Called {
        whom: K,
        message: Vec<Reply>,
    },
}

impl<K> LinkEvent<K> {
    pub(crate) fn whom(&self) -> &K {
        match self {
            LinkEvent::Up { whom }
            | LinkEvent::Down { whom, .. }
            | LinkEvent::Replied { whom, .. }
            | LinkEvent::Tried { whom, .. }
            | LinkEvent::Called { whom, .. } => whom,
        }
    }
}

/// How an instance is reached.
#[derive(Clone, Debug)]
pub struct Route {
    pub ways: Ways,
    pub tls: Option<Arc<Connector>>,
}

/// Every link of one process. Dropping it closes them.
pub struct Links<K> {
    /// Eight hex digits, or a word, that CLIENT LIST shows.
    name: String,
    numbers: BTreeMap<K, u64>,
    links: BTreeMap<u64, Link<K>>,
    next: u64,
    ready: Arc<Ready<u64>>,
    dialled: mpsc::UnboundedReceiver<Dialled>,
    on_dialled: mpsc::UnboundedSender<Dialled>,
    /// Of which link, and whether its new credentials are taken.
    tried: mpsc::UnboundedReceiver<(u64, bool)>,
    on_tried: mpsc::UnboundedSender<(u64, bool)>,
    /// Have something to write.
    unsent: Vec<u64>,
    woken: Vec<u64>,
    scratch: Box<[u8]>,
    events: VecDeque<LinkEvent<K>>,
}

/// How an attempt ended: of which link, which attempt.
struct Dialled {
    number: u64,
    attempt: u64,
    result: Result<Wire, LinkError>,
}

struct Link<K> {
    whom: K,
    address: Address,
    auth: Option<Auth>,
    route: Route,
    attempts: u64,
    state: State,
    trial: Option<Trial>,
}

enum State {
    Down,
    Dialing(AbortHandle),
    Up(Box<Carrier>),
}

impl Drop for State {
    fn drop(&mut self) {
        if let State::Dialing(task) = self {
            task.abort();
        }
    }
}

impl<K: Ord + Clone> Links<K> {
    pub fn new(name: &str) -> Self {
        let (on_dialled, dialled) = mpsc::unbounded_channel();
        let (on_tried, tried) = mpsc::unbounded_channel();
        Links {
            name: name.to_owned(),
            numbers: BTreeMap::new(),
            links: BTreeMap::new(),
            next: 0,
            ready: Arc::default(),
            dialled,
            on_dialled,
            tried,
            on_tried,
            unsent: Vec::new(),
            woken: Vec::new(),
            scratch: vec![0; SCRATCH_BYTES].into(),
            events: VecDeque::new(),
        }
    }

    pub fn has(&self, whom: &K) -> bool {
        self.numbers.contains_key(whom)
    }

    /// A new link; it does not dial yet. One of that name that was there is closed.
    pub fn add(&mut self, whom: K, address: Address, auth: Option<Auth>, route: Route) {
        self.remove(&whom);
        self.next += 1;
        self.numbers.insert(whom.clone(), self.next);
        let link = Link { whom, address, auth, route, attempts: 0, state: State::Down, trial: None };
        self.links.insert(self.next, link);
    }

    /// Closes it without a word.
    pub fn remove(&mut self, whom: &K) {
        if let Some(number) = self.numbers.remove(whom) {
            self.links.remove(&number);
            self.events.retain(|event| event.whom() != whom);
        }
    }

    /// At the next login: what proved itself stays connected, and whether the server takes the new ones is told.
    pub fn log_in_with(&mut self, whom: &K, auth: Option<Auth>) {
        let client_name = format!("sentinel-{}-auth", self.name);
        let on_tried = self.on_tried.clone();
        let Some((number, link)) = self.find(whom).filter(|(_, link)| link.auth != auth) else { return };
        link.auth.clone_from(&auth);
        link.trial = matches!(link.state, State::Up(_)).then(|| {
            let to = (link.address.clone(), link.route.clone());
            Trial::begin(to, auth, client_name, move |accepted| {
                // The owner is gone only when the process ends.
                let _ = on_tried.send((number, accepted));
            })
        });
    }

    fn find(&mut self, whom: &K) -> Option<(u64, &mut Link<K>)> {
        let number = *self.numbers.get(whom)?;
        Some((number, self.links.get_mut(&number)?))
    }

    /// Dials if the link is down; on one that is up or dialling it does nothing.
    pub fn dial(&mut self, whom: &K, limit: Duration) {
        let client_name = format!("sentinel-{}-cmd", self.name);
        let on_dialled = self.on_dialled.clone();
        let Some((number, link)) = self.find(whom) else { return };
        if !matches!(link.state, State::Down) {
            return;
        }
        link.attempts += 1;
        let attempt = link.attempts;
        let (address, auth, route) = (link.address.clone(), link.auth.clone(), link.route.clone());
        let task = tokio::spawn(async move {
            let opened = timeout(limit, open(&address, auth.as_ref(), &route, &client_name)).await;
            let result = opened.unwrap_or(Err(LinkError::Timeout));
            // The owner is gone only when the process ends.
            let _ = on_dialled.send(Dialled { number, attempt, result });
        });
        link.state = State::Dialing(task.abort_handle());
    }

    /// Leaves with the next [`Links::flush`]; on a link that is not up it is dropped.
    pub fn send(&mut self, whom: &K, request: RequestId, argv: &[Vec<u8>]) {
        let Some((number, link)) = self.find(whom) else { return };
        let State::Up(carrier) = &mut link.state else { return };
        if carrier.pending.len() < PENDING_MAX {
            carrier.pending.push_back(request);
            let idle = carrier.outgoing.is_empty();
            encode::command(&mut carrier.outgoing, argv);
            if idle {
                self.unsent.push(number);
            }
        }
    }

    /// Closes the connection; it is reported down as reset by us. What was sent and has not arrived is not sent
    /// again: it must not come after what the next connection says.
    pub fn hangup(&mut self, whom: &K) {
        if let Some((number, Link { state: State::Up(carrier), .. })) = self.find(whom) {
            carrier.stream.forget_unsent();
            self.down(number, LinkError::Reset);
        }
    }

    /// Writes what was sent since: one system call for each link, whatever fell due together.
    pub fn flush(&mut self) {
        let mut unsent = std::mem::take(&mut self.unsent);
        for number in unsent.drain(..) {
            if let Some(Link { state: State::Up(carrier), .. }) = self.links.get_mut(&number)
                && let Err(why) = carrier.write()
            {
                self.down(number, why);
            }
        }
        self.unsent = unsent;
    }

    /// What happened next. Nothing is lost when the future is dropped.
    pub async fn next(&mut self) -> LinkEvent<K> {
        poll_fn(|context| self.poll(context)).await
    }

    /// What happened and was not told yet, without looking at any socket.
    pub fn told(&mut self) -> Option<LinkEvent<K>> {
        self.events.pop_front()
    }

    /// [`next`](Self::next), for who polls by hand.
    pub fn poll(&mut self, context: &mut Context<'_>) -> Poll<LinkEvent<K>> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Poll::Ready(event);
            }
            while let Poll::Ready(Some(dialled)) = self.dialled.poll_recv(context) {
                self.dialled(dialled);
            }
            while let Poll::Ready(Some((number, accepted))) = self.tried.poll_recv(context) {
                if let Some(Link { whom, trial: Some(_), .. }) = self.links.get(&number) {
                    self.events.push_back(LinkEvent::Tried { whom: whom.clone(), accepted });
                }
            }
            let mut woken = std::mem::take(&mut self.woken);
            let any = self.ready.poll(context, &mut woken).is_ready();
            for number in woken.drain(..) {
                self.look_at(number);
            }
            self.woken = woken;
            if !any && self.events.is_empty() {
                return Poll::Pending;
            }
        }
    }

    fn dialled(&mut self, Dialled { number, attempt, result }: Dialled) {
        let Some(link) = self.links.get_mut(&number).filter(|link| link.attempts == attempt) else { return };
        match result {
            Ok(wire) => {
                link.state = State::Up(Box::new(Carrier::new(wire, self.ready.bell(number))));
                self.events.push_back(LinkEvent::Up { whom: link.whom.clone() });
            }
            Err(why) => self.down(number, why),
        }
    }

    fn look_at(&mut self, number: u64) {
        let Some(Link { whom, state: State::Up(carrier), .. }) = self.links.get_mut(&number) else { return };
        let events = &mut self.events;
        let tell = |said| {
            events.push_back(match said {
                Said::Answer(request, reply) => LinkEvent::Replied { whom: whom.clone(), request, reply },
                Said::Unasked(message) => LinkEvent::Called { whom: whom.clone(), message },
            })
        };
        let done = carrier.read(&mut self.scratch, tell).and_then(|()| carrier.write());
        if let Err(why) = done {
            self.down(number, why);
        }
    }

    fn down(&mut self, number: u64, why: LinkError) {
        let Some(link) = self.links.get_mut(&number) else { return };
        link.state = State::Down;
        link.trial = None;
        self.events.push_back(LinkEvent::Down { whom: link.whom.clone(), why });
    }
}

fn kind_of(error: &io::Error) -> LinkError {
    if let Some(fault) = fault_of(error) {
        return LinkError::Tls(fault);
    }
    match error.kind() {
        io::ErrorKind::ConnectionRefused => LinkError::Refused,
        io::ErrorKind::ConnectionReset
        | io::ErrorKind::ConnectionAborted
        | io::ErrorKind::BrokenPipe
        | io::ErrorKind::UnexpectedEof => LinkError::Reset,
        io::ErrorKind::TimedOut => LinkError::Timeout,
        _ => LinkError::Unreachable,
    }
}

#[cfg(test)]
#[path = "link_tests.rs"]
mod tests;
