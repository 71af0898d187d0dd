//! Engine side of the append-only file (AOF): what to append, when to rewrite, and when to refuse writes.
//! [`feed`] encodes commands, [`queue`] hands them to the writer, [`rewrite`] creates a new base file,
//! [`replay`] loads the AOF, [`waits`] implements WAITAOF, and [`report`] the INFO fields.
//!
//! Invariants: a turn's bytes are queued before its replies are sent; each file starts with SELECT; a
//! transaction never spans two files; queued bytes are bounded by refusing writes. File names and manifests
//! belong to the disk layer.

pub mod base;
mod checkpoint;
mod checksum;
mod disk_monitor;
pub(crate) mod feed;
pub mod queue;
mod records;
pub mod replay;
pub mod report;
pub(crate) mod rewrite;
mod stall;
pub mod waits;

use super::Persistence;
use crate::base::config::server::aof::Fsync;
use crate::base::model::RunId;
use crate::base::model::{Offset, ReplId};
use crate::base::session::outbox::Hold;
use crate::base::stdx::buffer::{Buffer, BufferCounter, BufferKind};
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::data::commands::CommandError;
use crate::data::rdb::Position;
use crate::server::Level;
use crate::server::common::gate::Durability;
use crate::server::context::Context;
use crate::server::replication::Replicator;
use checksum::Checksum;
use disk_monitor::{DiskMonitor, DiskTransition, Positions};
use queue::{Policy, Queue};
use std::collections::VecDeque;
use std::sync::Arc;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Off,
    /// Enabled, but not valid until a base file has been written.
    Waiting,
    On,
}

/// An event reported by the AOF writer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AofWriterEvent {
    /// A write failed with this error and will be retried.
    Failed(String),
    Recovered,
    /// fsync failed. The state of the written data is unknown, so only a rewrite recovers.
    Poisoned(String),
    /// The new incremental file could not be created, which invalidates the running rewrite.
    RotateFailed(String),
    /// Result of installing a new base file: the total size of the AOF files, or the error.
    Rewritten(Result<u64, String>),
    /// More data has been fsynced.
    Synced,
    /// A disk operation was slow. `event` is its LATENCY event name.
    Slow {
        event: &'static str,
        took: Duration,
    },
}

pub(crate) struct Aof {
    pub queue: Arc<Queue>,
    state: State,
    /// Bytes produced in this turn and not yet queued.
    pending: Buffer,
    /// Total bytes produced since startup.
    fed: u64,
    /// Writes were made that only the next base file will contain. Together they take one AOF position.
    has_unlogged_writes: bool,
    /// There is no valid base file, and `appendfsync always` holds replies until there is one.
    replies_await_base: bool,
    /// The database last selected in the file. `None` forces a new SELECT.
    selected: Option<usize>,
    /// A script is excluding writes, and `#G` has not been written yet.
    has_gap: bool,
    /// MULTI has been written for the current transaction, and EXEC has not.
    multi_written: bool,
    /// The replication ID last written to the current file.
    replid: Option<ReplId>,
    /// The replication offset last written.
    offset: Offset,
    /// The replication offset after this turn's commands, if they came from a master.
    commands_end: Option<Offset>,
    /// The next flush writes the position even without a command.
    pub(super) is_position_due: bool,
    /// Covers everything that was loaded or queued.
    checksum: Checksum,
    /// The seed for the `#S` line that the next position needs, after a rewrite began.
    next_seed: Option<u32>,
    stamped_s: u64,
    /// Pairs of AOF position and the replication offset it covers, oldest first.
    stamps: VecDeque<(u64, Offset)>,
    synced_offset: Offset,
    rewrite: rewrite::Rewrites,
    /// The error for which writes are refused.
    error: Option<String>,
    disk_monitor: DiskMonitor,
    /// This is a master whose commits wait for fsyncs.
    commits_await_fsync: bool,
    /// The process whose fsynced writes were all in the loaded files.
    pub(crate) previous_writer: Option<RunId>,
    pub(crate) is_writer_recorded: bool,
    pub waits: waits::Waits,
}

impl Default for Aof {
    fn default() -> Self {
        Aof::counted_in(&BufferCounter::default())
    }
}

impl Aof {
    pub(super) fn counted_in(buffers: &BufferCounter) -> Self {
        Aof {
            queue: Arc::new(Queue::counted_in(buffers)),
            state: State::Off,
            pending: buffers.buffer(BufferKind::Aof, Vec::new()),
            fed: 0,
            has_unlogged_writes: false,
            replies_await_base: false,
            selected: None,
            has_gap: false,
            multi_written: false,
            replid: None,
            offset: 0,
            commands_end: None,
            is_position_due: false,
            checksum: Checksum::default(),
            next_seed: None,
            stamped_s: 0,
            stamps: VecDeque::new(),
            synced_offset: 0,
            rewrite: rewrite::Rewrites::default(),
            error: None,
            disk_monitor: DiskMonitor::default(),
            commits_await_fsync: false,
            previous_writer: None,
            is_writer_recorded: false,
            waits: waits::Waits::default(),
        }
    }

    /// Memory held by bytes not yet written.
    pub(crate) fn waiting_bytes(&self) -> u64 {
        self.queue.waiting_bytes() + self.pending.capacity() as u64
    }

    pub(crate) fn is_on(&self) -> bool {
        self.state == State::On
    }

    pub(crate) fn is_off(&self) -> bool {
        self.state == State::Off
    }

    pub(crate) fn replies_await_base(&self) -> bool {
        self.replies_await_base
    }

    /// Current AOF position. All writes so far are durable once the fsynced position reaches it.
    pub(crate) fn position(&self) -> u64 {
        self.fed + u64::from(self.has_unlogged_writes)
    }

    /// Starts the checksum at a loaded base file. One without a position is identified by its key count.
    pub(crate) fn base_loaded(&mut self, position: Option<&Position>, keys: usize) {
        self.checksum = Checksum::seeded(position.map_or(keys as u32, checksum::seed_of));
    }

    /// The last replication ID and offset in the files, if everything is fsynced.
    pub(super) fn final_position(&self, durable: u64) -> Option<(ReplId, Offset)> {
        self.replid
            .clone()
            .filter(|_| self.is_on() && durable >= self.fed)
            .map(|replid| (replid, self.offset))
    }

    /// The error to return for writes, if they are currently refused.
    #[inline]
    pub(crate) fn refuse_write(&self) -> Option<CommandError> {
        if self.state == State::Off {
            return None;
        }
        let is_base_failing = self.replies_await_base && self.rewrite.failing;
        let reason = self
            .error
            .clone()
            .or_else(|| self.disk_monitor.refusal_reason(self.queue.waiting_bytes()))
            .or_else(|| {
                is_base_failing.then(|| "the base file cannot be written; see the server log".into())
            })?;
        Some(CommandError::Text(format!("MISCONF Errors writing to the AOF file: {reason}")))
    }

    /// Whether the queued bytes exceed their limit.
    fn is_queue_over_limit(&self) -> bool {
        self.disk_monitor.exceeds_queue_limit(self.queue.waiting_bytes())
    }

    /// Marks the AOF as valid, once it has been loaded or created and its writer is ready.
    pub(crate) fn opened(&mut self, files_bytes: u64) {
        self.state = State::On;
        self.queue.set_files_bytes(files_bytes);
        self.rewrite.base_bytes = files_bytes;
    }

    /// Records that the AOF on disk may no longer match the data set. Returns whether it needs a rewrite.
    pub(crate) fn invalidate(&mut self) -> bool {
        if self.state == State::Off {
            return false;
        }
        self.state = State::Waiting;
        self.stamps.clear();
        self.synced_offset = 0;
        self.rewrite.void();
        true
    }

    /// Returns whether the event has invalidated the AOF.
    pub(crate) fn handle_event(&mut self, cx: &mut Context, now: Now, writer_event: AofWriterEvent) -> bool {
        match writer_event {
            AofWriterEvent::Failed(reason) => {
                // The writer retries several times per second; log each error once.
                if self.error.as_ref() != Some(&reason) {
                    cx.log(
                        Level::Error,
                        format!("append-only file: {reason}; writes are refused until it works again"),
                    );
                }
                self.error = Some(reason);
            }
            AofWriterEvent::Recovered => {
                // If the base file is missing, only a rewrite clears the error.
                if self.is_on() && self.error.take().is_some() {
                    cx.log(Level::Warning, "append-only file: write error resolved; accepting writes again");
                }
            }
            AofWriterEvent::Poisoned(reason) => {
                cx.log(
                    Level::Error,
                    format!("append-only file: {reason}; writes are refused until a new base is on the disk"),
                );
                if self.state != State::Off {
                    self.error = Some(reason);
                    self.rewrite.retry_later(now.mono);
                    return self.invalidate();
                }
            }
            AofWriterEvent::RotateFailed(reason) => {
                cx.log(Level::Error, format!("append-only file: cannot start the rewrite: {reason}"));
                self.rewrite.void();
                self.rewrite.failed(now.mono);
            }
            AofWriterEvent::Rewritten(result) => self.on_base_installed(cx, now, result),
            AofWriterEvent::Synced => {}
            AofWriterEvent::Slow { event, took } => cx.metrics.note_spike(now, event, took),
        }
        false
    }

    /// Detects a disk that is stalled or too slow. Called several times per second.
    pub(crate) fn check_disk(&mut self, cx: &mut Context, now: Now, is_replica: bool) {
        let policy = self.queue.policy();
        let is_synced = policy.fsync != Fsync::Never && !policy.paused;
        let confirmed = if is_synced { cx.gate.durable() } else { cx.gate.written() };
        let handed = self.fed - self.pending.len() as u64;
        let taken = handed.saturating_sub(self.queue.waiting_bytes());
        // Nothing is confirmed without a base file, so only the writer's progress shows that the disk works.
        let confirmed = if self.replies_await_base { taken } else { confirmed };
        let at = Positions { handed, taken, confirmed, counts: self.is_on() || self.replies_await_base };
        match self.disk_monitor.check(now.mono, &at) {
            Some(DiskTransition::Stalled) => cx.log(
                Level::Error,
                "append-only file: disk I/O is stalled; writes are refused until it resumes",
            ),
            Some(DiskTransition::Recovered) => {
                cx.log(Level::Warning, "append-only file: disk I/O has resumed");
            }
            None => {}
        }
        if is_replica && self.is_queue_over_limit() {
            let awaiting_retry = self.state == State::Waiting && self.rewrite.is_void();
            if !awaiting_retry {
                cx.log(
                    Level::Error,
                    "append-only file: the disk cannot keep up; abandoning the current file and scheduling \
                     a rewrite",
                );
                self.rewrite.retry_later(now.mono);
                self.invalidate();
            }
        }
    }
}

impl Persistence {
    /// The conditions that a reply to a write made now must wait for.
    #[inline]
    pub(crate) fn hold(&self, cx: &Context) -> Hold {
        let batch = cx.hub.open_batch.hold().map_or(0, |hold| hold.batch);
        Hold { generation: cx.gate.generation(), logged: self.aof.position(), batch }
    }

    /// Reapplies the fsync policy after a configuration or state change.
    pub(crate) fn apply_fsync_policy(&mut self, cx: &Context, syncs_every_write: bool, has_commits: bool) {
        let config = &cx.config.aof;
        let paused = config.no_fsync_on_rewrite && self.snapshot.is_walking();
        let slow_ms = cx.config.latency.threshold_ms;
        let mut policy = Policy { fsync: config.fsync, paused, keeps_history: config.keep_history, slow_ms };
        if syncs_every_write {
            // The gate's requirement stays, because the commit covers the fsync and a connection may opt out of it.
            (policy.fsync, policy.paused) = (Fsync::Always, false);
        }
        self.aof.queue.set_policy(policy);
        self.aof.commits_await_fsync = has_commits && syncs_every_write;
        self.aof.update_fsync_watch();
        // A restart ignores everything that was appended before its base file is installed.
        self.aof.replies_await_base =
            self.aof.lacks_base() && config.fsync == Fsync::Always && !config.no_fsync_on_rewrite;
        // An AOF invalidated by a disk error must keep holding back unacknowledged replies.
        let gates_replies = self.aof.is_on()
            || self.aof.replies_await_base
            || (self.aof.lacks_base() && self.aof.error.is_some());
        cx.gate.require(match config.fsync {
            _ if !gates_replies => Durability::Nothing,
            // As in Redis, `no-appendfsync-on-rewrite` trades durability for latency, but not after a disk
            // error.
            Fsync::Always if paused && self.aof.is_on() => Durability::Written,
            Fsync::Always => Durability::Synced,
            Fsync::EverySecond | Fsync::Never => Durability::Written,
        });
    }

    /// Applies a runtime change of `appendonly`. Returns whether it has enabled the AOF.
    pub(crate) fn switch_aof(
        &mut self,
        cx: &mut Context,
        replication: &Replicator,
        now: Now,
        is_script_busy: bool,
    ) -> bool {
        match (cx.config.aof.enabled, self.aof.state) {
            (true, State::Off) => {
                self.aof.state = State::Waiting;
                self.aof.error = None;
                // A manual rewrite that is already running lacks the writes made since it started.
                self.aof.rewrite.void();
                self.aof.rewrite.retry_at = Instant::ZERO;
                cx.log(Level::Info, "append-only file: enabled; valid once the base file is written");
                return true;
            }
            (false, State::Waiting | State::On) => {
                self.aof.flush(cx, replication, now, is_script_busy);
                self.aof.state = State::Off;
                self.aof.rewrite.void();
                self.abandon_base(cx);
                self.aof.rewrite.scheduled = false;
                self.aof.error = None;
                self.aof.queue.close();
                // The next start loads the snapshot, which may be far older than the AOF.
                self.invalidate_snapshot();
                cx.log(Level::Info, "append-only file: off");
            }
            _ => {}
        }
        false
    }
}

/// Whole seconds for INFO, or -1 if there is no value.
fn seconds(duration: Option<Duration>) -> i64 {
    duration.map_or(-1, |duration| duration.as_secs() as i64)
}
