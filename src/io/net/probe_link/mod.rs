//! Outbound links to data servers, all driven by the task that owns them.
//!
//! A link connects only on request. It authenticates, sets its client name, and then matches replies to
//! requests in order. Connecting runs in a separate task, but an established link needs none:
//! [`Links::flush`] writes the queued requests, and all available input is read at once.
//!
//! No call blocks. Every connection attempt ends within its deadline. A reply above
//! [`REPLY_BYTES_MAX`] closes the link, except that INFO and a client list are shortened.
//! No reply to an earlier request arrives after `Down`. An idle link holds no buffer. Does
//! not depend on masters, failovers or schedules.

mod certificate_check;
mod connection;
mod credential_check;
mod login;

use super::dial::Dialer;
use super::ready::Ready;
use super::tls::{Connector, fault_of};
use crate::base::model::Address;
use crate::base::model::auth::Auth;
use crate::base::resp::link::RequestId;
use crate::base::resp::link::{LinkError, LoginResult};
use crate::base::resp::{Reply, encode};
pub(crate) use certificate_check::check_certificate;
use connection::{Incoming, LinkConnection, PendingRequest};
use credential_check::{CredentialCheck, LoginAttempt, Turn};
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

/// Enough for the 10,000 users that a server may have, and for the slot map of the largest cluster.
pub(crate) const REPLY_BYTES_MAX: usize = 32 << 20;
/// Maximum number of requests awaiting replies. Further requests are dropped, as on a link that is down.
const PENDING_MAX: usize = 256;
/// Size of the read buffer that all links share.
const SCRATCH_BYTES: usize = 16 * 1024;

/// An event on a link. `K` is the owner's key for the link.
#[derive(Debug)]
pub(crate) enum LinkEvent<K> {
    Up {
        peer: K,
    },
    Down {
        peer: K,
        why: LinkError,
    },
    /// Whether the server accepts a new login with the credentials of an established link.
    Tried {
        peer: K,
        accepted: bool,
    },
    Replied {
        peer: K,
        request: RequestId,
        reply: Reply,
    },
    /// An unsolicited push message from the server.
    Pushed {
        peer: K,
        message: Vec<Reply>,
    },
    /// The answer to [`Links::check_acks`]. After one that was not `None`, the next TCP connection also reports `None`.
    AcksChecked {
        peer: K,
        unacknowledged: Option<Duration>,
    },
}

impl<K> LinkEvent<K> {
    pub(crate) fn peer(&self) -> &K {
        match self {
            LinkEvent::Up { peer }
            | LinkEvent::Down { peer, .. }
            | LinkEvent::Replied { peer, .. }
            | LinkEvent::Tried { peer, .. }
            | LinkEvent::AcksChecked { peer, .. }
            | LinkEvent::Pushed { peer, .. } => peer,
        }
    }
}

/// How an instance is reached.
#[derive(Clone, Debug)]
pub struct Route {
    pub ways: Dialer,
    pub tls: Option<Arc<Connector>>,
}

/// Every link of one process. Dropping it closes them.
pub(crate) struct Links<K> {
    /// Eight hex digits or a short name, shown in CLIENT LIST.
    name: String,
    numbers: BTreeMap<K, u64>,
    links: BTreeMap<u64, Link<K>>,
    next: u64,
    ready: Arc<Ready<u64>>,
    dialled: mpsc::UnboundedReceiver<Dialled>,
    on_dialled: mpsc::UnboundedSender<Dialled>,
    login_attempts: mpsc::UnboundedReceiver<LoginAttempt>,
    login_attempt_sender: mpsc::UnboundedSender<LoginAttempt>,
    /// `None` unless the owner wants periodic login checks.
    last_turn: Option<Turn>,
    /// Links with unwritten requests.
    unsent: Vec<u64>,
    woken: Vec<u64>,
    scratch: Box<[u8]>,
    events: VecDeque<LinkEvent<K>>,
}

/// A report of one connection attempt.
struct Dialled {
    number: u64,
    attempt: u64,
    step: DialStep,
}

enum DialStep {
    /// The host's kernel has answered, which it also does for a process that cannot log anyone in.
    Connected,
    Ended(Result<(Wire, Option<LoginResult>), LinkError>),
}

struct Link<K> {
    key: K,
    address: Address,
    auth: Option<Auth>,
    /// The user of the last connection attempt.
    dialled_as: String,
    route: Route,
    attempts: u64,
    /// The last [`LinkEvent::AcksChecked`] reported a missing acknowledgement.
    is_unacknowledged: bool,
    state: State,
    credential_check: Option<CredentialCheck>,
    login_result: Option<LoginResult>,
}

enum State {
    Down,
    Dialing(AbortHandle),
    Up(Box<LinkConnection>),
}

impl Drop for State {
    fn drop(&mut self) {
        if let State::Dialing(task) = self {
            task.abort();
        }
    }
}

impl<K: Ord + Clone> Links<K> {
    pub(crate) fn new(name: &str) -> Self {
        let (on_dialled, dialled) = mpsc::unbounded_channel();
        let (login_attempt_sender, login_attempts) = mpsc::unbounded_channel();
        Links {
            name: name.to_owned(),
            numbers: BTreeMap::new(),
            links: BTreeMap::new(),
            next: 0,
            ready: Arc::default(),
            dialled,
            on_dialled,
            login_attempts,
            login_attempt_sender,
            last_turn: None,
            unsent: Vec::new(),
            woken: Vec::new(),
            scratch: vec![0; SCRATCH_BYTES].into(),
            events: VecDeque::new(),
        }
    }

    pub(crate) fn has(&self, peer: &K) -> bool {
        self.numbers.contains_key(peer)
    }

    /// Adds a link without connecting it. Closes any existing link with the same key.
    pub(crate) fn add(&mut self, peer: K, address: Address, auth: Option<Auth>, route: Route) {
        self.remove(&peer);
        self.next += 1;
        self.numbers.insert(peer.clone(), self.next);
        let link = Link {
            key: peer,
            address,
            auth,
            dialled_as: String::new(),
            route,
            attempts: 0,
            is_unacknowledged: false,
            state: State::Down,
            credential_check: None,
            login_result: None,
        };
        self.links.insert(self.next, link);
    }

    /// Closes the link without emitting an event.
    pub(crate) fn remove(&mut self, peer: &K) {
        if let Some(number) = self.numbers.remove(peer) {
            self.links.remove(&number);
            self.events.retain(|event| event.peer() != peer);
        }
    }

    /// Sets the credentials for the next login. An established link stays connected, and [`LinkEvent::Tried`]
    /// reports whether the server accepts them. If it does and they name another user, the link is then closed.
    pub(crate) fn log_in_with(&mut self, peer: &K, auth: Option<Auth>) {
        let Some((number, link)) = self.find(peer).filter(|(_, link)| link.auth != auth) else { return };
        (link.auth, link.login_result) = (auth, None);
        self.begin_check(number, false);
    }

    fn find(&mut self, peer: &K) -> Option<(u64, &mut Link<K>)> {
        let number = *self.numbers.get(peer)?;
        Some((number, self.links.get_mut(&number)?))
    }

    /// Starts connecting if the link is down. Does nothing if it is up or already connecting.
    pub(crate) fn dial(&mut self, peer: &K, limit: Duration) {
        let client_name = format!("sentinel-{}-cmd", self.name);
        let on_dialled = self.on_dialled.clone();
        let Some((number, link)) = self.find(peer) else { return };
        if !matches!(link.state, State::Down) {
            return;
        }
        link.attempts += 1;
        link.dialled_as = user_of(link.auth.as_ref()).to_owned();
        let attempt = link.attempts;
        let (address, auth, route) = (link.address.clone(), link.auth.clone(), link.route.clone());
        let task = tokio::spawn(async move {
            // The receiver is dropped only when the process exits.
            let report = |step| drop(on_dialled.send(Dialled { number, attempt, step }));
            let opening = open(&address, auth.as_ref(), &route, &client_name, || report(DialStep::Connected));
            let result = timeout(limit, opening).await.unwrap_or(Err(LinkError::Timeout));
            report(DialStep::Ended(result));
        });
        link.state = State::Dialing(task.abort_handle());
    }

    /// Queues a request for the next [`Links::flush`]. It is dropped if the link is not up.
    pub(crate) fn send(&mut self, peer: &K, request: RequestId, argv: &[Vec<u8>]) {
        let Some((number, link)) = self.find(peer) else { return };
        let State::Up(carrier) = &mut link.state else { return };
        if carrier.pending.len() < PENDING_MAX {
            let is_client_list = matches!(argv, [_, list, filter, _] if list == b"LIST" && filter == b"TYPE");
            carrier.pending.push_back(PendingRequest { id: request, is_client_list });
            let idle = carrier.outgoing.is_empty();
            encode::command(&mut carrier.outgoing, argv);
            if idle {
                self.unsent.push(number);
            }
        }
    }

    /// Closes the connection and reports it as reset. Undelivered data is discarded, so that it cannot arrive
    /// after commands on the next connection.
    pub(crate) fn hangup(&mut self, peer: &K) {
        if let Some((number, Link { state: State::Up(carrier), .. })) = self.find(peer) {
            carrier.stream.forget_unsent();
            self.down(number, LinkError::Reset);
        }
    }

    /// Asks the kernel whether the server's host acknowledges what an established link has sent.
    pub(crate) fn check_acks(&mut self, peer: &K) {
        if let Some((_, Link { state: State::Up(carrier), is_unacknowledged, .. })) = self.find(peer) {
            let unacknowledged = carrier.stream.unacknowledged();
            *is_unacknowledged = unacknowledged.is_some();
            self.events.push_back(LinkEvent::AcksChecked { peer: peer.clone(), unacknowledged });
        }
    }

    /// Writes all queued requests, with one system call per link.
    pub(crate) fn flush(&mut self) {
        let mut unsent = std::mem::take(&mut self.unsent);
        for number in unsent.drain(..) {
            if let Some(Link { state: State::Up(carrier), .. }) = self.links.get_mut(&number)
                && let Err(error) = carrier.write()
            {
                self.down(number, error);
            }
        }
        self.unsent = unsent;
    }

    /// Waits for the next event. Cancel safe.
    pub(crate) async fn next(&mut self) -> LinkEvent<K> {
        poll_fn(|context| self.poll(context)).await
    }

    /// Returns an already queued event, without polling any socket.
    pub(crate) fn queued_event(&mut self) -> Option<LinkEvent<K>> {
        let event = self.events.pop_front()?;
        // A link keeps the permissions of its user. One that is opened right after a start may also have missed the
        // last change of `auth-user`, which the sentinel applies only when it has heard from the leader.
        if let LinkEvent::Tried { peer, accepted: true } = &event
            && self.login_result(peer).is_some_and(LoginResult::is_accepted)
            && self.find(peer).is_some_and(|(_, link)| link.dialled_as != user_of(link.auth.as_ref()))
        {
            self.hangup(peer);
        }
        Some(event)
    }

    /// The poll form of [`next`](Self::next).
    pub(crate) fn poll(&mut self, context: &mut Context<'_>) -> Poll<LinkEvent<K>> {
        loop {
            if let Some(event) = self.queued_event() {
                return Poll::Ready(event);
            }
            while let Poll::Ready(Some(dialled)) = self.dialled.poll_recv(context) {
                self.dialled(dialled);
            }
            while let Poll::Ready(Some(attempt)) = self.login_attempts.poll_recv(context) {
                self.on_login_attempt(attempt);
            }
            let mut woken = std::mem::take(&mut self.woken);
            let any = self.ready.poll(context, &mut woken).is_ready();
            for number in woken.drain(..) {
                self.poll_link(number);
            }
            self.woken = woken;
            if !any && self.events.is_empty() {
                return Poll::Pending;
            }
        }
    }

    fn dialled(&mut self, Dialled { number, attempt, step }: Dialled) {
        let Some(link) = self.links.get_mut(&number).filter(|link| link.attempts == attempt) else { return };
        match step {
            DialStep::Connected => {
                if std::mem::take(&mut link.is_unacknowledged) {
                    self.events
                        .push_back(LinkEvent::AcksChecked { peer: link.key.clone(), unacknowledged: None });
                }
            }
            DialStep::Ended(Ok((wire, login))) => {
                link.state = State::Up(Box::new(LinkConnection::new(wire, self.ready.waker_for(number))));
                self.events.push_back(LinkEvent::Up { peer: link.key.clone() });
                // The link's own login is the first check, which in a large fleet would be minutes away.
                if self.last_turn.is_some() {
                    self.report_login(number, login);
                }
            }
            DialStep::Ended(Err(error)) => self.down(number, error),
        }
    }

    fn poll_link(&mut self, number: u64) {
        let Some(Link { key: peer, state: State::Up(carrier), .. }) = self.links.get_mut(&number) else {
            return;
        };
        let events = &mut self.events;
        let emit = |incoming| {
            events.push_back(match incoming {
                Incoming::Response(request, reply) => {
                    LinkEvent::Replied { peer: peer.clone(), request, reply }
                }
                Incoming::Push(message) => LinkEvent::Pushed { peer: peer.clone(), message },
            })
        };
        let done = carrier.read(&mut self.scratch, emit).and_then(|()| carrier.write());
        if let Err(error) = done {
            self.down(number, error);
        }
    }

    fn down(&mut self, number: u64, error: LinkError) {
        let Some(link) = self.links.get_mut(&number) else { return };
        link.state = State::Down;
        link.credential_check = None;
        link.login_result = None;
        self.events.push_back(LinkEvent::Down { peer: link.key.clone(), why: error });
    }
}

fn user_of(auth: Option<&Auth>) -> &str {
    auth.and_then(|auth| auth.user.as_deref()).unwrap_or("default")
}

fn to_link_error(error: &io::Error) -> LinkError {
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
mod tests;
