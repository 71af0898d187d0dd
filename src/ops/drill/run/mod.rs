//! Failover drills: a canary writes like a normal client, a `FaultInjector` injects the fault, and the
//! results are recorded for evaluation.
//!
//! The submodules cover master discovery, the canary, status queries, the checks before a drill, the sequence
//! of steps, the additional steps on a cluster, and fault injection for live deployments.

mod canary;
mod cluster;
mod cluster_writer;
mod discovery;
mod initial_state;
mod keys;
mod live;
mod observer;
mod preflight;
mod proxy_clients;
mod runner;
mod slot_move;
mod zone;

pub(crate) use live::run as run_live;
pub(crate) use observer::is_durability_in_force;
pub(crate) use preflight::fault_refusal;
pub(crate) use preflight::preflight_check;
pub use runner::Progress;
pub(crate) use runner::{DrillOutcome, DrillVariant, run_drill_with};
pub(crate) use runner::{DrillPlan, FaultInjector};
pub(crate) use slot_move::MoveSide;
pub(crate) use zone::require_survival;

use crate::base::model::Address;
use crate::base::model::auth::Auth;
use crate::io::net::client::{Client, ClientError};
use crate::io::net::dial::Dialer;
use crate::io::net::probe_link::Route;
use std::time::Duration;

/// The group and sentinels that a drill runs against, with credentials.
#[derive(Clone, Debug)]
pub(crate) struct DrillTarget {
    pub group: String,
    pub sentinels: Vec<Address>,
    pub sentinel_auth: Option<Auth>,
    pub data_auth: Option<Auth>,
    /// Transport settings for connections to the sentinels.
    pub sentinel_route: Route,
    pub data_route: Route,
}

/// Reserved prefix of all keys that drills write. The keys are deleted when the drill ends.
pub(crate) const PREFIX: &str = "vedette:drill:";

const CONNECT_DEADLINE: Duration = Duration::from_millis(500);
const CALL_DEADLINE: Duration = Duration::from_secs(1);
/// Polling interval.
const POLL: Duration = Duration::from_millis(100);

/// Lists the health problems of the sentinels and the given data servers. Empty if all are healthy.
pub(crate) async fn health_problems(target: &DrillTarget, servers: &[Address]) -> Vec<String> {
    observer::health_problems(target, servers).await
}

/// Whether every sentinel reports a cluster that serves all slots and whose servers have the current map.
pub(crate) async fn is_cluster_serving(target: &DrillTarget) -> bool {
    for sentinel in &target.sentinels {
        let clusters = observer::status(target, sentinel).await.map(|status| status.clusters);
        if !clusters.iter().flatten().any(|cluster| cluster.serving && cluster.converged) {
            return false;
        }
    }
    true
}

/// The Raft leader according to this sentinel.
pub(crate) async fn leader_of(sentinel: &Address, sentinels: &[Address]) -> Option<Address> {
    let target = DrillTarget::open("", sentinels);
    let status = observer::status(&target, sentinel).await?;
    let leader = status.raft_leader?;
    if leader == status.node {
        return Some(sentinel.clone());
    }
    status.peers.into_iter().find(|peer| peer.id == leader).map(|peer| peer.address)
}

/// Requests a planned switchover from sentinels that need no password.
pub(crate) async fn switchover_of(group: &str, sentinels: &[Address]) -> Result<(), String> {
    live::switchover(&DrillTarget::open(group, sentinels), None).await
}

impl DrillTarget {
    /// A target without authentication or TLS.
    pub(crate) fn open(group: &str, sentinels: &[Address]) -> Self {
        let route = Route { ways: Dialer::plain(), tls: None };
        DrillTarget {
            group: group.to_owned(),
            sentinels: sentinels.to_vec(),
            sentinel_auth: None,
            data_auth: None,
            sentinel_route: route.clone(),
            data_route: route,
        }
    }

    /// Opens an authenticated connection to a sentinel.
    async fn to_sentinel(&self, at: &Address, deadline: Duration) -> Result<Client, ClientError> {
        Client::connect(at, self.sentinel_auth.as_ref(), &self.sentinel_route, deadline).await
    }

    /// Opens an authenticated connection to a data server.
    async fn to_server(&self, at: &Address, deadline: Duration) -> Result<Client, ClientError> {
        Client::connect(at, self.data_auth.as_ref(), &self.data_route, deadline).await
    }
}
