//! Connects the AOF to the other components, and decides when a rewrite begins.

use super::Server;
use super::persistence::{Done, state_records};
use super::role_loss::UNCONFIRMED_WAITAOF;
use crate::base::model::Offset;
use crate::base::model::RunId;
use crate::base::resp::Writer;
use crate::base::stdx::time::Now;
use crate::data::commands::CommandError;
use crate::data::rdb::Position;
use crate::server::Action;
use crate::server::ServerRow;
use crate::server::persistence::aof::AofWriterEvent;
use crate::server::persistence::aof::queue::Queue;
use crate::server::persistence::aof::rewrite::BGREWRITEAOF;
use crate::server::persistence::aof::waits::{WAITAOF, WaitRequest};
use std::sync::Arc;

pub(crate) const REWRITE_ROWS: &[ServerRow] =
    &[BGREWRITEAOF.run(|s, _, now, _, out| s.bgrewriteaof(now, out))];

pub(crate) const WAIT_ROWS: &[ServerRow] = &[WAITAOF.run(|s, session, now, argv, out| {
    let request = WaitRequest::parse(now, argv)?;
    if s.waits_on_former_master(now.mono, session) {
        out.raw(UNCONFIRMED_WAITAOF);
        return Ok(());
    }
    let in_exec = s.propagation.in_exec;
    s.persistence.aof_mut().waitaof(&mut s.cx, &mut s.replication, session, request, in_exec, out)?;
    s.blocking.needs_wakeup |= session.blocked;
    Ok(())
})];

impl Server {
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

    /// Call it directly after a full sync whose snapshot is stored. Returns whether `Action::BaseFromFullSync` follows.
    pub(crate) fn link_offer_base(&mut self, position: &Position, magic: &[u8]) -> bool {
        let is_used = self.persistence.use_received_base(&mut self.cx, position, magic);
        self.blocking.needs_wakeup |= is_used;
        is_used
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
            self.blocking.needs_wakeup = true;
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
}
