//! Engine side of the link to the master: handshake parameters, link state, and the results of partial and
//! full resynchronization.
//!
//! The link task and its socket belong to the daemon. Each call carries the link's generation, and a task of
//! an older generation is told to stop.

use super::apply_error::{describe_snapshot, describe_snapshot_with_key};
use super::handshake::{HandshakeParams, Membership};
use super::upstream::{LinkFault, LinkPhase};
use crate::model::{Address, Offset, ReplId};
use crate::rdb::{Loaded, RdbError};
use crate::resp::Parser;
use crate::server::{Level, Server};
use crate::stdx::text::one_line;
use crate::stdx::time::{Duration, Now};
use crate::store::Keyspace;

const REPEAT_LOG_INTERVAL: Duration = Duration::from_secs(10);
/// With a shorter limit, one TCP retransmission would end a healthy link.
const STREAM_SILENCE_MIN: Duration = Duration::from_secs(1);

impl Server {
    /// Load options, including the hash seed, for a snapshot that is decoded outside the engine.
    pub fn link_seed(&mut self) -> crate::rdb::LoadOptions {
        self.hash_seed()
    }

    /// Time without data after which the link to the master is considered down.
    pub fn link_silence_max(&self) -> Duration {
        self.replication.settings.timeout
    }

    /// The link timeout while streaming. A supervised bundled master sends something every 100 ms, so
    /// down-after is enough. An idle stock master only pings, and is assumed to use this server's
    /// `repl-ping-replica-period`.
    pub fn link_stream_silence_max(&self) -> Duration {
        let replication = &self.replication;
        let Some(upstream) = replication.upstream().filter(|_| self.is_supervised()) else {
            return replication.settings.timeout;
        };
        let minimum =
            if upstream.stock { replication.settings.ping_period * 3 / 2 } else { STREAM_SILENCE_MIN };
        replication.supervision.down_after.max(minimum).min(replication.settings.timeout)
    }

    /// `None` for a server that has never been supervised.
    pub fn link_membership(&self) -> Option<Membership> {
        let group = self.replication.supervision.identity()?;
        Some(Membership { group, run_id: self.cx.run_id.clone() })
    }

    /// Parameters for the link task's next attempt, or `None` if the task must stop.
    pub fn link_terms(&mut self, generation: u64) -> Option<HandshakeParams> {
        let config = &self.cx.config;
        let announce_port = config.announced_port();
        let (user, password) = (config.masteruser.clone(), config.masterauth.clone());
        let announce_ip = config.replica_announce_ip.clone();
        let source = config.stock.source_address;
        let stream = &self.replication.stream;
        let may_resume = self.replication.synced && !self.replication.recovery.needs_full_sync();
        let position = (stream.is_active() && may_resume).then(|| (stream.replid().clone(), stream.offset()));
        let epoch = self.replication.supervision.epoch;
        let hands_over = self.replication.failover.is_handing();
        let common = HandshakeParams {
            master: Address::new("", 0),
            source,
            user,
            password,
            announce_ip,
            announce_port,
            epoch,
            stock_master: false,
            presence_in: None,
            is_brief: false,
            hands_over,
            position,
        };
        if self.replication.is_presence_link(generation) {
            let presence_in = Some(self.replication.supervision.group.clone());
            let master = self.replication.presence.as_ref()?.at()?.clone();
            return Some(HandshakeParams { master, presence_in, ..common });
        }
        let group = self.replication.supervision.group.clone();
        let upstream = self.replication.current(generation).ok()?;
        upstream.phase = LinkPhase::Connecting;
        upstream.parser = Parser::default();
        // The master was demoted, and the sentinels that know this may not know about this replica. Ask the
        // former master to list this replica in INFO so that they discover it.
        let should_announce = std::mem::take(&mut upstream.should_announce) && !group.is_empty();
        upstream.is_announcing = should_announce;
        let (presence_in, is_brief) = (should_announce.then_some(group), should_announce);
        let (master, stock_master) = (upstream.master.clone(), upstream.stock);
        Some(HandshakeParams { master, stock_master, presence_in, is_brief, ..common })
    }

    pub fn link_phase(&mut self, now: Now, generation: u64, phase: LinkPhase) -> Result<(), LinkFault> {
        if self.replication.is_presence_link(generation) {
            return Ok(());
        }
        let upstream = self.replication.current(generation)?;
        // Count the snapshot bytes received since the last progress report.
        if let LinkPhase::Sync { received, .. } = phase {
            let before = match upstream.phase {
                LinkPhase::Sync { received, .. } => received,
                _ => 0,
            };
            self.cx.metrics.stats.replication_input_bytes += received.saturating_sub(before);
        }
        upstream.phase = phase;
        upstream.last_io = Some(now.mono);
        if matches!(phase, LinkPhase::Sync { .. }) {
            self.replication.master_heard_at = Some(now.mono);
        }
        Ok(())
    }

    /// Records that the link was lost or could not be established. It will be retried.
    pub fn link_down(&mut self, now: Now, generation: u64, why: &str) -> Result<(), LinkFault> {
        if self.replication.is_presence_link(generation) {
            if let Some(peer) = self.presence_peers(generation).first() {
                self.presence_failed(generation, peer, why);
            }
            return Ok(());
        }
        let was_syncing = matches!(self.replication.current(generation)?.phase, LinkPhase::Sync { .. });
        let recovery = &mut self.replication.recovery;
        // No attempt runs during a retry delay, so a pending delay means that this attempt's failure is
        // already recorded and logged.
        let is_recorded = !recovery.delay(now.mono).is_zero();
        recovery.link_down(now.mono);
        if was_syncing && !is_recorded {
            // Back off, because each attempt costs the master a snapshot. Valkey aborts every attempt while
            // it holds data that the RDB version for this replica cannot represent.
            recovery.back_off(now.mono);
        }
        let upstream = self.replication.current(generation)?;
        upstream.phase = LinkPhase::Down;
        upstream.down_since.get_or_insert(now.mono);
        if std::mem::take(&mut upstream.is_announcing) || is_recorded {
            return Ok(());
        }
        upstream.should_announce = why.contains("NOMASTERLINK");
        let message = format!("link to master {}: {why}", upstream.master);
        // The link is retried every second, so repeats of the same error are rate-limited.
        let known = upstream
            .last_logged
            .as_ref()
            .is_some_and(|(logged, at)| logged == why && now.mono.since(*at) < REPEAT_LOG_INTERVAL);
        if !known {
            upstream.last_logged = Some((why.to_owned(), now.mono));
        }
        self.cx.log(if known { Level::Debug } else { Level::Warning }, message);
        Ok(())
    }

    /// Reconnects without asking for a partial resync.
    pub(crate) fn follow_with_full_sync(&mut self, now: Now, master: Address, stock: bool) {
        self.become_replica(now, master, stock);
        self.replication.recovery.require_full_sync();
    }

    /// How long the link must wait before its next attempt.
    pub fn link_retry_delay(&self, now: Now) -> Duration {
        self.replication.recovery.delay(now.mono)
    }

    /// Handles a command from the master that could not be applied. `is_partial` is set if its transaction or
    /// script had already changed data.
    pub(super) fn stream_failed(&mut self, now: Now, fault: &LinkFault, is_partial: bool) {
        let replication = &mut self.replication;
        // Replicas receive what was applied in full, and can reconnect once this server has recovered.
        replication.replicas.finish();
        if is_partial {
            // The data matches no offset of the master's stream. Dropping the replication ID ensures that no
            // snapshot or AOF records a position and no partial resync starts from here, even after a
            // promotion.
            replication.stream.forget(ReplId::random(&mut self.cx.rng));
            replication.synced = false;
        }
        let reason = one_line(&fault.to_string()).into_owned();
        let is_new = replication.recovery.command_failed(now.mono, reason.clone(), is_partial);
        match fault {
            LinkFault::UnsupportedType(write) if !self.cx.config.stock.hides_user_data => {
                self.log_apply_error(is_new, &format!("{reason}; the key is '{}'", write.key));
            }
            _ => self.log_apply_error(is_new, &reason),
        }
    }

    /// The snapshot of a full sync could not be decoded.
    pub(crate) fn link_snapshot_failed(&mut self, now: Now, generation: u64, error: &RdbError) {
        if self.replication.current(generation).is_ok() {
            let logged = error.clone().hiding_key(self.cx.config.stock.hides_user_data);
            self.reject_snapshot(now, describe_snapshot(error), &describe_snapshot_with_key(&logged));
        }
    }

    /// `detail` may name a key or a library, so only the log gets it.
    fn reject_snapshot(&mut self, now: Now, reason: String, detail: &str) -> LinkFault {
        let fault = LinkFault::BadSnapshot(one_line(&reason).into_owned());
        let is_new = self.replication.recovery.sync_failed(now.mono, fault.to_string());
        self.log_apply_error(is_new, &LinkFault::BadSnapshot(detail.to_owned()).to_string());
        fault
    }

    fn log_apply_error(&mut self, is_new: bool, reason: &str) {
        let seconds = self.replication.recovery.backoff().as_secs();
        let message = format!("replication stopped: {reason}; the next attempt is in {seconds} s");
        self.cx.log(if is_new { Level::Error } else { Level::Debug }, message);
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
        self.replication.current(generation)?;
        let stream_db = snapshot.position.as_ref().map_or(0, |position| position.stream_db);
        if let Err(missing) = self.cx.keyspace.database(stream_db as u64) {
            return Err(self.reject_snapshot(now, missing.to_string(), &missing.to_string()));
        }
        let functions = self.load_all_functions(&snapshot.functions).map_err(|why| {
            let reason = "one of its function libraries does not load on this server";
            self.reject_snapshot(now, reason.to_owned(), &format!("{reason}: {why}"))
        })?;
        self.functions = functions;
        self.link_install(now, generation, snapshot.keyspace, stream_db, replid, offset)
    }

    /// Handles `+CONTINUE`: the stream resumes at the current offset.
    pub fn link_continue(
        &mut self,
        now: Now,
        generation: u64,
        replid: Option<ReplId>,
    ) -> Result<(), LinkFault> {
        self.replication.current(generation)?;
        let recovery = &self.replication.recovery;
        if recovery.needs_full_sync() || recovery.has_partial_write() {
            return Err(LinkFault::Protocol(
                "the master answered a full sync request with CONTINUE".to_owned(),
            ));
        }
        if let Some(replid) = replid
            && replid != *self.replication.stream.replid()
        {
            // Disconnect replicas so that they learn the new replication ID. They can then resync partially.
            self.replication.stream.rename(replid);
            self.replication.replicas.close_where(|_| true);
        }
        self.link_is_up(now, generation)?;
        self.cx.log(Level::Info, "partial resynchronization accepted by the master");
        Ok(())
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
        let upstream = self.replication.current(generation)?;
        // The stream may continue in this database without a SELECT.
        upstream.select(self.cx.keyspace.database(stream_db as u64)?);
        self.replication.replicas.close_where(|_| true);
        self.abort_full_sync();
        self.interrupt_verify("a full sync replaced the data set");
        self.keep_unsupervised_data(&replid, offset);
        self.cx.keyspace.replace_data(data);
        self.replication.stream.adopt(replid, offset);
        self.replication.synced = true;
        if self.replication.holds_modified_data() {
            self.replication.modified_files = Some(super::ModifiedFiles::Replaced);
        }
        // The AOF on disk describes the old data set.
        self.invalidate_aof(now);
        self.touch_databases(&Vec::from_iter(0..self.cx.keyspace.databases()));
        self.link_is_up(now, generation)?;
        self.cx
            .log(Level::Info, format!("full resynchronization done: {} keys", self.cx.keyspace.total_len()));
        Ok(())
    }

    fn link_is_up(&mut self, now: Now, generation: u64) -> Result<(), LinkFault> {
        self.replication.master_heard_at = Some(now.mono);
        self.replication.current(generation)?;
        self.replication.recovery.link_up(now.mono);
        self.replication.follows_configured_master &= !self.is_supervised();
        self.end_failover();
        let upstream = self.replication.current(generation)?;
        upstream.phase = LinkPhase::Up;
        upstream.down_since = None;
        upstream.last_logged = None;
        upstream.last_io = Some(now.mono);
        let peer = upstream.session.peer;
        self.cx.hub.open_master_link(peer, now.mono);
        Ok(())
    }

    /// The replication offset to send in REPLCONF ACK.
    pub fn link_offset(&mut self, generation: u64) -> Result<Offset, LinkFault> {
        self.replication.current(generation)?;
        Ok(self.replication.stream.offset())
    }
}
