//! The operations that both sides of replication use: the role, the stream and its readers, and the write lease.

use super::replica::OutputLimit;
use super::stream::Stream;
use super::{
    MasterSide, READ_ONLY, ReplicaSide, Replicator, Role, Upstream, failover, freshness, replicas, roles,
    waits,
};
use crate::base::config::server::ServerConfig;
use crate::base::model::{Offset, ReplId};
use crate::base::session::SessionId;
use crate::base::stdx::Rng;
use crate::base::stdx::buffer::BufferCounter;
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::data::commands::CommandError;
use crate::server::Gate;
use crate::server::common::pacer::Pacer;
use crate::server::supervision::state::{AssignedRole, Supervision};
use std::sync::Arc;

/// An archiver that restarts reads the missed writes from the backlog. This holds 30 s of writes at 1 MB/s.
const ARCHIVE_BACKLOG_BYTES: u64 = 32 << 20;

/// Without replicas, a longer transaction leaves the stream before it ends, except for what the backlog keeps.
const UNREAD_BYTES_MAX: u64 = 64 << 10;

/// The replication settings from the server configuration.
#[derive(Clone, Debug)]
pub struct Settings {
    pub limit: OutputLimit,
    pub timeout: Duration,
    pub ping_period: Duration,
    pub min_replicas: usize,
    pub min_replicas_lag: Duration,
    pub serve_stale_data: bool,
    pub priority: u32,
    pub is_announced: bool,
    pub sync_delay: Duration,
    pub sync_replicas_max: usize,
    pub backlog_ttl: Duration,
}

impl Settings {
    fn of(config: &ServerConfig) -> Self {
        let mut limit = config.output_limits[1];
        if limit.hard_bytes != 0 {
            // As in Redis. Otherwise a partial resync could exceed the limit at every attempt.
            limit.hard_bytes = limit.hard_bytes.max(config.repl_backlog_bytes);
        }
        Settings {
            limit: OutputLimit {
                hard_bytes: usize::try_from(limit.hard_bytes).unwrap_or(usize::MAX),
                soft_bytes: usize::try_from(limit.soft_bytes).unwrap_or(usize::MAX),
                soft_period: Duration::from_secs(limit.soft_s),
            },
            timeout: Duration::from_secs(config.repl_timeout_s),
            ping_period: Duration::from_secs(config.repl_ping_period_s),
            min_replicas: config.min_replicas_to_write,
            min_replicas_lag: Duration::from_secs(config.min_replicas_max_lag_s),
            serve_stale_data: config.replica_serve_stale_data,
            priority: if config.cluster.enabled && config.replica_no_failover {
                0
            } else {
                config.replica_priority
            },
            is_announced: config.stock.replica_announced,
            sync_delay: Duration::from_secs(config.sync.delay_s),
            sync_replicas_max: config.sync.replicas_max,
            backlog_ttl: Duration::from_secs(config.sync.backlog_ttl_s),
        }
    }
}

impl Replicator {
    pub(crate) fn new(config: &ServerConfig, rng: &mut Rng, gate: Arc<Gate>) -> Self {
        let backlog_bytes = usize::try_from(config.repl_backlog_bytes).unwrap_or(usize::MAX);
        Replicator {
            settings: Settings::of(config),
            stream: Stream::counted_in(BufferCounter::default(), ReplId::random(rng), backlog_bytes),
            replicas: replicas::Replicas::default(),
            role: Role::Master,
            supervision: Supervision::new(roles::new_uuid(rng)),
            rdb: None,
            waits: waits::Waits::default(),
            failover: failover::Failover::default(),
            presence: None,
            freshness: freshness::Freshness::default(),
            synced: true,
            diverged: None,
            master_heard_at: None,
            restored_db: 0,
            has_master_script: false,
            generation: 0,
            is_retry_due: false,
            gate,
            lease_end: Instant::ZERO,
            next_getack: Instant::ZERO,
            next_check: Instant::ZERO,
            pacer: Pacer::default(),
            getack_wanted: false,
            is_offset_final: false,
            master: MasterSide::default(),
            replica: ReplicaSide::default(),
            timestamps: None,
            has_archive_backlog: false,
            retention: Default::default(),
            modified_files: None,
            is_stopping: false,
            restore_marker_at: None,
        }
    }

    /// Called when an archiver connects. The backlog counts against `maxmemory`, so it grows only if it takes a small
    /// part of that and evicts nothing.
    pub(crate) fn raise_default_backlog(&mut self, config: &ServerConfig, used_bytes: u64) {
        let limit = config.memory.max_bytes;
        let needed = (used_bytes + 2 * ARCHIVE_BACKLOG_BYTES).max(16 * ARCHIVE_BACKLOG_BYTES);
        self.has_archive_backlog |= limit == 0 || limit >= needed;
        self.config_changed(config);
    }

    /// Applies changes made by CONFIG SET.
    pub(crate) fn config_changed(&mut self, config: &ServerConfig) {
        let raised = (self.has_archive_backlog && !config.has_backlog_size)
            .then(|| ServerConfig { repl_backlog_bytes: ARCHIVE_BACKLOG_BYTES, ..config.clone() });
        let config = raised.as_ref().unwrap_or(config);
        self.settings = Settings::of(config);
        let backlog_bytes = usize::try_from(config.repl_backlog_bytes).unwrap_or(usize::MAX);
        if backlog_bytes != self.stream.backlog_bytes() {
            self.stream.resize_backlog(backlog_bytes);
        }
    }

    /// Whether this server is a replica or awaits a role. Such a server hides expired keys but leaves their
    /// deletion to the master.
    #[inline]
    pub(crate) fn is_replica(&self) -> bool {
        !self.is_master()
    }

    #[inline]
    pub(crate) fn is_master(&self) -> bool {
        matches!(self.role, Role::Master)
    }

    #[inline]
    pub(crate) fn upstream(&self) -> Option<&Upstream> {
        match &self.role {
            Role::Replica(upstream) => Some(upstream),
            _ => None,
        }
    }

    /// The error for a write, if writes are refused: READONLY on a replica or on a server that awaits a role;
    /// NOREPLICAS below `min-replicas-to-write`. A master also refuses them after down-after without a lease.
    #[inline]
    pub(crate) fn refuse_write(&self, now: Now) -> Option<CommandError> {
        if self.master.write_hold.has_timed_out() && self.lacks_lease(now.mono) {
            return Some(self.lease_error());
        }
        if self.is_replica() {
            return Some(READ_ONLY.into());
        }
        self.lacks_min_replicas(now).then(|| "NOREPLICAS Not enough good replicas to write.".into())
    }

    #[inline]
    pub(crate) fn lacks_min_replicas(&self, now: Now) -> bool {
        let Settings { min_replicas, min_replicas_lag, .. } = self.settings;
        min_replicas > 0
            && !min_replicas_lag.is_zero()
            && self.replicas.count_good(now.mono, min_replicas_lag) < min_replicas
    }

    /// The MASTERDOWN error, if the link to the master is down and stale reads are disabled.
    #[inline]
    pub(crate) fn refuse_read(&self) -> Option<CommandError> {
        let upstream = self.upstream()?;
        (!self.settings.serve_stale_data && !upstream.is_up()).then(|| {
            "MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.".into()
        })
    }

    /// Appends a command that ran in `db` to the stream, in execution order. A replica forwards its master's
    /// stream unchanged and appends nothing. The exception is a script that was running when this master was
    /// fenced: no other server has its writes, so the offset must reflect them.
    #[inline]
    pub(crate) fn feed(&mut self, db: usize, argv: &[&[u8]]) {
        if matches!(self.role, Role::Master) || self.has_master_script {
            self.stream.command(db, argv);
            if self.stream.fresh_bytes() > UNREAD_BYTES_MAX && self.replicas.is_empty() {
                self.stream.drop_fresh();
            }
        }
    }

    /// Sends the bytes of this batch to all replicas, which share its blocks.
    #[inline]
    pub(crate) fn flush(&mut self, now: Now) {
        if std::mem::take(&mut self.getack_wanted) {
            self.ask_for_acknowledgements(now.mono);
        }
        if !self.stream.has_fresh() {
            return;
        }
        if self.replicas.is_empty() {
            self.stream.drop_fresh();
        } else {
            self.stream.send_fresh(|slice| self.replicas.forward(&slice, &self.settings.limit));
        }
    }

    /// Appends GETACK and timestamps it, so that its acknowledgement proves the replica was following at
    /// `now`. Its argument, which Redis ignores, tells bundled replicas of a synchronous mode.
    pub(super) fn ask_for_acknowledgements(&mut self, now: Instant) {
        if matches!(self.role, Role::Master) && self.stream.is_active() && !self.is_offset_final {
            let mode = self.supervision.durability;
            let argument = if mode.is_async() { "*" } else { mode.name() };
            self.stream.control(&[b"REPLCONF", b"GETACK", argument.as_bytes()]);
            self.freshness.stamp(now, self.stream.offset());
        }
    }

    pub(crate) fn session_closed(&mut self, id: SessionId) {
        self.master.write_hold.forget(id);
        self.waits.forget(id);
        self.supervision.supervisors.remove(&id);
        self.supervision.lessor.take_if(|lessor| *lessor == id);
        if self.replicas.remove(id).is_some() {
            self.refresh_gate();
        }
    }

    /// CLIENT UNBLOCK for a session in WAIT, which gets its reply at the next tick. Returns whether it was
    /// waiting.
    pub(crate) fn cancel_wait(&mut self, id: SessionId) -> bool {
        self.waits.expire(id)
    }

    /// The replication position to record in a snapshot. `None` if the stream is inactive.
    pub(crate) fn position(&self) -> Option<crate::data::rdb::Position> {
        self.stream.is_active().then(|| crate::data::rdb::Position {
            replid: self.stream.replid().to_string(),
            offset: self.stream.offset(),
            stream_db: self.stream_db(),
        })
    }

    /// The database selected at the current stream offset.
    pub(crate) fn stream_db(&self) -> usize {
        self.upstream().map(Upstream::db).or(self.stream.selected()).unwrap_or(self.restored_db)
    }

    /// Requests acknowledgements from replicas at the end of this turn.
    pub(crate) fn want_acknowledgements(&mut self) {
        self.getack_wanted = true;
    }

    /// The reply to WAITAOF: how many of the replicas that [`Self::count_confirming`] counts have fsynced `offset`.
    pub(crate) fn count_synced(&self, offset: Offset) -> usize {
        let supervision = &self.supervision;
        let members = supervision.is_supervised().then_some((&supervision.set[..], supervision.epoch));
        self.replicas.count_synced(offset, members).min(self.count_confirming(offset))
    }

    pub(crate) fn next_wakeup(&self, now: Instant) -> Option<Instant> {
        [self.next_stream_wakeup(), self.master.write_hold.next_wakeup(), self.failover.next_wakeup(now)]
            .into_iter()
            .flatten()
            .min()
    }

    fn next_stream_wakeup(&self) -> Option<Instant> {
        if self.rdb.is_some() || self.replicas.is_any_waiting() {
            return Some(self.next_check.min(self.pacer.next_tick()).min(self.next_getack_due()));
        }
        let busy = self.stream.is_active() || self.supervision.is_supervised();
        let mut wakeup = busy.then_some(self.next_check.min(self.next_getack_due()));
        for deadline in [self.waits.next_deadline()].into_iter().flatten() {
            wakeup = Some(wakeup.map_or(deadline, |other| other.min(deadline)));
        }
        wakeup
    }

    fn next_getack_due(&self) -> Instant {
        let asks = self.supervision.is_supervised() && matches!(self.role, Role::Master);
        if asks { self.next_getack } else { self.next_check }
    }

    /// The reply to WAIT. It is 0 until the sync quorum has `offset`, so that any higher count means that the writes
    /// survive a failover, whatever the size of the group.
    pub(crate) fn count_confirming(&self, offset: Offset) -> usize {
        let count = self.count_acknowledged(offset);
        if count >= self.supervision.acks.unwrap_or(0) { count } else { 0 }
    }

    /// Number of replicas that have acknowledged `offset`. Under supervision only sync set members of the current
    /// epoch count.
    pub(crate) fn count_acknowledged(&self, offset: Offset) -> usize {
        let supervision = &self.supervision;
        let members = supervision.is_supervised().then_some((&supervision.set[..], supervision.epoch));
        self.replicas.count_acknowledged(offset, members)
    }

    pub(crate) fn fresh_members(&self) -> Vec<Instant> {
        self.replicas.fresh_members(&self.supervision.set, self.supervision.epoch)
    }

    /// Updates the gate with the expiry of this master's write lease.
    pub(crate) fn refresh_gate(&mut self) {
        if !self.supervision.is_supervised() || self.supervision.assigned_role != Some(AssignedRole::Master) {
            return;
        }
        let until = self.supervision.lease_end(&self.fresh_members());
        if until != self.lease_end {
            self.lease_end = until;
            self.gate.set_lease_end(until);
            self.is_retry_due = true;
        }
    }

    /// Discards all replies held at the gate, and closes it until a new lease is granted.
    pub(crate) fn silence(&mut self) {
        self.lease_end = Instant::ZERO;
        self.gate.silence();
    }

    /// Closes the gate until a new lease is granted. Held replies may still be sent then.
    pub(crate) fn close_gate(&mut self) {
        self.lease_end = Instant::ZERO;
        self.gate.set_lease_end(Instant::ZERO);
    }

    pub(crate) fn lease_end(&self) -> Instant {
        self.lease_end
    }
}
