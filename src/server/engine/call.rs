//! Calls the handler of one admitted command, and passes its effects to the other components.

use crate::base::config::server::compatibility::Compatibility;
use crate::base::resp::Writer;
use crate::base::resp::spec::{READONLY, RUNS_SCRIPT};
use crate::base::session::Session;
use crate::base::session::pause::PauseReason;
use crate::base::stdx::time::Now;
use crate::data::commands::{CommandContext, CommandError};
use crate::server::common::table::{CommandId, Run};
use crate::server::shared_state::Change;
use crate::server::{Action, Server};

impl Server {
    /// Runs an admitted command, alone or inside EXEC.
    pub(crate) fn call(
        &mut self,
        now: Now,
        session: &mut Session,
        id: CommandId,
        argv: &[&[u8]],
        out: &mut Writer<'_>,
    ) {
        self.propagation.obeys = session.id == 0;
        self.propagation.no_touch = session.no_touch;
        if self.access().reads_need_lease() {
            self.note_access(session, id, argv);
        }
        let mark = out.len();
        let shows = self.cx.metrics.has_monitors();
        if shows {
            self.cx.recorder().show_script(now, session, id, argv);
        }
        let result = match self.cx.table.entry(id).run {
            Run::Data(handler) if session.is_attached && self.cx.config.cluster.enabled => {
                self.call_data_by_slots(now, session, id, handler, argv, out)
            }
            Run::Data(handler) => self.call_data(now, session.db, handler, argv, out),
            Run::Session(_) if Change::is_command(argv) && session.id != 0 && self.shares_users() => {
                Change::parse(argv)
                    .and_then(|change| self.submit_acl_change(session, change))
                    .map_err(CommandError::Text)
            }
            // The only CLIENT subcommand that needs server state.
            Run::Session(_) if is_unblock(argv) => self.client_unblock(argv, out),
            Run::Session(handler) => {
                if argv[0].eq_ignore_ascii_case(b"client") {
                    self.replication.describe_master_link(&mut self.cx);
                }
                self.before_session_command(now, session, id, argv);
                let result = handler(&mut self.cx.hub, session, now, argv, out);
                if result.is_ok() {
                    self.after_session_command(now, session, argv);
                    if Change::is_command(argv) {
                        self.group_state.on_local_command(&self.cx, argv);
                    }
                }
                result.map_err(CommandError::from)
            }
            Run::Server(handler) => handler(self, session, now, argv, out),
        };
        let failed = result.is_err();
        if let Err(error) = result {
            out.truncate(mark);
            let text = error.to_string();
            out.error(&text);
            self.cx.metrics.stats.error(&text);
            self.cx.metrics.stats.calls[self.cx.table.slot(id, argv)].failed += 1;
        }
        let entry = self.cx.table.entry(id);
        if entry.is_audited && !failed {
            self.audit(session, argv);
        } else if entry.spec.has(RUNS_SCRIPT) && !failed && out.since(mark).first() == Some(&b'-') {
            // A script writes its own error reply, which still counts as a failed call.
            self.cx.metrics.stats.calls[self.cx.table.slot(id, argv)].failed += 1;
        }
        if shows {
            self.cx.recorder().show_command(now, session, id, argv);
        }
        if session.tracks {
            self.track_read_keys(session, id, argv);
        }
    }

    /// Runs a data command's handler, which writes the reply, and propagates its effects.
    pub(crate) fn call_data(
        &mut self,
        now: Now,
        db: usize,
        handler: crate::data::commands::Handler,
        argv: &[&[u8]],
        out: &mut Writer<'_>,
    ) -> Result<(), CommandError> {
        let is_frozen =
            self.persistence.is_loading() || self.stream_is_held() || self.cx.hub.is_paused(now.mono, true);
        let cannot_write = self.replication.lacks_lease(now.mono) || self.commits.is_refusing();
        let only_reads = cannot_write && self.may_hide_expired_keys(argv);
        // PFCOUNT would cache its result. That write could not commit, and would fail every later script and transaction.
        let only_counts = cannot_write
            && matches!(argv, [name, key] if name.eq_ignore_ascii_case(b"pfcount")
                && self.cx.keyspace.entry(db, key).is_some_and(|it| !it.is_expired(now.wall.as_millis())));
        let keep_expired = self.replication.is_replica() || is_frozen || only_reads || only_counts;
        let string_bytes_max = match keep_expired {
            // Accept any size that the master or the AOF accepted.
            true => usize::MAX,
            false => usize::try_from(self.cx.config.proto_max_bulk_bytes).unwrap_or(usize::MAX),
        };
        self.effects.noting = self.tracks_key_changes();
        self.effects.has_no_consumer = !self.has_write_consumer();
        out.set_latest_forms(self.cx.config.compatibility.has_latest_forms());
        out.set_current_stream_rules(self.cx.config.compatibility != Compatibility::Redis7_0);
        let mut context = CommandContext {
            now,
            keyspace: &mut self.cx.keyspace,
            db,
            rng: &mut self.cx.rng,
            effects: &mut self.effects,
            keep_expired,
            obeys: self.propagation.obeys,
            no_touch: self.propagation.no_touch && !is_touch(argv),
            string_bytes_max,
            in_script: self.propagation.capture.is_some(),
        };
        let result = handler(&mut context, argv, out);
        self.effects.has_no_consumer = false;
        self.apply_effects(db, argv);
        result
    }

    /// For a master that cannot write. If it has been replaced, a deletion would be reported as a lost write.
    #[cold]
    fn may_hide_expired_keys(&self, argv: &[&[u8]]) -> bool {
        // A transaction or script that has begun may write, and a write has to delete an expired key first. On a
        // synchronous master, the commit of that write must also cover the expiry that an earlier read has seen.
        let is_nested = self.propagation.in_exec || self.propagation.capture.is_some();
        let table = &self.cx.table;
        let is_read = || table.find(argv[0]).is_some_and(|id| table.entry(id).spec.has(READONLY));
        !is_nested || (!self.commits.is_active() && is_read())
    }

    fn after_session_command(&mut self, now: Now, session: &mut Session, argv: &[&[u8]]) {
        if let Some(order) = self.cx.hub.auth.acl.order.take() {
            self.cx.defer_reply(session);
            self.cx.actions.push(Action::AclFile { session: session.id, order });
        } else if argv[0].eq_ignore_ascii_case(b"publish") || argv[0].eq_ignore_ascii_case(b"spublish") {
            if self.cluster.publish(&mut self.cx, &self.replication, &mut self.commits, now, session, argv) {
                self.feed_replicas(session.db, argv);
            }
        } else if let [client, pause, ms, ..] = argv
            && client.eq_ignore_ascii_case(b"client")
            && pause.eq_ignore_ascii_case(b"pause")
        {
            if self.replication.is_late_switchover_pause(session) {
                return self.cx.hub.unpause(PauseReason::Switchover);
            }
            if !self.replication.supervision().supervisors.contains(&session.id) {
                return self.replication.pause_stream(&self.cx);
            }
            // A sentinel pauses writes only for a planned switchover.
            let ms = crate::base::stdx::number::parse_i64(ms).and_then(|ms| u64::try_from(ms).ok());
            self.cx.hub.announce_failover(ms.unwrap_or(0).div_ceil(1000));
        } else if argv[0].eq_ignore_ascii_case(b"client") {
            self.keep_final_pause(now);
            self.replication.reconnect_if_link_killed(&mut self.cx, now);
        } else if argv[0].eq_ignore_ascii_case(b"reset") {
            self.transactions.forget(session.id);
            session.multi = None;
            session.watching = 0;
            self.cx.metrics.stop_monitoring(session.id);
        }
    }

    /// CLIENT TRACKING: records the keys of a read, which the client may now cache.
    fn track_read_keys(&mut self, session: &Session, id: CommandId, argv: &[&[u8]]) {
        let spec = self.cx.table.entry(id).spec;
        // A script tracks the keys that its calls read. In Redis 7.0, any read tracks the declared keys.
        let reads = match spec.has(RUNS_SCRIPT) {
            true => self.scripting.has_read && self.cx.config.compatibility == Compatibility::Redis7_0,
            false => spec.has(READONLY),
        };
        if reads && self.cx.hub.tracking.remembers(session.id) {
            let keys = self.cx.table.entry(id).command.key_positions(argv);
            self.cx.hub.keys_were_read(session.id, keys.map(|at| argv[at]));
        }
    }
}

/// TOUCH updates access times even under CLIENT NO-TOUCH.
fn is_touch(argv: &[&[u8]]) -> bool {
    argv.first().is_some_and(|name| name.eq_ignore_ascii_case(b"touch"))
}

fn is_unblock(argv: &[&[u8]]) -> bool {
    argv.len() > 1 && argv[0].eq_ignore_ascii_case(b"client") && argv[1].eq_ignore_ascii_case(b"unblock")
}

impl From<crate::base::session::SessionError> for CommandError {
    fn from(error: crate::base::session::SessionError) -> Self {
        CommandError::Text(error.to_string())
    }
}
