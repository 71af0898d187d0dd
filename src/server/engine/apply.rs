//! The calls of the link to the master: applies its stream and installs its snapshots.

use super::Server;
use super::batch_time::BatchTime;
use crate::base::model::carrier::StateRecord;
use crate::base::model::cluster::SlotSet;
use crate::base::model::restore::RestoreId;
use crate::base::model::{Address, Offset, ReplId};
use crate::base::resp::{Batch, Writer};
use crate::base::session::Session;
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::data::rdb::{Loaded, RdbError};
use crate::data::store::Keyspace;
use crate::server::common::table::CommandId;
use crate::server::function::Functions;
use crate::server::persistence::loading;
use crate::server::replication::apply::{
    Applied, FailedCommand, Progress, check_outcome, resolve_replicated_command,
};
use crate::server::replication::disk_load::SyncOptions;
use crate::server::replication::foreign::ClusterRecord;
use crate::server::replication::handshake::{Fault, HandshakeParams, Membership};
use crate::server::replication::restore_marker::{needs_no_data, parse_marker};
use crate::server::replication::upstream::{LinkFault, LinkPhase};
use crate::server::{Action, Level};
use std::sync::Arc;

impl Server {
    /// Applies the complete commands at the front of `buffer` and forwards their bytes to this server's
    /// replicas. A transaction is applied only once it is complete.
    pub fn link_stream(&mut self, now: Now, generation: u64, buffer: &[u8]) -> Result<Applied, LinkFault> {
        self.apply_stream(now, generation, buffer, None)
    }

    /// With `failed`, a command that fails is added to it, and the stream continues, also within a transaction.
    pub(crate) fn apply_stream(
        &mut self,
        now: Now,
        generation: u64,
        buffer: &[u8],
        failed: Option<&mut Vec<FailedCommand>>,
    ) -> Result<Applied, LinkFault> {
        let Some((mut upstream, mut progress)) =
            self.replication.begin_apply(&self.cx, now, generation, self.scripting.is_busy())?
        else {
            return Ok(Applied::default());
        };
        let (writes, durability) = (self.propagation.writes, progress.durability);
        let mut batch = Batch::default();
        let parsed = upstream.parse(&mut batch, buffer);
        progress.failed = failed.is_some().then(Vec::new);
        let result = self.apply(now, upstream.session_mut(), &batch, buffer, &mut progress).and(parsed);
        if let Some(failed) = failed {
            failed.extend(progress.failed.take().unwrap_or_default());
        }
        let wrote = self.propagation.writes != writes || progress.is_restore_marker;
        if result.is_ok() && wrote {
            let end = self.replication.stream().offset() + progress.data_bytes(&batch, buffer) as Offset;
            self.persistence.aof_mut().end_commands_at(end);
        }
        let applied = self.replication.end_apply(&mut self.cx, upstream, &batch, buffer, &progress, wrote);
        if progress.durability != durability {
            self.log_policy_changed();
        }
        if let Err(fault) = &result {
            // Replicas and the append-only file get what was applied in full, with its offset. The failure is recorded
            // before the turn ends, because that may start a snapshot, which must have no offset after a partial write.
            self.flush_log(now);
            self.replication.flush(now);
            self.replication.stream_failed(&mut self.cx, now, fault, progress.is_partial);
            if progress.is_partial {
                self.forget_sessions();
            }
            // The messages of an unfinished transaction would be counted again.
            self.messages.reset(&mut self.cx);
        }
        self.serve_ready(now);
        self.end_of_turn(now);
        result.map(|()| applied)
    }

    fn apply(
        &mut self,
        now: Now,
        session: &mut Session,
        batch: &Batch,
        buffer: &[u8],
        progress: &mut Progress,
    ) -> Result<(), LinkFault> {
        let (mut scratch, mut argv) = (Vec::new(), Vec::new());
        let clock = self.scripting.clock().unwrap_or(|| Instant::ZERO);
        let mut time = BatchTime::new(now, &clock);
        while let Some(end) = progress.next_unit(&self.cx, batch, buffer)? {
            let now = time.now();
            let name = batch.word(progress.done, 0, buffer).unwrap_or_default();
            if self.replication.is_loading() && !needs_no_data(name) {
                break;
            }
            if name == b"VEDETTE"
                && let Some(id) = parse_marker(&batch.argv(progress.done, buffer))
            {
                return self.apply_restore_marker(now, id, progress);
            }
            let (checkpoint, writes, db) =
                (self.persistence.aof().checkpoint(), self.propagation.writes, session.db);
            for index in progress.done..end {
                self.prefetch_batch(session.db, batch, index, buffer);
                argv.clear();
                argv.extend(batch.words(index, buffer));
                match self.apply_one(now, session, &argv, &mut scratch, progress) {
                    Ok(None) => {}
                    Ok(Some(command)) => {
                        self.cx.recorder().record_call(now, session, command, time.lap(), &argv)
                    }
                    Err(fault) => {
                        let Err(fault) = progress.skip(session.db, &argv, fault) else { continue };
                        self.persistence.aof_mut().roll_back(checkpoint);
                        self.end_exec(session.db);
                        session.db = db;
                        progress.is_partial = self.propagation.writes != writes;
                        return Err(fault);
                    }
                }
            }
            progress.done = end;
        }
        Ok(())
    }

    /// The marker gets a turn of its own, so that the old AOF records no offset beyond it.
    fn apply_restore_marker(
        &mut self,
        now: Now,
        id: RestoreId,
        progress: &mut Progress,
    ) -> Result<(), LinkFault> {
        if !self.restore.is_staged(id) {
            return Err(LinkFault::CommandFailed {
                command: "vedette restored",
                reason: "it lacks the restored data and needs a full sync",
            });
        }
        if progress.done == 0 && self.can_load_restore() {
            self.begin_restore_load(now);
            (progress.done, progress.is_restore_marker) = (1, true);
        }
        Ok(())
    }

    /// Applies one command and returns its ID for the command statistics. As in Redis, control commands count
    /// too.
    fn apply_one(
        &mut self,
        now: Now,
        session: &mut Session,
        argv: &[&[u8]],
        scratch: &mut Vec<u8>,
        progress: &mut Progress,
    ) -> Result<Option<CommandId>, LinkFault> {
        let Some(&name) = argv.first() else { return Ok(None) };
        let Some(id) = resolve_replicated_command(&self.cx, argv)? else {
            // Keep the transaction atomic in the AOF as well.
            if name.eq_ignore_ascii_case(b"multi") {
                self.begin_exec();
            } else if name.eq_ignore_ascii_case(b"exec") {
                self.end_exec(session.db);
            } else if name.eq_ignore_ascii_case(b"replconf") {
                progress.note_replconf(argv);
                self.apply_cluster_replconf(argv);
            } else if name.eq_ignore_ascii_case(b"ping") {
                match argv.get(1).and_then(|argument| StateRecord::parse(argument)) {
                    Some(StateRecord::Restored(id)) => {
                        self.restore.confirm(&self.cx, &mut self.persistence, now.mono, id)
                    }
                    Some(record @ (StateRecord::Completion(_) | StateRecord::Reads(_))) => {
                        self.apply_record(record, true);
                        // It would only be noise in MONITOR, the slow log and the statistics.
                        return Ok(None);
                    }
                    Some(StateRecord::Messages(record)) => {
                        self.messages.apply_checkpoint(&mut self.cx, now.mono, record);
                        self.log_messages();
                        // MONITOR and the slow log must not show its key.
                        return Ok(None);
                    }
                    Some(record) => self.apply_record(record, true),
                    None => self.apply_verify_marker(now, argv),
                }
            } else if let Some(record) = ClusterRecord::parse(argv) {
                self.apply_cluster_record(record);
            }
            let id = self.cx.table.find(name);
            if let Some(id) = id.filter(|_| self.cx.metrics.has_monitors()) {
                self.cx.recorder().show_command(now, session, id, argv);
            }
            return Ok(id);
        };
        scratch.clear();
        let mut out = Writer::new(scratch, session.protocol);
        let writes = self.propagation.writes;
        self.propagation.script_call_failed = false;
        self.call(now, session, id, argv, &mut out);
        let wrote = self.propagation.writes != writes;
        if !wrote || scratch.first() == Some(&b'-') || self.propagation.script_call_failed {
            check_outcome(
                self.cx.table.entry(id).spec.name,
                scratch,
                wrote,
                self.propagation.script_call_failed,
            )?;
        }
        Ok(Some(id))
    }

    /// Applies a record from the master or a data file. A script that fails is skipped, because clients can recover
    /// from NOSCRIPT.
    pub(super) fn apply_record(&mut self, record: StateRecord<'_>, should_log: bool) {
        let has_changed = match record {
            StateRecord::Completion(record) => {
                self.apply_completion(record);
                true
            }
            StateRecord::Reads(record) => {
                self.apply_read_record(record);
                true
            }
            StateRecord::ScanOrder(order) => self.cx.keyspace.reconcile_scan_order(order),
            _ => self.scripting.apply(&mut self.cx, record).unwrap_or_else(|_| {
                // The error may quote the script.
                let message = "a replicated or stored script does not compile and is skipped; SCRIPT LOAD on this server shows why";
                self.cx.log(Level::Warning, message);
                false
            }),
        };
        if has_changed && should_log {
            self.log_record(record);
        }
    }

    /// Replaces the script cache with that of a newly installed snapshot, unless it has no records, like that of a
    /// stock server. While a script is suspended, this waits for its end.
    pub(super) fn apply_loaded_records(&mut self, should_log: bool) {
        if self.scripting.is_busy() || self.cx.keyspace.loaded_records.is_empty() {
            return;
        }
        self.apply_record(StateRecord::ScriptsFlushed, should_log);
        for bytes in std::mem::take(&mut self.cx.keyspace.loaded_records) {
            if let Some(record) = StateRecord::parse(&bytes) {
                self.apply_record(record, should_log);
            }
        }
    }

    pub(crate) fn apply_cluster_record(&mut self, record: ClusterRecord) {
        match record {
            ClusterRecord::MigrationState => {}
            ClusterRecord::FlushSlot(slot) => self.trim_slots(&SlotSet::from_ranges([(slot, slot)])),
        }
    }

    /// Load options, including the hash seed, for a snapshot that is decoded outside the engine.
    pub fn link_seed(&mut self) -> crate::data::rdb::LoadOptions {
        self.hash_seed()
    }

    /// Handles a failed handshake with the master.
    pub fn link_refused(&mut self, generation: u64, fault: &Fault) {
        if self.replication.handshake_failed(&mut self.cx, generation, fault) {
            self.abort_failover(&fault.to_string());
        }
    }

    /// Installs the keys and function libraries of a full sync, or nothing if any part of it cannot be used.
    pub fn link_install_snapshot(
        &mut self,
        now: Now,
        generation: u64,
        snapshot: Loaded,
        replid: ReplId,
        offset: Offset,
    ) -> Result<(), LinkFault> {
        self.replication.check_generation(generation)?;
        self.accept_snapshot(now, &snapshot)?;
        let stream_db = snapshot.stream_db();
        self.link_install(now, generation, snapshot.keyspace, stream_db, replid, offset)
    }

    /// Makes the checks that decoding does not, and installs the function libraries if they pass.
    fn accept_snapshot(&mut self, now: Now, snapshot: &Loaded) -> Result<(), LinkFault> {
        let stream_db = snapshot.stream_db();
        if let Err(missing) = self.cx.keyspace.database(stream_db as u64) {
            return Err(self.replication.reject_snapshot(
                &mut self.cx,
                now,
                missing.to_string(),
                &missing.to_string(),
            ));
        }
        let functions = Functions::from_master(&mut self.cx, &snapshot.functions).map_err(|why| {
            let reason = "one of its function libraries does not load on this server";
            self.replication.reject_snapshot(
                &mut self.cx,
                now,
                reason.to_owned(),
                &format!("{reason}: {why}"),
            )
        })?;
        self.functions = functions;
        Ok(())
    }

    pub fn link_sync_options(&self) -> SyncOptions {
        SyncOptions::new(&self.cx, self.memory.used_bytes(&self.cx))
    }

    /// Frees the data set for a snapshot that is stored and `verified`. [`Self::link_end_load`] must follow, unless
    /// this fails or returns `None`, which asks the caller to try again shortly.
    pub fn link_begin_load(
        &mut self,
        now: Now,
        generation: u64,
        verified: &Loaded,
        replid: &ReplId,
        offset: Offset,
    ) -> Result<Option<Arc<loading::Progress>>, LinkFault> {
        self.replication.check_generation(generation)?;
        // Each of these still needs the old data.
        if self.scripting.is_busy()
            || self.persistence.snapshot().is_walking()
            || self.supervisor.has_pending_orders()
            || self.is_ending()
        {
            return Ok(None);
        }
        self.accept_snapshot(now, verified)?;
        self.verification.interrupt(&mut self.cx.keyspace, "a full sync replaced the data set");
        self.replication.begin_disk_load(&mut self.cx, replid, offset, self.persistence.aof().is_on());
        self.restore.on_full_sync();
        // The old AOF must not record the new position. Its rewrite waits for the end of the load.
        self.invalidate_aof(now);
        let progress = self.persistence.begin_loading(now);
        self.end_of_turn(now);
        Ok(Some(progress))
    }

    /// Installs the result of the load, even if its link was replaced meanwhile.
    pub fn link_end_load(
        &mut self,
        now: Now,
        generation: u64,
        loaded: Result<Loaded, String>,
        replid: ReplId,
        offset: Offset,
    ) -> Result<(), LinkFault> {
        let loaded = loaded.map_err(|why| {
// An empty server would overwrite its data files with the next snapshot.
let message = format!("cannot read the stored snapshot back: {why}; exiting with the data files unchanged, check the disk");
self.cx.log(Level::Error, message);
self.cx.actions.push(Action::Exit { code: 1 });
LinkFault::Stale })?;
        self.replication.end_disk_load();
        let (current, stream_db) = (self.replication.generation(), loaded.stream_db());
        self.link_install(now, current, loaded.keyspace, stream_db, replid, offset)?;
        self.loading_ends(now);
        if current != generation {
            self.link_down(now, current, "replaced during the load")?;
        }
        self.replication.check_generation(generation)
    }

    /// Replaces the data set with a fully loaded and verified one.
    pub fn link_install(
        &mut self,
        now: Now,
        generation: u64,
        data: Keyspace,
        stream_db: usize,
        replid: ReplId,
        offset: Offset,
    ) -> Result<(), LinkFault> {
        self.replication.select_stream_db(&self.cx, generation, stream_db)?;
        self.verification.interrupt(&mut self.cx.keyspace, "a full sync replaced the data set");
        self.replication.replace_data(&mut self.cx, data, replid, offset, self.persistence.aof().is_on());
        self.restore.on_full_sync();
        self.install_loaded_sessions();
        self.messages.reset(&mut self.cx);
        self.apply_loaded_records(false);
        // The files on disk describe the old data set.
        self.persistence.invalidate_snapshot();
        self.invalidate_aof(now);
        self.touch_databases(&Vec::from_iter(0..self.cx.keyspace.databases()));
        self.replication.link_is_up(&mut self.cx, now, generation)?;
        self.cx
            .log(Level::Info, format!("full resynchronization done: {} keys", self.cx.keyspace.total_len()));
        Ok(())
    }

    pub fn link_silence_max(&self) -> Duration {
        self.replication.link_silence_max()
    }

    pub fn link_stream_silence_max(&self) -> Duration {
        self.replication.link_stream_silence_max()
    }

    pub fn link_membership(&self) -> Option<Membership> {
        self.replication.link_membership(&self.cx)
    }

    pub fn link_asks_for_fork(&self) -> bool {
        self.replication.asks_for_fork()
    }

    /// Saves the writes after the fork point that the master has named, before a full sync replaces them.
    pub fn link_fork_offset(&mut self, now: Now, generation: u64, offset: Offset) -> Result<(), LinkFault> {
        self.replication.check_generation(generation)?;
        self.replication.keep_writes_after(&mut self.cx, now, offset, self.persistence.aof().is_on());
        self.replication.check_generation(generation)
    }

    pub fn link_terms(&mut self, generation: u64) -> Option<HandshakeParams> {
        self.replication.link_terms(&self.cx.config, generation)
    }

    pub fn link_phase(&mut self, now: Now, generation: u64, phase: LinkPhase) -> Result<(), LinkFault> {
        self.replication.link_phase(&mut self.cx, now, generation, phase)
    }

    pub fn link_down(&mut self, now: Now, generation: u64, why: &str) -> Result<(), LinkFault> {
        self.replication.link_down(&mut self.cx, now, generation, why)
    }

    pub fn link_retry_delay(&self, now: Now) -> Duration {
        self.replication.link_retry_delay(now)
    }

    pub fn link_continue(
        &mut self,
        now: Now,
        generation: u64,
        replid: Option<ReplId>,
    ) -> Result<(), LinkFault> {
        self.replication.link_continue(&mut self.cx, now, generation, replid)
    }

    pub fn link_offset(&mut self, generation: u64) -> Result<Offset, LinkFault> {
        self.replication.link_offset(generation)
    }

    pub fn presence_peers(&self, generation: u64) -> Vec<Address> {
        self.replication.presence_peers(generation)
    }

    pub(crate) fn is_stream_paused(&self, now: Now) -> bool {
        self.replication.is_loading() || self.replication.is_stream_paused(&self.cx, now)
    }

    pub(crate) fn link_snapshot_failed(&mut self, now: Now, generation: u64, error: &RdbError) {
        self.replication.link_snapshot_failed(&mut self.cx, now, generation, error);
    }

    pub(crate) fn presence_failed(&mut self, generation: u64, peer: &Address, why: &str) {
        self.replication.presence_failed(&mut self.cx, generation, peer, why);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::server::ServerConfig;
    use crate::base::resp::encode;
    use crate::data::store::NoDatabase;

    /// Otherwise the first half of the transaction would be applied again on every reconnect.
    #[test]
    fn transaction_with_unknown_command_is_not_started() {
        let now = Now::at_millis(1_000_000);
        let mut server = Server::new(ServerConfig::default(), 1, now);
        server.become_replica(now, Address::new("127.0.0.1", 1), false);
        let generation = server.replication.generation();
        let stream = b"*1\r\n$5\r\nMULTI\r\n*2\r\n$4\r\nINCR\r\n$1\r\nc\r\n\
                       *2\r\n$6\r\nBF.ADD\r\n$1\r\nf\r\n*1\r\n$4\r\nEXEC\r\n";
        let fault = server.link_stream(now, generation, stream).unwrap_err();
        assert!(fault.to_string().contains("'BF.ADD', which writes a module value"), "{fault}");
        assert_eq!(server.cx.keyspace.total_len(), 0);
    }

    #[test]
    fn missing_database_ends_the_link_before_any_write() {
        let now = Now::at_millis(1_000_000);
        let mut server = Server::new(ServerConfig { databases: 20, ..ServerConfig::default() }, 1, now);
        server.become_replica(now, Address::new("127.0.0.1", 1), false);
        let generation = server.replication.generation();
        let mut stream = |lines: &[&str]| {
            let mut bytes = Vec::new();
            lines.iter().for_each(|line| encode::command(&mut bytes, &line.split(' ').collect::<Vec<_>>()));
            server.link_stream(now, generation, &bytes).map(|_| server.cx.keyspace.total_len())
        };
        assert_eq!(stream(&["SELECT 19", "SET a 1", "COPY a b DB 18", "SWAPDB 18 19"]), Ok(2));
        for line in ["SELECT 20", "MOVE a 20", "SWAPDB 0 20", "COPY a c REPLACE DB 20"] {
            let fault = stream(&["MULTI", "SET more 1", line, "EXEC"]).unwrap_err();
            assert_eq!(fault, LinkFault::NoDatabase(NoDatabase { wanted: 20, databases: 20 }), "{line}");
            assert!(fault.to_string().contains("only 0 to 19; give this server `databases 21`"), "{fault}");
        }
        assert_eq!(stream(&["COPY b 20"]), Ok(3), "a numeric key name is not a database index");
    }

    #[test]
    fn command_with_a_million_args_is_parsed_incrementally() {
        // SPOP on a large set is propagated as an SREM like this.
        const ARG_COUNT: usize = 1_100_000;
        let now = Now::at_millis(1_000_000);
        let mut server = Server::new(ServerConfig::default(), 1, now);
        server.become_replica(now, Address::new("127.0.0.1", 1), false);
        let generation = server.replication.generation();
        let mut stream = format!("*{}\r\n$4\r\nSREM\r\n$1\r\na\r\n", ARG_COUNT + 2).into_bytes();
        stream.extend(b"$1\r\nx\r\n".repeat(ARG_COUNT));
        stream.extend(b"*3\r\n$3\r\nSET\r\n$1\r\nb\r\n$1\r\n1\r\n");
        let mut buffer = Vec::new();
        for piece in stream.chunks(64 * 1024) {
            buffer.extend_from_slice(piece);
            let applied = server.link_stream(now, generation, &buffer).unwrap();
            buffer.drain(..applied.consumed);
        }
        assert!(buffer.is_empty());
        assert_eq!(server.cx.keyspace.total_len(), 1);
    }
}
