//! A master that may have been replaced sends its clients away. Readers, blocked clients and subscribers get no
//! error otherwise, so they would never look for the successor.
//!
//! A lost lease alone is not enough. While every replica that could be promoted still follows this master, only
//! the sentinels are missing and its data is current.
//!
//! If a replica outside the sync set is promoted, the master keeps serving reads, because it cannot tell that from
//! an outage of the sentinels. Only `--force` and `available` mode promote such a replica.

use super::Replicator;
use crate::base::config::server::ServerConfig;
use crate::base::model::Address;
use crate::base::session::{Session, SessionId};
use crate::base::stdx::time::{Duration, Instant};
use crate::data::commands::CommandError;
use crate::server::Level;
use crate::server::context::Context;

/// A working replica acknowledges at least once a second.
const REPLICA_SILENCE_MIN: Duration = Duration::from_secs(2);
/// Time for a replica to reconnect, or for this server to read its links after a stall of its own.
const CONFIRM_AFTER: Duration = Duration::from_secs(1);
const CLUSTER_ERROR: &str = "CLUSTERDOWN This master has lost its sentinels and may have been replaced";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Isolation {
    #[default]
    None,
    Suspected(Instant),
    Confirmed,
}

impl Replicator {
    #[inline]
    pub(crate) fn is_isolated(&self, now: Instant) -> bool {
        self.master.write_hold.isolation == Isolation::Confirmed && self.lacks_lease(now)
    }

    /// Called while the write hold has timed out. Returns whether the isolation is confirmed at this tick.
    pub(super) fn tick_isolation(&mut self, cx: &mut Context, now: Instant) -> bool {
        let state = self.master.write_hold.isolation;
        self.master.write_hold.isolation = match (self.possible_successor(now), state) {
            (None, _) => Isolation::None,
            (Some(_), Isolation::None) => Isolation::Suspected(now),
            (Some(replica), Isolation::Suspected(since)) if now.since(since) >= CONFIRM_AFTER => {
                let message = format!(
                    "no write lease and no contact with {replica}, which may be the master now: disconnecting \
                     clients until the lease is renewed"
                );
                cx.log(Level::Warning, message);
                Isolation::Confirmed
            }
            (Some(_), state) => state,
        };
        state != Isolation::Confirmed && self.master.write_hold.isolation == Isolation::Confirmed
    }

    /// A replica that this master had at its last lease and that no longer follows it.
    fn possible_successor(&self, now: Instant) -> Option<&Address> {
        let supervision = &self.supervision;
        let limit = supervision.down_after.max(REPLICA_SILENCE_MIN);
        supervision.peers.iter().filter(|peer| !peer.is_placeholder()).find(|peer| {
            let mut links = self.replicas.attached().filter(|replica| replica.address == **peer);
            // A replica sends nothing during a full sync.
            !links.any(|replica| !replica.is_online() || now.since(replica.heard_at) < limit)
        })
    }

    /// Whether a role change disconnects this session.
    pub(crate) fn is_application(
        &self,
        session: &Session,
        stays_connected: impl Fn(SessionId) -> bool,
    ) -> bool {
        !self.is_replica_or_sentinel(session) && !stays_connected(session.id)
    }

    /// Also closes a cluster client or an attached link after the reply, because many look for the master only then.
    pub(crate) fn isolation_error(
        &self,
        config: &ServerConfig,
        session: &mut Session,
        stays_connected: impl Fn(SessionId) -> bool,
    ) -> CommandError {
        session.leaves |= self.is_application(session, &stays_connected);
        if config.cluster.enabled { CLUSTER_ERROR.into() } else { self.lease_error() }
    }
}
