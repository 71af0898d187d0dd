//! The master that this server follows: who it is, how the link to it stands, and why a link has to be given
//! up. Every order to follow makes a new one, and whoever asks in the name of an earlier order is told that it
//! is over ([`LinkFault::Stale`]). Has never heard of what the stream says.

use super::{Replication, Role};
use crate::model::Address;
use crate::resp::Parser;
use crate::session::{Outbox, Session};
use crate::stdx::time::Instant;
use crate::store::NoDatabase;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

/// How the link stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkPhase {
    Down,
    Connecting,
    Handshake,
    /// Reading or loading a whole data set.
    Sync {
        received: u64,
        total: Option<u64>,
    },
    Up,
}

#[derive(Debug)]
pub struct Upstream {
    pub master: Address,
    /// The supervisor vouches for a master that cannot show an epoch.
    pub stock: bool,
    pub phase: LinkPhase,
    pub down_since: Option<Instant>,
    pub last_io: Option<Instant>,
    /// The master said that it follows nobody and is none: it is asked to list us next.
    pub(super) stranded: bool,
    /// This attempt only shows ourselves, for a moment.
    pub(super) shows: bool,
    /// Why the link was down last, and when that was told.
    pub(super) told: Option<(String, Instant)>,
    /// Whose eyes the master's commands are run with: its selected database.
    pub(super) session: Session,
    /// Knows how much of a command that is not whole yet was looked at.
    pub(super) parser: Parser,
}

/// Why the link has to be given up.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum LinkFault {
    #[error("this link's order was replaced by a newer one")]
    Stale,
    #[error("the master's stream is malformed: {0}")]
    Protocol(String),
    #[error("the master sent '{0}', which this server does not have: following it would silently lose data")]
    UnknownCommand(String),
    #[error("the master has more databases than this server: {0}")]
    NoDatabase(#[from] NoDatabase),
    #[error("the master's '{command}' failed on this server: {reason}")]
    CommandFailed { command: &'static str, reason: &'static str },
    #[error("the master's snapshot cannot be loaded: {0}")]
    BadSnapshot(String),
}

impl Upstream {
    pub fn new(master: Address, stock: bool, now: Instant) -> Self {
        // Whom SLOWLOG and MONITOR name. A host name is not looked up for that.
        let ip = master.host.parse().unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
        let peer = SocketAddr::new(ip, master.port);
        let nowhere = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let mut session = Session::new(0, peer, nowhere, Arc::new(Outbox::default()), now);
        session.authenticated = true;
        Upstream {
            master,
            stock,
            phase: LinkPhase::Down,
            down_since: Some(now),
            last_io: None,
            stranded: false,
            shows: false,
            told: None,
            session,
            parser: Parser::default(),
        }
    }

    pub fn is_up(&self) -> bool {
        self.phase == LinkPhase::Up
    }

    pub fn db(&self) -> usize {
        self.session.db
    }

    pub fn select(&mut self, db: usize) {
        self.session.db = db;
    }
}

impl Replication {
    pub(super) fn current(&mut self, generation: u64) -> Result<&mut Upstream, LinkFault> {
        match &mut self.role {
            Role::Replica(upstream) if self.generation == generation => Ok(upstream),
            _ => Err(LinkFault::Stale),
        }
    }
}
