//! The append-only file as the engine sees it: which bytes belong into it, when a new base is begun,
//! and when writes must be refused. Reading order: [`feed`] makes the bytes, [`queue`] hands them to
//! the writer, [`rewrite`] replaces what grew too long, [`replay`] reads it all back, [`waits`] is
//! WAITAOF, [`report`] is INFO.
//!
//! Promises: the bytes of a turn are in the queue before its replies leave; a file begins with a
//! SELECT and a transaction is never cut by a change of files; what waits for the disk is bounded by
//! refusing writes. Has never heard of file names and manifests: those are the disk's.

pub mod base;
mod checkpoint;
pub mod feed;
mod pace;
pub mod queue;
pub mod replay;
pub mod report;
pub mod rewrite;
mod standstill;
pub mod waits;

use super::gate::Proof;
use super::{Level, Server, ServerCommand};
use crate::commands::CommandError;
use crate::config::server::aof::Fsync;
use crate::model::{Offset, ReplId};
use crate::session::outbox::Hold;
use crate::stdx::time::{Duration, Instant, Now};
use pace::{Pace, Positions, Turn};
use queue::{Policy, Queue};
use std::collections::VecDeque;
use std::sync::Arc;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Off,
    /// There is none that counts yet: a base has to be written first.
    Waiting,
    On,
}

/// What the writer tells.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Told {
    /// Writing fails, for this reason; it is tried again.
    Trouble(String),
    Recovered,
    /// Syncing failed. What the kernel did with the bytes is unknown, so only a new base helps.
    Poisoned(String),
    /// No new file could be begun: the base that was begun with it is void.
    RotateFailed(String),
    /// A base took its place, with the size of all files; or why not.
    Rewritten(Result<u64, String>),
    /// More is on the disk.
    Synced,
    /// Something took the disk long, as LATENCY names it.
    Slow {
        event: &'static str,
        took: Duration,
    },
}

pub struct Aof {
    pub queue: Arc<Queue>,
    state: State,
    /// Bytes of this turn.
    fresh: Vec<u8>,
    /// Bytes ever made.
    fed: u64,
    /// The database that a reader has selected; `None`: unknown, say it again.
    selected: Option<usize>,
    /// A script keeps writes out of it; not said in it yet.
    has_gap: bool,
    /// Inside EXEC: MULTI was written.
    opened: bool,
    /// The history that a reader knows.
    history: Option<ReplId>,
    stamped_s: u64,
    /// How much of the stream each stretch of the log stands for, oldest first.
    stamps: VecDeque<(u64, Offset)>,
    synced_offset: Offset,
    rewrite: rewrite::Rewrites,
    /// Why writes are refused.
    trouble: Option<String>,
    pace: Pace,
    pub waits: waits::Waits,
}

impl Default for Aof {
    fn default() -> Self {
        Aof {
            queue: Arc::default(),
            state: State::Off,
            fresh: Vec::new(),
            fed: 0,
            selected: None,
            has_gap: false,
            opened: false,
            history: None,
            stamped_s: 0,
            stamps: VecDeque::new(),
            synced_offset: 0,
            rewrite: rewrite::Rewrites::default(),
            trouble: None,
            pace: Pace::default(),
            waits: waits::Waits::default(),
        }
    }
}

impl Aof {
    /// Bytes that wait for the disk.
    pub fn waiting_bytes(&self) -> u64 {
        self.queue.waiting_bytes() + self.fresh.capacity() as u64
    }

    pub fn is_on(&self) -> bool {
        self.state == State::On
    }

    /// Bytes ever made: who wrote until now is on the disk when that has reached this.
    pub fn position(&self) -> u64 {
        self.fed
    }

    /// Why writes are refused now.
    pub fn refuse_write(&self) -> Option<CommandError> {
        if self.state == State::Off {
            return None;
        }
        let why = self.trouble.clone().or_else(|| self.pace.complaint(self.queue.waiting_bytes()))?;
        Some(CommandError::Text(format!("MISCONF Errors writing to the AOF file: {why}")))
    }

    /// The disk does not keep up: more waits for it than may.
    fn is_overdue(&self) -> bool {
        self.pace.is_overdue(self.queue.waiting_bytes())
    }
}

impl Server {
    /// Shared with the log's writer.
    pub fn log_queue(&self) -> Arc<Queue> {
        self.aof.queue.clone()
    }

    /// Whether there is a log that counts.
    pub fn is_log_on(&self) -> bool {
        self.aof.is_on()
    }

    /// What a reply made now, to a write, has to wait for.
    pub(in crate::server) fn hold(&self) -> Hold {
        Hold { generation: self.gate.generation(), logged: self.aof.fed }
    }

    /// The log was read (or begun) and its writer stands ready: it counts from now on.
    pub fn log_opened(&mut self, files_bytes: u64) {
        self.aof.state = State::On;
        self.aof.queue.set_files_bytes(files_bytes);
        self.aof.rewrite.base_bytes = files_bytes;
        self.log_policy_changed();
    }

    /// CONFIG SET changed something, or the state did.
    pub(in crate::server) fn log_policy_changed(&mut self) {
        let config = &self.config.aof;
        let paused = config.no_fsync_on_rewrite && self.admin.snapshot.is_walking();
        let slow_ms = self.config.latency.threshold_ms;
        let policy = Policy { fsync: config.fsync, paused, keeps_history: config.keep_history, slow_ms };
        self.aof.queue.set_policy(policy);
        // A log that was given up for an unsure disk keeps back what it has not acknowledged.
        let counts = self.aof.is_on() || (self.aof.state == State::Waiting && self.aof.trouble.is_some());
        self.gate.require(match config.fsync {
            _ if !counts => Proof::Nothing,
            // As Redis: whoever asked for the pause takes the risk. Not of a disk that has failed.
            Fsync::Always if paused && self.aof.is_on() => Proof::Written,
            Fsync::Always => Proof::Synced,
            Fsync::EverySecond | Fsync::Never => Proof::Written,
        });
    }

    /// `appendonly` was changed while running.
    pub(in crate::server) fn log_switched(&mut self, now: Now) {
        if self.loading {
            // Looked at again when the data set stands.
            return;
        }
        match (self.config.aof.enabled, self.aof.state) {
            (true, State::Off) => {
                self.aof.state = State::Waiting;
                self.aof.trouble = None;
                // One that was asked for by hand lacks what was written since it began.
                self.aof.rewrite.void();
                self.aof.rewrite.retry_at = Instant::ZERO;
                self.log(Level::Info, "append-only file: begins; it counts as soon as its base is written");
                self.consider_rewrite(now);
            }
            (false, State::Waiting | State::On) => {
                self.flush_log(now);
                self.aof.state = State::Off;
                self.aof.rewrite.void();
                self.aof.rewrite.scheduled = false;
                self.aof.trouble = None;
                self.aof.queue.close();
                self.log(Level::Info, "append-only file: off");
            }
            _ => {}
        }
        self.log_policy_changed();
    }

    /// The log on the disk is not what memory holds, or may not be: a new base is begun.
    pub(in crate::server) fn give_log_up(&mut self, now: Now) {
        if self.aof.state == State::Off {
            return;
        }
        self.aof.state = State::Waiting;
        self.aof.stamps.clear();
        self.aof.synced_offset = 0;
        self.aof.rewrite.void();
        self.log_policy_changed();
        self.consider_rewrite(now);
    }

    pub(in crate::server) fn log_told(&mut self, now: Now, told: Told) {
        match told {
            Told::Trouble(why) => {
                // It is tried again several times a second.
                if self.aof.trouble.as_ref() != Some(&why) {
                    self.log(
                        Level::Error,
                        format!("append-only file: {why}; writes are refused until it works again"),
                    );
                }
                self.aof.trouble = Some(why);
            }
            Told::Recovered => {
                // While a base is missing, only that heals.
                if self.aof.is_on() && self.aof.trouble.take().is_some() {
                    self.log(Level::Warning, "append-only file: written again, writes are taken");
                }
            }
            Told::Poisoned(why) => {
                self.log(
                    Level::Error,
                    format!("append-only file: {why}; writes are refused until a new base is on the disk"),
                );
                if self.aof.state != State::Off {
                    self.aof.trouble = Some(why);
                    self.aof.rewrite.retry_later(now.mono);
                    self.give_log_up(now);
                }
            }
            Told::RotateFailed(why) => {
                self.log(Level::Error, format!("append-only file: no rewrite: {why}"));
                self.aof.rewrite.void();
                self.aof.rewrite.failed(now.mono);
            }
            Told::Rewritten(result) => self.rewrite_adopted(now, result),
            Told::Synced => {}
            Told::Slow { event, took } => self.latency.note(now, event, took),
        }
        self.log_policy_changed();
        self.end_log_waits(now);
    }

    /// Work of ten times a second.
    pub(in crate::server) fn log_cron(&mut self, now: Now) {
        let policy = self.aof.queue.policy();
        let is_synced = policy.fsync != Fsync::Never && !policy.paused;
        let confirmed = if is_synced { self.gate.durable() } else { self.gate.written() };
        let handed = self.aof.fed - self.aof.fresh.len() as u64;
        let taken = handed.saturating_sub(self.aof.queue.waiting_bytes());
        let at = Positions { handed, taken, confirmed, counts: self.aof.is_on() };
        match self.aof.pace.look(now.mono, &at) {
            Some(Turn::StandsStill) => self.log(
                Level::Error,
                "append-only file: the disk confirms nothing; writes are refused until it does",
            ),
            Some(Turn::WorksAgain) => {
                self.log(Level::Warning, "append-only file: the disk works again");
            }
            None => {}
        }
        if self.replication.is_replica() && self.aof.is_overdue() {
            let resting = self.aof.state == State::Waiting && self.aof.rewrite.is_void();
            if !resting {
                self.log(
                    Level::Error,
                    "append-only file: the disk does not keep up; given up, a new base is written",
                );
                self.aof.rewrite.retry_later(now.mono);
                self.give_log_up(now);
            }
        }
        self.consider_rewrite(now);
        self.log_policy_changed();
    }
}

/// For the seconds that INFO shows.
fn seconds(duration: Option<Duration>) -> i64 {
    duration.map_or(-1, |duration| duration.as_secs() as i64)
}

/// Rows of the families here.
pub const COMMANDS: &[&[ServerCommand]] = &[rewrite::COMMANDS, waits::COMMANDS];

#[cfg(test)]
mod tests;
