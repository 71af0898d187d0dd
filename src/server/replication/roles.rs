//! Role transitions between master, replica and awaiting, and the cleanup that each requires.

use super::recovery::Recovery;
use super::replica::Replica;
use super::{Role, Upstream};
use crate::model::{Address, Durability, ReplId};
use crate::resp::spec::{MAY_REPLICATE, READONLY, WRITE};
use crate::server::{Action, Level, Server};
use crate::session::{Class, Session};
use crate::stdx::Rng;
use crate::stdx::time::{Duration, Instant, Now};

/// Maximum time for which clients of a fenced master stay connected while waiting for the new master.
const DISCONNECT_DELAY_MAX: Duration = Duration::from_secs(1);
/// For this long after a demotion, clients may still be sent here by a sentinel with stale information.
const MISDIRECTED_CLIENT_WINDOW: Duration = Duration::from_secs(1);

/// Time after a promotion by which sentinels list the other servers as replicas instead of this one.
const READER_DISCONNECT_DELAY: Duration = Duration::from_millis(500);

/// A random uuid, version 4.
pub fn new_uuid(rng: &mut Rng) -> String {
    crate::model::ids::node_uuid(rng)
}

impl Server {
    /// Becomes master on a sentinel's order or on release. A failed transaction may be only partly applied at
    /// that time.
    pub(crate) fn promote(&mut self, now: Now) {
        let has_partial_write = self.replication.recovery.has_partial_write();
        self.become_master();
        if has_partial_write {
            // The AOF lacks the partly applied transaction, and later writes may depend on it.
            self.invalidate_aof(now);
        }
    }

    /// Makes this server a master if it is not one. It takes a new replication ID, and the old one stays
    /// valid up to the current offset.
    pub(crate) fn become_master(&mut self) {
        let was_master = matches!(self.replication.role, Role::Master);
        if was_master {
            return;
        }
        self.stop_following();
        self.replication.role = Role::Master;
        self.replication.follows_configured_master = false;
        self.replication.synced = true;
        self.replication.recovery = Recovery::default();
        self.cx.hub.role = "master";
        let replid = ReplId::random(&mut self.cx.rng);
        if self.replication.stream.is_active() || self.replication.holds_modified_data() {
            self.begin_history(replid);
        }
        // Replicas reconnect and resync partially under the new ID. Connections still in the handshake can
        // stay.
        self.replication.replicas.close_where(Replica::is_attached);
        self.replication.freshness.clear();
        self.replication.refresh_gate();
        let offset = self.replication.stream.offset();
        self.cx.log(Level::Warning, format!("this server is master now, from offset {offset} on"));
    }

    /// Starts replicating from `master`, reconnecting if it is already the master.
    pub(crate) fn become_replica(&mut self, now: Now, master: Address, stock: bool) {
        let supervised = self.replication.supervision.is_supervised();
        // A supervised server disconnects its clients instead, so that they ask the sentinels.
        if !supervised && !self.cx.config.cluster.enabled && self.replication.is_master() {
            self.redirect_blocked(&master);
        }
        // Without sentinels, the new master may lack this server's last writes.
        let delivers_last_writes = !supervised && self.replication.is_master();
        self.leave_master_role(now, supervised);
        if !delivers_last_writes {
            // Replicas that have not read the end of the old stream by now will get it from the new master.
            self.replication.replicas.close_where(|replica| replica.is_closed);
        }
        self.stop_following();
        // Data without a replication stream does not count as synced.
        if !self.replication.stream.is_active() {
            self.replication.synced = false;
        }
        self.cx.hub.role = "replica";
        self.replication.recovery.follow(now.mono, &master, self.replication.supervision.epoch);
        let mut upstream = Upstream::new(master.clone(), stock, now.mono);
        // A partial resync does not repeat the SELECT.
        upstream.select(self.replication.restored_db);
        self.replication.role = Role::Replica(Box::new(upstream));
        let generation = self.replication.generation;
        self.cx.actions.push(Action::Follow { generation });
        self.cx.log(Level::Warning, format!("this server follows {master}"));
    }

    /// Enters the awaiting role: replicates from no master and acknowledges no writes.
    pub(crate) fn become_awaiting(&mut self, now: Now) {
        self.leave_master_role(now, true);
        self.stop_following();
        self.cx.hub.role = "replica";
        self.replication.role = Role::Awaiting;
    }

    fn stop_following(&mut self) {
        self.replication.master_durability = Durability::Async;
        if self.replication.presence.take().is_some() {
            self.replication.generation += 1;
            self.cx.actions.push(Action::Unfollow);
        }
        self.replication.generation += 1;
        if let Some(db) = self.replication.upstream().map(Upstream::db) {
            self.replication.restored_db = db;
            self.cx.actions.push(Action::Unfollow);
        }
    }

    /// Stops all master-only activity. Clients of a supervised master are disconnected so that they ask a
    /// sentinel again, and unsent replies are discarded unless the switchover is planned.
    fn leave_master_role(&mut self, now: Now, should_disconnect: bool) {
        if !matches!(self.replication.role, Role::Master) {
            return;
        }
        let is_planned = self.is_planned_demotion(now.mono);
        self.replication.switched_over_at = is_planned.then_some(now.mono);
        self.end_exec_for_replicas();
        // Executed writes must reach the stream before it ends.
        self.replication.flush(now);
        if self.cx.config.cluster.enabled {
            // Routing holds and redirects the clients from here on, so the pause of a switchover can end.
            self.cluster.demoted_at = Some(now.mono);
            self.end_acknowledgement_waits();
            if should_disconnect && !self.stream_is_held() {
                self.cx.hub.end_pause(None);
            }
        } else {
            self.unblock_all(should_disconnect);
            self.resume_held_writes(should_disconnect);
        }
        self.abort_full_sync();
        // A planned switchover waits until the standby has reached the offset that this master reported.
        self.replication.replicas.finish();
        if should_disconnect {
            if is_planned {
                self.cx.gate.release_generation(self.commits.last_committed());
            }
            self.replication.silence();
            self.disconnect_clients(now);
            // Clients reconnect here until a new master is announced.
            self.replication.supervision.is_sought = true;
        }
    }

    /// After a promotion, disconnects clients that connected to read from a replica, so that they do not stay
    /// on the master forever. Redis Sentinel does the same, but this waits until a replica is available and
    /// spares clients that have since written.
    pub(crate) fn disconnect_replica_readers(&mut self, now: Now) {
        let Some(promoted_at) = self.replication.supervision.promoted_at else { return };
        let is_master = matches!(self.replication.role, Role::Master);
        let has_replica = self.replication.replicas.online().next().is_some();
        if is_master && (now.mono.since(promoted_at) < READER_DISCONNECT_DELAY || !has_replica) {
            return;
        }
        self.replication.supervision.promoted_at = None;
        if is_master && !self.cx.config.cluster.enabled {
            let supervisors = &self.replication.supervision.supervisors;
            self.cx.hub.close_where(|session| {
                session.reads_replica && session.class == Class::Normal && !supervisors.contains(&session.id)
            });
        }
    }

    /// Disconnects ordinary clients. In a planned switchover, where writes are paused, they stay until the
    /// new master is known. Cluster clients stay connected, because MOVED tells them more than a disconnect.
    pub(crate) fn disconnect_clients(&mut self, now: Now) {
        if !self.cx.config.cluster.enabled {
            self.close_client_connections(now.mono);
        }
    }

    pub(crate) fn close_client_connections(&mut self, now: Instant) {
        let supervisors = &self.replication.supervision.supervisors;
        let until = now + DISCONNECT_DELAY_MAX;
        // A client that sent SHUTDOWN stays connected, because it would interpret a disconnect as the process
        // having exited.
        let ending = &self.shutdown;
        let is_client = |session: &Session| {
            session.class != Class::Replica
                && !supervisors.contains(&session.id)
                && !ending.was_requested_by(session.id)
                && !self.cluster.bus.is_link(session.id)
        };
        match self.replication.switched_over_at {
            Some(_) => self.cx.hub.disconnect_gracefully(until, is_client),
            None => self.cx.hub.send_away(until, is_client),
        }
    }

    /// Whether the command accesses data and so must wait while the new master is being chosen.
    pub(crate) fn must_wait_for_master(&self, session: &Session, argv: &[&[u8]]) -> bool {
        if session.class == Class::Replica || self.replication.supervision.supervisors.contains(&session.id) {
            return false;
        }
        let flags = self.cx.table.find(argv[0]).map_or(0, |id| self.cx.table.entry(id).spec.flags);
        (flags | self.transactions.flags(session.id)) & (READONLY | WRITE | MAY_REPLICATE) != 0
    }

    /// Whether a cluster client may have written here before this server was demoted. Its WAIT gets no error.
    pub(crate) fn predates_demotion(&self, session: &Session) -> bool {
        self.replication.is_replica() && self.cluster.demoted_at.is_some_and(|at| session.created <= at)
    }

    /// Whether the client was probably sent here by a sentinel that did not yet know the new master. It would
    /// get READONLY errors forever.
    pub(crate) fn is_misdirected(&self, session: &Session) -> bool {
        let demoted_at = self.replication.supervision.demoted_at.filter(|_| !self.cx.config.cluster.enabled);
        demoted_at.is_some_and(|at| session.created <= at + MISDIRECTED_CLIENT_WINDOW)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn uuid_has_version_4_format() {
        let uuid = super::new_uuid(&mut crate::stdx::Rng::with_seed(1));
        let parts: Vec<usize> = uuid.split('-').map(str::len).collect();
        assert_eq!(parts, [8, 4, 4, 4, 12]);
        assert_eq!(&uuid[14..15], "4");
        assert!("89ab".contains(&uuid[19..20]));
    }
}
