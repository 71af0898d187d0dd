//! Connects snapshots, the AOF and `VEDETTE VERIFY` to the other components. The keyspace has one snapshot at a time,
//! so this file also decides which of them goes first.

use super::Server;
use crate::base::model::Offset;
use crate::base::model::RunId;
use crate::base::model::carrier::StateRecord;
use crate::base::model::verify::Marker;
use crate::base::resp::Writer;
use crate::base::stdx::time::Now;
use crate::data::commands::CommandError;
use crate::data::store::{Keyspace, SliceSize};
use crate::server::Action;
use crate::server::admin::verify::{self, Request};
use crate::server::persistence::aof::AofWriterEvent;
use crate::server::persistence::aof::queue::Queue;
use crate::server::persistence::aof::rewrite::BGREWRITEAOF;
use crate::server::persistence::aof::waits::{WAITAOF, WaitRequest};
use crate::server::persistence::snapshot::{BGSAVE, LASTSAVE, Requester, SAVE};
use crate::server::script::Scripting;
use crate::server::{Level, ServerRow};
use std::sync::Arc;

type Done = Result<(), CommandError>;

pub(crate) const REWRITE_ROWS: &[ServerRow] =
    &[BGREWRITEAOF.run(|s, _, now, _, out| s.bgrewriteaof(now, out))];

pub(crate) const WAIT_ROWS: &[ServerRow] = &[WAITAOF.run(|s, session, now, argv, out| {
    let request = WaitRequest::parse(now, argv)?;
    if s.predates_demotion(session) {
        out.raw(b"*2\r\n:0\r\n:0\r\n");
        return Ok(());
    }
    let in_exec = s.propagation.in_exec;
    s.persistence.aof_mut().waitaof(&mut s.cx, &mut s.replication, session, request, in_exec, out)?;
    s.blocking.stirred |= session.blocked;
    Ok(())
})];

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
    sessions: &'a [Vec<u8>],
) -> impl Iterator<Item = StateRecord<'a>> + use<'a> {
    std::iter::once(StateRecord::ScanOrder(keyspace.scan_order()))
        .chain(scripting.records())
        .chain(sessions.iter().map(|record| StateRecord::Completion(record)))
}

impl Server {
    pub(super) fn begin_save(&mut self, now: Now, requester: Requester) -> Done {
        if self.replication.is_loading() {
            return Err("ERR a full sync or a restore is being loaded".into());
        }
        self.replication.check_files_intact()?;
        self.verification.interrupt(&mut self.cx.keyspace, "a snapshot interrupted the scan");
        let position = self.replication.position();
        let sessions = self.cx.completions.snapshot();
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
        self.blocking.stirred = true;
        Ok(())
    }

    /// Begins a snapshot that was requested or scheduled, or that a save point calls for.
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
    pub fn walk_in_lull(&mut self, now: Now) -> bool {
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

    /// The queue shared with the AOF writer.
    pub fn log_queue(&self) -> Arc<Queue> {
        self.persistence.aof().queue.clone()
    }

    /// Whether the AOF is enabled and has a valid base file.
    pub fn is_log_on(&self) -> bool {
        self.persistence.aof().is_on()
    }

    /// Marks the AOF as valid, once it has been loaded or created and its writer is ready.
    pub fn log_opened(&mut self, files_bytes: u64) {
        self.persistence.aof_mut().opened(files_bytes);
        self.log_policy_changed();
    }

    /// The fsynced replication offset of this replica, for `REPLCONF ACK ... FACK`. `None` without a valid AOF.
    pub fn link_synced(&mut self) -> Option<Offset> {
        self.persistence.aof_mut().fsynced_offset(self.cx.gate.durable())
    }

    pub(crate) fn flush_log(&mut self, now: Now) {
        self.persistence.aof_mut().flush(&self.cx, &self.replication, now, self.scripting.is_busy());
    }

    pub(crate) fn end_log_waits(&mut self, now: Now) {
        self.persistence.aof_mut().end_waits(&mut self.cx, &self.replication, now);
    }

    pub(crate) fn log_policy_changed(&mut self) {
        let syncs_every_write = self.commits.syncs_every_write(&self.replication);
        self.persistence.apply_fsync_policy(&self.cx, syncs_every_write, self.commits.is_active());
        if syncs_every_write
            && self.cx.config.aof.enabled
            && !std::mem::replace(&mut self.persistence.aof_mut().is_writer_recorded, true)
        {
            self.cx.actions.push(Action::RecordLogWriter(self.cx.run_id.clone()));
        }
    }

    /// Names the process that last wrote the loaded AOF, if the files have everything that it fsynced.
    pub fn log_written_by(&mut self, run_id: Option<RunId>) {
        self.persistence.aof_mut().previous_writer = run_id;
    }

    /// Applies a runtime change of `appendonly`. During loading, that waits for [`Server::loading_ends`].
    pub(crate) fn log_switched(&mut self, now: Now) {
        if self.persistence.is_loading() {
            return;
        }
        if self.persistence.switch_aof(&mut self.cx, &self.replication, now, self.scripting.is_busy()) {
            self.consider_rewrite(now);
        }
        self.log_policy_changed();
    }

    /// Starts a rewrite because the AOF on disk may no longer match the data set.
    pub(crate) fn invalidate_aof(&mut self, now: Now) {
        if self.persistence.aof_mut().invalidate() {
            self.log_policy_changed();
            self.consider_rewrite(now);
        }
    }

    pub(super) fn handle_aof_event(&mut self, now: Now, event: AofWriterEvent) {
        if self.persistence.aof_mut().handle_event(&mut self.cx, now, event) {
            self.consider_rewrite(now);
        }
        self.log_policy_changed();
        self.end_log_waits(now);
        self.update_commits(now);
    }

    pub(super) fn log_cron(&mut self, now: Now) {
        self.persistence.aof_mut().check_disk(&mut self.cx, now, self.replication.is_replica());
        self.consider_rewrite(now);
        self.log_policy_changed();
    }

    pub(super) fn consider_rewrite(&mut self, now: Now) {
        let aof = self.persistence.aof();
        let is_due = aof.is_rewrite_due(&self.cx.config.aof, now);
        // No write is durable without a base. Retries abort nothing, so that a server with a failing disk can still
        // be backed up.
        if is_due && aof.lacks_base() && !aof.has_rewrite_failed() {
            self.replication.abort_export(&mut self.cx, "the AOF needs a base file");
        }
        if is_due
            && !self.replication.is_loading()
            && !self.propagation.in_exec
            && !self.verification.expedite()
            && !self.cx.keyspace.is_snapshot_running()
        {
            self.begin_rewrite(now);
        }
    }

    fn begin_rewrite(&mut self, now: Now) -> bool {
        let sessions = self.cx.completions.snapshot();
        let (libraries, is_busy) = (self.functions.texts(), self.scripting.is_busy());
        let records = state_records(&self.cx.keyspace, &self.scripting, &sessions);
        let began =
            self.persistence.begin_rewrite(&mut self.cx, &self.replication, now, libraries, records, is_busy);
        if began {
            self.messages.on_aof_rewrite(&self.cx, now.mono);
            self.log_messages();
            self.log_policy_changed();
            self.blocking.stirred = true;
        }
        began
    }

    fn bgrewriteaof(&mut self, now: Now, out: &mut Writer<'_>) -> Done {
        if self.persistence.aof().is_rewriting() {
            return Err("ERR Background append only file rewriting already in progress".into());
        }
        if let Some(applier) = &self.config_applier {
            applier.claim_log(&self.cx.config).map_err(|why| CommandError::Text(format!("ERR {why}")))?;
        }
        if self.propagation.in_exec || !self.begin_rewrite(now) {
            self.persistence.aof_mut().schedule_rewrite();
            out.simple("Background append only file rewriting scheduled");
        } else {
            out.simple("Background append only file rewriting started");
        }
        Ok(())
    }

    /// `args` follow `VEDETTE VERIFY`.
    pub(crate) fn verify_command(&mut self, now: Now, args: &[&[u8]], out: &mut Writer<'_>) -> Done {
        let is_busy = self.scripting.is_busy();
        // A switchover needs a fixed offset, and a suspended script has writes that the stream still lacks.
        let is_paused = self.stream_is_held()
            || self.cx.hub.is_paused(now.mono, true)
            || is_busy
            || self.restore.holds_clients();
        match self.verification.command(&mut self.cx, &mut self.replication, now, is_paused, args, out)? {
            Some(Request::Scan(marker)) => self.begin_verify(now, marker),
            Some(Request::FullSync { replid }) => {
                let (master, stock) = verify::full_sync_source(&self.replication, replid, is_busy)?;
                self.cx.log(Level::Warning, format!("an operator requested a full sync from {master}"));
                self.follow_with_full_sync(now, master, stock);
                out.ok();
            }
            None => {}
        }
        Ok(())
    }

    /// Handles a PING from the master's stream.
    pub(crate) fn apply_verify_marker(&mut self, now: Now, argv: &[&[u8]]) {
        if let [_, argument] = argv
            && let Some(marker) = Marker::parse(argument)
            && !self.replication.is_loading()
        {
            self.begin_verify(now, marker);
        }
    }

    fn begin_verify(&mut self, now: Now, marker: Marker) {
        self.verification.begin(&mut self.cx.keyspace, now, marker, self.functions.texts());
        self.blocking.stirred = true;
    }

    pub(super) fn tick_verify(&mut self, now: Now) {
        if let Some(size) = self.verification.tick(&mut self.cx.keyspace, now) {
            self.verify_slice(now, size);
        }
    }

    fn verify_slice(&mut self, now: Now, size: SliceSize) {
        if self.verification.scan(&mut self.cx.keyspace, size) {
            // The work that waited starts before the next scan can.
            self.next_cron = now.mono;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::server::ServerConfig;
    use crate::base::config::server::aof::Fsync;
    use crate::base::session::GateDecision;
    use crate::base::stdx::time::{Instant, Wall};
    use crate::server::persistence::aof::queue::Item;
    use crate::server::{Action, Input};
    use std::task::Waker;

    fn at(ms: u64) -> Now {
        Now { mono: Instant::from_millis(ms), wall: Wall(1_700_000_000_000 + ms) }
    }

    #[test]
    fn failed_fsync_blocks_writes_and_replies_until_rewrite() {
        let mut config = ServerConfig::default();
        config.aof.enabled = true;
        config.aof.fsync = Fsync::Always;
        let mut server = Server::new(config, 7, at(1));
        server.log_opened(100);
        let mut actions = Vec::new();
        server.feed(0, &[b"DEL", b"a"]);
        let hold = server.persistence.hold(&server.cx);
        let gate = server.gate();
        let passes = || gate.passage(hold, || Instant::ZERO) == GateDecision::Open;
        server.handle(at(2), Input::Log(AofWriterEvent::Poisoned("input/output error".into())), &mut actions);
        assert!(
            server.persistence.aof().refuse_write().is_some_and(|why| why.to_string().starts_with("MISCONF"))
        );
        // The rewrite starts after a delay, with a new incremental file.
        let mut now = 2;
        let mut ended = false;
        while !ended {
            now += 100;
            assert!(now < 10_000, "no base was begun");
            actions.clear();
            server.handle(at(now), Input::Tick, &mut actions);
            let parts = actions.iter().filter(|action| matches!(action, Action::SnapshotPart { .. })).count();
            ended = actions.iter().any(|action| matches!(action, Action::SnapshotEnd));
            for _ in 0..parts {
                server.handle(at(now), Input::SnapshotPartWritten, &mut actions);
            }
        }
        server.handle(at(now), Input::SnapshotEnded { result: Ok(()) }, &mut actions);
        let (items, _) = server.log_queue().take(Waker::noop());
        assert!(items.iter().any(|item| matches!(item, Item::Rotate { fresh: true, .. })), "{items:?}");
        assert_eq!(items.back(), Some(&Item::BaseReady));
        server.handle(at(now), Input::Log(AofWriterEvent::Recovered), &mut actions);
        assert!(
            server.persistence.aof().refuse_write().is_some() && !passes(),
            "a successful write must not clear an fsync failure"
        );
        server.handle(at(now), Input::Log(AofWriterEvent::Rewritten(Ok(50))), &mut actions);
        assert!(server.persistence.aof().is_on() && server.persistence.aof().refuse_write().is_none());
        gate.disk_reached(hold.logged);
        assert!(passes());
    }

    /// One large value (33 MB, for example) must not make concurrent writes fail.
    #[test]
    fn queue_limit_is_lower_for_a_stalled_disk() {
        let mut config = ServerConfig::default();
        config.aof.enabled = true;
        let mut server = Server::new(config, 7, at(1));
        server.log_opened(100);
        let large = vec![b'x'; 70 << 20];
        let mut now = 1;
        let mut tick = |server: &mut Server, ms: u64| {
            for _ in 0..ms / 100 {
                now += 100;
                server.handle(at(now), Input::Tick, &mut Vec::new());
            }
        };
        tick(&mut server, 5_000);
        server.feed(0, &[b"SET", b"a", &large]);
        tick(&mut server, 1_000);
        assert!(server.persistence.aof().refuse_write().is_none());
        tick(&mut server, 3_000);
        assert!(
            server.persistence.aof().refuse_write().is_some_and(|why| why.to_string().starts_with("MISCONF"))
        );
        let queue = server.log_queue();
        while let Some(Item::Bytes { bytes, .. }) = queue.take_bytes() {
            queue.done(bytes);
        }
        assert!(server.persistence.aof().refuse_write().is_none());
    }

    #[test]
    fn paused_fsync_releases_replies_without_marking_them_durable() {
        let mut config = ServerConfig::default();
        config.aof.enabled = true;
        config.aof.fsync = Fsync::Always;
        config.aof.no_fsync_on_rewrite = true;
        let mut server = Server::new(config, 7, at(1));
        server.log_opened(100);
        server.feed(0, &[b"DEL", b"a"]);
        let (hold, gate, queue) = (server.persistence.hold(&server.cx), server.gate(), server.log_queue());
        let passes = || gate.passage(hold, || Instant::ZERO) == GateDecision::Open;
        gate.kernel_reached(hold.logged);
        assert!(!passes());
        server.persistence.aof_mut().schedule_rewrite();
        server.consider_rewrite(at(2));
        assert!(queue.policy().paused && passes() && gate.durable() < hold.logged);
        let ended = Input::SnapshotEnded { result: Err("no space left on device".into()) };
        server.handle(at(3), ended, &mut Vec::new());
        assert!(!queue.policy().paused && !passes(), "it waits for the disk again");
    }

    #[test]
    fn rewrite_is_discarded_if_the_data_set_was_replaced() {
        let mut config = ServerConfig::default();
        config.aof.enabled = true;
        let mut server = Server::new(config, 7, at(1));
        server.log_opened(100);
        server.persistence.aof_mut().schedule_rewrite();
        server.consider_rewrite(at(2));
        assert!(server.persistence.aof().is_rewriting());
        server.invalidate_aof(at(3));
        server.snapshot_ended(at(4), Ok(()));
        let (items, _) = server.log_queue().take(Waker::noop());
        assert!(!items.contains(&Item::BaseReady), "{items:?}");
        assert!(!server.persistence.aof().is_on(), "another one is needed");
    }

    /// Otherwise clients get no replies while the sentinels see a healthy master.
    #[test]
    fn hung_disk_is_treated_as_failed() {
        for fsync in [Fsync::Always, Fsync::EverySecond] {
            let mut config = ServerConfig::default();
            config.aof.enabled = true;
            config.aof.fsync = fsync;
            let mut server = Server::new(config, 7, at(1));
            server.log_opened(100);
            let gate = server.gate();
            let mut now = 1;
            let mut pass = |server: &mut Server, seconds: u64| {
                for _ in 0..seconds * 10 {
                    now += 100;
                    server.handle(at(now), Input::Tick, &mut Vec::new());
                }
            };
            pass(&mut server, 20);
            server.feed(0, &[b"DEL", b"a"]);
            let logged = server.persistence.hold(&server.cx).logged;
            gate.kernel_reached(logged);
            pass(&mut server, 3);
            assert!(server.persistence.aof().refuse_write().is_none(), "a slow disk is tolerated");
            pass(&mut server, 5);
            assert!(
                server
                    .persistence
                    .aof()
                    .refuse_write()
                    .is_some_and(|why| why.to_string().starts_with("MISCONF"))
            );
            gate.disk_reached(logged);
            pass(&mut server, 1);
            assert!(server.persistence.aof().refuse_write().is_none());
        }
    }

    mod flushall {
        use super::*;
        use crate::base::resp::{Batch, Limits, Parser, encode};
        use crate::base::session::SessionId;
        use crate::base::session::{Outbox, Stop};
        use std::net::{Ipv4Addr, SocketAddr};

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
                let turn =
                    self.server.execute_batch(now, self.client, &batch, &request, &|| now.mono, &mut out);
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
                fixture.client =
                    fixture.server.open(fixture.now, address, address, Arc::default()).unwrap().0;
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
}
