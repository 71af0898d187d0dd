//! What the clients of a group see when this server loses the right to serve them: their outstanding replies, and
//! then a closed connection, as under Redis Sentinel. Job workers reconnect after a close but exit on an error, and
//! many libraries ask the sentinels again only after a close.
//!
//! The reply gate alone decides which outstanding replies may be sent. These clients still get an error:
//! - a client that connects to a settled replica, because it chose that server;
//! - a client that connects well into an outage, because some libraries resend a request after every close, forever;
//! - a cluster client, because a redirection tells it more;
//! - a link that a proxy has attached, because a marked refusal proves that the request did not run;
//! - a sentinel, whose connection also carries its orders.

use super::Server;
use super::roles::stays_connected;
use crate::base::resp::spec::MAY_REPLICATE;
use crate::base::session::{Class, Session, SessionId};
use crate::base::stdx::time::{Instant, Now};
use crate::server::pipeline::admit::{Candidate, Verdict, refuse_if};
use crate::server::replication::READ_ONLY;
use bytes::Bytes;

/// The errors that a missing role or lease causes. A master that is cut off also lacks its replicas.
const ROLE_ERRORS: [&str; 3] = ["READONLY ", "NOREPLICAS ", "MASTERDOWN "];

/// Zero acknowledgements are always a safe answer. After a bare close, a library could repeat the wait on the
/// successor, which would confirm a write that it never had.
pub(super) const UNCONFIRMED_WAIT: &[u8] = b":0\r\n";
pub(super) const UNCONFIRMED_WAITAOF: &[u8] = b"*2\r\n:0\r\n:0\r\n";

pub(super) fn is_role_error(text: &[u8]) -> bool {
    ROLE_ERRORS.iter().any(|code| text.starts_with(code.as_bytes()))
}

impl Server {
    /// Whether this client takes the server for its master, although the server has lost the role or the lease.
    #[cold]
    pub(super) fn must_find_master(&self, now: Instant, session: &Session) -> bool {
        let replication = &self.replication;
        let has_lost_role = match replication.is_master() {
            true => replication.lacks_lease(now),
            false => replication.is_taken_for_master(&self.cx.config, session),
        };
        has_lost_role
            && replication.is_supervised()
            && !self.cx.config.cluster.enabled
            && !session.is_attached
            && !session.is_named_sentinel()
            && replication.is_application(session, stays_connected(&self.shutdown, &self.cluster))
    }

    /// Ends the connection in place of the reply that starts at `mark`. The request must have written nothing.
    #[cold]
    pub(super) fn close_instead_of_refusing(
        &self,
        now: Instant,
        session: &mut Session,
        out: &mut Vec<u8>,
        mark: usize,
    ) {
        if !self.must_find_master(now, session) {
            return;
        }
        if self.replication.connected_during_outage(&self.cx, session) {
            // It keeps the error, but must still leave a server that may have been replaced.
            session.leaves |= self.replication.is_replica() || self.replication.is_isolated(now);
        } else {
            out.truncate(mark);
            session.leaves = true;
        }
    }

    /// A former master would accept a message as any replica does, and no other server would get it.
    #[cold]
    pub(super) fn check_message_reaches_group(
        &self,
        now: Instant,
        session: &Session,
        candidate: &Candidate<'_>,
    ) -> Verdict {
        let publishes = matches!(candidate.name, "publish" | "spublish" | "exec")
            && (candidate.flags | self.transactions.flags(session.id)) & MAY_REPLICATE != 0;
        refuse_if(publishes && self.must_find_master(now, session), READ_ONLY)
    }

    /// Whether the client may have written here before this server was replaced, so that its WAIT is answered as
    /// unconfirmed. If so, the client of a group is disconnected after the reply.
    pub(super) fn waits_on_former_master(&self, now: Instant, session: &mut Session) -> bool {
        let is_replica = self.replication.is_replica();
        if (is_replica || self.replication.is_isolated(now)) && self.must_find_master(now, session) {
            session.leaves = true;
            return true;
        }
        is_replica && self.cluster.demoted_at().is_some_and(|at| session.created <= at)
    }

    /// Removes the clients that are blocked in WAIT or WAITAOF, and returns each with its unconfirmed reply.
    pub(super) fn take_acknowledgement_waits(&mut self) -> Vec<(SessionId, &'static [u8])> {
        let waits = self.replication.take_waits().into_iter().map(|id| (id, UNCONFIRMED_WAIT));
        let aof_waits = self.persistence.aof_mut().waits.take_all();
        waits.chain(aof_waits.into_iter().map(|id| (id, UNCONFIRMED_WAITAOF))).collect()
    }

    /// Answers the direct clients that are blocked in WAIT or WAITAOF, and closes them. Returns the attached links that
    /// were blocked there.
    fn close_acknowledgement_waits(&mut self) -> Vec<SessionId> {
        let mut links = Vec::new();
        for (id, reply) in self.take_acknowledgement_waits() {
            match self.cx.hub.session(id).filter(|session| !session.is_attached).map(|it| it.outbox.clone()) {
                Some(outbox) => {
                    self.cx.unblock(id, Bytes::from_static(reply), None);
                    outbox.close_gracefully();
                }
                None => links.push(id),
            }
        }
        links
    }

    /// Disconnects the clients that are blocked on keys, in WAIT or in WAITAOF, after a demotion. Without
    /// `is_supervised`, they first get the error that Redis sends.
    pub(super) fn close_blocked_clients(&mut self, is_supervised: bool) {
        let waiting = match is_supervised {
            true => self.close_acknowledgement_waits(),
            false => self.take_acknowledgement_waits().into_iter().map(|(id, _)| id).collect(),
        };
        self.blocking.disconnect_all(&mut self.cx, waiting.into_iter(), is_supervised);
    }

    /// Disconnects the clients of an isolated master that send no request that it could refuse. A tracking client
    /// reads from its own cache.
    pub(super) fn close_passive_clients(&mut self) {
        self.close_acknowledgement_waits();
        let caches = !self.cx.config.allow_reads_when_down;
        self.cx.hub.close_where(|session| {
            (session.blocked || session.class == Class::PubSub || (session.tracks && caches))
                && !session.outbox.closes_gracefully()
                && self.replication.is_application(session, stays_connected(&self.shutdown, &self.cluster))
        });
    }

    /// Disconnects ordinary clients. In a planned switchover, where writes are paused, they stay until the
    /// new master is known.
    pub(super) fn disconnect_clients(&mut self, now: Now) {
        if !self.cx.config.cluster.enabled {
            self.replication.close_client_connections(
                &mut self.cx,
                now.mono,
                stays_connected(&self.shutdown, &self.cluster),
            );
        }
    }
}

#[cfg(test)]
#[path = "role_loss_tests.rs"]
mod tests;
