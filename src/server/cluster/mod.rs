//! Cluster mode on a data server: the slot map, routing, slot moves and pub/sub between servers.

pub mod link;
pub(crate) mod topology;

use link::LinkIds;
use topology::Topology;

/// The state of cluster mode. A standalone server leaves it empty.
#[derive(Default)]
pub(crate) struct Cluster {
    /// `None` until the server has a slot map.
    pub(crate) topology: Option<Topology>,
    pub(crate) link_ids: LinkIds,
}
