//! How the CLIENT command applies to a replica's link to its master, which is not a client connection.

use super::{Replicator, Role};
use crate::base::session::Session;
use crate::base::stdx::time::Now;
use crate::server::Action;
use crate::server::context::Context;

impl Replicator {
    /// Whether this session's pause was meant for the master that this server no longer is. On a lossy network it
    /// can arrive over an abandoned connection, after the `CLIENT UNPAUSE` that should have ended it.
    pub(crate) fn is_late_switchover_pause(&self, session: &Session) -> bool {
        self.is_supervised() && self.upstream().is_some() && session.is_named_sentinel()
    }

    /// Updates the entry that CLIENT LIST and CLIENT KILL see for the link. Must not be called while the master's stream is
    /// applied, because the link is then taken out of the role and would count as closed.
    pub(crate) fn describe_master_link(&mut self, cx: &mut Context) {
        match (self.upstream().filter(|upstream| upstream.is_up()), &mut cx.hub.master_link) {
            (Some(upstream), Some(entry)) => {
                entry.db = upstream.db();
                entry.last_interaction = upstream.last_io.unwrap_or(entry.created);
            }
            _ => cx.hub.master_link = None,
        }
    }

    /// Reconnects to the master if CLIENT KILL has selected the link.
    pub(crate) fn reconnect_if_link_killed(&mut self, cx: &mut Context, now: Now) {
        if cx.hub.master_link.as_ref().is_some_and(|entry| entry.close) {
            self.reconnect_to_master(cx, now, "closed by CLIENT KILL");
        }
    }

    /// Replaces a replica's link to its master. The new link resumes the stream.
    pub(crate) fn reconnect_to_master(&mut self, cx: &mut Context, now: Now, reason: &str) {
        cx.hub.master_link = None;
        if matches!(self.role, Role::Replica(_)) {
            self.generation += 1;
            let generation = self.generation;
            if self.link_down(cx, now, generation, reason).is_ok() {
                cx.actions.push(Action::Follow { generation });
            }
        }
    }

    /// Makes the link to the master stale, so that it applies and acknowledges nothing more.
    pub(crate) fn end_link_for_exit(&mut self) {
        self.generation += 1;
    }

    /// Extends a CLIENT PAUSE to the master's stream. A pause that a master has when it is demoted does not
    /// count, because it ends only after the server has followed the new master.
    pub(crate) fn pause_stream(&mut self, cx: &Context) {
        if let Some(pause) = cx.hub.pause.as_ref().filter(|_| self.upstream().is_some()) {
            self.replica.stream_paused_until = pause.until;
        }
    }

    /// Whether the link must stop reading, because the data set must not change during a pause.
    pub(crate) fn is_stream_paused(&self, cx: &Context, now: Now) -> bool {
        now.mono < self.replica.stream_paused_until && cx.hub.is_paused(now.mono, true)
    }
}
