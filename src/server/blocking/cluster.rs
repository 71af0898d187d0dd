//! Blocked clients in cluster mode. They get MOVED when their slot or the master role leaves this server, and
//! stay blocked, without being served, until the new owner is known.

use super::Kind;
use super::waits::Wait;
use crate::model::cluster::{Slot, key_slot};
use crate::server::Server;
use crate::server::cluster::routing::{Access, CLUSTER_DOWN};
use crate::session::Close;
use crate::stdx::time::Instant;
use bytes::Bytes;

impl Wait {
    /// Routing has checked that all keys are in one slot.
    fn slot(&self) -> Option<Slot> {
        self.keys.first().map(|key| key_slot(key))
    }

    fn writes(&self) -> bool {
        self.kind != Kind::Read { group: false }
    }
}

impl Server {
    pub(super) fn may_serve_blocked(&self, now: Instant, wait: &Wait) -> bool {
        let access = if wait.writes() { Access::Write } else { Access::ReplicaRead };
        wait.slot().is_none_or(|slot| self.serves_slot(now, slot, access))
    }

    /// Redirects the clients that this server no longer serves, and retries those that it serves again.
    pub(crate) fn reroute_blocked(&mut self, now: Instant) {
        let (mut redirected, mut stalled) = (Vec::new(), Vec::new());
        for (&id, wait) in &self.blocking.waits {
            let Some((session, slot)) = self.cx.hub.session(id).zip(wait.slot()) else { continue };
            if !self.serves_slot(now, slot, Access::of(session, wait.writes())) {
                match self.redirection(session, slot) {
                    Some(error) => redirected.push((id, error)),
                    None => stalled.push(id),
                }
            }
        }
        for (id, error) in redirected {
            self.end_wait(id, Some(&error));
        }
        let deadline = self.cluster.holds.blocked_deadline.take();
        if deadline.is_some_and(|deadline| deadline <= now) {
            for id in stalled {
                self.end_wait(id, Some(CLUSTER_DOWN));
                if let Some(session) = self.cx.hub.session(id) {
                    session.outbox.close(Close::AfterFlush);
                }
            }
        } else if !stalled.is_empty() {
            self.cluster.holds.blocked_deadline = deadline.or(Some(now + self.hold_timeout()));
        }
        if !self.blocking.is_empty() {
            // Signals for clients that could not be served were dropped.
            self.blocking.signal_all();
            self.blocking.stirred = true;
        }
    }

    /// Answers WAIT and WAITAOF on a demoted master with no acknowledgements, which is always a safe answer. An
    /// error would reach the application, because cluster clients cannot redirect a command without keys.
    pub(crate) fn end_acknowledgement_waits(&mut self) {
        for id in self.replication.waits.take_all() {
            self.cx.unblock(id, Bytes::from_static(b":0\r\n"), None);
        }
        for id in self.persistence.aof.waits.take_all() {
            self.cx.unblock(id, Bytes::from_static(b"*2\r\n:0\r\n:0\r\n"), None);
        }
    }
}
