//! State shared by all sessions of one port: admission, the session table, and output limits.

use super::attached::KilledLinks;
use super::client_ids::ClientIds;
use super::memory::ClientMemory;
use super::open_batch::OpenBatch;
use super::{Auth, Class, Close, Outbox, Pause, PubSub, Session, SessionId, is_loopback, tracking};
use crate::base::resp::Protocol;
use crate::base::stdx::time::{Duration, Instant, Now};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

/// The server details reported by HELLO, and the limits that apply to clients.
#[derive(Clone, Debug)]
pub(crate) struct HubSettings {
    /// `standalone` or `sentinel`.
    pub mode: &'static str,
    /// The version that clients see, as `7.0.15`.
    pub version: String,
    pub protected_mode: bool,
    pub clients_max: usize,
    /// Hard output buffer limits for the normal, replica and pubsub classes. 0 means no limit.
    pub output_bytes_max: [usize; 3],
    /// Soft output buffer limits and their durations, for the same classes. 0 means no limit.
    pub output_soft: [(usize, Duration); 3],
    /// Number of databases available to SELECT.
    pub databases: usize,
    pub port: PortCallbacks,
}

/// Returns the key positions of a request, or a Redis error text.
pub(crate) type KeysOf = fn(&[&[u8]]) -> Result<Vec<usize>, String>;

/// Callbacks that the ACL code needs from the server behind the port.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PortCallbacks {
    /// Whether a command exists. If unset, all commands are assumed to exist.
    pub knows: Option<fn(&str) -> bool>,
    /// The positions of a request's keys, or the error that the request would get.
    pub keys: Option<KeysOf>,
    /// Fills the buffer with cryptographically random bytes. Returns whether it succeeded.
    pub entropy: Option<fn(&mut [u8]) -> bool>,
}

impl HubSettings {
    pub(crate) fn output_bytes_max(&self, class: Class) -> usize {
        let max = self.output_bytes_max[class.index()];
        if max == 0 { usize::MAX } else { max }
    }
}

/// State shared by all sessions of one port.
#[derive(Debug)]
pub(crate) struct Hub {
    pub settings: HubSettings,
    /// `master`, `replica` or `sentinel`, as reported by HELLO.
    pub role: &'static str,
    /// Reported by HELLO unless it is empty.
    pub(crate) availability_zone: String,
    pub auth: Auth,
    pub pubsub: PubSub,
    pub tracking: tracking::Tracking,
    pub(crate) client_ids: ClientIds,
    pub pause: Option<Pause>,
    /// Stands for a replica's link to its master in CLIENT LIST. CLIENT KILL sets its `close`.
    pub(crate) master_link: Option<Box<Session>>,
    /// A pause has ended and its clients must now be disconnected. See [`Hub::takes_leave`].
    pub(super) disconnect_due: bool,
    /// The entry is `None` while the caller has taken the session to run its requests.
    pub(super) sessions: BTreeMap<SessionId, Option<Box<Session>>>,
    /// The sessions of each class, without the running one. Only a running session changes its class.
    class_counts: [usize; 3],
    /// The ID, protocol and subscription state of the session that is taken.
    pub(super) running: Option<(SessionId, Protocol, bool)>,
    /// Number of maintenance notifications sent so far. `announcing` is set during a planned switchover.
    pub(super) announced: u64,
    pub(super) announcing: bool,
    pub(super) memory: ClientMemory,
    pub(crate) open_batch: Arc<OpenBatch>,
    /// When and from where the last plaintext connection was opened.
    pub(super) last_plaintext: Option<(Instant, SocketAddr)>,
    pub(super) killed_links: KilledLinks,
    next_id: SessionId,
    /// Sessions that have to log in, and since when.
    pub(super) unauthenticated: BTreeMap<SessionId, Instant>,
    pub connections_received: u64,
    pub connections_rejected: u64,
}

/// The reason for rejecting a connection. The text is sent before the connection is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("-ERR max number of clients reached\r\n")]
    TooMany,
    #[error(
        "-DENIED Protected mode is on and the default user has no password, so only loopback connections are \
         accepted. Set a password (requirepass-file, requirepass or an ACL rule for the default user). If the network is \
         trusted, you can instead set protected-mode to no in the configuration file and restart.\r\n"
    )]
    Protected,
}

impl Hub {
    pub(crate) fn new(settings: HubSettings, password: Option<Vec<u8>>) -> Self {
        Hub {
            settings,
            role: "master",
            availability_zone: String::new(),
            auth: Auth::new(password),
            pubsub: PubSub::default(),
            tracking: tracking::Tracking::default(),
            client_ids: ClientIds::default(),
            running: None,
            announced: 0,
            announcing: false,
            pause: None,
            master_link: None,
            disconnect_due: false,
            sessions: BTreeMap::new(),
            class_counts: [0; 3],
            memory: ClientMemory::default(),
            open_batch: Arc::default(),
            last_plaintext: None,
            killed_links: KilledLinks::default(),
            next_id: 1,
            unauthenticated: BTreeMap::new(),
            connections_received: 0,
            connections_rejected: 0,
        }
    }

    /// Gives a new link to the master its entry in CLIENT LIST.
    pub(crate) fn open_master_link(&mut self, master: SocketAddr, now: Instant) {
        let local = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
        let mut entry = Session::new(self.next_id, master, local, Arc::default(), now);
        self.next_id += 1;
        entry.is_master_link = true;
        entry.user = "(superuser)".into();
        self.master_link = Some(Box::new(entry));
    }

    /// Accepts a connection, or returns the reason for rejecting it.
    pub(crate) fn open(
        &mut self,
        now: Now,
        peer: SocketAddr,
        local: SocketAddr,
        outbox: Arc<Outbox>,
    ) -> Result<SessionId, Refusal> {
        self.connections_received += 1;
        let has_slot = self.sessions.len() < self.settings.clients_max
            || self.auth.is_required() && self.displace_unauthenticated(now.mono);
        let refusal = if !has_slot {
            Some(Refusal::TooMany)
        } else if self.is_protected_from(peer) {
            Some(Refusal::Protected)
        } else {
            None
        };
        if let Some(refusal) = refusal {
            self.connections_rejected += 1;
            return Err(refusal);
        }
        let id = self.next_id;
        self.next_id += 1;
        outbox.report_growth_to(self.memory.growth.clone());
        outbox.follow_batches(self.open_batch.clone());
        let mut session = Session::new(id, peer, local, outbox, now.mono);
        session.authenticated = !self.auth.is_required();
        if !session.authenticated {
            self.unauthenticated.insert(id, now.mono);
        }
        self.class_counts[session.class as usize] += 1;
        self.sessions.insert(id, Some(Box::new(session)));
        Ok(id)
    }

    pub(super) fn is_protected_from(&self, peer: SocketAddr) -> bool {
        self.settings.protected_mode && !self.auth.is_required() && !is_loopback(peer.ip())
    }

    /// Accepts a connection on the Unix socket at `path`. Protected mode does not apply to it.
    pub(crate) fn open_unix(
        &mut self,
        now: Now,
        path: &Arc<str>,
        outbox: Arc<Outbox>,
    ) -> Result<SessionId, Refusal> {
        let here = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let id = self.open(now, here, here, outbox)?;
        if let Some(Some(session)) = self.sessions.get_mut(&id) {
            session.unix = Some(path.clone());
        }
        Ok(id)
    }

    /// Removes a session and its subscriptions.
    pub(crate) fn close(&mut self, id: SessionId) -> Option<Box<Session>> {
        self.unauthenticated.remove(&id);
        self.memory.forget(id);
        self.client_ids.forget(id);
        let session = self.sessions.remove(&id)??;
        self.uncount(&session);
        self.end_login(&session);
        self.killed_links.on_closed(&session);
        self.pubsub.forget(&session);
        self.tracking.forget(id);
        Some(session)
    }

    /// Takes a session out of the table while its requests run. [`Hub::put_back`] returns it.
    pub(crate) fn take(&mut self, id: SessionId) -> Option<Box<Session>> {
        let session = self.sessions.get_mut(&id)?.take()?;
        self.uncount(&session);
        self.running = Some((id, session.protocol, session.is_subscribed()));
        Some(session)
    }

    pub(crate) fn put_back(&mut self, session: Box<Session>) {
        self.running = None;
        if let Some(place) = self.sessions.get_mut(&session.id) {
            self.class_counts[session.class as usize] += 1;
            *place = Some(session);
        }
    }

    pub(crate) fn session(&self, id: SessionId) -> Option<&Session> {
        self.sessions.get(&id)?.as_deref()
    }

    pub(crate) fn session_mut(&mut self, id: SessionId) -> Option<&mut Session> {
        self.sessions.get_mut(&id)?.as_deref_mut()
    }

    fn uncount(&mut self, session: &Session) {
        let count = &mut self.class_counts[session.class as usize];
        *count = count.saturating_sub(1);
    }

    /// The number of [`Hub::others`] of this class.
    pub(crate) fn count_of(&self, class: Class) -> usize {
        debug_assert_eq!(
            self.class_counts[class as usize],
            self.others().filter(|other| other.class == class).count()
        );
        self.class_counts[class as usize]
    }

    /// All sessions except the running one, in ID order.
    pub(crate) fn others(&self) -> impl Iterator<Item = &Session> {
        self.sessions.values().filter_map(|session| session.as_deref())
    }

    pub(crate) fn len(&self) -> usize {
        self.sessions.len()
    }

    /// The number of further connections that `maxclients` allows.
    pub(crate) fn free_slots(&self) -> usize {
        self.settings.clients_max.saturating_sub(self.sessions.len())
    }

    /// Closes sessions above the hard output limit, or above the soft limit for too long, and returns their
    /// addresses. Call it several times per second. Replicas are checked by the replication code, which also
    /// counts the stream that it buffers. Also enforces the memory budget of unauthenticated connections.
    pub(crate) fn close_over_limit(&mut self, now: Instant) -> Vec<String> {
        self.limit_unauthenticated_memory();
        let mut closed = Vec::new();
        for session in self.sessions.values_mut().filter_map(|session| session.as_deref_mut()) {
            let (bytes_max, period) = self.settings.output_soft[session.class.index()];
            let waiting = if session.class == Class::Replica { 0 } else { session.outbox.len() };
            let is_over_hard_limit = waiting > self.settings.output_bytes_max(session.class);
            if !is_over_hard_limit && (bytes_max == 0 || waiting <= bytes_max) {
                session.over_soft_since = None;
            } else if is_over_hard_limit || now.since(*session.over_soft_since.get_or_insert(now)) >= period {
                session.outbox.kill(Close::Now);
                closed.push(session.peer_text());
            }
        }
        closed
    }

    /// Restarts the idle time of the sessions whose connections have reported activity since the last call.
    pub(crate) fn update_idle_times(&mut self, now: Instant) {
        for session in self.sessions.values_mut().flatten() {
            if session.outbox.take_activity() {
                session.last_interaction = now;
            }
        }
    }

    /// Closes the sessions that match `which` and returns their number.
    pub(crate) fn close_where(&self, mut which: impl FnMut(&Session) -> bool) -> usize {
        let mut count = 0;
        for session in self.others().filter(|session| which(session)) {
            session.outbox.close(Close::Now);
            count += 1;
        }
        count
    }
}
