//! Replication's part in a change of role. The engine calls these steps in order with those of other components.

use super::recovery::Recovery;
use super::replica::Replica;
use super::{Replicator, Role, Upstream};
use crate::base::config::server::ServerConfig;
use crate::base::model::{Address, Durability, ReplId};
use crate::base::session::{Class, Session, SessionId};
use crate::base::stdx::Rng;
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::server::context::Context;
use crate::server::{Action, Level};

/// Maximum time for which clients of a fenced master stay connected while waiting for the new master.
const DISCONNECT_DELAY_MAX: Duration = Duration::from_secs(1);
/// For this long after a demotion, clients may still be sent here by a sentinel with stale information.
const MISDIRECTED_CLIENT_WINDOW: Duration = Duration::from_secs(1);
/// By this time after a master stops serving, the sentinels have normally named its successor.
const SUCCESSOR_EXPECTED_WITHIN: Duration = Duration::from_secs(5);

/// Time after a promotion by which sentinels list the other servers as replicas instead of this one.
const READER_DISCONNECT_DELAY: Duration = Duration::from_millis(500);

/// A random uuid, version 4.
pub(crate) fn new_uuid(rng: &mut Rng) -> String {
    crate::base::model::ids::node_uuid(rng)
}

impl Replicator {
    pub(crate) fn has_partial_write(&self) -> bool {
        self.replica.recovery.has_partial_write()
    }

    /// Takes the master role. Returns the ID of the new replication history, if one must begin.
    pub(crate) fn enter_master_role(&mut self, cx: &mut Context) -> Option<ReplId> {
        self.stop_following(cx);
        self.role = Role::Master;
        self.replica.follows_configured_master = false;
        self.synced = true;
        // Only an operator can promote a server with damaged files, after releasing it.
        self.modified_files.take_if(|files| *files == super::ModifiedFiles::Damaged);
        self.replica.recovery = Recovery::default();
        cx.hub.role = "master";
        let replid = ReplId::random(&mut cx.rng);
        // Replicas reconnect and resync partially under the new ID. Connections still in the handshake can
        // stay.
        self.replicas.close_where(Replica::is_attached);
        self.freshness.clear();
        self.refresh_gate();
        let offset = self.stream.offset();
        cx.log(Level::Warning, format!("this server is master now, from offset {offset} on"));
        (self.stream.is_active() || self.holds_modified_data()).then_some(replid)
    }

    pub(crate) fn enter_replica_role(
        &mut self,
        cx: &mut Context,
        now: Now,
        master: Address,
        stock: bool,
        delivers_last_writes: bool,
    ) {
        if !delivers_last_writes {
            // Replicas that have not read the end of the old stream by now will get it from the new master.
            self.replicas.close_where(|replica| replica.is_closed);
        }
        self.stop_following(cx);
        // Data without a replication stream does not count as synced.
        if !self.stream.is_active() {
            self.synced = false;
        }
        cx.hub.role = "replica";
        self.replica.recovery.follow(now.mono, &master, self.supervision.epoch);
        let mut upstream = Upstream::new(master.clone(), stock, now.mono);
        // A partial resync does not repeat the SELECT.
        upstream.select(self.restored_db);
        self.role = Role::Replica(Box::new(upstream));
        let generation = self.generation;
        cx.actions.push(Action::Follow { generation });
        cx.log(Level::Warning, format!("this server follows {master}"));
    }

    pub(crate) fn enter_awaiting_role(&mut self, cx: &mut Context) {
        self.stop_following(cx);
        cx.hub.role = "replica";
        self.role = Role::Awaiting;
    }

    fn stop_following(&mut self, cx: &mut Context) {
        self.replica.master_durability = Durability::Async;
        if self.presence.take().is_some() {
            self.generation += 1;
            cx.actions.push(Action::Unfollow);
        }
        self.generation += 1;
        if let Some(db) = self.upstream().map(Upstream::db) {
            self.restored_db = db;
            cx.actions.push(Action::Unfollow);
        }
    }

    /// The first step of a demotion: decides whether it is a planned switchover.
    pub(crate) fn begin_demotion(&mut self, cx: &Context, now: Instant) {
        self.master.switched_over_at = self.is_planned_demotion(cx, now).then_some(now);
        self.master.stopped_serving_at = Some(now);
    }

    /// A planned switchover waits until the standby has reached the offset that this master reported, so online
    /// replicas get the whole stream.
    pub(crate) fn end_stream(&mut self, cx: &mut Context) {
        self.abort_full_sync(cx);
        self.replicas.finish();
    }

    /// Discards the replies at the gate. A planned switchover first releases those up to the batch `committed`.
    pub(crate) fn end_replies(&mut self, committed: u64) {
        if self.master.switched_over_at.is_some() {
            self.gate.release_generation(committed);
        }
        self.silence();
        // Clients reconnect here until a new master is announced.
        self.supervision.is_sought = true;
    }

    /// After a promotion, disconnects clients that connected to read from a replica, so that they do not stay
    /// on the master forever. Redis Sentinel does the same, but this waits until a replica is available and
    /// spares clients that have since written.
    pub(crate) fn disconnect_replica_readers(&mut self, cx: &mut Context, now: Now) {
        let Some(promoted_at) = self.supervision.promoted_at else { return };
        let is_master = matches!(self.role, Role::Master);
        let has_replica = self.replicas.online().next().is_some();
        if is_master && (now.mono.since(promoted_at) < READER_DISCONNECT_DELAY || !has_replica) {
            return;
        }
        self.supervision.promoted_at = None;
        if is_master && !cx.config.cluster.enabled {
            let supervisors = &self.supervision.supervisors;
            cx.hub.close_where(|session| {
                session.reads_replica && session.class == Class::Normal && !supervisors.contains(&session.id)
            });
        }
    }

    pub(crate) fn close_client_connections(
        &self,
        cx: &mut Context,
        now: Instant,
        stays_connected: impl Fn(SessionId) -> bool,
    ) {
        cx.hub
            .send_away(now + DISCONNECT_DELAY_MAX, |session| self.is_application(session, &stays_connected));
    }

    pub(crate) fn is_replica_or_sentinel(&self, session: &Session) -> bool {
        session.class == Class::Replica || self.supervision.supervisors.contains(&session.id)
    }

    /// Whether the client connected so long after this server stopped serving that it probably has no other address.
    pub(crate) fn connected_during_outage(&self, cx: &Context, session: &Session) -> bool {
        let is_down = self.is_awaiting_role() || (self.is_master() && self.master.write_hold.has_timed_out());
        let since = self.master.stopped_serving_at.unwrap_or(cx.started.mono);
        is_down && session.created > since + SUCCESSOR_EXPECTED_WITHIN
    }

    /// Whether a client of this restarted, fenced or just demoted server may still take it for the master.
    pub(crate) fn is_taken_for_master(&self, config: &ServerConfig, session: &Session) -> bool {
        (self.is_awaiting_role() && self.supervision.is_sought) || self.is_misdirected(config, session)
    }

    /// Whether the client was probably sent here by a sentinel that did not yet know the new master. It would
    /// get READONLY errors forever.
    pub(crate) fn is_misdirected(&self, config: &ServerConfig, session: &Session) -> bool {
        let demoted_at = self.supervision.demoted_at.filter(|_| !config.cluster.enabled);
        demoted_at.is_some_and(|at| session.created <= at + MISDIRECTED_CLIENT_WINDOW)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn uuid_has_version_4_format() {
        let uuid = super::new_uuid(&mut crate::base::stdx::Rng::with_seed(1));
        let parts: Vec<usize> = uuid.split('-').map(str::len).collect();
        assert_eq!(parts, [8, 4, 4, 4, 12]);
        assert_eq!(&uuid[14..15], "4");
        assert!("89ab".contains(&uuid[19..20]));
    }
}
