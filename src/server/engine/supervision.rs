//! The VEDETTE command, and the steps of supervision and of a restore that involve other components.

use super::Server;
use super::roles::stays_connected;
use crate::base::model::restore::RestoreId;
use crate::base::model::{Epoch, GroupId};
use crate::base::resp::Writer;
use crate::base::session::Session;
use crate::base::stdx::time::{Instant, Now};
use crate::data::commands::{CommandError, CommandResult};
use crate::server::admin::memory::empty_bytes;
use crate::server::restore::{job, upload};
use crate::server::shared_state::command::{SharedCommand, Verb, is_shared_command};
use crate::server::shared_state::{Peers, check_request};
use crate::server::supervision::orders::{Request, SwitchoverWait, can_ask_for_switchover};
use crate::server::supervision::state::commands::{VEDETTE, is_map_command, number_at};
use crate::server::supervision::state::orders::{Order, Pending};
use crate::server::{Action, Level, ServerRow};

impl Server {
    fn take_order(
        &mut self,
        session: &mut Session,
        now: Now,
        request: Pending,
        out: &mut Writer<'_>,
    ) -> CommandResult {
        let must_persist = self.supervisor.admit_order(&mut self.replication, now, &request)?;
        if !must_persist {
            self.execute_order(now, &request);
            out.raw(&self.replication.order_reply(now, &request));
            return Ok(());
        }
        if matches!(request.order, Order::Fence) && self.replication.is_master() {
            // Stop acknowledging writes immediately, without waiting for the disk.
            self.become_awaiting(now);
        }
        self.supervisor.persist_order(&mut self.cx, &mut self.replication, session, request);
        Ok(())
    }

    fn shared_command(
        &mut self,
        session: &mut Session,
        now: Now,
        argv: &[&[u8]],
        out: &mut Writer<'_>,
    ) -> CommandResult {
        let SharedCommand { group, mut group_id, verb } = SharedCommand::parse(argv)?;
        if matches!(verb, Verb::ShareUsers(_)) && group_id.is_none() {
            // An operator knows the group by its name only.
            group_id.clone_from(&self.replication.supervision().group_id);
        }
        self.supervisor.check_identity(&self.replication, &group, group_id.as_ref())?;
        self.supervisor.admit_map(now.mono, session.id)?;
        match verb {
            Verb::SetShared(update) => {
                out.integer(self.group_state.accept(&mut self.cx, update) as i64);
                self.cx.hub.close_if_forbidden(session);
                self.apply_group_settings(now);
            }
            Verb::CheckSettings(pairs) => {
                self.check_config(&Vec::from_iter(pairs.iter().map(Vec::as_slice)))?;
                out.ok();
            }
            Verb::CheckUsers(request) => {
                let peers = Peers { replication: &self.replication, supervisor: &self.supervisor };
                match check_request(&self.cx, peers, &request) {
                    Ok(()) => out.null(),
                    Err(refusal) => out.bulk(refusal.as_bytes()),
                }
            }
            Verb::GetShared => out.bulk(&self.group_state.state().encode()),
            Verb::NeededTombstones(query) => {
                let names = self.group_state.needed_tombstones(&query);
                out.array(names.len());
                names.iter().for_each(|name| out.bulk(name.as_bytes()));
            }
            Verb::GetChangedLines => out.bulk(&self.group_state.encoded_changed_lines()),
            Verb::ShareEdits(agreed) => {
                self.group_state.on_edits_agreed(agreed);
                out.ok();
            }
            Verb::CurrentLogin(login) => {
                self.group_state.note_sentinel_login(session.id, login);
                out.ok();
            }
            Verb::GetRequest => match self.group_state.encoded_request() {
                Some(request) => out.bulk(&request),
                None => out.null(),
            },
            Verb::EndRequest(id, outcome) => {
                self.group_state.end_request(&mut self.cx, now.mono, id, outcome);
                self.cx.hub.close_if_forbidden(session);
                out.ok();
            }
            Verb::ShareUsers(change) => {
                self.submit_acl_change(session, change).map_err(CommandError::Text)?
            }
        }
        Ok(())
    }

    /// `REPLCONF vedette-shared <revision>`. The handshake reads lines, so the state is a simple string.
    pub(super) fn give_shared_state(
        &self,
        session: &Session,
        argv: &[&[u8]],
        out: &mut Writer<'_>,
    ) -> CommandResult {
        let state = self.group_state.state_for_peer(&self.cx, session, number_at(argv, 2)?)?;
        match state.filter(|_| self.replication.is_supervised()) {
            Some(state) => out.simple(&String::from_utf8_lossy(&state)),
            None => out.ok(),
        }
        Ok(())
    }

    /// The revision with which the next handshake asks for the shared state, if it should.
    pub fn link_shared_revision(&self, now: Now) -> Option<u64> {
        let peers = Peers { replication: &self.replication, supervisor: &self.supervisor };
        self.group_state.revision_to_exceed(&self.cx, peers, now.mono)
    }

    /// Takes the shared state that a handshake has received.
    pub fn link_shared_state(&mut self, now: Now, state: &[u8]) {
        if self.link_shared_revision(now).is_some() {
            self.group_state.accept_from_peer(&mut self.cx, state);
            self.apply_group_settings(now);
        }
    }

    pub(super) fn on_state_persisted(&mut self, now: Now, ticket: u64, result: Result<(), String>) {
        if let Some(request) =
            self.supervisor.state_written(&mut self.cx, &mut self.replication, now, ticket, &result)
        {
            self.execute_order(now, &request);
            self.supervisor.answer_order(&mut self.cx, &self.replication, now, &request, result.is_err());
        }
    }

    pub(crate) fn can_ask_for_switchover(&self) -> bool {
        !self.scripting.is_busy() && can_ask_for_switchover(&self.cx, &self.replication)
    }

    pub(crate) fn await_switchover(&mut self, now: Instant, wait: &mut SwitchoverWait) -> bool {
        let has_held_clients = self.cluster.holds().has_waiting_clients();
        wait.await_switchover(
            &mut self.cx,
            &self.replication,
            now,
            has_held_clients,
            stays_connected(&self.shutdown, &self.cluster),
        )
    }

    pub(crate) fn has_pending_replies(&self, now: Instant) -> bool {
        let has_deferred_replies = self.commits.is_commit_pending()
            || self.migrations.is_running()
            || self.persistence.snapshot().has_deferred_flush_reply();
        self.replication.has_pending_replies(&self.cx, now, has_deferred_replies)
    }

    /// Whether a command runs even during a pause of all commands. None of these changes the data set.
    pub(crate) fn is_exempt_from_pause(&self, session: &Session, name: &str, argv: &[&[u8]]) -> bool {
        if name == "client" {
            // A second pause waits for its turn, as in Redis, or it would keep reads paused until its own end.
            return !argv[1].eq_ignore_ascii_case(b"pause")
                || session.is_named_sentinel()
                || self.replication.supervision().supervisors.contains(&session.id);
        }
        // One paused query would block the lease and every order behind it on the sentinel's connection.
        let is = |subcommand: &[u8]| argv.get(1).is_some_and(|arg| arg.eq_ignore_ascii_case(subcommand));
        let is_query = match name {
            "ping" | "info" | "pubsub" => true,
            "config" => is(b"get"),
            "acl" => is(b"list"),
            _ => false,
        };
        let is_probe = is_query && session.is_named_sentinel();
        // A sentinel sends AUTH before it sets its client name, so AUTH is exempt for every client.
        self.replication.is_supervised()
            && (is_probe || name == "auth" || self.is_supervision_command(session, name, argv))
    }

    pub fn is_supervised(&self) -> bool {
        self.replication.is_supervised()
    }

    pub fn restore_group_id(&mut self, group_id: Option<GroupId>) {
        self.replication.restore_group_id(group_id);
    }
}

impl Server {
    /// Call it at startup if an earlier run has left a staged file.
    pub fn recover_staged_restore(&mut self, now: Now, id: RestoreId, merges: bool) {
        self.restore.recover(now.mono, id, merges);
    }

    pub(crate) fn set_staging_meter(&mut self, meter: fn() -> u64) {
        self.restore.set_staging_meter(meter);
    }

    fn restore_command(
        &mut self,
        session: &mut Session,
        now: Now,
        args: &[&[u8]],
        out: &mut Writer<'_>,
    ) -> CommandResult {
        match upload::Request::parse(args)? {
            upload::Request::Begin(_) if !self.is_supervised() => {
                return Err("TRYAGAIN no sentinels supervise this server yet".into());
            }
            upload::Request::Begin(id) => {
                let options = self.hash_seed();
                let memory = upload::MemoryUse {
                    used_bytes: self.memory.used_bytes(&self.cx),
                    empty_bytes: empty_bytes(&self.cx, &self.memory, &self.overhead()),
                };
                self.restore.begin_upload(&mut self.cx, &memory, now, id, options)?;
                out.ok();
            }
            upload::Request::Data(id, chunk) => {
                self.restore.receive(&mut self.cx, session, id, chunk, out)?
            }
            upload::Request::Finish(id) => {
                self.restore.finish_upload(&mut self.cx, id)?;
                out.ok();
            }
            upload::Request::Status => match self.restore.report() {
                Some(report) => out.bulk(report.as_bytes()),
                None => out.null(),
            },
        }
        Ok(())
    }

    fn order_switch(&mut self, now: Now, id: RestoreId, epoch: Epoch) -> CommandResult {
        let has_switched = self.restore.order_switch(now.mono, id, epoch)?;
        if has_switched && self.may_extend_stream(now) {
            self.replication.feed_restore_confirmation(id);
        }
        self.blocking.needs_wakeup = true;
        Ok(())
    }

    pub(super) fn may_extend_stream(&self, now: Now) -> bool {
        self.replication.is_master() && !self.stream_is_held() && !self.cx.hub.is_paused(now.mono, true)
    }

    pub(super) fn tick_restore(&mut self, now: Now) {
        self.restore.tick(&mut self.cx, &mut self.persistence, now.mono, self.replication.is_supervised());
        if let Some(id) = self.restore.due_switch(self.replication.supervision().epoch)
            && self.may_extend_stream(now)
            && self.can_load_restore()
        {
            self.flush_log(now);
            self.replication.flush(now);
            self.begin_restore_load(now);
            self.replication.feed_restore_marker(id);
        }
    }

    /// Each of these still needs the old data.
    pub(super) fn can_load_restore(&self) -> bool {
        !(self.scripting.is_busy()
            || self.persistence.snapshot().is_walking()
            || self.persistence.aof().is_rewriting()
            || self.migrations.is_running()
            || self.is_ending())
    }

    pub(super) fn begin_restore_load(&mut self, now: Now) {
        self.verification.interrupt(&mut self.cx.keyspace, "a restore replaced the data set");
        self.replication.begin_restore_load(&mut self.cx);
        self.invalidate_aof(now);
        let options = self.hash_seed();
        self.restore.begin_load(&mut self.cx, now, options);
    }

    pub(super) fn on_restore_event(&mut self, now: Now, event: job::Event) {
        match event {
            job::Event::Consumed(chunk) => self.restore.consumed(&mut self.cx, chunk.len()),
            job::Event::Staged(id, result) => self.restore.staged(&mut self.cx, id, result),
            job::Event::Loaded(Ok(data)) => {
                if data.linked_base.is_some() {
                    self.persistence.aof_mut().adopt_base(&self.cx, &self.replication, now);
                    let sessions = self.cx.completions.snapshot();
                    for record in self.scripting.records().chain(sessions.records()) {
                        self.persistence.aof_mut().feed_record(&self.replication, record, false);
                    }
                }
                self.restore.install(
                    &mut self.cx,
                    &mut self.persistence,
                    &mut self.functions,
                    now.mono,
                    data,
                );
                self.replication.end_disk_load();
                self.log_policy_changed();
                self.touch_databases(&Vec::from_iter(0..self.cx.keyspace.databases()));
                // The cron starts the snapshot or the rewrite.
                self.next_cron = now.mono;
            }
            job::Event::Loaded(Err(why)) => {
                let message = format!(
                    "cannot read the staged restore back: {why}; exiting with the data files unchanged, check the disk"
                );
                self.cx.log(Level::Error, message);
                self.cx.actions.push(Action::Exit { code: 1 });
            }
        }
    }
}

fn vedette(
    server: &mut Server,
    session: &mut Session,
    now: Now,
    argv: &[&[u8]],
    out: &mut Writer<'_>,
) -> CommandResult {
    if argv[1].eq_ignore_ascii_case(b"PROXY") {
        // Admission has checked the right, which is all that this subcommand is for.
        out.ok();
        return Ok(());
    }
    if argv[1].eq_ignore_ascii_case(b"CHECK") {
        let group = &server.replication.supervision().group;
        let report = server.readiness.command(&mut server.cx, session, group, now.mono, argv)?;
        out.bulk(&serde_json::to_vec(&report).unwrap_or_default());
        return Ok(());
    }
    if argv[1].eq_ignore_ascii_case(b"VERIFY") {
        return server.verify_command(now, &argv[2..], out);
    }
    if argv[1].eq_ignore_ascii_case(b"RESTORE") {
        return server.restore_command(session, now, &argv[2..], out);
    }
    if is_shared_command(argv) {
        return server.shared_command(session, now, argv, out);
    }
    if is_map_command(argv) {
        return server.map_command(session, now, argv, out);
    }
    match server.supervisor.command(&mut server.cx, &mut server.replication, session, now, argv)? {
        Request::Done => {}
        Request::Switch(id, epoch) => server.order_switch(now, id, epoch)?,
        Request::EndRestore(id) => server.restore.order_end(&mut server.cx, &mut server.persistence, id),
        Request::DeclineSwitchover => server.shutdown.decline_switchover(),
        Request::Drill(fault) => {
            return server.drill_faults.begin(&mut server.cx, &server.replication, session, now.mono, fault);
        }
        Request::Release(epoch) => return server.release(session, now, epoch),
        Request::Order(request) => return server.take_order(session, now, *request, out),
    }
    out.ok();
    Ok(())
}

pub(crate) const ROWS: &[ServerRow] = &[VEDETTE.run(vedette)];
