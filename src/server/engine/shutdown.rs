//! Carries out the steps of a shutdown.

use super::Server;
use crate::base::config::server::shutdown::ShutdownOptions;
use crate::base::session::pause::PauseReason;
use crate::base::stdx::time::{Duration, Now};
use crate::server::admin::shutdown::{FAILED, SHUTDOWN, Status, Step, parse_options};
use crate::server::persistence::integrity::ShutdownPosition;
use crate::server::persistence::snapshot::{FinalSnapshot, Requester};
use crate::server::{Action, Level, ServerRow};

/// Length of the write pause before exit, long enough for any final snapshot.
const SHUTDOWN_PAUSE_MAX: Duration = Duration::from_secs(24 * 3600);

pub(crate) const ROWS: &[ServerRow] = &[SHUTDOWN.run(|s, session, now, argv, out| {
    let Some(options) = parse_options(&argv[1..])? else {
        if !s.is_ending() {
            return Err("ERR No shutdown in progress.".into());
        }
        s.abort_shutdown(now);
        out.ok();
        return Ok(());
    };
    // Sentinels can replace any supervised master, not only one in a cluster.
    if options.failover && !s.cx.config.cluster.enabled && !s.is_supervised() {
        return Err("ERR SHUTDOWN FAILOVER is only supported in cluster mode.".into());
    }
    if !s.begin_shutdown(now, options) {
        return Err(FAILED.into());
    }
    s.shutdown.add_requester(&mut s.cx, session);
    Ok(())
})];

impl Server {
    /// Whether a shutdown is in progress.
    pub(crate) fn is_ending(&self) -> bool {
        self.shutdown.is_waiting() || self.shutdown.awaits_switchover() || self.is_saving_for_exit()
    }

    /// Whether only the AOF base or the final snapshot delays the exit.
    pub(super) fn is_saving_for_exit(&self) -> bool {
        self.shutdown.base_wait().is_some() || self.persistence.snapshot().is_ending()
    }

    /// Call it after the last fsync before exit. `None` if the content of the files is not certain.
    pub fn shutdown_position(&self) -> Option<ShutdownPosition> {
        self.persistence.shutdown_position(&self.cx, &self.replication)
    }

    pub(super) fn terminate(&mut self, now: Now, by_interrupt: bool) {
        self.cx.log(Level::Info, "received a shutdown signal");
        self.begin_shutdown(now, self.shutdown.signal_options(&self.cx.config.ending, by_interrupt));
    }

    /// Returns false if SAFE forbids the shutdown.
    fn begin_shutdown(&mut self, now: Now, options: ShutdownOptions) -> bool {
        let is_first = !self.is_ending();
        let status = Status {
            is_loading: self.persistence.is_loading(),
            is_script_busy: self.scripting.is_busy(),
            is_saving_for_exit: self.is_saving_for_exit(),
            can_switch_over: self.can_ask_for_switchover(),
            may_have_unsent_replies: self.replication.may_have_unsent_replies(now.mono),
            is_master_of_slots: self.is_master_of_slots(),
            has_replicas_behind: self.has_replicas_behind(),
        };
        let step = self.shutdown.begin(&mut self.cx, now, options, &status);
        if step == Step::Refuse {
            return false;
        }
        if is_first {
            self.replication.announce_stopping(&mut self.cx);
        }
        self.replication.set_stopping(true);
        self.take_shutdown_step(now, &step);
        true
    }

    fn is_master_of_slots(&self) -> bool {
        let shard = self.cluster.own_shard();
        self.replication.is_master() && shard.is_some_and(|shard| !shard.slots.is_empty())
    }

    fn has_replicas_behind(&self) -> bool {
        let offset = self.replication.stream().offset();
        self.replication.is_master()
            && !self.is_supervised()
            && self.replication.replicas().online().any(|replica| replica.acked < offset)
    }

    /// Advances a pending shutdown. Call it several times per second.
    pub(super) fn tick_shutdown(&mut self, now: Now) {
        if let Some((mut wait, save)) = self.shutdown.take_switchover() {
            let is_master_of_slots = self.is_master_of_slots();
            let step = match self.await_switchover(now.mono, &mut wait) {
                true => self.shutdown.keep_switchover(wait, save),
                false => self.shutdown.end_switchover(&mut self.cx, save, is_master_of_slots),
            };
            self.take_shutdown_step(now, &step);
        }
        let is_any_behind = self.has_replicas_behind();
        let step = self.shutdown.check_replicas(&mut self.cx, now, is_any_behind);
        self.take_shutdown_step(now, &step);
        self.check_final_base(now);
        if self.persistence.snapshot().is_ending() && !self.persistence.snapshot().is_running() {
            let _ = self.begin_save(now, Requester::Background);
        }
    }

    fn take_shutdown_step(&mut self, now: Now, step: &Step) {
        match step {
            Step::Wait => {}
            Step::Refuse => self.cancel_shutdown(),
            Step::Exit { save } => {
                // NOSAVE is the only way to end a script that has written, and no base can be written during one.
                let is_immediate = self.shutdown.is_forced() || self.scripting.is_busy();
                if *save == Some(false) && is_immediate && self.needs_final_base() {
                    self.shutdown.skip_base(&mut self.cx);
                }
                let save = save.or(self.shutdown.base_wait());
                self.shut_down(now, save.unwrap_or(!self.cx.config.save.is_empty()));
            }
        }
    }

    /// A restart prefers the AOF to the snapshot, so the final snapshot is no substitute for the base.
    fn needs_final_base(&self) -> bool {
        self.persistence.aof().lacks_base()
            && !self.replication.has_damaged_files()
            && !self.shutdown.skips_base()
    }

    fn await_final_base(&mut self, now: Now, save: bool) {
        if self.shutdown.base_wait().is_none() {
            self.cx.log(
                Level::Info,
                "writes are paused; waiting for the AOF base (SHUTDOWN NOSAVE FORCE skips this)",
            );
            self.cx.hub.pause_writes(PauseReason::Shutdown, now.mono + SHUTDOWN_PAUSE_MAX);
            // The keyspace has one snapshot at a time, and a slow replica could hold it for long.
            self.replication.abort_full_sync(&mut self.cx);
            self.persistence.aof_mut().clear_retry_delay();
        }
        self.shutdown.set_base_wait(Some(save));
    }

    fn check_final_base(&mut self, now: Now) {
        let Some(save) = self.shutdown.base_wait() else { return };
        if self.needs_final_base() {
            if !self.persistence.aof().has_retry_delay() {
                return self.consider_rewrite(now);
            }
            if !self.shutdown.is_forced() {
                self.cx.log(
                    Level::Error,
                    "not shutting down: the AOF base failed; use SHUTDOWN FORCE to exit without one",
                );
                return self.abort_shutdown(now);
            }
            self.shutdown.skip_base(&mut self.cx);
        }
        self.shut_down(now, save);
    }

    fn shut_down(&mut self, now: Now, save: bool) {
        if self.needs_final_base() {
            return self.await_final_base(now, save);
        }
        self.shutdown.set_base_wait(None);
        if save && self.replication.is_loading() {
            return self.shutdown.wait_for_load(&mut self.cx, now);
        }
        self.replication.fix_final_offset();
        // A partly loaded data set must not overwrite a complete snapshot.
        if !save || self.persistence.is_loading() || self.replication.has_damaged_files() {
            // Connections are still served briefly. New writes would be neither persisted nor acknowledged,
            // but other clients could read them and then find them missing after the restart.
            self.cx.hub.pause_writes(PauseReason::Shutdown, now.mono + SHUTDOWN_PAUSE_MAX);
            self.exit();
        } else if !self.persistence.snapshot().is_ending() {
            self.cx.log(Level::Info, "writes are paused; the process exits when the snapshot is on disk");
            // Later writes would be missing from the snapshot, and replicas would be ahead of it.
            self.cx.hub.pause_writes(PauseReason::Shutdown, now.mono + SHUTDOWN_PAUSE_MAX);
            if !self.is_log_on() {
                self.replication.pause_stream(&self.cx);
            }
            let waiting = self.persistence.prepare_final_save(&mut self.cx);
            self.replication.abort_full_sync(&mut self.cx);
            // If an earlier snapshot is still being written out, the next tick retries.
            let _ = self.begin_save(now, Requester::Sessions(waiting));
        }
    }

    fn exit(&mut self) {
        // The shutdown position must cover every write that this server has acknowledged to its master.
        self.replication.end_link_for_exit();
        self.cx.actions.push(Action::Exit { code: 0 });
    }

    /// Restores the write pause during the final snapshot. Sentinels send CLIENT UNPAUSE after aborting a
    /// switchover, and that must not admit writes that the snapshot lacks.
    pub(crate) fn keep_final_pause(&mut self, now: Now) {
        if self.is_saving_for_exit() && self.cx.hub.pause.is_none() {
            self.cx.hub.pause_writes(PauseReason::Shutdown, now.mono + SHUTDOWN_PAUSE_MAX);
        }
    }

    pub(super) fn final_snapshot_ended(&mut self, now: Now, result: &FinalSnapshot) {
        match result {
            FinalSnapshot::Saved => {}
            FinalSnapshot::Failed if self.shutdown.is_forced() => {
                self.cx.log(Level::Warning, "exiting without a snapshot because of SHUTDOWN FORCE");
            }
            FinalSnapshot::Failed => {
                self.persistence.cancel_exit();
                self.cx.hub.unpause(PauseReason::Shutdown);
                self.cx.log(
                    Level::Error,
                    "not shutting down: the snapshot failed; use SHUTDOWN NOSAVE to exit without one",
                );
                return self.cancel_shutdown();
            }
        }
        // A full sync or a disk error may have invalidated the AOF during the snapshot.
        if self.needs_final_base() {
            self.persistence.cancel_exit();
            return self.await_final_base(now, false);
        }
        self.exit();
    }

    fn abort_shutdown(&mut self, now: Now) {
        self.persistence.cancel_exit();
        self.cx.hub.unpause(PauseReason::Shutdown);
        self.cancel_shutdown();
        self.serve_ready(now);
    }

    fn cancel_shutdown(&mut self) {
        self.replication.set_stopping(false);
        self.shutdown.cancel(&mut self.cx);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::server::ServerConfig;
    use crate::base::resp::{Batch, Limits, Parser, encode};
    use crate::base::session::{Outbox, Stop};
    use crate::server::Input;
    use std::net::{Ipv4Addr, SocketAddr};
    use std::sync::Arc;

    #[test]
    fn acknowledgement_requests_do_not_advance_the_final_offset() {
        let now = Now::at_millis(1_000_000);
        for save in [false, true] {
            let mut server = Server::new(ServerConfig::default(), 1, now);
            let position = crate::data::rdb::Position { replid: "a".repeat(40), offset: 100, stream_db: 0 };
            server.take_up_role(now, Some(position));
            let offset_after_request = |server: &mut Server| {
                server.replication.want_acknowledgements();
                server.replication.flush(now);
                server.replication.stream().offset()
            };
            server.shut_down(now, save);
            assert_eq!(offset_after_request(&mut server), 100);
            server.abort_shutdown(now);
            assert!(offset_after_request(&mut server) > 100);
        }
    }

    #[test]
    fn writes_block_once_exit_is_decided() {
        let now = Now::at_millis(1_000_000);
        let config = ServerConfig { save: Vec::new(), ..ServerConfig::default() };
        let mut server = Server::new(config, 1, now);
        let at = SocketAddr::from((Ipv4Addr::LOCALHOST, 5));
        let (id, _) = server.open(now, at, at, Arc::new(Outbox::default())).unwrap();
        let send = |server: &mut Server, args: &[&[u8]]| {
            let mut request = Vec::new();
            encode::command(&mut request, args);
            let mut batch = Batch::default();
            batch.fill(&mut Parser::default(), &request, &Limits::AFTER_AUTH, usize::MAX).unwrap();
            let mut out = Vec::new();
            let turn = server.execute_batch(now, id, &batch, &request, &|| now.mono, &mut out);
            (String::from_utf8(out).unwrap(), turn.stop)
        };
        send(&mut server, &[b"SET", b"a", b"1"]);
        let mut actions = Vec::new();
        server.handle(now, Input::Terminate { by_interrupt: false }, &mut actions);
        assert!(actions.iter().any(|action| matches!(action, Action::Exit { code: 0 })), "{actions:?}");
        assert_eq!(send(&mut server, &[b"GET", b"a"]), ("$1\r\n1\r\n".into(), Stop::No));
        // The file is closed, so clients must not see writes that a restart would lose.
        assert_eq!(send(&mut server, &[b"SET", b"a", b"2"]), (String::new(), Stop::Blocked));
    }
}
