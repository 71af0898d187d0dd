//! FLUSHALL on a server with save points. As in Redis, a new snapshot replaces the old one immediately, so
//! that a crash cannot restore flushed data. The flushing client gets its reply once the snapshot is on disk.
//! Other clients are served meanwhile.

use crate::server::Server;
use crate::session::{ReplyMode, Session, SessionId};
use crate::stdx::time::Now;
use bytes::Bytes;

/// Flushes that are not yet persisted.
#[derive(Debug, Default)]
pub struct Flushed {
    /// A snapshot is due for them.
    is_due: bool,
    /// Sessions to reply to once that snapshot is on disk.
    pub(super) waiting: Vec<SessionId>,
}

impl Server {
    /// Called after a command has emptied all databases.
    pub(crate) fn on_flushall(&mut self) {
        self.persistence.snapshot.flushed.is_due |=
            !self.persistence.loading && !self.cx.config.save.is_empty();
    }

    /// Blocks the session until the flush is persisted, and returns whether it did. Not needed when the AOF
    /// records the flush.
    pub(crate) fn defer_flush_reply(&mut self, session: &mut Session) -> bool {
        let flushed = &mut self.persistence.snapshot.flushed;
        let later = flushed.is_due && !self.persistence.aof.is_on() && session.reply_mode == ReplyMode::On;
        if later {
            flushed.waiting.push(session.id);
            self.cx.block(session);
        }
        later
    }

    /// Starts the snapshot that is due after a flush, replacing one in progress.
    pub(crate) fn save_after_flush(&mut self, now: Now) {
        let is_in_transaction = self.propagation.in_exec || self.scripting.is_busy();
        if !self.persistence.snapshot.flushed.is_due || is_in_transaction {
            return;
        }
        let waiting = match self.persistence.snapshot.is_running() {
            true => self.abandon_unfinished(),
            false => Vec::new(),
        };
        if self.persistence.snapshot.is_running() {
            // The old snapshot is being renamed into place. This runs again when that completes.
            return;
        }
        self.persistence.snapshot.flushed.is_due = false;
        if self.begin_save(now, None).is_ok() {
            if let Some(running) = &mut self.persistence.snapshot.running {
                running.waiting = waiting;
            }
            return;
        }
        // A full sync can take as long as its slowest replica, so reply without waiting for it.
        self.persistence.snapshot.scheduled = true;
        let flushers = std::mem::take(&mut self.persistence.snapshot.flushed.waiting);
        self.reply_to_flushers(flushers);
    }

    /// Replies OK even if the snapshot failed, because the data is gone from memory. The failure appears in
    /// the log and in INFO.
    pub(super) fn reply_to_flushers(&mut self, flushers: Vec<SessionId>) {
        for id in flushers {
            let hold = self.hold();
            self.cx.unblock(id, Bytes::from_static(b"+OK\r\n"), Some(hold));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::server::ServerConfig;
    use crate::resp::{Batch, Limits, Parser, encode};
    use crate::server::{Action, Input};
    use crate::session::{Outbox, Stop};
    use std::net::{Ipv4Addr, SocketAddr};
    use std::sync::Arc;

    struct Fixture {
        server: Server,
        now: Now,
        client: SessionId,
        outbox: Arc<Outbox>,
    }

    impl Fixture {
        fn new(config: ServerConfig) -> Self {
            let now = Now::at_millis(1_000_000);
            let mut server = Server::new(config, 1, now);
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 5));
            let outbox = Arc::new(Outbox::default());
            let client = server.open(now, address, address, outbox.clone()).unwrap().0;
            Fixture { server, now, client, outbox }
        }

        fn send(&mut self, args: &[&[u8]]) -> (String, Stop) {
            let (mut request, mut batch, mut out) = (Vec::new(), Batch::default(), Vec::new());
            encode::command(&mut request, args);
            batch.fill(&mut Parser::default(), &request, &Limits::AFTER_AUTH, usize::MAX).unwrap();
            let now = self.now;
            let turn = self.server.execute_batch(now, self.client, &batch, &request, &|| now.mono, &mut out);
            (String::from_utf8(out).unwrap(), turn.stop)
        }

        /// Collects snapshot actions until a snapshot ends, for at most 100 ticks.
        fn snapshot_steps(&mut self) -> Vec<&'static str> {
            let (mut steps, mut actions) = (Vec::new(), self.server.take_actions());
            for _ in 0..100 {
                for action in std::mem::take(&mut actions) {
                    match action {
                        Action::SnapshotBegin => steps.push("begin"),
                        Action::SnapshotPart { .. } => {
                            self.server.handle(self.now, Input::SnapshotPartWritten, &mut actions);
                        }
                        Action::SnapshotEnd => steps.push("end"),
                        _ => {}
                    }
                }
                if steps.last() == Some(&"end") {
                    break;
                }
                self.server.handle(self.now, Input::Tick, &mut actions);
            }
            steps
        }

        fn snapshot_ends(&mut self, result: Result<(), String>) -> String {
            self.server.handle(self.now, Input::SnapshotEnded { result }, &mut Vec::new());
            let mut out = Vec::new();
            self.outbox.drain(&mut out);
            String::from_utf8(out).unwrap()
        }
    }

    const HELD_BACK: (String, Stop) = (String::new(), Stop::Blocked);

    #[test]
    fn flushall_replies_after_snapshot_is_replaced() {
        let mut fixture = Fixture::new(ServerConfig::default());
        fixture.send(&[b"SET", b"a", b"1"]);
        assert_eq!(fixture.send(&[b"FLUSHALL"]), HELD_BACK);
        assert_eq!(fixture.snapshot_steps(), ["begin", "end"]);
        assert_eq!(fixture.snapshot_ends(Ok(())), "+OK\r\n");
        assert_eq!(fixture.server.cx.metrics.stats.dirty, 0);
        assert_eq!(fixture.snapshot_steps(), [""; 0], "one is enough");
        assert!(fixture.send(&[b"FLUSHALL", b"now"]).0.starts_with("-ERR syntax"));
        // A disk failure must not leave the client blocked.
        assert_eq!(fixture.send(&[b"FLUSHALL"]), HELD_BACK);
        fixture.snapshot_steps();
        assert_eq!(fixture.snapshot_ends(Err("no space left on device".into())), "+OK\r\n");
    }

    #[test]
    fn flushall_abandons_or_replaces_running_snapshot() {
        let mut fixture = Fixture::new(ServerConfig::default());
        fixture.send(&[b"SET", b"a", b"1"]);
        fixture.send(&[b"BGSAVE"]);
        assert_eq!(fixture.send(&[b"FLUSHALL"]), HELD_BACK);
        assert_eq!(fixture.snapshot_steps(), ["begin", "begin", "end"]);
        assert_eq!(fixture.snapshot_ends(Ok(())), "+OK\r\n");
        // This snapshot is fully serialized and is being renamed into place.
        fixture.send(&[b"SET", b"a", b"1"]);
        fixture.send(&[b"BGSAVE"]);
        assert_eq!(fixture.snapshot_steps(), ["begin", "end"]);
        assert_eq!(fixture.send(&[b"FLUSHALL"]), HELD_BACK);
        assert_eq!(fixture.snapshot_steps(), [""; 0]);
        assert_eq!(fixture.snapshot_ends(Ok(())), "", "that was the old data");
        assert_eq!(fixture.server.persistence.snapshot.running.as_ref().map(|running| running.keys), Some(0));
    }

    #[test]
    fn flushall_without_save_points_writes_no_snapshot() {
        let mut fixture = Fixture::new(ServerConfig { save: Vec::new(), ..ServerConfig::default() });
        assert_eq!(fixture.send(&[b"FLUSHALL"]), ("+OK\r\n".into(), Stop::No));
        assert_eq!(fixture.snapshot_steps(), [""; 0]);
    }

    #[test]
    fn flushall_in_transaction_replies_before_saving() {
        let mut fixture = Fixture::new(ServerConfig::default());
        fixture.send(&[b"MULTI"]);
        fixture.send(&[b"FLUSHALL"]);
        fixture.send(&[b"SET", b"a", b"1"]);
        assert_eq!(fixture.send(&[b"EXEC"]), ("*2\r\n+OK\r\n+OK\r\n".into(), Stop::No));
        assert_eq!(fixture.server.persistence.snapshot.running.as_ref().map(|running| running.keys), Some(1));
    }
}
