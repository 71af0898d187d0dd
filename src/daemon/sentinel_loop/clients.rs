//! Everyone who talks to the sentinel port as a client: their bytes cut into requests, each answered
//! by the session layer or by `sentinel::api`, in order. A request that waits for the leader holds
//! back what the same client sent after it, and nobody else. What one request comes to stands in `request`.

mod request;

use crate::config::Secret;
use crate::config::acl_users::UserLine;
use crate::model::Address;
use crate::model::event::EventKind;
use crate::resp::{Limits, Parser, Protocol, Writer};
use crate::sentinel::api::{self, DrillQuery, Facts, ProcessFacts};
use crate::sentinel::command::Command;
use crate::sentinel::ledger::Ledger;
use crate::session::acl::Order;
use crate::session::{self, Close, Hub, HubSettings, Outbox, PortFacts, Session, SessionId};
use crate::stdx::time::{Duration, Now};
use request::{Request, Waiting};
use smallvec::SmallVec;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

/// What a request asks of the core or of the process.
#[derive(Debug)]
pub(super) enum Wish {
    Submit { session: SessionId, command: Command },
    Shutdown { session: SessionId },
    AclFile { session: SessionId, order: Order },
    Simulate { flags: u8 },
    LogLevel(String),
}

/// What answers are made from, made at most once for a run of requests and only if needed.
pub(super) trait Source {
    fn facts(&mut self) -> &Facts;
    /// The whole answer to SENTINEL MASTERS.
    fn masters(&mut self, protocol: Protocol) -> &[u8];
    /// Where a group's master is, if that may be said.
    fn master_of(&self, group: &[u8]) -> Option<Cow<'_, Address>>;
    /// Whether a question about this group (`None`: all groups) should wait, because the majority may be back soon.
    fn awaits_majority(&self, group: Option<&[u8]>) -> bool;
    fn status_json(&mut self) -> Vec<u8>;
    fn ledger(&self) -> &Ledger;
    /// `None`: there is no such group, or this one is no member any more.
    fn explain_json(&mut self, group: &str) -> Option<Vec<u8>>;
    /// What is known of drills; nothing when there is no such one.
    fn drill_json(&mut self, query: DrillQuery) -> Option<Vec<u8>>;
}

/// Who must log in does so within this.
const LOGIN_PATIENCE: Duration = Duration::from_secs(10);
pub(super) const CLIENTS_MAX: usize = 10_000;
const OUTPUT_BYTES_MAX: usize = 32 << 20;
const PUBSUB_BYTES_MAX: usize = 8 << 20;
/// No SENTINEL command needs more; an operator's longest line is far below it.
const LIMITS: Limits = Limits {
    args_max: 4096,
    bulk_bytes_max: 64 * 1024,
    inline_bytes_max: 64 * 1024,
    request_bytes_max: 1 << 20,
};
/// What may wait behind a request that is at the leader.
const WAITING_BYTES_MAX: usize = 2 << 20;

pub(super) struct Clients {
    hub: Hub,
    clients: BTreeMap<SessionId, Client>,
    pub commands_total: u64,
    input_bytes_total: u64,
    output_bytes_total: u64,
    reads_total: u64,
    writes_total: u64,
    errors_total: u64,
    /// Clients whose request is not answered yet.
    waiting: usize,
    /// Those of them that wait for touch with the majority.
    held: Vec<SessionId>,
}

#[derive(Default)]
struct Client {
    input: Vec<u8>,
    parser: Parser,
    waiting: Option<Waiting>,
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
            port: PortFacts {
                knows: Some(|name| session::find(name.as_bytes()).is_some() || api::general::knows(name)),
                keys: None,
                entropy: Some(|bytes| getrandom::fill(bytes).is_ok()),
            },
        };
        let mut hub = Hub::new(settings, password.map(|secret| secret.expose().as_bytes().to_vec()));
        hub.role = "sentinel";
        Clients {
            hub,
            clients: BTreeMap::new(),
            commands_total: 0,
            input_bytes_total: 0,
            output_bytes_total: 0,
            reads_total: 0,
            writes_total: 0,
            errors_total: 0,
            waiting: 0,
            held: Vec::new(),
        }
    }

    /// The password of the default user from now on; who is logged in stays so.
    pub(super) fn set_password(&mut self, password: Option<&Secret>) {
        self.hub.auth.set_password(password.map(|secret| secret.expose().as_bytes()));
    }

    /// Closes those that should have logged in by now. To be called now and then.
    pub(super) fn send_strangers_away(&self, now: Now) {
        let late = |session: &Session| now.mono.since(session.created) > LOGIN_PATIENCE;
        self.hub.close_where(|session| !session.authenticated && late(session));
    }

    /// Users of the configuration, or of the file that it names.
    /// `password` is the default user's, whatever is said of him elsewhere: a sentinel.conf has him open beside it.
    pub(super) fn load_users(
        &mut self,
        text: Option<&Secret>,
        lines: &[UserLine],
        password: Option<&Secret>,
    ) -> Result<(), String> {
        let acl = &mut self.hub.auth.acl;
        match text {
            Some(text) => {
                acl.has_file = true;
                acl.load(text.expose(), "aclfile")?;
            }
            None => acl.define(lines.iter().map(|line| line.0.as_str()))?,
        }
        if password.is_some() {
            self.set_password(password);
        }
        Ok(())
    }

    /// The file was read or written: what the one who asked is told.
    pub(super) fn acl_file_done(&mut self, order: &Order, result: Result<String, String>) -> Vec<u8> {
        match self.hub.acl_file_done(order, result) {
            Ok(()) => b"+OK\r\n".to_vec(),
            Err(why) => format!("-{}\r\n", why.replace(['\r', '\n'], " ")).into_bytes(),
        }
    }

    /// Takes a connection in; without an id it is refused with these bytes.
    pub(super) fn open(
        &mut self,
        now: Now,
        from: SocketAddr,
        local: SocketAddr,
        outbox: Arc<Outbox>,
    ) -> Result<SessionId, String> {
        let id = self.hub.open(now, from, local, outbox).map_err(|refusal| refusal.to_string())?;
        self.clients.insert(id, Client::default());
        Ok(id)
    }

    pub(super) fn close(&mut self, id: SessionId) {
        self.hub.close(id);
        let gone = self.clients.remove(&id);
        self.waiting -= usize::from(gone.is_some_and(|client| client.waiting.is_some()));
    }

    /// What INFO says of clients.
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

    /// Bytes of a client: every whole request in them is answered or put to the leader.
    pub(super) fn feed(
        &mut self,
        now: Now,
        id: SessionId,
        bytes: &[u8],
        source: &mut dyn Source,
        wishes: &mut Vec<Wish>,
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
        self.run(now, id, source, wishes);
    }

    /// The leader's answer to a submitted command; the client's next requests follow.
    pub(super) fn respond(
        &mut self,
        now: Now,
        id: SessionId,
        answer: &[u8],
        source: &mut dyn Source,
        wishes: &mut Vec<Wish>,
    ) {
        let Some(client) = self.clients.get_mut(&id) else { return };
        let succeeded = answer == b"+OK\r\n";
        let count = match &mut client.waiting {
            Some(Waiting::Answer { count }) => *count,
            Some(Waiting::Sequence { rest, log_level }) => {
                if succeeded {
                    if let Some(command) = rest.next() {
                        return wishes.push(Wish::Submit { session: id, command });
                    }
                    wishes.extend(log_level.take().map(Wish::LogLevel));
                }
                None
            }
            Some(Waiting::Majority) | None => return,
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
        self.run(now, id, source, wishes);
    }

    /// Somebody waits for touch with the majority.
    pub(super) fn holds_any(&self) -> bool {
        !self.held.is_empty()
    }

    /// Touch is there again, or was waited for long enough: whoever did is told what may be told now.
    pub(super) fn answer_held(&mut self, now: Now, source: &mut dyn Source, wishes: &mut Vec<Wish>) {
        for id in std::mem::take(&mut self.held) {
            let Some(client) = self.clients.get_mut(&id) else { continue };
            if client.waiting.take_if(|waiting| matches!(waiting, Waiting::Majority)).is_some() {
                self.waiting -= 1;
                self.run(now, id, source, wishes);
            }
        }
    }

    /// An agreed event on its channel, and on the two that some clients listen to instead.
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

    fn run(&mut self, now: Now, id: SessionId, source: &mut dyn Source, wishes: &mut Vec<Wish>) {
        let Some(mut session) = self.hub.take(id) else { return };
        let Some(mut client) = self.clients.remove(&id) else {
            self.hub.put_back(session);
            return;
        };
        let mut out = Vec::new();
        let mut used = 0;
        while client.waiting.is_none() && !session.close {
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
            let mut argv: SmallVec<[&[u8]; 8]> = SmallVec::new();
            client.parser.words(rest, &mut argv);
            if !argv.is_empty() {
                let mark = out.len();
                let mut request = Request { hub: &mut self.hub, session: &mut session, now, wishes };
                client.waiting = request.run(&argv, &mut out, source);
                self.waiting += usize::from(client.waiting.is_some());
                if matches!(client.waiting, Some(Waiting::Majority)) {
                    // The request stays in the input and runs again when the wait is over.
                    self.held.push(id);
                    break;
                }
                self.commands_total += 1;
                self.errors_total += u64::from(out.get(mark) == Some(&b'-'));
            }
            used += length;
        }
        client.input.drain(..used);
        if !out.is_empty() {
            self.writes_total += 1;
            self.output_bytes_total += out.len() as u64;
            session.outbox.push(out.into(), OUTPUT_BYTES_MAX);
        }
        if session.close {
            session.outbox.close(Close::AfterFlush);
        }
        self.clients.insert(id, client);
        self.hub.put_back(session);
    }
}
