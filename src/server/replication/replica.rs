//! State of one replica connected to this server.

use super::snapshot_channel::{ChannelOptions, SnapshotChannel};
use crate::base::model::{Address, Epoch, Offset};
use crate::base::session::{Close, Outbox, SessionId};
use crate::base::stdx::block::BlockSlice;
use crate::base::stdx::time::{Duration, Instant};
use crate::data::commands::CommandError;
use crate::data::rdb::Dialect;
use crate::server::supervision::state::GroupIdentity;
use bytes::Bytes;
use std::sync::Arc;

const OVER_HARD_LIMIT: &str = "exceeded the hard client-output-buffer-limit for replicas";
const OVER_LIMIT_IN_SYNC: &str = "exceeded the hard client-output-buffer-limit for replicas during its full sync; raise the limit, or enable \
     repl-rdb-channel or dual-channel-replication-enabled on both servers";
/// The snapshot pauses for the stream when the unsent stream reaches the output limit divided by this.
const LIMIT_PER_UNSENT_STREAM: usize = 4;
/// After this long without reading the stream, a syncing replica's buffer is taken to be full.
const STREAM_STALL: Duration = Duration::from_secs(1);

/// Synchronization state of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Sending its REPLCONF options.
    Handshake,
    /// Requested a full sync and waits for the next snapshot to start.
    WaitingRdb,
    /// Receiving the snapshot. `next_chunk` is the next chunk to send.
    Rdb {
        next_chunk: u64,
    },
    /// The snapshot was sent. On a single connection the stream is held until the first ACK, or the replica
    /// could mistake it for snapshot data.
    Loading,
    Online,
}

impl Phase {
    /// The state as shown in INFO.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Phase::Handshake | Phase::WaitingRdb => "wait_bgsave",
            Phase::Rdb { .. } | Phase::Loading => "send_bulk",
            Phase::Online => "online",
        }
    }
}

/// Contents of a snapshot without keys (`REPLCONF rdb-filter-only`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WithoutKeys {
    Functions,
    Nothing,
}

/// `client-output-buffer-limit replica`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutputLimit {
    /// 0 means no limit.
    pub hard_bytes: usize,
    pub soft_bytes: usize,
    pub soft_period: Duration,
}

impl OutputLimit {
    pub(super) fn bytes_max(&self) -> usize {
        if self.hard_bytes == 0 { usize::MAX } else { self.hard_bytes }
    }
}

/// How much of the stream a replica has confirmed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Progress {
    pub(super) applied: Offset,
    /// `None` if the replica has no append-only file.
    pub(super) on_disk: Option<Offset>,
}

#[derive(Debug)]
pub(crate) struct Replica {
    pub session: SessionId,
    outbox: Arc<Outbox>,
    /// The address it announced, or else its connection's IP address and port 0.
    pub address: Address,
    pub takes_eof_mark: bool,
    pub takes_new_id: bool,
    pub(super) takes_restore_marker: bool,
    pub(super) takes_records: bool,
    /// Used SYNC instead of PSYNC, so no `+FULLRESYNC` line precedes its snapshot.
    pub is_of_old: bool,
    /// Wants only a snapshot (`REPLCONF rdb-only`), after which the connection is closed.
    pub reads_rdb_only: bool,
    /// If set, the snapshot has no keys, and this says whether it includes functions.
    pub without_keys: Option<WithoutKeys>,
    pub version: String,
    /// The newest RDB version of Redis that it reads, if it has said so.
    pub(super) rdb_version_max: Option<u16>,
    /// The dialect of its snapshot, while it is unknown whether it can read that.
    pub(super) unconfirmed_dialect: Option<Dialect>,
    /// Not a replica, but a server of this group that awaits a role and must be listed in INFO.
    pub awaits_role: bool,
    /// The epoch it reported in the handshake.
    pub epoch: Option<Epoch>,
    /// The group it named in its handshake.
    pub(crate) group: Option<GroupIdentity>,
    /// The connection comes from this very process.
    pub(crate) is_self: bool,
    /// It reads the stream but holds no data set, so nothing counts it or waits for it.
    pub(super) is_archiver: bool,
    /// Its node ID, if it is in cluster mode.
    pub(crate) cluster_node_id: Option<String>,
    /// `acked` and `synced` as of its last acknowledgement that arrived while this master held the write lease.
    pub(super) under_lease: Progress,
    pub phase: Phase,
    /// When it requested a full sync.
    pub asked_at: Instant,
    /// Stream bytes buffered until the snapshot has been sent.
    held: Outbox,
    pub acked: Offset,
    /// The offset it reports as fsynced. `None` if it has no AOF.
    pub synced: Option<Offset>,
    /// Time of its last sync request or acknowledgement.
    pub heard_at: Instant,
    /// Production time of the newest timestamped byte that it has acknowledged.
    pub fresh_at: Option<Instant>,
    over_soft_since: Option<Instant>,
    /// Snapshot bytes it had read at its last progress, and the time of that progress.
    last_progress: (u64, Instant),
    snapshot_bytes: u64,
    /// Bytes queued on its connection since the last statistics update.
    pub sent_bytes: u64,
    pub is_closed: bool,
    /// Why it was disconnected, until that is logged.
    pub(super) close_reason: Option<&'static str>,
    pub(super) channel_options: ChannelOptions,
    pub(super) channel: Option<SnapshotChannel>,
    /// Total bytes queued on the main connection.
    queued_bytes: u64,
    /// How many of them it had read at its last progress, and the time of that progress.
    last_stream_progress: (u64, Instant),
    /// The snapshot leaves the link to the stream for now.
    pub(super) is_snapshot_paused: bool,
}

impl Replica {
    pub(crate) fn new(session: SessionId, outbox: Arc<Outbox>, address: Address, now: Instant) -> Self {
        Replica {
            session,
            outbox,
            address,
            takes_eof_mark: false,
            takes_new_id: false,
            takes_restore_marker: false,
            takes_records: false,
            is_of_old: false,
            reads_rdb_only: false,
            without_keys: None,
            version: String::new(),
            rdb_version_max: None,
            unconfirmed_dialect: None,
            awaits_role: false,
            epoch: None,
            group: None,
            is_self: false,
            is_archiver: false,
            cluster_node_id: None,
            under_lease: Progress::default(),
            phase: Phase::Handshake,
            asked_at: now,
            held: Outbox::default(),
            acked: 0,
            synced: None,
            heard_at: now,
            fresh_at: None,
            over_soft_since: None,
            last_progress: (0, now),
            snapshot_bytes: 0,
            sent_bytes: 0,
            is_closed: false,
            close_reason: None,
            channel_options: ChannelOptions::default(),
            channel: None,
            queued_bytes: 0,
            last_stream_progress: (0, now),
            is_snapshot_paused: false,
        }
    }

    pub(crate) fn belongs_to_other_group(&self, own: &GroupIdentity) -> bool {
        self.group.as_ref().is_some_and(|group| group.conflicts_with(own))
    }

    /// Fails with WRONGGROUP if the replica belongs to a group other than `own`, this server's group.
    pub(super) fn check_group(&self, own: Option<&GroupIdentity>) -> Result<(), CommandError> {
        match own.filter(|own| self.belongs_to_other_group(own)) {
            Some(own) => Err(CommandError::Text(own.wrong_group_error())),
            None => Ok(()),
        }
    }

    pub(super) fn progress(&self) -> Progress {
        Progress { applied: self.acked, on_disk: self.synced }
    }

    /// The progress that counts for WAIT and WAITAOF on a supervised master at `epoch`.
    ///
    /// A bundled replica proves with its epoch that no failover has fenced it. A stock replica cannot: after
    /// a failover it may reconnect to the old master and acknowledge a write that the new master lacks. No
    /// new master is promoted while the write lease is valid, so only acknowledgements received during the
    /// lease count.
    pub(super) fn progress_at(&self, epoch: Epoch) -> Option<Progress> {
        match self.epoch {
            Some(shown) => (shown == epoch).then(|| self.progress()),
            None => Some(self.under_lease),
        }
    }

    /// Whether its snapshot is an export: a copy for an archive or a backup, which makes no server a replica.
    pub(super) fn is_export(&self) -> bool {
        self.reads_rdb_only || self.is_archiver
    }

    /// Whether it has one of these cluster node IDs.
    pub(crate) fn is_one_of(&self, nodes: &[String]) -> bool {
        self.cluster_node_id.as_ref().is_some_and(|id| nodes.contains(id))
    }

    pub(crate) fn is_online(&self) -> bool {
        self.phase == Phase::Online && !self.is_closed
    }

    /// Whether it has requested a sync and is still connected.
    pub(crate) fn is_attached(&self) -> bool {
        self.phase != Phase::Handshake && !self.is_closed
    }

    /// Bytes buffered for this replica.
    pub(crate) fn waiting_bytes(&self) -> usize {
        self.held.len() + self.outbox.len()
    }

    /// Bytes queued on the connection that carries its snapshot.
    pub(crate) fn outbox_bytes(&self) -> usize {
        self.channel_outbox().unwrap_or(&self.outbox).len()
    }

    fn channel_outbox(&self) -> Option<&Arc<Outbox>> {
        Some(&self.channel.as_ref()?.connection.as_ref()?.1)
    }

    /// Queues bytes on its connection.
    pub(crate) fn send(&mut self, bytes: Bytes, limit: &OutputLimit) {
        self.push(bytes.len(), |outbox| outbox.push_at_once(bytes, limit.bytes_max()));
    }

    fn send_stream(&mut self, slice: &BlockSlice, limit: &OutputLimit) {
        self.push(slice.len(), |outbox| outbox.push_stream(slice, limit.bytes_max()));
    }

    fn push(&mut self, len: usize, push: impl FnOnce(&Outbox)) {
        self.sent_bytes += len as u64;
        self.queued_bytes += len as u64;
        if self.outbox.is_closed_now() {
            return self.connection_closed();
        }
        push(&self.outbox);
        if self.outbox.is_closed_now() {
            self.close_because(OVER_HARD_LIMIT);
        }
    }

    /// Queues a snapshot chunk on its connection.
    pub(crate) fn send_rdb(&mut self, bytes: Bytes, limit: &OutputLimit) {
        self.snapshot_bytes += bytes.len() as u64;
        let Some(outbox) = self.channel_outbox().cloned() else { return self.send(bytes, limit) };
        self.sent_bytes += bytes.len() as u64;
        // The snapshot is produced only as fast as it is read, so it needs no limit.
        outbox.push_at_once(bytes, usize::MAX);
    }

    /// Two connections share a link evenly, so the stream would fall behind if writes took more than half of it. A
    /// replica that has stopped reading the stream needs the rest of the snapshot first.
    pub(super) fn balance_channels(&mut self, now: Instant, limit: &OutputLimit) {
        let unsent = self.outbox.len();
        let read = self.queued_bytes.saturating_sub(unsent as u64);
        if read != self.last_stream_progress.0 {
            self.last_stream_progress = (read, now);
        }
        let is_near = |limit: usize| limit != 0 && unsent > limit / LIMIT_PER_UNSENT_STREAM;
        self.is_snapshot_paused = self.channel.is_some()
            && (is_near(limit.hard_bytes) || is_near(limit.soft_bytes))
            && now.since(self.last_stream_progress.1) < STREAM_STALL;
    }

    /// Whether it has read none of its queued snapshot data for `timeout`, or opened no connection for it.
    pub(crate) fn is_stuck(&mut self, now: Instant, timeout: Duration) -> bool {
        if self.awaits_channel() {
            return now.since(self.asked_at) > timeout;
        }
        let waiting = self.outbox_bytes() as u64;
        let taken = self.snapshot_bytes.saturating_sub(waiting);
        if !matches!(self.phase, Phase::Rdb { .. }) || waiting == 0 || taken != self.last_progress.0 {
            self.last_progress = (taken, now);
        }
        now - self.last_progress.1 > timeout
    }

    /// Sends stream bytes, or buffers them until the snapshot has been sent.
    pub(crate) fn forward(&mut self, slice: &BlockSlice, limit: &OutputLimit) {
        match self.phase {
            _ if self.reads_rdb_only || (self.is_closed && self.phase != Phase::Online) => {}
            Phase::Online => self.send_stream(slice, limit),
            Phase::Rdb { .. } | Phase::Loading if self.channel.is_some() && !self.awaits_psync() => {
                self.send_stream(slice, limit);
            }
            Phase::Rdb { .. } | Phase::Loading => {
                self.held.push_stream(slice, usize::MAX);
                if limit.hard_bytes != 0 && self.waiting_bytes() > limit.hard_bytes {
                    self.close_because(OVER_LIMIT_IN_SYNC);
                }
            }
            Phase::Handshake | Phase::WaitingRdb => {}
        }
    }

    /// Sends the buffered stream and switches to live streaming.
    pub(crate) fn go_online(&mut self, limit: &OutputLimit) {
        self.phase = Phase::Online;
        self.close_channel(Close::AfterFlush);
        self.send_held_stream(limit);
    }

    pub(super) fn send_held_stream(&mut self, limit: &OutputLimit) {
        if let Some(channel) = &mut self.channel {
            channel.awaits_psync = false;
        }
        let held = std::mem::take(&mut self.held);
        self.push(held.len(), |outbox| outbox.push_all(held, limit.bytes_max()));
    }

    fn close_channel(&mut self, how: Close) {
        if let Some((_, outbox)) = self.channel.take().and_then(|channel| channel.connection) {
            outbox.close(how);
        }
    }

    /// `why` completes a sentence that starts with "it".
    pub(super) fn close_because(&mut self, why: &'static str) {
        if self.is_attached() {
            self.close_reason = Some(why);
        }
        self.close();
    }

    /// One of its connections was closed by the replica, the network or CLIENT KILL.
    pub(super) fn connection_closed(&mut self) {
        let dialect = self.unconfirmed_dialect;
        self.close_because("lost its connection");
        self.unconfirmed_dialect = dialect;
    }

    /// Called once the whole snapshot is queued. An `rdb-only` client is disconnected. After an EOF mark, the
    /// stream waits for the first acknowledgement.
    pub(crate) fn has_rdb(&mut self, limit: &OutputLimit) {
        if self.reads_rdb_only {
            self.outbox.close(Close::AfterFlush);
            self.is_closed = true;
        } else if self.takes_eof_mark {
            self.phase = Phase::Loading;
        } else {
            self.go_online(limit);
        }
    }

    /// Disconnects it and frees its buffers. It may reconnect and resume from the backlog.
    pub(crate) fn close(&mut self) {
        if !self.is_closed {
            // A sync that this server ends says nothing about what the replica can read.
            self.unconfirmed_dialect = None;
        }
        self.outbox.close(Close::Now);
        self.close_channel(Close::Now);
        self.is_closed = true;
        self.held = Outbox::default();
    }

    /// Closes the connection after the queued stream is delivered. A replica that is still syncing is
    /// disconnected immediately.
    pub(crate) fn finish(&mut self) {
        if self.is_online() {
            self.outbox.close(Close::AfterFlush);
            self.is_closed = true;
        } else {
            self.close();
        }
    }

    /// Disconnects it if it has exceeded the soft limit for too long. Returns whether it did.
    pub(crate) fn check_soft_limit(&mut self, now: Instant, limit: &OutputLimit) -> bool {
        if limit.soft_bytes == 0 || self.waiting_bytes() <= limit.soft_bytes {
            self.over_soft_since = None;
            return false;
        }
        let since = *self.over_soft_since.get_or_insert(now);
        let over = now - since >= limit.soft_period;
        if over {
            self.close_because("stayed above the soft client-output-buffer-limit for replicas");
        }
        over
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_pauses_only_while_a_lagging_stream_is_being_read() {
        let (outbox, at) = (Arc::new(Outbox::default()), Instant::from_millis);
        let mut replica = Replica::new(1, outbox.clone(), Address::new("h", 1), at(0));
        let limit = OutputLimit { hard_bytes: 1 << 20, soft_bytes: 0, soft_period: Duration::ZERO };
        replica.takes_eof_mark = true;
        replica.channel_options.protocol = Some(super::super::snapshot_channel::ChannelProtocol::RdbChannel);
        replica.offer_channel([127, 0, 0, 1].into(), &limit);
        replica.send(vec![0; 600_000].into(), &limit);
        for (ms, reads, is_paused) in [(100, 1, true), (2000, 0, false), (2100, 1, true), (2200, 9, false)] {
            (0..reads).for_each(|_| drop(outbox.take()));
            replica.balance_channels(at(ms), &limit);
            assert_eq!(replica.is_snapshot_paused, is_paused, "{ms}");
        }
    }

    /// A replica that hangs during a full sync would otherwise block all other snapshots and syncs.
    #[test]
    fn replica_is_stuck_after_timeout_without_snapshot_progress() {
        let outbox = Arc::new(Outbox::default());
        let start = Instant::ZERO;
        let mut replica = Replica::new(1, outbox.clone(), Address::new("h", 1), start);
        let limit = OutputLimit { hard_bytes: 0, soft_bytes: 0, soft_period: Duration::ZERO };
        let timeout = Duration::from_secs(60);
        let after = |seconds| start + Duration::from_secs(seconds);
        replica.phase = Phase::Rdb { next_chunk: 1 };
        assert!(!replica.is_stuck(after(100), timeout), "nothing is queued");
        replica.send_rdb(Bytes::from_static(b"much"), &limit);
        assert!(!replica.is_stuck(after(160), timeout));
        outbox.take();
        replica.send_rdb(Bytes::from_static(b"more"), &limit);
        assert!(!replica.is_stuck(after(161), timeout), "it made progress");
        assert!(!replica.is_stuck(after(221), timeout));
        assert!(replica.is_stuck(after(222), timeout));
    }
}
