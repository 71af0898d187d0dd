//! The replica's side of the link to the master: handshake parameters, link state, and the results of partial and
//! full resynchronization.
//!
//! The link task and its socket belong to the daemon. Each call carries the link's generation, and a task of
//! an older generation is told to stop.

use super::Replicator;
use super::apply_error::{describe_snapshot, describe_snapshot_with_key};
use super::handshake::{HandshakeParams, Membership};
use super::upstream::{LinkFault, LinkPhase};
use crate::base::config::server::ServerConfig;
use crate::base::model::{Address, Offset, ReplId};
use crate::base::resp::Parser;
use crate::base::stdx::text::one_line;
use crate::base::stdx::time::{Duration, Now};
use crate::data::rdb::RdbError;
use crate::data::store::Keyspace;
use crate::server::Level;
use crate::server::context::Context;

/// A new link waits for the load that an earlier one began.
const LOAD_POLL: Duration = Duration::from_millis(50);
const REPEAT_LOG_INTERVAL: Duration = Duration::from_secs(10);
/// With a shorter limit, one TCP retransmission would end a healthy link.
const STREAM_SILENCE_MIN: Duration = Duration::from_secs(1);

impl Replicator {
    /// Time without data after which the link to the master is considered down.
    pub(crate) fn link_silence_max(&self) -> Duration {
        self.settings.timeout
    }

    /// The link timeout while streaming. A supervised bundled master sends something every 100 ms, so
    /// down-after is enough. An idle stock master only pings, and is assumed to use this server's
    /// `repl-ping-replica-period`.
    pub(crate) fn link_stream_silence_max(&self) -> Duration {
        let Some(upstream) = self.upstream().filter(|_| self.is_supervised()) else {
            return self.settings.timeout;
        };
        let minimum = if upstream.stock { self.settings.ping_period * 3 / 2 } else { STREAM_SILENCE_MIN };
        self.supervision.down_after.max(minimum).min(self.settings.timeout)
    }

    /// `None` for a server that has never been supervised.
    pub(crate) fn link_membership(&self, cx: &Context) -> Option<Membership> {
        let group = self.supervision.identity()?;
        Some(Membership { group, run_id: cx.run_id.clone() })
    }

    /// Parameters for the link task's next attempt, or `None` if the task must stop.
    pub(crate) fn link_terms(&mut self, config: &ServerConfig, generation: u64) -> Option<HandshakeParams> {
        let announce_port = config.announced_port();
        let (user, password) = (config.masteruser.clone(), config.masterauth.clone());
        let announce_ip = config.replica_announce_ip.clone();
        let source = config.stock.source_address;
        let stream = &self.stream;
        let may_resume = self.synced && !self.replica.recovery.needs_full_sync();
        let position = (stream.is_active() && may_resume).then(|| (stream.replid().clone(), stream.offset()));
        let epoch = self.supervision.epoch;
        let hands_over = self.failover.is_handing();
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
        if self.is_presence_link(generation) {
            let presence_in = Some(self.supervision.group.clone());
            let master = self.presence.as_ref()?.at()?.clone();
            return Some(HandshakeParams { master, presence_in, ..common });
        }
        let group = self.supervision.group.clone();
        let upstream = self.current(generation).ok()?;
        upstream.phase = LinkPhase::Connecting;
        upstream.parser = Parser::default();
        // The master has lost its role or its directory, and the sentinels may not know about this replica, which may
        // have the last copy. Ask the former master to list this replica in INFO so that they discover it.
        let should_announce = std::mem::take(&mut upstream.should_announce) && !group.is_empty();
        upstream.is_announcing = should_announce;
        let (presence_in, is_brief) = (should_announce.then_some(group), should_announce);
        let (master, stock_master) = (upstream.master.clone(), upstream.stock);
        Some(HandshakeParams { master, stock_master, presence_in, is_brief, ..common })
    }

    pub(crate) fn link_phase(
        &mut self,
        cx: &mut Context,
        now: Now,
        generation: u64,
        phase: LinkPhase,
    ) -> Result<(), LinkFault> {
        if self.is_presence_link(generation) {
            return Ok(());
        }
        let upstream = self.current(generation)?;
        // Count the snapshot bytes received since the last progress report.
        if let LinkPhase::Sync { received, .. } = phase {
            let before = match upstream.phase {
                LinkPhase::Sync { received, .. } => received,
                _ => 0,
            };
            cx.metrics.stats.replication_input_bytes += received.saturating_sub(before);
        }
        upstream.phase = phase;
        upstream.last_io = Some(now.mono);
        if matches!(phase, LinkPhase::Sync { .. }) {
            self.master_heard_at = Some(now.mono);
        }
        Ok(())
    }

    /// Records that the link was lost or could not be established. It will be retried.
    pub(crate) fn link_down(
        &mut self,
        cx: &mut Context,
        now: Now,
        generation: u64,
        why: &str,
    ) -> Result<(), LinkFault> {
        if self.is_presence_link(generation) {
            if let Some(peer) = self.presence_peers(generation).first() {
                self.presence_failed(cx, generation, peer, why);
            }
            return Ok(());
        }
        let was_syncing = matches!(self.current(generation)?.phase, LinkPhase::Sync { .. });
        let recovery = &mut self.replica.recovery;
        // No attempt runs during a retry delay, so a pending delay means that this attempt's failure is
        // already recorded and logged.
        let is_recorded = !recovery.delay(now.mono).is_zero();
        recovery.link_down(now.mono);
        if was_syncing && !is_recorded {
            // Back off, because each attempt costs the master a snapshot. Valkey aborts every attempt while
            // it holds data that the RDB version for this replica cannot represent.
            recovery.back_off(now.mono);
        }
        let upstream = self.current(generation)?;
        upstream.phase = LinkPhase::Down;
        upstream.down_since.get_or_insert(now.mono);
        if std::mem::take(&mut upstream.is_announcing) || is_recorded {
            return Ok(());
        }
        let message = format!("link to master {}: {why}", upstream.master);
        // The link is retried every second, so repeats of the same error are rate-limited.
        let known = upstream
            .last_logged
            .as_ref()
            .is_some_and(|(logged, at)| logged == why && now.mono.since(*at) < REPEAT_LOG_INTERVAL);
        if !known {
            upstream.last_logged = Some((why.to_owned(), now.mono));
        }
        cx.log(if known { Level::Debug } else { Level::Warning }, message);
        Ok(())
    }

    pub(crate) fn require_full_sync(&mut self) {
        self.replica.recovery.require_full_sync();
    }

    /// How long the link must wait before its next attempt.
    pub(crate) fn link_retry_delay(&self, now: Now) -> Duration {
        if self.is_loading() { LOAD_POLL } else { self.replica.recovery.delay(now.mono) }
    }

    /// Handles a command from the master that could not be applied. `is_partial` is set if its transaction or
    /// script had already changed data.
    pub(crate) fn stream_failed(&mut self, cx: &mut Context, now: Now, fault: &LinkFault, is_partial: bool) {
        // Replicas receive what was applied in full, and can reconnect once this server has recovered.
        self.replicas.finish();
        if is_partial {
            // The data matches no offset of the master's stream. Dropping the replication ID ensures that no
            // snapshot or AOF records a position and no partial resync starts from here, even after a
            // promotion.
            self.stream.forget(ReplId::random(&mut cx.rng));
            self.synced = false;
        }
        let reason = one_line(&fault.to_string()).into_owned();
        let is_new = self.replica.recovery.command_failed(now.mono, reason.clone(), is_partial);
        match fault {
            LinkFault::UnsupportedType(write) if !cx.config.stock.hides_user_data => {
                self.log_apply_error(cx, is_new, &format!("{reason}; the key is '{}'", write.key));
            }
            _ => self.log_apply_error(cx, is_new, &reason),
        }
    }

    /// The snapshot of a full sync could not be decoded.
    pub(crate) fn link_snapshot_failed(
        &mut self,
        cx: &mut Context,
        now: Now,
        generation: u64,
        error: &RdbError,
    ) {
        if self.current(generation).is_ok() {
            let logged = error.clone().hiding_key(cx.config.stock.hides_user_data);
            self.reject_snapshot(cx, now, describe_snapshot(error), &describe_snapshot_with_key(&logged));
        }
    }

    /// `detail` may name a key or a library, so only the log gets it.
    pub(crate) fn reject_snapshot(
        &mut self,
        cx: &mut Context,
        now: Now,
        reason: String,
        detail: &str,
    ) -> LinkFault {
        let fault = LinkFault::BadSnapshot(one_line(&reason).into_owned());
        let is_new = self.replica.recovery.sync_failed(now.mono, fault.to_string());
        self.log_apply_error(cx, is_new, &LinkFault::BadSnapshot(detail.to_owned()).to_string());
        fault
    }

    fn log_apply_error(&mut self, cx: &mut Context, is_new: bool, reason: &str) {
        let seconds = self.replica.recovery.backoff().as_secs();
        let message = format!("replication stopped: {reason}; the next attempt is in {seconds} s");
        cx.log(if is_new { Level::Error } else { Level::Debug }, message);
    }

    /// Handles `+CONTINUE`: the stream resumes at the current offset.
    pub(crate) fn link_continue(
        &mut self,
        cx: &mut Context,
        now: Now,
        generation: u64,
        replid: Option<ReplId>,
    ) -> Result<(), LinkFault> {
        self.current(generation)?;
        let recovery = &self.replica.recovery;
        if recovery.needs_full_sync() || recovery.has_partial_write() {
            return Err(LinkFault::Protocol(
                "the master answered a full sync request with CONTINUE".to_owned(),
            ));
        }
        if let Some(replid) = replid
            && replid != *self.stream.replid()
        {
            // Disconnect replicas so that they learn the new replication ID. They can then resync partially.
            self.stream.rename(replid);
            self.replicas.close_where(|_| true);
        }
        self.link_is_up(cx, now, generation)?;
        cx.log(Level::Info, "partial resynchronization accepted by the master");
        Ok(())
    }

    pub(crate) fn check_generation(&mut self, generation: u64) -> Result<(), LinkFault> {
        self.current(generation).map(drop)
    }

    /// After a full sync, the stream may continue in this database without a SELECT.
    pub(crate) fn select_stream_db(
        &mut self,
        cx: &Context,
        generation: u64,
        db: usize,
    ) -> Result<(), LinkFault> {
        self.current(generation)?.select(cx.keyspace.database(db as u64)?);
        Ok(())
    }

    pub(crate) fn replace_data(
        &mut self,
        cx: &mut Context,
        data: Keyspace,
        replid: ReplId,
        offset: Offset,
        has_aof: bool,
    ) {
        self.replicas
            .iter_mut()
            .for_each(|replica| replica.close_because("follows data that a full sync replaces"));
        self.abort_full_sync(cx);
        self.keep_unsupervised_data(cx, &replid, offset, has_aof);
        cx.keyspace.replace_data(data);
        self.restore_marker_at = None;
        self.stream.adopt(replid, offset);
        self.synced = true;
        if self.holds_modified_data() || self.has_damaged_files() {
            self.modified_files = Some(super::ModifiedFiles::Replaced);
        }
    }

    pub(crate) fn link_is_up(
        &mut self,
        cx: &mut Context,
        now: Now,
        generation: u64,
    ) -> Result<(), LinkFault> {
        self.master_heard_at = Some(now.mono);
        self.current(generation)?;
        self.replica.recovery.link_up(now.mono);
        self.replica.follows_configured_master &= !self.is_supervised();
        self.replica.asks_for_fork = false;
        self.end_failover(cx);
        let upstream = self.current(generation)?;
        upstream.phase = LinkPhase::Up;
        upstream.down_since = None;
        upstream.last_logged = None;
        upstream.last_io = Some(now.mono);
        let peer = upstream.session.peer;
        cx.hub.open_master_link(peer, now.mono);
        Ok(())
    }

    /// The replication offset to send in REPLCONF ACK.
    pub(crate) fn link_offset(&mut self, generation: u64) -> Result<Offset, LinkFault> {
        self.current(generation)?;
        Ok(self.stream.offset())
    }
}
