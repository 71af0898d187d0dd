//! FLUSHALL on a server with save points. As in Redis, a new snapshot replaces the old one immediately, so
//! that a crash cannot restore flushed data. The flushing client gets its reply once the snapshot is on disk.
//! Other clients are served meanwhile.

use crate::base::config::server::ServerConfig;
use crate::base::session::{ReplyMode, Session, SessionId};
use crate::server::context::Context;
use crate::server::persistence::Persistence;
use bytes::Bytes;

/// Flushes that are not yet persisted.
#[derive(Debug, Default)]
pub(crate) struct Flushed {
    /// A snapshot is due for them.
    is_due: bool,
    /// Sessions to reply to once that snapshot is on disk.
    pub(super) waiting: Vec<SessionId>,
}

impl Persistence {
    /// Called after a command has emptied all databases.
    pub(crate) fn on_flushall(&mut self, config: &ServerConfig) {
        self.snapshot.flushed.is_due |= !self.loading && !config.save.is_empty();
    }

    /// Blocks the session until the flush is persisted, and returns whether it did. Not needed when the AOF
    /// records the flush.
    pub(crate) fn defer_flush_reply(&mut self, cx: &mut Context, session: &mut Session) -> bool {
        let flushed = &mut self.snapshot.flushed;
        let later = flushed.is_due && !self.aof.is_on() && session.reply_mode == ReplyMode::On;
        if later {
            flushed.waiting.push(session.id);
            cx.defer_reply(session);
        }
        later
    }

    #[inline]
    pub(crate) fn is_flush_unsaved(&self) -> bool {
        self.snapshot.flushed.is_due
    }

    /// Abandons a snapshot of the flushed data, and returns the sessions that waited for it. `None` while that
    /// snapshot is being renamed into place, so that the new one cannot begin yet.
    pub(crate) fn prepare_flush_save(&mut self, cx: &mut Context) -> Option<Vec<SessionId>> {
        let waiting = if self.snapshot.is_running() { self.abandon_unfinished(cx) } else { Vec::new() };
        if self.snapshot.is_running() {
            return None;
        }
        self.snapshot.flushed.is_due = false;
        Some(waiting)
    }

    /// A full sync can take as long as its slowest replica, so the replies do not wait for it.
    pub(crate) fn postpone_flush_save(&mut self, cx: &mut Context) {
        self.snapshot.scheduled = true;
        let flushers = std::mem::take(&mut self.snapshot.flushed.waiting);
        self.reply_to_flushers(cx, flushers);
    }

    /// Replies OK even if the snapshot failed, because the data is gone from memory. The failure appears in
    /// the log and in INFO.
    pub(super) fn reply_to_flushers(&self, cx: &mut Context, flushers: Vec<SessionId>) {
        for id in flushers {
            let hold = self.hold(cx);
            cx.unblock(id, Bytes::from_static(b"+OK\r\n"), Some(hold));
        }
    }
}
