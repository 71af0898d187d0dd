//! Role changes, which reach every component in a fixed order.
//!
//! A master gives up its role in these steps:
//! 1. Replication decides whether the switchover is planned, while the pause and the lease still show it.
//! 2. The open transaction is closed and the stream is flushed, so that every executed write is in it.
//! 3. Blocked and held clients are disconnected, as [`super::role_loss`] describes. In a cluster, routing redirects them instead.
//! 4. Replicas get the end of the stream.
//! 5. Under supervision, the reply gate closes and clients are disconnected.
//! 6. Replication enters the new epoch and role. Only then does a link to the new master start.
//!
//! A promotion has these steps:
//! 1. Replication drops its link and its replicas, and takes a new replication ID.
//! 2. Persistence records the new history, and rewrites an AOF that lacks a partly applied transaction.
//! 3. Under supervision, the new epoch starts with the gate closed, and commits take the group's mode.

use super::Server;
use crate::base::model::{Address, Epoch};
use crate::base::resp::spec::{MAY_REPLICATE, READONLY, WRITE};
use crate::base::session::pause::PauseReason;
use crate::base::session::{Session, SessionId};
use crate::base::stdx::time::Now;
use crate::data::commands::CommandResult;
use crate::server::Level;
use crate::server::admin::shutdown::ShutdownState;
use crate::server::cluster::Cluster;
use crate::server::supervision::state::Record;
use crate::server::supervision::state::orders::{Order, Pending};

impl Server {
    /// Becomes master on a sentinel's order or on release. A failed transaction may be only partly applied at
    /// that time.
    pub(crate) fn promote(&mut self, now: Now) {
        let has_partial_write = self.replication.has_partial_write();
        self.become_master();
        if has_partial_write {
            // The AOF lacks the partly applied transaction, and later writes may depend on it.
            self.invalidate_aof(now);
        }
    }

    /// Makes this server a master if it is not one. It takes a new replication ID, and the old one stays valid up to
    /// the current offset.
    pub(super) fn become_master(&mut self) {
        if self.replication.is_replica()
            && let Some(replid) = self.replication.enter_master_role(&mut self.cx)
        {
            self.persistence.begin_history(&self.cx, &mut self.replication, replid);
        }
    }

    /// Starts replicating from `master`, reconnecting if it is already the master.
    pub(crate) fn become_replica(&mut self, now: Now, master: Address, stock: bool) {
        let supervised = self.replication.is_supervised();
        // A supervised server disconnects its clients instead, so that they ask the sentinels.
        if !supervised && !self.cx.config.cluster.enabled && self.replication.is_master() {
            self.blocking.redirect(&mut self.cx, &master);
        }
        // Without sentinels, the new master may lack this server's last writes.
        let delivers_last_writes = !supervised && self.replication.is_master();
        self.leave_master_role(now, supervised);
        self.replication.enter_replica_role(&mut self.cx, now, master, stock, delivers_last_writes);
    }

    /// Enters the awaiting role: replicates from no master and acknowledges no writes.
    pub(crate) fn become_awaiting(&mut self, now: Now) {
        self.leave_master_role(now, true);
        self.replication.enter_awaiting_role(&mut self.cx);
    }

    /// Stops all master-only activity. Clients of a supervised master are disconnected so that they ask a
    /// sentinel again. Replies that wait at the gate are discarded unless the switchover is planned.
    fn leave_master_role(&mut self, now: Now, should_disconnect: bool) {
        if self.replication.is_replica() {
            return;
        }
        self.replication.begin_demotion(&self.cx, now.mono);
        self.end_exec_for_replicas();
        // Executed writes must reach the stream before it ends.
        self.replication.flush(now);
        if self.cx.config.cluster.enabled {
            // Routing holds and redirects the clients from here on, so the pause of a switchover can end.
            self.cluster.on_demoted(now.mono);
            self.end_acknowledgement_waits();
            if should_disconnect && !self.stream_is_held() {
                self.cx.hub.end_pause(None);
            }
        } else {
            self.close_blocked_clients(should_disconnect);
            self.replication.resume_held_writes(&mut self.cx, should_disconnect);
        }
        self.cx.hub.resume_attached_links();
        self.replication.end_stream(&mut self.cx);
        if should_disconnect {
            self.replication.end_replies(self.commits.last_committed());
            self.disconnect_clients(now);
        }
    }

    /// Reconnects without asking for a partial resync.
    pub(crate) fn follow_with_full_sync(&mut self, now: Now, master: Address, stock: bool) {
        self.become_replica(now, master, stock);
        self.replication.require_full_sync();
    }

    /// Executes a REPLICAOF. Inside a transaction it waits for the last write, because a replica's own writes
    /// would be in no replication stream.
    pub(crate) fn follow_deferred_master(&mut self, now: Now) {
        if let Some(master) = self.replication.take_deferred_master(&mut self.cx) {
            self.become_replica(now, master, false);
        }
    }

    pub(super) fn abort_failover(&mut self, why: &str) {
        if self.replication.drop_failover(&mut self.cx, why) {
            self.become_master();
        }
        self.cx.hub.unpause(PauseReason::Failover);
    }

    /// Whether the command accesses data and so must wait while the new master is being chosen.
    pub(crate) fn must_wait_for_master(&self, session: &Session, argv: &[&[u8]]) -> bool {
        if session.is_attached || self.replication.is_replica_or_sentinel(session) {
            return false;
        }
        let flags = self.cx.table.find(argv[0]).map_or(0, |id| self.cx.table.entry(id).spec.flags);
        (flags | self.transactions.flags(session.id)) & (READONLY | WRITE | MAY_REPLICATE) != 0
    }

    /// Executes a sentinel's order, which is on disk if it has to be.
    pub(super) fn execute_order(&mut self, now: Now, request: &Pending) {
        if !self.replication.begin_order(&mut self.cx, now, request) {
            return;
        }
        let Pending { group, epoch, .. } = request;
        match &request.order {
            Order::Lease { grant, on_call } => {
                self.replication.renew_lease(&mut self.cx, now, request, grant, *on_call);
                self.supervisor.persist_peers(&mut self.cx, &mut self.replication, now);
                self.update_commits(now);
            }
            Order::Fence => {
                self.become_awaiting(now);
                self.replication.enter_epoch(request);
                self.cx.log(Level::Warning, format!("fenced at epoch {epoch} of '{group}'"));
            }
            Order::Supply => self.replication.begin_supply(&mut self.cx, *epoch),
            Order::Promote => {
                self.promote(now);
                self.replication.end_promotion(&mut self.cx, now, request);
                self.update_commits(now);
                self.cx.log(Level::Warning, format!("promoted: master of '{group}' at epoch {epoch}"));
            }
            Order::Follow { master, stock, fork } => {
                if let Some(fork) = fork {
                    self.replication.keep_divergent(&mut self.cx, fork, self.persistence.aof().is_on());
                }
                // Leave the current role under the old epoch, and start the link under the new one.
                self.become_awaiting(now);
                self.replication.enter_epoch(request);
                self.become_replica(now, master.clone(), *stock);
                if self.replication.end_demotion(now) {
                    self.replication.set_asks_for_fork(fork.is_none());
                    self.cx.hub.end_pause(None);
                    self.disconnect_clients(now);
                }
            }
        }
    }

    /// Restores the state file at startup. The epoch is kept, but a sentinel must assign the role again.
    pub(crate) fn restore_supervision(&mut self, now: Now, record: Record) {
        self.become_awaiting(now);
        self.replication.restore_record(record);
    }

    /// Ends supervision. `epoch` is `None` when an operator sent the command.
    pub(super) fn release(&mut self, session: &mut Session, now: Now, epoch: Option<Epoch>) -> CommandResult {
        let release = self.supervisor.begin_release(
            &mut self.cx,
            &mut self.replication,
            now,
            epoch,
            self.scripting.is_busy(),
        )?;
        if self.replication.is_awaiting_role() {
            match &release.master {
                Some(master) => self.become_replica(now, master.clone(), false),
                None => self.promote(now),
            }
        }
        self.forget_map(now);
        self.supervisor.persist_release(&mut self.cx, session, release);
        Ok(())
    }
}

/// The connections that outlast a role change, besides replicas and sentinels: cluster links, and a client that sent
/// SHUTDOWN, which would interpret a disconnect as the process having exited.
pub(super) fn stays_connected(shutdown: &ShutdownState, cluster: &Cluster) -> impl Fn(SessionId) -> bool {
    |id| shutdown.was_requested_by(id) || cluster.bus().is_link(id)
}
