//! Runs the commands by which keys move between servers: those of a slot import, and those of MIGRATE.

use crate::base::model::carrier::StateRecord;
use crate::base::model::cluster::{SlotSet, key_slot};
use crate::base::resp::{Protocol, Writer};
use crate::base::session::pause::PauseReason;
use crate::base::session::{Session, SessionId};
use crate::base::stdx::time::Now;
use crate::data::commands::{CommandContext, CommandError};
use crate::server::cluster::moves::apply::{self, ImportMemory, ImportedCommand};
use crate::server::cluster::moves::{
    ExportInput, Failure, Handshake, Import, MOVE_CHANGED, MoveRequest, Record, Response, SaveProgress,
    count_keys,
};
use crate::server::common::table::Run;
use crate::server::migrate::{self, MigrateRequest, MigrateTransport, Migration, Outcome};
use crate::server::{Action, Level, Server, ServerRow};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

type Done = Result<(), CommandError>;

impl Server {
    /// Call it only between commands, and not while a script is suspended.
    pub(crate) fn tick_moves(&mut self, now: Now) {
        if self.step_export(now) {
            self.retry_waiting_clients(now);
        }
        if self.cluster.take_export_outcome(&mut self.cx, &self.replication) {
            self.replication.push_to_supervisors(&mut self.cx, MOVE_CHANGED);
        }
        if self.step_import(now) {
            self.retry_waiting_clients(now);
        }
    }

    /// Returns whether the waiting slots have changed.
    fn step_export(&mut self, now: Now) -> bool {
        let last_script = self.cluster.last_exported_script().to_owned();
        let input = ExportInput {
            scripts: &mut self.scripting.sources_after(&last_script),
            libraries: &mut self.functions.texts(),
            commits: &self.commits,
            is_migrate_running: self.migrations.is_running(),
        };
        self.cluster.step_export(&mut self.cx, &self.replication, now.mono, input)
    }

    /// Returns whether the waiting slots have changed.
    fn step_import(&mut self, now: Now) -> bool {
        let Some(mut import) = self.cluster.begin_import_step() else { return false };
        if import.is_transferring()
            && let Err(failure) = self.import_chunk(&mut import, now)
            && let Some(line) = import.fail(failure)
        {
            self.cx.log(Level::Warning, line);
        }
        if self.import_obstacle(now).is_none()
            && let Some(slots) = import.take_slots_to_trim()
        {
            self.delete_imported_keys(now, slots);
        }
        import.poll_barrier(&self.cx.gate, &self.replication, &self.persistence, &self.commits, now.mono);
        let have_slots_changed = self.cluster.end_import_step(&self.replication, import);
        self.evict(now);
        have_slots_changed
    }

    /// Handles a `REPLCONF` request that belongs to a slot move. Returns `None` for any other.
    pub(crate) fn import_request(
        &mut self,
        session: &Session,
        now: Now,
        argv: &[&[u8]],
        out: &mut Writer<'_>,
    ) -> Option<Done> {
        let request = MoveRequest::parse(&self.cx.config, self.propagation.in_exec, argv)?;
        Some(request.and_then(|request| {
            match request {
                MoveRequest::StoredLayout { cluster } => out.integer(self.cluster.stored_layout(cluster)),
                MoveRequest::Handshake(handshake) => self.begin_import(session, now, &handshake).write(out),
                MoveRequest::Data(chunk) => self.cluster.receive_import_data(&mut self.cx, session, chunk)?,
            }
            Ok(())
        }))
    }

    fn begin_import(&mut self, session: &Session, now: Now, handshake: &Handshake<'_>) -> Response {
        let (cluster_id, attempt) = match self.cluster.check_handshake(&self.replication, handshake) {
            Ok(listed) => listed,
            Err(response) => return response,
        };
        if let Some(obstacle) = self.import_obstacle(now) {
            return Response::TryAgain(obstacle.to_owned());
        }
        self.delete_imported_keys(now, &attempt.slots);
        let memory = self.import_memory();
        self.cluster.begin_import(&mut self.cx, session, handshake, (cluster_id, attempt), &memory)
    }

    /// What must pass before this server may write, under the same rules as for a client.
    fn import_obstacle(&self, now: Now) -> Option<&'static str> {
        Some(if self.cluster.master_topology(&self.replication).is_none() || self.persistence.is_loading() {
            "a slot map that names it as master"
        } else if self.restore.holds_clients() {
            "the end of a restore"
        } else if self.scripting.is_busy() {
            "the end of a busy script"
        } else if self.cx.hub.is_paused(now.mono, true) || self.stream_is_held() {
            "the end of a write pause"
        } else if self.replication.lacks_lease(now.mono) {
            "its write lease"
        } else if self.replication.refuse_write(now).is_some() {
            "the replicas that min-replicas-to-write requires"
        } else if self.disk_write_refusal().is_some() {
            "its disk, which is failing"
        } else {
            return None;
        })
    }

    fn import_memory(&self) -> ImportMemory {
        let used = self.memory.used_bytes(&self.cx);
        ImportMemory {
            used,
            counted: used.saturating_sub(self.not_counted_bytes()),
            maxmemory: self.cx.config.memory.max_bytes,
            machine: self.memory.machine_bytes(),
            startup: self.memory.eviction().startup_bytes,
            can_evict: apply::can_evict(&self.cx),
            holds_deleted_keys: self.cx.keyspace.is_freeing()
                || self.cx.keyspace.snapshot_holds_removed_keys(),
        }
    }

    fn delete_imported_keys(&mut self, now: Now, slots: &SlotSet) {
        if count_keys(&self.cx.keyspace, slots) > 0 {
            self.cluster.on_imported_keys_deleted(now.mono);
            self.trim_slots(slots);
        }
    }

    fn import_chunk(&mut self, import: &mut Import, now: Now) -> Result<(), Failure> {
        let obstacle = self.import_obstacle(now).or_else(|| {
            apply::backpressure(&self.replication, &self.persistence, &import.standby_nodes, now.mono)
        });
        let memory = self.import_memory();
        let Some(chunk) = import.next_chunk(&self.cx, obstacle, &memory)? else {
            return import.poll_save(self.save_progress(), now.mono);
        };
        let mut reply = Vec::new();
        for index in 0..chunk.batch.len() {
            self.prefetch_batch(0, &chunk.batch, index, &chunk.buffer);
            let argv = chunk.batch.argv(index, &chunk.buffer);
            match import.read_record(&self.cx, &argv)? {
                Record::Nothing => {}
                Record::Barrier { needs_snapshot } => self.begin_import_barrier(import, now, needs_snapshot),
                Record::Script { text, is_evictable } => {
                    self.load_script(now, text, is_evictable).map_err(|error| {
                        Failure::transient(format!("the target cannot load a script: {error}"))
                    })?;
                }
                Record::ScanOrder(source) => {
                    if self.cx.keyspace.reconcile_scan_order(source) {
                        let own = StateRecord::ScanOrder(self.cx.keyspace.scan_order().without_seed());
                        self.log_record(own);
                        self.replicate_record(now, 0, own);
                    }
                }
                Record::Library(text) => self.import_library(import, text)?,
                Record::Command(command) => self.import_command(now, &command, &argv, &mut reply)?,
            }
        }
        import.poll_save(self.save_progress(), now.mono)?;
        self.cluster.count_imported_bytes(chunk.stream_bytes);
        import.end_chunk(chunk);
        import.send_progress();
        Ok(())
    }

    fn begin_import_barrier(&mut self, import: &mut Import, now: Now, needs_snapshot: bool) {
        if needs_snapshot {
            self.persistence.request_snapshot(&self.cx.config);
            let progress = self.save_progress();
            import.begin_save(&mut self.replication, now.mono, &progress);
        }
        let offset = self.replication.stream().offset();
        self.replication.want_acknowledgements();
        self.flush_log(now);
        import.begin_barrier(&self.persistence, offset, self.persistence.hold(&self.cx));
    }

    fn save_progress(&self) -> SaveProgress {
        // An AOF holds nothing until its base file is written.
        let lacks_base = self.cx.config.aof.enabled && !self.persistence.aof().is_on();
        SaveProgress {
            result: self.persistence.requested_snapshot_result().filter(|_| !lacks_base),
            parts_written: self.persistence.snapshot().parts_written,
            is_full_sync_running: self.replication.is_sending_snapshot(),
        }
    }

    /// Runs a data command as a replica would: keys do not expire, and no client is notified. `reply` is
    /// scratch space.
    fn import_command(
        &mut self,
        now: Now,
        command: &ImportedCommand,
        argv: &[&[u8]],
        reply: &mut Vec<u8>,
    ) -> Result<(), Failure> {
        self.effects.noting = false;
        let mut context = CommandContext {
            now,
            keyspace: &mut self.cx.keyspace,
            db: 0,
            rng: &mut self.cx.rng,
            effects: &mut self.effects,
            keep_expired: true,
            obeys: true,
            no_touch: false,
            string_bytes_max: usize::MAX,
            in_script: false,
        };
        reply.clear();
        let result = (command.handler)(&mut context, argv, &mut Writer::new(reply, Protocol::Resp2));
        (self.effects.keyspace_hits, self.effects.keyspace_misses) = (0, 0);
        self.apply_effects(0, argv);
        command.check_result(result, reply)
    }

    fn import_library(&mut self, import: &mut Import, text: &[u8]) -> Result<(), Failure> {
        if import.accept_library(text, self.functions.library_named_in(text))? {
            self.replace_library(text).map_err(|reason| {
                Failure::permanent(format!(
                    "the target cannot load a function library of the source: {reason}; delete the conflicting \
                     library with FUNCTION DELETE"
                ))
            })?;
        }
        Ok(())
    }

    /// Sets the synchronous transport that MIGRATE uses inside MULTI and scripts.
    pub(crate) fn set_carrier(&mut self, transport: MigrateTransport) {
        self.migrations.set_transport(transport);
    }

    /// The counter in which the transport reports the connections that it keeps open.
    pub(crate) fn idle_migrate_connections(&self) -> Arc<AtomicUsize> {
        self.migrations.idle_connections()
    }

    #[inline]
    pub(crate) fn start_committed_migrations(&mut self, now: Now) {
        while self.migrations.awaits_commit()
            && !self.scripting.is_busy()
            && let Some(disconnected) = self.migrations.start_committed(&mut self.cx)
        {
            self.migrated(now, disconnected, Outcome::default());
        }
    }

    /// Runs a data command synchronously and returns its reply.
    fn run_data_command(&mut self, now: Now, db: usize, argv: &[&[u8]]) -> Vec<u8> {
        let mut reply = Vec::new();
        let run = self.cx.table.find(argv[0]).map(|id| self.cx.table.entry(id).run);
        if let Some(Run::Data(handler)) = run {
            // An error leaves the reply empty, which callers treat as a missing key.
            let _ = self.call_data(now, db, handler, argv, &mut Writer::new(&mut reply, Protocol::Resp2));
        }
        reply
    }

    fn finish_migration(&mut self, now: Now, migration: &Migration, outcome: Outcome) -> Result<(), String> {
        migration.finish(outcome, |sent| {
            // A deletion would not reach the slot's next owner.
            if self.cx.config.cluster.enabled && !self.cluster.is_local_slot(key_slot(&sent.key)) {
                return Err("ERR the slot is moving to another shard: the keys now exist on both servers");
            }
            if self.replication.is_replica() {
                return Err("ERR this server is no longer a master: the keys now exist on both servers");
            }
            // The pause may have ended early (CLIENT UNPAUSE, or a slow target). Keep a key that was
            // modified since, because its new value exists only here.
            if !sent.is_unchanged(&self.run_data_command(now, migration.db, &[b"DUMP", &sent.key])) {
                return Err("ERR a key was modified during migration and now exists on both servers");
            }
            self.run_data_command(now, migration.db, &[b"DEL", &sent.key]);
            Ok(())
        })
    }

    /// Takes the transfer that the last request asked for, so that the caller can start it.
    pub(crate) fn take_transfer(&mut self) -> Option<(SessionId, MigrateRequest)> {
        match self.cx.actions.pop_if(|action| matches!(action, Action::Migrate { .. }))? {
            Action::Migrate { session, request } => Some((session, request)),
            _ => None,
        }
    }

    /// Like `Input::Migrated`, but leaves the resulting actions to the loop.
    pub(crate) fn end_transfer(&mut self, now: Now, session: SessionId, outcome: Outcome) {
        self.migrated(now, session, outcome);
        self.end_of_turn(now);
    }

    /// Handles the result of a transfer and replies to the session.
    pub(crate) fn migrated(&mut self, now: Now, session: SessionId, outcome: Outcome) {
        let Some(migration) = self.migrations.end(session) else { return };
        let mut reply = Vec::new();
        let mut out = Writer::new(&mut reply, Protocol::Resp2);
        match self.finish_migration(now, &migration, outcome) {
            Ok(()) => out.ok(),
            Err(reason) => out.error(&reason),
        }
        if !self.migrations.is_running() {
            self.cx.hub.unpause(PauseReason::Migrate);
        }
        self.serve_ready(now);
        let hold = self.persistence.hold(&self.cx);
        self.cx.unblock(session, reply.into(), Some(hold));
    }
}

fn migrate(
    server: &mut Server,
    session: &mut Session,
    now: Now,
    argv: &[&[u8]],
    out: &mut Writer<'_>,
) -> Done {
    match Migration::prepare(session.db, argv, |argv| server.run_data_command(now, session.db, argv))? {
        None => out.simple("NOKEY"),
        Some((migration, request)) if server.propagation.in_exec => {
            let outcome = server.migrations.transfer_synchronously(&request)?;
            server.finish_migration(now, &migration, outcome).map_err(CommandError::Text)?;
            out.ok();
        }
        Some((migration, request)) => {
            server.migrations.begin(&mut server.cx, now, session.id, migration, request.timeout);
            let hold = server.commits.reply_hold(
                &server.cx,
                &server.persistence,
                session,
                false,
                server.commits.batch_of_request(),
            );
            let hold = hold.filter(|hold| !server.commits.is_committed(hold.batch));
            server.migrations.transfer(&mut server.cx, session.id, request, hold);
            // The wait for a commit has no time limit, so a disconnect cancels it.
            if hold.is_some() {
                server.cx.block(session);
            } else {
                server.cx.defer_reply(session);
            }
        }
    }
    Ok(())
}

pub(crate) const MIGRATE_ROWS: &[ServerRow] = &[migrate::MIGRATE.run(migrate)];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::server::ServerConfig;
    use crate::base::stdx::time::{Instant, Wall};
    use crate::data::commands::rebuild::CommandSink;
    use crate::data::store::{Str, Value};

    #[test]
    fn keys_that_a_snapshot_still_needs_count_as_deleted_keys() {
        let now = Now { mono: Instant::from_millis(1), wall: Wall(1_700_000_000_000) };
        let mut config = ServerConfig::default();
        config.cluster.enabled = true;
        let mut server = Server::new(config, 7, now);
        server.cx.keyspace.insert_loaded(0, b"key", Value::Str(Str::text(b"value")), None, None);
        assert!(server.cx.keyspace.begin_snapshot(Box::new(CommandSink::new())));
        assert!(!server.import_memory().holds_deleted_keys);
        server.delete_imported_keys(now, &SlotSet::all());
        assert!(server.import_memory().holds_deleted_keys);
    }
}
