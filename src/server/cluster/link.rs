//! Outgoing connections to other servers of the cluster, as the core sees them. The shell dials and logs in as
//! it does for replication, and then only carries bytes. It never reconnects by itself.

use crate::base::config::Secret;
use crate::base::config::server::ServerConfig;
use crate::base::model::Address;
use bytes::Bytes;
use std::net::IpAddr;

/// Identifies one connection attempt. Never reused, so late events of a closed link can be ignored.
pub type LinkId = u64;

#[derive(Debug, PartialEq, Eq)]
pub enum LinkAction {
    Open {
        link: LinkId,
        address: Address,
    },
    /// May follow `Open` at once. The shell queues without limit, so the sender must bound the bytes that
    /// `Written` has not yet reported.
    Send {
        link: LinkId,
        bytes: Bytes,
    },
    /// Discards queued bytes. No `Closed` event follows.
    Close {
        link: LinkId,
    },
}

#[derive(Debug, PartialEq, Eq)]
pub enum LinkEvent {
    /// This many more bytes have been passed to the kernel.
    Written { link: LinkId, bytes: usize },
    /// Bytes from the other server, after the login.
    Received { link: LinkId, bytes: Bytes },
    /// The link could not be opened, or has ended.
    Closed { link: LinkId, reason: String },
}

impl LinkEvent {
    pub(crate) fn link(&self) -> LinkId {
        match self {
            LinkEvent::Written { link, .. }
            | LinkEvent::Received { link, .. }
            | LinkEvent::Closed { link, .. } => *link,
        }
    }
}

/// The settings for a new link. They are those of the replication link.
pub(crate) struct LinkLogin {
    /// `None` lets the OS choose.
    pub(crate) source: Option<IpAddr>,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<Secret>,
}

impl LinkLogin {
    pub(crate) fn new(config: &ServerConfig) -> Self {
        LinkLogin {
            source: config.stock.source_address,
            user: config.masteruser.clone(),
            password: config.masterauth.clone(),
        }
    }
}

#[derive(Default)]
pub(crate) struct LinkIds {
    last: LinkId,
}

impl LinkIds {
    pub(crate) fn next(&mut self) -> LinkId {
        self.last += 1;
        self.last
    }
}
