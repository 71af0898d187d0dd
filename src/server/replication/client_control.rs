//! How the CLIENT command applies to a replica's link to its master, which is not a client connection.

use super::Role;
use crate::server::{Action, Server};
use crate::stdx::time::Now;

impl Server {
    /// Updates the entry that CLIENT LIST and CLIENT KILL see for the link. Must not be called while the master's stream is
    /// applied, because the link is then taken out of the role and would count as closed.
    pub(crate) fn describe_master_link(&mut self) {
        match (self.replication.upstream().filter(|upstream| upstream.is_up()), &mut self.cx.hub.master_link)
        {
            (Some(upstream), Some(entry)) => {
                entry.db = upstream.db();
                entry.last_interaction = upstream.last_io.unwrap_or(entry.created);
            }
            _ => self.cx.hub.master_link = None,
        }
    }

    /// Reconnects to the master if CLIENT KILL has selected the link.
    pub(crate) fn reconnect_if_link_killed(&mut self, now: Now) {
        if self.cx.hub.master_link.as_ref().is_some_and(|entry| entry.close) {
            self.reconnect_to_master(now, "closed by CLIENT KILL");
        }
    }

    /// Replaces a replica's link to its master. The new link resumes the stream.
    pub(crate) fn reconnect_to_master(&mut self, now: Now, reason: &str) {
        self.cx.hub.master_link = None;
        if matches!(self.replication.role, Role::Replica(_)) {
            self.replication.generation += 1;
            let generation = self.replication.generation;
            if self.link_down(now, generation, reason).is_ok() {
                self.cx.actions.push(Action::Follow { generation });
            }
        }
    }

    /// Extends a CLIENT PAUSE to the master's stream. A pause that a master has when it is demoted does not
    /// count, because it ends only after the server has followed the new master.
    pub(crate) fn pause_stream(&mut self) {
        if let Some(pause) = self.cx.hub.pause.as_ref().filter(|_| self.replication.upstream().is_some()) {
            self.replication.stream_paused_until = pause.until;
        }
    }

    /// Whether the link must stop reading, because the data set must not change during a pause.
    pub(crate) fn is_stream_paused(&self, now: Now) -> bool {
        now.mono < self.replication.stream_paused_until && self.cx.hub.is_paused(now.mono, true)
    }
}
