//! Client connections on the sentinel port. Parses requests and answers them in order, through the session
//! layer or `sentinel::api`. A request that waits for the leader blocks only the later requests of the same
//! client. `accept` takes new connections, `dispatch` connects them to the loop, and `request` handles a
//! single request.

pub(super) mod accept;
mod dispatch;
pub(super) mod hostnames;
pub(super) mod http_commands;
mod lookups;
pub(super) mod process_stats;
mod proxies;
pub(super) mod reply_cache;
mod request;
mod save;
mod switch_wait;
mod users;

use crate::base::config::Secret;
use crate::base::model::Address;
use crate::base::model::event::EventKind;
use crate::base::model::rotation::RotationInfo;
use crate::base::resp::{Limits, Parser, Protocol, Writer};
use crate::base::session::acl::Order;
use crate::base::session::{self, Close, Hub, HubSettings, Outbox, PortCallbacks, SessionId};
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::sentinel::api::ClusterQuery;
use crate::sentinel::api::{self, ApiSnapshot, DrillQuery, ProcessFacts};
use crate::sentinel::fleet::command::Command;
use crate::sentinel::ledger::Ledger;
use lookups::Transport;
use request::{Request, Waiting};
use smallvec::SmallVec;
use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use switch_wait::{SwitchWait, wait_max};

/// An action that a client request needs from the core or the process.
#[derive(Debug)]
pub(super) enum ClientRequest {
    Submit {
        session: SessionId,
        command: Command,
    },
    Shutdown {
        session: SessionId,
    },
    AclFile {
        session: SessionId,
        order: Order,
    },
    FlushConfig {
        session: SessionId,
    },
    Settings {
        session: SessionId,
        query: crate::sentinel::api::SettingsQuery,
    },
    Simulate {
        flags: u8,
    },
    LogLevel(String),
    /// The log line that says who sent a command.
    Audit(String),
    /// A client has identified itself as a proxy.
    ReportProxies,
    Takeover,
}

/// The data that replies are built from. It is computed lazily, at most once per batch of requests.
pub(super) trait Source {
    fn facts(&mut self) -> &ApiSnapshot;
    /// The complete reply to SENTINEL MASTERS.
    fn masters(&mut self, protocol: Protocol) -> &[u8];
    /// The address of a group's master, if this sentinel may report it.
    fn master_of(&self, group: &[u8]) -> Option<Cow<'_, Address>>;
    /// Whether a query for this group (`None`: all groups) should wait, because quorum contact may return
    /// soon.
    fn awaits_majority(&self, group: Option<&[u8]>) -> bool;
    fn awaits_first_leader(&self) -> bool;
    /// Whether the master of this group (`None`: of any group) is about to change in a switchover.
    fn awaits_switch(&self, group: Option<&[u8]>) -> bool;
    /// The reply to SENTINEL STATUS.
    fn status_json(&self) -> Vec<u8>;
    /// `INFO rotation`, without the fields that describe the sentinel port.
    fn rotation_info(&self) -> RotationInfo;
    fn ledger(&self) -> &Ledger;
    /// `None` if the group does not exist or this sentinel has been removed.
    fn explain_json(&mut self, group: &str) -> Option<Vec<u8>>;
    fn forecast_json(&self, lost: &[String]) -> Result<Vec<u8>, String>;
    /// Drill information as JSON; `None` if there is no such drill.
    fn drill_json(&mut self, query: DrillQuery) -> Option<Vec<u8>>;
    /// Cluster statuses or a plan as JSON, or the error reply.
    fn cluster_json(&mut self, query: &ClusterQuery) -> Result<Vec<u8>, String>;
    /// `None` if no group or cluster has this name.
    fn shared_json(&self, name: &str) -> Option<Vec<u8>>;
}

/// Time within which a client must authenticate, if authentication is required.
const AUTH_TIMEOUT: Duration = Duration::from_secs(10);
pub(super) const CLIENTS_MAX: usize = 10_000;
const OUTPUT_BYTES_MAX: usize = 32 << 20;
const PUBSUB_BYTES_MAX: usize = 8 << 20;
/// Far above the size of any legitimate SENTINEL command.
const LIMITS: Limits = Limits {
    args_max: 4096,
    bulk_bytes_max: 64 * 1024,
    inline_bytes_max: 64 * 1024,
    request_bytes_max: 1 << 20,
};
/// Maximum input buffered behind a request that is waiting for the leader.
const WAITING_BYTES_MAX: usize = 2 << 20;
/// Capacity that an empty input buffer retains.
const INPUT_BYTES_KEPT: usize = 512;

pub(super) struct Clients {
    hub: Hub,
    /// The setting `open-lookups`.
    pub(super) has_open_lookups: bool,
    clients: BTreeMap<SessionId, Client>,
    pub commands_total: u64,
    input_bytes_total: u64,
    output_bytes_total: u64,
    reads_total: u64,
    writes_total: u64,
    errors_total: u64,
    /// Clients whose request is not answered yet.
    waiting: usize,
    /// The waiting clients that are blocked until quorum contact returns.
    held: Vec<SessionId>,
    switch_wait: SwitchWait,
    /// The log level of the start, once a command has set another.
    configured_log_level: Option<&'static str>,
    /// The requests that the shell has yet to execute. `Some` only while it executes one.
    pending: Option<VecDeque<ClientRequest>>,
}

#[derive(Default)]
struct Client {
    input: Vec<u8>,
    parser: Parser,
    transport: Transport,
    has_wrong_password: bool,
    waiting: Option<Waiting>,
    /// When the current request stops waiting for a switch.
    switch_deadline: Option<Instant>,
}

impl Clients {
    pub(super) fn new(protected_mode: bool, password: Option<&Secret>, clients_max: usize) -> Self {
        let settings = HubSettings {
            mode: "sentinel",
            version: api::info::REDIS_VERSION.to_owned(),
            protected_mode,
            clients_max,
            output_bytes_max: [OUTPUT_BYTES_MAX, OUTPUT_BYTES_MAX, PUBSUB_BYTES_MAX],
            output_soft: Default::default(),
            databases: 1,
            port: PortCallbacks {
                knows: Some(|name| session::find(name.as_bytes()).is_some() || api::general::knows(name)),
                keys: None,
                entropy: Some(|bytes| getrandom::fill(bytes).is_ok()),
            },
        };
        let mut hub = Hub::new(settings, password.map(|secret| secret.expose_bytes().into_owned()));
        hub.role = "sentinel";
        Clients {
            hub,
            has_open_lookups: false,
            clients: BTreeMap::new(),
            commands_total: 0,
            input_bytes_total: 0,
            output_bytes_total: 0,
            reads_total: 0,
            writes_total: 0,
            errors_total: 0,
            waiting: 0,
            held: Vec::new(),
            switch_wait: SwitchWait::default(),
            configured_log_level: None,
            pending: None,
        }
    }

    /// Sets the default user's password. Authenticated clients stay authenticated.
    pub(super) fn set_password(&mut self, password: Option<&Secret>) {
        self.hub.auth.set_password(password.map(Secret::expose_bytes).as_deref());
    }

    pub(super) fn set_extra_passwords(&mut self, passwords: &[Secret]) {
        self.hub.auth.set_extra_passwords(passwords);
    }

    pub(super) fn is_rotating_password(&self) -> bool {
        self.hub.is_rotating_password()
    }

    /// Closes unauthenticated clients that take too much time or memory. Call it periodically.
    pub(super) fn close_unauthenticated(&mut self, now: Now) {
        // A client that only looks up servers never logs in, and may wait for events.
        if !self.has_open_lookups {
            self.hub.close_late_logins(now.mono, AUTH_TIMEOUT);
        }
        self.hub.limit_unauthenticated_memory();
    }

    /// Registers a connection. An error is the reply to send before closing it.
    pub(super) fn open(
        &mut self,
        now: Now,
        from: SocketAddr,
        local: SocketAddr,
        outbox: Arc<Outbox>,
        transport: Transport,
    ) -> Result<SessionId, String> {
        let id = self.hub.open(now, from, local, outbox).map_err(|refusal| refusal.to_string())?;
        self.clients.insert(id, Client { transport, ..Client::default() });
        if transport == Transport::Plaintext && !self.has_open_lookups {
            self.hub.note_plaintext(id);
        }
        Ok(id)
    }

    pub(super) fn close(&mut self, id: SessionId) {
        self.hub.close(id);
        let gone = self.clients.remove(&id);
        self.waiting -= usize::from(gone.is_some_and(|client| client.waiting.is_some()));
    }

    /// The limit counts as reached at 99%, because connections come and go while others are rejected.
    pub(super) fn reached_limit(&self) -> Option<usize> {
        let limit = self.hub.settings.clients_max;
        (self.clients.len() >= limit - limit / 100).then_some(limit)
    }

    /// Client statistics for INFO.
    pub(super) fn facts(&self) -> ProcessFacts {
        ProcessFacts {
            clients: self.clients.len(),
            clients_max: self.hub.settings.clients_max,
            clients_waiting: self.waiting,
            connections_total: self.hub.connections_received,
            connections_rejected: self.hub.connections_rejected,
            commands_total: self.commands_total,
            errors_total: self.errors_total,
            input_bytes_total: self.input_bytes_total,
            output_bytes_total: self.output_bytes_total,
            reads_total: self.reads_total,
            writes_total: self.writes_total,
            pubsub_channels: self.hub.pubsub.channel_count(),
            pubsub_patterns: self.hub.pubsub.pattern_count(),
            ..ProcessFacts::default()
        }
    }

    /// Processes a client's input. Each complete request is answered or submitted to the leader.
    pub(super) fn feed(
        &mut self,
        now: Now,
        id: SessionId,
        bytes: &[u8],
        source: &mut dyn Source,
        requests: &mut Vec<ClientRequest>,
    ) {
        self.reads_total += 1;
        self.input_bytes_total += bytes.len() as u64;
        let Some(client) = self.clients.get_mut(&id) else { return };
        client.input.extend_from_slice(bytes);
        if client.waiting.is_some() {
            if client.input.len() > WAITING_BYTES_MAX
                && let Some(session) = self.hub.session(id)
            {
                session.outbox.close(Close::Now);
            }
            return;
        }
        self.run(now, id, source, requests);
    }

    /// Delivers the leader's reply to a submitted command, then runs the client's next requests.
    pub(super) fn respond(
        &mut self,
        now: Now,
        id: SessionId,
        answer: &[u8],
        source: &mut dyn Source,
        requests: &mut Vec<ClientRequest>,
    ) {
        let Some(client) = self.clients.get_mut(&id) else { return };
        let succeeded = answer == b"+OK\r\n";
        let count = match &mut client.waiting {
            Some(Waiting::Answer { count }) => *count,
            Some(Waiting::Sequence { rest, log_level }) => {
                if succeeded {
                    if let Some(command) = rest.next() {
                        return requests.push(ClientRequest::Submit { session: id, command });
                    }
                    requests.extend(log_level.take().map(ClientRequest::LogLevel));
                }
                None
            }
            Some(Waiting::Majority | Waiting::Switch) | None => return,
        };
        client.waiting = None;
        self.waiting -= 1;
        let mut out = Vec::new();
        let mut writer = Writer::new(&mut out, Protocol::Resp2);
        match count.filter(|_| succeeded) {
            Some(count) => writer.integer(count),
            None => writer.raw(answer),
        }
        if let Some(session) = self.hub.session(id) {
            session.outbox.push(out.into(), OUTPUT_BYTES_MAX);
        }
        self.run(now, id, source, requests);
    }

    /// Whether any client is waiting for quorum contact.
    pub(super) fn has_held_clients(&self) -> bool {
        !self.held.is_empty()
    }

    /// Reruns the held requests after quorum contact has returned or the wait has timed out.
    pub(super) fn answer_held(
        &mut self,
        now: Now,
        source: &mut dyn Source,
        requests: &mut Vec<ClientRequest>,
    ) {
        for id in std::mem::take(&mut self.held) {
            let Some(client) = self.clients.get_mut(&id) else { continue };
            if client.waiting.take_if(|waiting| matches!(waiting, Waiting::Majority)).is_some() {
                self.waiting -= 1;
                self.run(now, id, source, requests);
            }
        }
    }

    /// Publishes a committed event on its channel. Two events also have an alias channel that some clients
    /// use.
    pub(super) fn publish(&self, kind: EventKind, payload: &str) {
        let also = match kind {
            EventKind::SwitchMaster => Some("switch-master"),
            EventKind::ReconfDone => Some("+replica-reconf-done"),
            _ => None,
        };
        for channel in std::iter::once(kind.name()).chain(also) {
            self.hub.pubsub.publish(channel.as_bytes(), payload.as_bytes(), PUBSUB_BYTES_MAX);
        }
    }

    fn run(&mut self, now: Now, id: SessionId, source: &mut dyn Source, requests: &mut Vec<ClientRequest>) {
        let Some(mut session) = self.hub.take(id) else { return };
        let Some(mut client) = self.clients.remove(&id) else {
            self.hub.put_back(session);
            return;
        };
        let mut out = Vec::new();
        let mut used = 0;
        while client.waiting.is_none() && !session.close && out.len() <= OUTPUT_BYTES_MAX {
            let limits = if session.authenticated { &LIMITS } else { &Limits::BEFORE_AUTH };
            let rest = &client.input[used..];
            let length = match client.parser.cut(rest, limits) {
                Ok(None) => break,
                Ok(Some(length)) => length,
                Err(error) => {
                    Writer::new(&mut out, session.protocol).error(&format!("ERR {error}"));
                    session.close = true;
                    break;
                }
            };
            let mut argv: SmallVec<&[u8], 8> = SmallVec::new();
            client.parser.words(rest, &mut argv);
            if !argv.is_empty() {
                let mark = out.len();
                let deadline =
                    client.switch_deadline.take().unwrap_or_else(|| now.mono + wait_max(&argv, source));
                let may_await_switch = now.mono < deadline;
                let is_restricted = client.transport == Transport::PlaintextForLookups
                    || self.has_open_lookups && !session.authenticated;
                let lookups_only = is_restricted.then_some(client.transport);
                let (hub, session) = (&mut self.hub, &mut *session);
                let has_wrong_password = &mut client.has_wrong_password;
                let mut request = Request {
                    hub,
                    session,
                    lookups_only,
                    has_wrong_password,
                    may_await_switch,
                    now,
                    requests,
                };
                client.waiting = request.run(&argv, &mut out, source);
                self.waiting += usize::from(client.waiting.is_some());
                if matches!(client.waiting, Some(Waiting::Majority)) {
                    // The request stays in the input and runs again when the wait is over.
                    self.held.push(id);
                    break;
                }
                if matches!(client.waiting, Some(Waiting::Switch)) {
                    client.switch_deadline = Some(deadline);
                    self.switch_wait.hold(id, deadline);
                    break;
                }
                self.commands_total += 1;
                self.errors_total += u64::from(out.get(mark) == Some(&b'-'));
            }
            used += length;
        }
        client.input.drain(..used);
        client.input.shrink_to(INPUT_BYTES_KEPT.max(2 * client.input.len()));
        session.outbox.note_input(client.input.capacity());
        if !out.is_empty() {
            self.writes_total += 1;
            self.output_bytes_total += out.len() as u64;
            session.outbox.push(out.into(), OUTPUT_BYTES_MAX);
        }
        if session.close {
            session.outbox.close(Close::AfterFlush);
        }
        // Open lookups keep working without TLS, so only a client that has logged in delays `vedette rotate tls finish`.
        let is_new_plaintext =
            client.transport == Transport::Plaintext && session.authenticated && !session.is_plaintext;
        self.clients.insert(id, client);
        self.hub.put_back(session);
        if is_new_plaintext {
            self.hub.note_plaintext(id);
        }
    }
}
