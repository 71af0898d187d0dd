//! The master that this server follows: its address, the link state, and link errors. Each REPLICAOF or
//! FOLLOW creates a new `Upstream`, and calls from an older link fail with [`LinkFault::Stale`]. Does not
//! interpret the stream.

use super::foreign::UnsupportedWrite;
use super::{Replicator, Role};
use crate::base::model::Address;
use crate::base::resp::{Batch, Limits, Parser};
use crate::base::session::{Outbox, Session};
use crate::base::stdx::time::Instant;
use crate::data::store::NoDatabase;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

/// State of the link to the master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkPhase {
    Down,
    Connecting,
    Handshake,
    /// Receiving or loading a snapshot.
    Sync {
        received: u64,
        total: Option<u64>,
    },
    Up,
}

#[derive(Debug)]
pub(crate) struct Upstream {
    pub master: Address,
    /// The sentinel declared the master a stock server, which cannot report an epoch.
    pub stock: bool,
    pub phase: LinkPhase,
    pub down_since: Option<Instant>,
    pub last_io: Option<Instant>,
    /// The master replied NOMASTERLINK or showed an earlier epoch, so the next attempt only asks the master to list
    /// this server as a replica.
    pub(super) should_announce: bool,
    /// The current connection attempt is a short one that only announces this server to the master.
    pub(super) is_announcing: bool,
    /// The last link error that was logged, and when.
    pub(super) last_logged: Option<(String, Instant)>,
    /// The session in which the master's commands run. It holds the selected database.
    pub(super) session: Session,
    /// Keeps the parse state of an incomplete command.
    pub(super) parser: Parser,
}

/// The reason for closing the link.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum LinkFault {
    #[error("this link was superseded by a newer one")]
    Stale,
    #[error("the master's stream is malformed: {0}")]
    Protocol(String),
    #[error("the master sent '{0}', which this server does not support: continuing would silently lose data")]
    UnknownCommand(String),
    #[error("the master has more databases than this server: {0}")]
    NoDatabase(#[from] NoDatabase),
    #[error("the master's '{command}' failed on this server: {reason}")]
    CommandFailed { command: &'static str, reason: &'static str },
    #[error("the master's snapshot cannot be loaded: {0}")]
    BadSnapshot(String),
    #[error(
        "the master sent '{}', which writes {}; this server does not support that type, so delete it on the master",
        .0.command,
        .0.what
    )]
    UnsupportedType(Box<UnsupportedWrite>),
}

impl Upstream {
    pub(crate) fn new(master: Address, stock: bool, now: Instant) -> Self {
        // The peer address shown by SLOWLOG and MONITOR. Host names are not resolved for this.
        let ip = master.host.parse().unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
        let peer = SocketAddr::new(ip, master.port);
        let placeholder_address = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let mut session = Session::new(0, peer, placeholder_address, Arc::new(Outbox::default()), now);
        session.authenticated = true;
        Upstream {
            master,
            stock,
            phase: LinkPhase::Down,
            down_since: Some(now),
            last_io: None,
            should_announce: false,
            is_announcing: false,
            last_logged: None,
            session,
            parser: Parser::default(),
        }
    }

    /// Adds the complete commands at the front of `buffer` to `batch`.
    pub(crate) fn parse(&mut self, batch: &mut Batch, buffer: &[u8]) -> Result<(), LinkFault> {
        batch
            .fill(&mut self.parser, buffer, &Limits::TRUSTED, usize::MAX)
            .map_err(|error| LinkFault::Protocol(error.to_string()))
    }

    pub(crate) fn session_mut(&mut self) -> &mut Session {
        &mut self.session
    }

    pub(crate) fn is_up(&self) -> bool {
        self.phase == LinkPhase::Up
    }

    pub(crate) fn db(&self) -> usize {
        self.session.db
    }

    pub(crate) fn select(&mut self, db: usize) {
        self.session.db = db;
    }
}

impl Replicator {
    pub(super) fn current(&mut self, generation: u64) -> Result<&mut Upstream, LinkFault> {
        match &mut self.role {
            Role::Replica(upstream) if self.generation == generation => Ok(upstream),
            _ => Err(LinkFault::Stale),
        }
    }
}
