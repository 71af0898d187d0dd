//! Connects RDB snapshots to the other components. The keyspace has one snapshot at a time, so this file also decides
//! when a save begins, and advances the running snapshot when the server is idle.

use super::Server;
use crate::base::model::carrier::StateRecord;
use crate::base::stdx::time::Now;
use crate::data::commands::CommandError;
use crate::data::store::Keyspace;
use crate::server::persistence::snapshot::{BGSAVE, LASTSAVE, Requester, SAVE};
use crate::server::proxied::records;
use crate::server::script::Scripting;
use crate::server::{Level, ServerRow};

pub(super) type Done = Result<(), CommandError>;

pub(crate) const SNAPSHOT_ROWS: &[ServerRow] = &[
    SAVE.run(|s, session, now, _, _| {
        if !s.persistence.queue_save(session.id) {
            s.begin_save(now, Requester::Sessions(vec![session.id]))?;
        }
        s.cx.defer_reply(session);
        Ok(())
    }),
    BGSAVE.run(|s, _, now, argv, out| {
        let begins = s.persistence.bgsave(&mut s.cx, s.propagation.in_exec, argv, out)?;
        if begins { s.begin_save(now, Requester::Background) } else { Ok(()) }
    }),
    LASTSAVE.run(|s, _, _, _, out| {
        out.integer((s.persistence.snapshot().last_saved.as_millis() / 1000) as i64);
        Ok(())
    }),
];

/// What a snapshot holds besides keys and function libraries.
pub(super) fn state_records<'a>(
    keyspace: &Keyspace,
    scripting: &'a Scripting,
    sessions: &'a records::Snapshot,
) -> impl Iterator<Item = StateRecord<'a>> + use<'a> {
    std::iter::once(StateRecord::ScanOrder(keyspace.scan_order()))
        .chain(scripting.records())
        .chain(sessions.records())
}

impl Server {
    pub(super) fn begin_save(&mut self, now: Now, requester: Requester) -> Done {
        if self.replication.is_loading() {
            return Err("ERR a full sync or a restore is being loaded".into());
        }
        self.replication.check_files_intact()?;
        self.verification.interrupt(&mut self.cx.keyspace, "a snapshot interrupted the scan");
        let position = self.replication.position();
        let sessions = self.cx.completions.snapshot_without_reads();
        let records = state_records(&self.cx.keyspace, &self.scripting, &sessions);
        self.persistence.begin_save(
            &mut self.cx,
            now,
            position,
            self.functions.texts(),
            records,
            requester,
        )?;
        self.log_policy_changed();
        self.blocking.needs_wakeup = true;
        Ok(())
    }

    /// Begins a snapshot that was requested or scheduled, or that a full sync or a save point calls for.
    pub(super) fn consider_save_points(&mut self, now: Now) {
        if self.persistence.snapshot().is_scheduled() {
            self.verification.expedite();
        }
        if self.restore.holds_clients() && self.persistence.requested_snapshot_result().is_none() {
            self.replication.abort_export(&mut self.cx, "clients wait until a restore is saved");
        }
        if self.persistence.is_requested_snapshot_due() {
            let _ = self.begin_save(now, Requester::SlotMove);
        }
        if self.persistence.snapshot().is_scheduled() && !self.cx.keyspace.is_snapshot_running() {
            let _ = self.begin_save(now, Requester::Background);
        } else if self.persistence.is_received_data_due(&self.cx.config) {
            if !self.verification.expedite() && !self.cx.keyspace.is_snapshot_running() {
                let _ = self.begin_save(now, Requester::ReceivedData);
            }
        } else if let Some(due) = self.persistence.due_save(&self.cx, now)
            && (due.is_retry || !self.verification.expedite())
            && self.begin_save(now, Requester::Background).is_ok()
        {
            self.cx.log(Level::Info, due.log_message());
        }
    }

    /// Starts the snapshot that is due after a flush, replacing one in progress.
    pub(super) fn save_after_flush(&mut self, now: Now) {
        if self.persistence.is_flush_unsaved()
            && !self.propagation.in_exec
            && !self.scripting.is_busy()
            && let Some(waiting) = self.persistence.prepare_flush_save(&mut self.cx)
            && self.begin_save(now, Requester::Sessions(waiting)).is_err()
        {
            self.persistence.postpone_flush_save(&mut self.cx);
        }
    }

    pub(super) fn snapshot_ended(&mut self, now: Now, result: Result<(), String>) {
        if !self.persistence.snapshot().is_walking() {
            return;
        }
        let is_commit_expected = self.commits.can_commit()
            && self.commits.is_commit_pending()
            && !self.replication.lacks_lease(now.mono);
        let last = self.persistence.snapshot_ended(&mut self.cx, now, result, is_commit_expected);
        self.log_policy_changed();
        if let Some(result) = last {
            self.final_snapshot_ended(now, &result);
        }
    }

    /// Serializes a slice of the running snapshot or full sync if one is due, and returns whether it did.
    /// Call it when idle, after replying to all pending requests, while [`Server::is_walking`] is true.
    pub fn walk_while_idle(&mut self, now: Now) -> bool {
        if !self.is_walking() || self.persistence.is_loading() || self.is_saving_for_exit() {
            return false;
        }
        self.persistence.save_when_idle(&mut self.cx, &self.replication, now)
            || self.replication.advance_full_sync_when_idle(&mut self.cx, now)
            || self.verification.take_idle_slice(now).map(|size| self.verify_slice(now, size)).is_some()
    }

    /// Passes on the old values that a burst of writes has left with the running snapshot.
    #[cold]
    pub(super) fn flush_early_output(&mut self) {
        if self.is_walking() {
            self.persistence.flush_early_output(&mut self.cx, &self.replication);
            self.replication.flush_early_output(&mut self.cx);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::server::ServerConfig;
    use crate::base::resp::{Batch, Limits, Parser, encode};
    use crate::base::session::SessionId;
    use crate::base::session::{Outbox, Stop};
    use crate::server::{Action, Input};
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

        fn keys_being_saved(&self) -> Option<usize> {
            let snapshot = self.server.persistence.snapshot();
            snapshot.is_running().then(|| snapshot.progress(0)[1])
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
    fn debug_reload_does_not_disturb_a_running_snapshot() {
        let mut fixture = Fixture::new(ServerConfig::default());
        fixture.send(&[b"DEBUG", b"POPULATE", b"100"]);
        fixture.send(&[b"BGSAVE"]);
        assert_eq!(fixture.send(&[b"DEBUG", b"RELOAD"]).0, "+OK\r\n");
        fixture.send(&[b"SET", b"newer", b"1"]);
        let keyspace = &mut fixture.server.cx.keyspace;
        while !keyspace.step_snapshot(crate::data::store::SliceSize::of_entries(10)) {}
        assert_eq!((keyspace.snapshot_written(), keyspace.total_len()), (100, 101));
        assert_eq!(fixture.snapshot_steps(), ["begin", "end"]);
    }

    #[test]
    fn received_data_is_saved_by_a_snapshot_that_begins_later_and_succeeds() {
        let mut fixture = Fixture::new(ServerConfig::default());
        let mut next_snapshot = |result: Result<(), &str>, receives_data: bool| {
            fixture.now =
                Now::at_millis(fixture.now.mono.since(Default::default()).as_millis() as u64 + 6_000);
            assert_eq!(fixture.snapshot_steps().is_empty(), result == Err("none"));
            if receives_data {
                fixture.server.persistence.invalidate_snapshot();
            }
            fixture.snapshot_ends(result.map_err(str::to_owned));
            fixture.server.persistence.save_state(&fixture.server.cx.config).name()
        };
        assert_eq!(next_snapshot(Err("none"), true), "pending");
        assert_eq!(next_snapshot(Ok(()), true), "pending", "it began before the data arrived");
        assert_eq!(next_snapshot(Err("no space left on device"), false), "failed");
        assert_eq!(next_snapshot(Ok(()), false), "done");
        assert_eq!(next_snapshot(Err("none"), false), "done");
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
        assert_eq!(fixture.keys_being_saved(), Some(0));
    }

    #[test]
    fn save_waits_for_a_rewrite_and_for_the_snapshot_of_another_client() {
        for first in ["BGREWRITEAOF", "SAVE", "FLUSHALL"] {
            let mut fixture = Fixture::new(ServerConfig::default());
            fixture.send(&[first.as_bytes()]);
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 6));
            fixture.outbox = Arc::default();
            fixture.client =
                fixture.server.open(fixture.now, address, address, fixture.outbox.clone()).unwrap().0;
            assert_eq!(fixture.send(&[b"SAVE"]), HELD_BACK, "{first}");
            assert!(fixture.outbox.has_deferred_reply());
            fixture.snapshot_steps();
            assert_eq!(fixture.snapshot_ends(Ok(())), "", "that snapshot may lack later writes");
            fixture.now = Now::at_millis(1_001_000);
            assert_eq!(fixture.snapshot_steps(), ["begin", "end"]);
            assert_eq!(fixture.snapshot_ends(Ok(())), "+OK\r\n");
        }
    }

    #[test]
    fn bgsave_follows_save_or_flushall_and_is_in_progress_meanwhile() {
        for first in [&["SAVE"][..], &["FLUSHALL"], &["MULTI", "FLUSHALL", "EXEC"]] {
            let mut fixture = Fixture::new(ServerConfig::default());
            first.iter().for_each(|name| _ = fixture.send(&[name.as_bytes()]));
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 6));
            fixture.client = fixture.server.open(fixture.now, address, address, Arc::default()).unwrap().0;
            let last_save = fixture.send(&[b"LASTSAVE"]);
            assert_eq!(fixture.send(&[b"BGSAVE"]).0, "+Background saving started\r\n", "{first:?}");
            for (ms, is_pending) in [(1_001_000, true), (1_002_000, false)] {
                fixture.now = Now::at_millis(ms);
                assert_eq!(fixture.snapshot_steps(), ["begin", "end"]);
                assert_eq!(fixture.send(&[b"BGSAVE"]).0.starts_with('+'), is_pending);
                fixture.snapshot_ends(Ok(()));
                assert_eq!(fixture.send(&[b"INFO"]).0.contains("rdb_bgsave_in_progress:1"), is_pending);
                assert_eq!(fixture.send(&[b"LASTSAVE"]) == last_save, is_pending);
            }
        }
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
        assert_eq!(fixture.keys_being_saved(), Some(1));
        assert_eq!(fixture.send(&[b"SAVE"]), HELD_BACK);
    }
}
