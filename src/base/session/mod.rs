//! Protocol state of client connections, shared by the data server and the sentinel: HELLO, AUTH, CLIENT and
//! subscriptions. The owner of a port holds a [`Hub`], dispatches the commands in [`COMMANDS`] to it, and
//! keeps any other per-session state in its own tables.
//!
//! Does not depend on the keyspace, roles or sockets: a session is reached through its ID and its [`Outbox`].

pub mod acl;
pub(crate) mod attached;
pub(crate) mod audit;
pub(crate) mod auth;
pub(crate) mod auth_throttle;
pub mod client;
mod client_filter;
pub(crate) mod client_ids;
pub mod error;
pub mod handshake;
pub(crate) mod hub;
pub(crate) mod login;
pub(crate) mod maintenance;
pub(crate) mod memory;
pub(crate) mod open_batch;
pub mod outbox;
mod output_queue;
pub(crate) mod pause;
pub(crate) mod pubsub;
mod rotation;
pub(crate) mod subscribe;
pub(crate) mod tracking;
pub(crate) mod turn;
mod unauthenticated;
pub(crate) mod unsupported;

use crate::base::resp::command::Row;
use crate::base::resp::spec::{ALLOW_BUSY, CommandSpec, MAY_REPLICATE, NO_SCRIPT};
use crate::base::resp::{Protocol, Writer};
use crate::base::stdx::time::{Instant, Now};
pub(crate) use auth::Auth;
pub(crate) use error::SessionError;
pub(crate) use hub::{Hub, HubSettings, PortCallbacks, Refusal};
pub use outbox::{Close, Outbox};
pub(crate) use pause::Pause;
pub(crate) use pubsub::PubSub;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
pub(crate) use turn::Turn;
pub use turn::{GateDecision, Stop};

/// Identifies a connection. Never reused within one process.
pub type SessionId = u64;

/// The client class, which selects the output buffer limits and the type in CLIENT LIST.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Class {
    #[default]
    Normal,
    PubSub,
    Replica,
}

impl Class {
    /// Index into the per-class limit arrays.
    fn index(self) -> usize {
        match self {
            Class::Normal => 0,
            Class::Replica => 1,
            Class::PubSub => 2,
        }
    }
}

/// CLIENT REPLY.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ReplyMode {
    #[default]
    On,
    Off,
    /// The reply of the next request is dropped.
    SkipNext,
    /// The reply of this request is dropped.
    SkipThis,
}

/// Protocol state of one connection.
#[derive(Debug)]
pub(crate) struct Session {
    pub id: SessionId,
    pub peer: SocketAddr,
    pub local: SocketAddr,
    /// Path of the Unix socket, if it connected through one. Both addresses are then loopback.
    pub unix: Option<Arc<str>>,
    pub outbox: Arc<Outbox>,
    pub protocol: Protocol,
    pub authenticated: bool,
    /// The entry of a replica's link to its master, which has no connection of this hub.
    pub is_master_link: bool,
    /// A TCP connection without TLS.
    pub is_plaintext: bool,
    /// A transparent proxy serves one of its clients on this connection.
    pub is_attached: bool,
    pub link: attached::AttachedLink,
    /// The ACL user.
    pub user: String,
    /// The ACL version at which the user was last found unrestricted, or 0.
    pub unlimited_at: u64,
    pub db: usize,
    pub name: String,
    pub lib_name: String,
    pub lib_version: String,
    pub class: Class,
    pub created: Instant,
    pub last_interaction: Instant,
    pub last_command: &'static str,
    pub reply_mode: ReplyMode,
    /// The reply to this session's blocked command must be dropped (CLIENT REPLY).
    pub drops_blocked_reply: bool,
    pub channels: BTreeSet<Box<[u8]>>,
    pub patterns: BTreeSet<Box<[u8]>>,
    pub shard_channels: BTreeSet<Box<[u8]>>,
    /// CLIENT TRACKING is on.
    pub tracks: bool,
    /// CLIENT MAINT_NOTIFICATIONS is on.
    pub maintenance: bool,
    /// MONITOR is on.
    pub monitors: bool,
    /// Requests queued since MULTI; `None` outside.
    pub multi: Option<usize>,
    /// Memory used by the queued requests.
    pub multi_bytes: usize,
    /// The database of the last SELECT queued since MULTI. ACL rules are checked against it.
    pub queued_db: Option<usize>,
    /// Keys being WATCHed.
    pub watching: usize,
    pub blocked: bool,
    pub no_evict: bool,
    /// CLIENT NO-TOUCH is on.
    pub no_touch: bool,
    /// Since when its output has exceeded the soft limit.
    pub over_soft_since: Option<Instant>,
    /// The connection ends after the replies of this batch.
    pub close: bool,
    /// The connection ends after the next request that is answered or refused.
    pub leaves: bool,
    /// The client read data while this server was a replica, and has written nothing since.
    pub reads_replica: bool,
    /// READONLY is on: a replica serves, instead of redirecting, this client's reads.
    pub is_readonly: bool,
    /// CLIENT CAPA redirect: a standalone replica sends this client to its master.
    pub follows_redirects: bool,
    /// DURABILITY ASYNC: on a synchronous master, replies do not wait for commits.
    pub skips_commit: bool,
    pub memory: memory::SessionMemory,
    /// A pseudo-session that runs a script's commands.
    pub in_script: bool,
    /// EXEC is rechecking the queued commands.
    pub in_exec: bool,
}

impl Session {
    pub(crate) fn new(
        id: SessionId,
        peer: SocketAddr,
        local: SocketAddr,
        outbox: Arc<Outbox>,
        now: Instant,
    ) -> Self {
        Session {
            id,
            peer,
            local,
            unix: None,
            outbox,
            protocol: Protocol::Resp2,
            authenticated: false,
            is_master_link: false,
            is_plaintext: false,
            is_attached: false,
            link: attached::AttachedLink::default(),
            user: "default".to_owned(),
            unlimited_at: 0,
            db: 0,
            name: String::new(),
            lib_name: String::new(),
            lib_version: String::new(),
            class: Class::Normal,
            created: now,
            last_interaction: now,
            last_command: "NULL",
            reply_mode: ReplyMode::On,
            drops_blocked_reply: false,
            channels: BTreeSet::new(),
            patterns: BTreeSet::new(),
            shard_channels: BTreeSet::new(),
            tracks: false,
            monitors: false,
            maintenance: false,
            multi: None,
            multi_bytes: 0,
            queued_db: None,
            watching: 0,
            blocked: false,
            no_evict: false,
            no_touch: false,
            over_soft_since: None,
            close: false,
            leaves: false,
            reads_replica: false,
            is_readonly: false,
            follows_redirects: false,
            skips_commit: false,
            memory: memory::SessionMemory::default(),
            in_script: false,
            in_exec: false,
        }
    }

    pub(crate) fn is_loopback(&self) -> bool {
        is_loopback(self.peer.ip()) && !self.link.has_remote_client()
    }

    /// The address whose failed logins are throttled. `None` for a local client.
    fn remote_ip(&self) -> Option<IpAddr> {
        (!self.is_loopback()).then(|| self.peer.ip())
    }

    /// The peer address, formatted as in Redis.
    pub(crate) fn peer_text(&self) -> String {
        self.unix.as_ref().map_or_else(|| self.peer.to_string(), |path| format!("{path}:0"))
    }

    /// The local address, formatted as in Redis.
    pub(crate) fn local_text(&self) -> String {
        self.unix.as_ref().map_or_else(|| self.local.to_string(), |path| format!("{path}:0"))
    }

    /// Whether the connection is closing with nothing left to write. Other clients no longer see it.
    pub(crate) fn has_left(&self) -> bool {
        self.outbox.is_closed_now() || self.close && self.outbox.is_empty()
    }

    pub(crate) fn is_subscribed(&self) -> bool {
        !self.channels.is_empty() || !self.patterns.is_empty() || !self.shard_channels.is_empty()
    }

    /// Whether only subscription commands are allowed, because RESP2 cannot distinguish messages from
    /// replies.
    pub(crate) fn is_in_subscribe_mode(&self) -> bool {
        self.protocol == Protocol::Resp2 && self.is_subscribed()
    }
}

/// Whether `ip` is a loopback address, including an IPv4-mapped one.
pub(crate) fn is_loopback(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_loopback(),
        IpAddr::V6(ip) => ip.is_loopback() || ip.to_ipv4_mapped().is_some_and(|ip| ip.is_loopback()),
    }
}

/// A session command handler: it may change the session or the hub, and writes one reply.
pub(crate) type Handler =
    fn(&mut Hub, &mut Session, Now, &[&[u8]], &mut Writer<'_>) -> Result<(), SessionError>;

/// The row of a session command.
pub(crate) type SessionRow = Row<Handler>;

/// The rows of all session commands, in the order of the COMMAND reply.
pub(crate) static ROWS: &[&[SessionRow]] =
    &[handshake::ROWS, client::ROWS, subscribe::ROWS, acl::command::ROWS, subscribe::SHARDED_ROWS];

/// A session command as the sentinel dispatches it.
#[derive(Clone, Copy)]
pub(crate) struct SessionCommand {
    pub spec: CommandSpec,
    pub handler: Handler,
}

impl SessionCommand {
    /// Omits the flags for scripts and replication, which a sentinel does not have.
    const fn from_rows<const N: usize>(rows: &[SessionRow]) -> [SessionCommand; N] {
        let mut commands = [SessionCommand { spec: rows[0].command.spec, handler: rows[0].handler }; N];
        let mut at = 0;
        while at < N {
            commands[at] = SessionCommand { spec: rows[at].command.spec, handler: rows[at].handler };
            commands[at].spec.flags &= !(NO_SCRIPT | ALLOW_BUSY | MAY_REPLICATE);
            at += 1;
        }
        commands
    }
}

/// The command tables shared by the data server and the sentinel.
pub(crate) const COMMANDS: [&[SessionCommand]; 4] =
    [handshake::COMMANDS, client::COMMANDS, subscribe::COMMANDS, acl::command::COMMANDS];

/// Looks up a session command by name.
pub(crate) fn find(name: &[u8]) -> Option<&'static SessionCommand> {
    COMMANDS.iter().copied().flatten().find(|command| name.eq_ignore_ascii_case(command.spec.name.as_bytes()))
}
