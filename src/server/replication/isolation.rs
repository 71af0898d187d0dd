//! A master that may have been replaced serves no reads. They first wait for the lease, as writes do. After down-after
//! the master is *isolated*, and sends its clients away: readers, blocked clients and subscribers would otherwise
//! never look for the successor.
//!
//! A lost lease alone is not enough. While every other server of the group still follows this master, only the
//! sentinels are missing and its data is current.

use super::Replicator;
use crate::base::config::server::ServerConfig;
use crate::base::model::{Address, lease};
use crate::base::session::{Session, SessionId};
use crate::base::stdx::time::Instant;
use crate::data::commands::CommandError;
use crate::server::Level;
use crate::server::context::Context;

const CLUSTER_ERROR: &str = "CLUSTERDOWN This master has lost its sentinels and may have been replaced";

impl Replicator {
    #[inline]
    pub(crate) fn is_isolated(&self, now: Instant) -> bool {
        self.master.write_hold.has_timed_out() && self.is_master() && self.may_be_replaced(now)
    }

    /// Whether another server may have become the master since this one last held the lease.
    #[cold]
    pub(crate) fn may_be_replaced(&self, now: Instant) -> bool {
        match self.is_awaiting_role() {
            true => self.supervision.was_master() && self.other_servers().next().is_some(),
            false => self.lacks_lease(now) && self.possible_successor(now).is_some(),
        }
    }

    /// Called while the write hold has timed out. Returns whether the isolation begins at this tick.
    pub(super) fn tick_isolation(&mut self, cx: &mut Context, now: Instant) -> bool {
        let successor = self.possible_successor(now).cloned();
        let was_isolated = std::mem::replace(&mut self.master.write_hold.was_isolated, successor.is_some());
        let Some(successor) = successor.filter(|_| !was_isolated) else { return false };
        let message = format!(
            "no write lease and no contact with {successor}, which may be the master now: disconnecting clients \
             until the lease is renewed"
        );
        cx.log(Level::Warning, message);
        true
    }

    /// Also those outside the sync set, because one that has just left it can still be promoted.
    fn other_servers(&self) -> impl Iterator<Item = &Address> {
        self.supervision.peers.iter().chain(&self.supervision.servers).filter(|at| !at.is_placeholder())
    }

    /// A server of the group that is not known to follow this master.
    fn possible_successor(&self, now: Instant) -> Option<&Address> {
        let validity = lease::ack_validity(self.supervision.ttl).max(lease::ACK_VALIDITY_MIN);
        self.other_servers().find(|server| {
            let mut links = self.replicas.attached().filter(|replica| replica.address == **server);
            // A replica sends nothing during a full sync.
            !links
                .any(|replica| !replica.is_online() || replica.fresh_at.is_some_and(|at| now < at + validity))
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
