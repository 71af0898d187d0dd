//! Cluster mode on a data server: the slot map, routing, slot moves and pub/sub between servers.

pub mod link;
pub(crate) mod topology;
pub(crate) mod trim;

use crate::server::Server;
use crate::stdx::time::Now;
use link::{LinkEvent, LinkIds};
use topology::Topology;

/// The state of cluster mode. A standalone server leaves it empty.
#[derive(Default)]
pub(crate) struct Cluster {
    /// `None` until the server has a slot map.
    pub(crate) topology: Option<Topology>,
    pub(crate) link_ids: LinkIds,
}

impl Server {
    /// Passes the event to each user of links. A user ignores the links that it did not open.
    pub(crate) fn on_link_event(&mut self, _now: Now, _event: &LinkEvent) {}
}
