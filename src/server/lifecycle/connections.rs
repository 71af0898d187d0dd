//! Session lifecycle: open, block, unblock with a deferred reply, and close.

use crate::server::{Level, Server};
use crate::session::outbox::Hold;
use crate::session::{Outbox, Refusal, Session, SessionId};
use crate::stdx::time::{Duration, Instant, Now};
use bytes::Bytes;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

impl Server {
    /// Opens a session for a new connection. Returns its ID and whether it is already authenticated, or the
    /// reason for refusal.
    pub fn open(
        &mut self,
        now: Now,
        peer: SocketAddr,
        local: SocketAddr,
        outbox: Arc<Outbox>,
    ) -> Result<(SessionId, bool), Refusal> {
        match self.hub.open(now, peer, local, outbox) {
            Ok(id) => Ok((id, !self.hub.auth.is_required())),
            Err(refusal) => {
                self.log_refusal(now, peer, refusal);
                Err(refusal)
            }
        }
    }

    /// Like `open`, for a TCP connection without TLS.
    pub(crate) fn open_plaintext(
        &mut self,
        now: Now,
        peer: SocketAddr,
        local: SocketAddr,
        outbox: Arc<Outbox>,
    ) -> Result<(SessionId, bool), Refusal> {
        self.open(now, peer, local, outbox).inspect(|&(id, _)| self.hub.note_plaintext(id))
    }

    /// Like `open`, for a connection on the Unix socket at `path`.
    pub fn open_unix(
        &mut self,
        now: Now,
        path: &Arc<str>,
        outbox: Arc<Outbox>,
    ) -> Result<(SessionId, bool), Refusal> {
        let opened = self.hub.open_unix(now, path, outbox);
        opened.map(|id| (id, !self.hub.auth.is_required())).inspect_err(|&refusal| {
            self.log_refusal(now, (Ipv4Addr::LOCALHOST, 0).into(), refusal);
        })
    }

    /// Logs at most one line per second, so that a reconnect loop cannot fill the disk.
    fn log_refusal(&mut self, now: Now, peer: SocketAddr, refusal: Refusal) {
        let is_recent = |last: Instant| now.mono.since(last) < Duration::from_secs(1);
        if self.refusal_logged_at.is_some_and(is_recent) {
            return;
        }
        self.refusal_logged_at = Some(now.mono);
        let reason = match refusal {
            Refusal::TooMany => "maxclients reached; raise it, or inspect the connections with CLIENT LIST",
            Refusal::Protected => {
                "protected mode requires a password for clients on other machines; set requirepass"
            }
        };
        let count = self.hub.connections_rejected;
        self.log(Level::Warning, format!("refused {peer} ({count} so far): {reason}"));
    }

    /// Releases all state of a closed connection.
    pub fn close(&mut self, id: SessionId) {
        self.forget_transaction(id);
        self.monitors.forget(id);
        self.cluster.bus.forget(id);
        self.blocking.forget(id);
        self.aof.waits.forget(id);
        self.cluster.holds.forget(id);
        self.replication.session_closed(id);
        self.pending_calls.forget(id);
        self.admin.ending.forget(id);
        self.hub.close(id);
    }

    /// Blocks a session until [`Server::unblock`]: it runs no further requests, and the current reply is
    /// deferred. The calling handler must not write a reply.
    pub(crate) fn block(&mut self, session: &mut Session) {
        session.blocked = true;
        session.memory.blocked_command = 0;
    }

    /// Sends the deferred reply of a blocked session. `gated` is set if the reply acknowledges a write.
    pub(crate) fn unblock(&mut self, id: SessionId, reply: Bytes, gated: Option<Hold>) {
        self.record_deferred_reply(id, &reply);
        if let Some(session) = self.hub.session_mut(id) {
            session.blocked = false;
            let gated = gated.map(|hold| if session.skips_commit { hold.without_batch() } else { hold });
            match std::mem::take(&mut session.answers_nobody) {
                true => session.outbox.resume(Bytes::new(), None),
                false => session.outbox.resume(reply, gated),
            }
        }
    }

    /// Sends a deferred reply on behalf of the I/O layer (`Action::Respond`).
    pub fn respond(&mut self, id: SessionId, reply: Bytes) {
        self.unblock(id, reply, None);
    }
}
