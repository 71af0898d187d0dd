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
pub mod feed;
pub mod queue;
pub mod replay;
pub mod report;
pub mod rewrite;
mod stall;
pub mod waits;

use crate::commands::CommandError;
use crate::config::server::aof::Fsync;
use crate::model::{Offset, ReplId};
use crate::rdb::Position;
use crate::server::shared::gate::Durability;
use crate::server::{Level, Server};
use crate::session::outbox::Hold;
use crate::stdx::time::{Duration, Instant, Now};
use checksum::Checksum;
use disk_monitor::{DiskMonitor, DiskTransition, Positions};
use queue::{Policy, Queue};
use std::collections::VecDeque;
use std::sync::Arc;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Off,
    /// Enabled, but not valid until a base file has been written.
    Waiting,
    On,
}

/// An event reported by the AOF writer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AofWriterEvent {
    /// A write failed with this error and will be retried.
    Trouble(String),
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

pub struct Aof {
    pub queue: Arc<Queue>,
    state: State,
    /// Bytes produced in this turn and not yet queued.
    pending: Vec<u8>,
    /// Total bytes produced since startup.
    fed: u64,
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
    pub waits: waits::Waits,
}

impl Default for Aof {
    fn default() -> Self {
        Aof {
            queue: Arc::default(),
            state: State::Off,
            pending: Vec::new(),
            fed: 0,
            selected: None,
            has_gap: false,
            multi_written: false,
            replid: None,
            offset: 0,
            is_position_due: false,
            checksum: Checksum::default(),
            next_seed: None,
            stamped_s: 0,
            stamps: VecDeque::new(),
            synced_offset: 0,
            rewrite: rewrite::Rewrites::default(),
            error: None,
            disk_monitor: DiskMonitor::default(),
            waits: waits::Waits::default(),
        }
    }
}

impl Aof {
    /// Memory held by bytes not yet written.
    pub fn waiting_bytes(&self) -> u64 {
        self.queue.waiting_bytes() + self.pending.capacity() as u64
    }

    pub fn is_on(&self) -> bool {
        self.state == State::On
    }

    /// Current AOF position. All writes so far are durable once the fsynced position reaches it.
    pub fn position(&self) -> u64 {
        self.fed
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
    pub fn refuse_write(&self) -> Option<CommandError> {
        if self.state == State::Off {
            return None;
        }
        let reason =
            self.error.clone().or_else(|| self.disk_monitor.refusal_reason(self.queue.waiting_bytes()))?;
        Some(CommandError::Text(format!("MISCONF Errors writing to the AOF file: {reason}")))
    }

    /// Whether the queued bytes exceed their limit.
    fn is_queue_over_limit(&self) -> bool {
        self.disk_monitor.exceeds_queue_limit(self.queue.waiting_bytes())
    }
}

impl Server {
    /// The queue shared with the AOF writer.
    pub fn log_queue(&self) -> Arc<Queue> {
        self.persistence.aof.queue.clone()
    }

    /// Whether the AOF is enabled and has a valid base file.
    pub fn is_log_on(&self) -> bool {
        self.persistence.aof.is_on()
    }

    /// The conditions that a reply to a write made now must wait for.
    pub(crate) fn hold(&self) -> Hold {
        let batch = self.cx.hub.open_batch.hold().map_or(0, |hold| hold.batch);
        Hold { generation: self.cx.gate.generation(), logged: self.persistence.aof.fed, batch }
    }

    /// Marks the AOF as valid, once it has been loaded or created and its writer is ready.
    pub fn log_opened(&mut self, files_bytes: u64) {
        self.persistence.aof.state = State::On;
        self.persistence.aof.queue.set_files_bytes(files_bytes);
        self.persistence.aof.rewrite.base_bytes = files_bytes;
        self.log_policy_changed();
    }

    /// Reapplies the fsync policy after a configuration or state change.
    pub(crate) fn log_policy_changed(&mut self) {
        let config = &self.cx.config.aof;
        let paused = config.no_fsync_on_rewrite && self.persistence.snapshot.is_walking();
        let slow_ms = self.cx.config.latency.threshold_ms;
        let mut policy = Policy { fsync: config.fsync, paused, keeps_history: config.keep_history, slow_ms };
        if self.syncs_every_write() {
            // The gate's requirement stays, because the commit covers the fsync and a connection may opt out of it.
            (policy.fsync, policy.paused) = (Fsync::Always, false);
        }
        self.persistence.aof.queue.set_policy(policy);
        self.update_fsync_watch();
        // An AOF invalidated by a disk error must keep holding back unacknowledged replies.
        let gates_replies = self.persistence.aof.is_on()
            || (self.persistence.aof.state == State::Waiting && self.persistence.aof.error.is_some());
        self.cx.gate.require(match config.fsync {
            _ if !gates_replies => Durability::Nothing,
            // As in Redis, `no-appendfsync-on-rewrite` trades durability for latency, but not after a disk
            // error.
            Fsync::Always if paused && self.persistence.aof.is_on() => Durability::Written,
            Fsync::Always => Durability::Synced,
            Fsync::EverySecond | Fsync::Never => Durability::Written,
        });
    }

    /// Applies a runtime change of `appendonly`.
    pub(crate) fn log_switched(&mut self, now: Now) {
        if self.persistence.loading {
            // Checked again when loading ends.
            return;
        }
        match (self.cx.config.aof.enabled, self.persistence.aof.state) {
            (true, State::Off) => {
                self.persistence.aof.state = State::Waiting;
                self.persistence.aof.error = None;
                // A manual rewrite that is already running lacks the writes made since it started.
                self.persistence.aof.rewrite.void();
                self.persistence.aof.rewrite.retry_at = Instant::ZERO;
                self.cx.log(Level::Info, "append-only file: enabled; valid once the base file is written");
                self.consider_rewrite(now);
            }
            (false, State::Waiting | State::On) => {
                self.flush_log(now);
                self.persistence.aof.state = State::Off;
                self.persistence.aof.rewrite.void();
                self.abandon_base();
                self.persistence.aof.rewrite.scheduled = false;
                self.persistence.aof.error = None;
                self.persistence.aof.queue.close();
                self.cx.log(Level::Info, "append-only file: off");
            }
            _ => {}
        }
        self.log_policy_changed();
    }

    /// Starts a rewrite because the AOF on disk may no longer match the data set.
    pub(crate) fn invalidate_aof(&mut self, now: Now) {
        if self.persistence.aof.state == State::Off {
            return;
        }
        self.persistence.aof.state = State::Waiting;
        self.persistence.aof.stamps.clear();
        self.persistence.aof.synced_offset = 0;
        self.persistence.aof.rewrite.void();
        self.log_policy_changed();
        self.consider_rewrite(now);
    }

    pub(crate) fn handle_aof_event(&mut self, now: Now, writer_event: AofWriterEvent) {
        match writer_event {
            AofWriterEvent::Trouble(reason) => {
                // The writer retries several times per second; log each error once.
                if self.persistence.aof.error.as_ref() != Some(&reason) {
                    self.cx.log(
                        Level::Error,
                        format!("append-only file: {reason}; writes are refused until it works again"),
                    );
                }
                self.persistence.aof.error = Some(reason);
            }
            AofWriterEvent::Recovered => {
                // If the base file is missing, only a rewrite clears the error.
                if self.persistence.aof.is_on() && self.persistence.aof.error.take().is_some() {
                    self.cx.log(
                        Level::Warning,
                        "append-only file: write error resolved; accepting writes again",
                    );
                }
            }
            AofWriterEvent::Poisoned(reason) => {
                self.cx.log(
                    Level::Error,
                    format!("append-only file: {reason}; writes are refused until a new base is on the disk"),
                );
                if self.persistence.aof.state != State::Off {
                    self.persistence.aof.error = Some(reason);
                    self.persistence.aof.rewrite.retry_later(now.mono);
                    self.invalidate_aof(now);
                }
            }
            AofWriterEvent::RotateFailed(reason) => {
                self.cx.log(Level::Error, format!("append-only file: cannot start the rewrite: {reason}"));
                self.persistence.aof.rewrite.void();
                self.persistence.aof.rewrite.failed(now.mono);
            }
            AofWriterEvent::Rewritten(result) => self.on_base_installed(now, result),
            AofWriterEvent::Synced => {}
            AofWriterEvent::Slow { event, took } => self.cx.metrics.note_spike(now, event, took),
        }
        self.log_policy_changed();
        self.end_log_waits(now);
        self.update_commits(now);
    }

    /// Periodic AOF work, run 10 times per second.
    pub(crate) fn log_cron(&mut self, now: Now) {
        let policy = self.persistence.aof.queue.policy();
        let is_synced = policy.fsync != Fsync::Never && !policy.paused;
        let confirmed = if is_synced { self.cx.gate.durable() } else { self.cx.gate.written() };
        let handed = self.persistence.aof.fed - self.persistence.aof.pending.len() as u64;
        let taken = handed.saturating_sub(self.persistence.aof.queue.waiting_bytes());
        let at = Positions { handed, taken, confirmed, counts: self.persistence.aof.is_on() };
        match self.persistence.aof.disk_monitor.check(now.mono, &at) {
            Some(DiskTransition::Stalled) => self.cx.log(
                Level::Error,
                "append-only file: disk I/O is stalled; writes are refused until it resumes",
            ),
            Some(DiskTransition::Recovered) => {
                self.cx.log(Level::Warning, "append-only file: disk I/O has resumed");
            }
            None => {}
        }
        if self.replication.is_replica() && self.persistence.aof.is_queue_over_limit() {
            let awaiting_retry =
                self.persistence.aof.state == State::Waiting && self.persistence.aof.rewrite.is_void();
            if !awaiting_retry {
                self.cx.log(
                    Level::Error,
                    "append-only file: the disk cannot keep up; abandoning the current file and scheduling \
                     a rewrite",
                );
                self.persistence.aof.rewrite.retry_later(now.mono);
                self.invalidate_aof(now);
            }
        }
        self.consider_rewrite(now);
        self.log_policy_changed();
    }
}

/// Whole seconds for INFO, or -1 if there is no value.
fn seconds(duration: Option<Duration>) -> i64 {
    duration.map_or(-1, |duration| duration.as_secs() as i64)
}

#[cfg(test)]
mod tests;
