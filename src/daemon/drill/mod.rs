//! Failover drills: a canary writes like a normal client, a `FaultInjector` injects the fault, and the
//! results are recorded for evaluation.
//!
//! The submodules cover master discovery, the canary, status queries, the checks before a drill, the sequence
//! of steps, and fault injection for live deployments.

mod canary;
mod discovery;
mod initial_state;
mod live;
mod observer;
mod preflight;
mod runner;

pub use live::run as run_live;
pub use preflight::preflight_check;
pub use runner::{DrillPlan, FaultInjector, Progress, run_drill};

#[doc(hidden)]
pub use crate::daemon::compat::in_drill::*;
use crate::model::Address;
use crate::net::client::{Client, ClientError};
use crate::net::dial::Dialer;
use crate::net::link::Route;
use crate::sentinel::Auth;
use std::time::Duration;

/// The group and sentinels that a drill runs against, with credentials.
#[derive(Clone, Debug)]
pub struct DrillTarget {
    pub group: String,
    pub sentinels: Vec<Address>,
    pub sentinel_auth: Option<Auth>,
    pub data_auth: Option<Auth>,
    /// Transport settings for connections to the sentinels.
    pub sentinel_route: Route,
    pub data_route: Route,
}

/// Reserved prefix of all keys that drills write. The keys are deleted when the drill ends.
pub const PREFIX: &str = "vedette:drill:";

const CONNECT_DEADLINE: Duration = Duration::from_millis(500);
const CALL_DEADLINE: Duration = Duration::from_secs(1);
/// Polling interval.
const POLL: Duration = Duration::from_millis(100);

/// Lists the health problems of the sentinels and the given data servers. Empty if all are healthy.
pub async fn health_problems(target: &DrillTarget, servers: &[Address]) -> Vec<String> {
    observer::health_problems(target, servers).await
}

/// The Raft leader according to this sentinel.
pub async fn leader_of(sentinel: &Address, sentinels: &[Address]) -> Option<Address> {
    let target = DrillTarget::open("", sentinels);
    let status = observer::status(&target, sentinel).await?;
    let leader = status.raft_leader?;
    if leader == status.node {
        return Some(sentinel.clone());
    }
    status.peers.into_iter().find(|peer| peer.id == leader).map(|peer| peer.address)
}

/// Requests a planned switchover from sentinels that need no password.
pub async fn switchover_of(group: &str, sentinels: &[Address]) -> Result<(), String> {
    live::switchover(&DrillTarget::open(group, sentinels), None).await
}

impl DrillTarget {
    /// A target without authentication or TLS.
    pub fn open(group: &str, sentinels: &[Address]) -> Self {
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

/// The keys of one drill.
#[derive(Clone, Debug)]
pub(crate) struct Keys {
    /// A set of the canary's numbers.
    pub(crate) canary: String,
    /// Written before the fault. A server that lacks it has lost its data.
    pub(crate) baseline: String,
    /// Written by the client that stays connected to the old master.
    pub(crate) late: String,
}

impl Keys {
    pub(crate) fn of(id: u64) -> Self {
        // The keys share a hash tag, so they would map to one slot in Redis Cluster.
        let key = |what: &str| format!("{PREFIX}{{{id}}}:{what}");
        Keys { canary: key("canary"), baseline: key("baseline"), late: key("late") }
    }

    pub(crate) fn all(&self) -> [&str; 3] {
        [&self.canary, &self.baseline, &self.late]
    }
}
