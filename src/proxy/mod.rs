//! The core of the transparent proxy: one state machine per client, without sockets or clocks.
//! `docs/internals/proxy-and-archive.md` describes it.
//!
//! - Replies reach the client in the order of its requests.
//! - A request is sent again only if it is known to have had no effect.
//! - If the outcome of a request cannot be learned, the client's connection is closed.

mod budget;
mod buffer;
mod channels;
mod client;
mod close_reason;
mod cluster;
mod commands;
mod context;
mod framing;
pub(crate) mod io;
mod link;
mod masters;
mod ordering;
mod replies;
mod request;
mod session;
mod shared;
mod subscriptions;
mod topology;
mod tracking;

pub use client::Client;
pub use close_reason::CloseReason;
pub use shared::{Counter, InjectedBugs, Settings, Shared};
pub use topology::{Shard, Topology};

use crate::base::model::Address;
use crate::base::stdx::time::Instant;
use std::sync::Arc;

/// One attempt to connect to a server. A client never uses an ID twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Socket {
    Client,
    Link(LinkId),
}

/// Inputs for a link that the core has dropped are ignored.
pub enum Input<'a> {
    Received(Socket, &'a [u8]),
    /// The socket took this many bytes of [`Client::output`].
    Written(Socket, usize),
    /// The client sends no more, but may still read.
    ClientEof,
    /// The socket failed. For a link, also its end of file or a failed attempt to connect.
    Closed(Socket),
    /// `is_loopback` means that the server may take the link for a local client.
    Connected {
        link: LinkId,
        is_loopback: bool,
    },
    Topology(Arc<Topology>),
    /// [`Client::deadline`] has passed. An early timer is harmless.
    Timer,
    /// The proxy accepts no more connections, and ends at `exit_at` at the latest.
    PortClosed {
        exit_at: Instant,
    },
    /// Finish the requests that have arrived, and any open transaction, then close.
    Drain,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    Connect {
        link: LinkId,
        address: Address,
    },
    Disconnect(LinkId),
    /// The topology may be out of date.
    RefreshTopology,
    /// The last action. The shell writes the remaining output of each socket, then closes them all.
    Close(CloseReason),
}

/// An error closes the client.
type Outcome<T = ()> = Result<T, CloseReason>;
