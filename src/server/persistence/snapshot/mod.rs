//! SAVE, BGSAVE and save points. The keyspace is serialized in slices between commands and handed to the I/O
//! layer in parts, so the server neither forks nor stalls. SAVE differs from BGSAVE only in that its session
//! blocks.
//!
//! Serialization pauses while a part is being written. This bounds memory and lets the compressing thread
//! sleep after each part; with a queue of parts it would hold a CPU for its full scheduler time slice.

mod cancel;
mod flushed;
mod requested;

use super::super::{Action, Level, Server};
use super::aof::base::FileWriter;
use crate::commands::CommandError;
use crate::rdb::{Dialect, PART_BYTES, Position, RdbWriteOptions, RdbWriter};
use crate::resp::Writer;
use crate::resp::command::prelude::*;
use crate::server::ServerRow;
use crate::server::shared::pacer::Pacer;
use crate::session::{Session, SessionId};
use crate::stdx::time::{Duration, Instant, Now, Wall};
use crate::store::{SliceSize, SnapshotSink};
use bytes::Bytes;
use std::any::Any;

type Done = Result<(), CommandError>;

/// Length of the write pause before exit, long enough for any final snapshot.
const SHUTDOWN_PAUSE_MAX: Duration = Duration::from_secs(24 * 3600);
/// Delay before an automatic retry after a failed snapshot.
const RETRY: Duration = Duration::from_secs(5);

/// Snapshot status and statistics.
#[derive(Debug, Default)]
pub struct Snapshot {
    running: Option<Running>,
    /// The last attempt failed.
    pub failing: bool,
    pub last_saved: Wall,
    /// Snapshots that reached the disk.
    pub saves: u64,
    last_took: Option<Duration>,
    last_tried: Option<Instant>,
    /// The process exits when the running snapshot is on disk.
    then_exit: bool,
    /// BGSAVE SCHEDULE arrived while the keyspace was being serialized for another purpose.
    pub(super) scheduled: bool,
    /// The position of the file on disk, if this process has loaded or written it.
    pub(crate) position: Option<Position>,
    flushed: flushed::Flushed,
    request: requested::Request,
    /// Counts over all snapshots and AOF base files, to show progress.
    pub(crate) parts_written: u64,
}

#[derive(Debug)]
struct Running {
    /// Whether this writes an AOF base file instead of an RDB snapshot.
    is_base: bool,
    position: Option<Position>,
    began: Instant,
    /// Number of keys to write.
    keys: usize,
    /// Value of the dirty counter when the snapshot began.
    dirty: u64,
    waiting: Vec<SessionId>,
    /// Sessions whose FLUSHALL this snapshot persists.
    flushers: Vec<SessionId>,
    /// Size of the part being written; 0 if there is none.
    ahead_bytes: usize,
    pacer: Pacer,
    is_serialized: bool,
    /// BGSAVE CANCEL has stopped the serialization, and the temporary file is being removed.
    is_cancelled: bool,
    /// The final snapshot before exit. Writes were paused when it began, so it contains every acknowledged
    /// write.
    is_last: bool,
    /// Only a slot move needs it. A failure ends the move, and must not stop the writes of clients.
    is_for_move: bool,
}

impl Snapshot {
    pub fn is_running(&self) -> bool {
        self.saving().is_some()
    }

    /// Whether an RDB snapshot or an AOF base is being written.
    pub fn is_walking(&self) -> bool {
        self.running.is_some()
    }

    /// Whether the reply to an executed FLUSHALL waits for a snapshot.
    pub(crate) fn has_deferred_flush_reply(&self) -> bool {
        !self.flushed.waiting.is_empty() || self.saving().is_some_and(|running| !running.flushers.is_empty())
    }

    fn saving(&self) -> Option<&Running> {
        self.running.as_ref().filter(|running| !running.is_base)
    }

    /// Whether the process exits as soon as the data set is on disk.
    pub fn is_ending(&self) -> bool {
        self.then_exit
    }

    /// Cancels the exit that would follow the snapshot.
    pub fn forget_ending(&mut self) {
        self.then_exit = false;
    }

    pub fn last_took_s(&self) -> i64 {
        self.last_took.map_or(-1, |took| took.as_secs() as i64)
    }

    pub fn running_for_s(&self, now: Instant) -> i64 {
        self.saving().map_or(-1, |running| now.since(running.began).as_secs() as i64)
    }

    /// Returns keys written and total keys, or zeros if no snapshot is running. `written` is the keyspace's
    /// count so far.
    pub fn progress(&self, written: usize) -> [usize; 2] {
        self.running.as_ref().map_or([0; 2], |running| {
            [if running.is_serialized { running.keys } else { written }, running.keys]
        })
    }

    /// Memory held by the part being written: the raw bytes plus the compressed copy.
    pub fn ahead_bytes(&self) -> usize {
        self.running.as_ref().map_or(0, |running| 2 * running.ahead_bytes)
    }

    /// When the next slice is due.
    pub fn next_wakeup(&self, now: Instant) -> Option<Instant> {
        let running = self.running.as_ref()?;
        running.is_ready_for_slice().then_some(running.pacer.next_tick().max(now))
    }
}

impl Running {
    fn is_ready_for_slice(&self) -> bool {
        !self.is_serialized && self.ahead_bytes == 0
    }
}

impl Server {
    /// The configured options for writing RDB files.
    pub(crate) fn rdb_write_options(&self) -> RdbWriteOptions {
        RdbWriteOptions { compress: self.cx.config.rdb_compression, sum: self.cx.config.rdb_checksum }
    }

    /// Starts a snapshot. The `waiting` session gets its reply when the file is on disk.
    fn begin_save(&mut self, now: Now, waiting: Option<SessionId>) -> Result<(), CommandError> {
        self.interrupt_verify("a snapshot interrupted the scan");
        let created_s = now.wall.as_millis() / 1000;
        let position = self.replication.position();
        let dialect = Dialect::oldest_for(self.cx.keyspace.format_needs());
        let image = RdbWriter::with_dialect(dialect, self.rdb_write_options(), position.as_ref(), created_s);
        let sink = Box::new(FileWriter::Image(Box::new(self.rdb_with_functions(image))));
        if self.persistence.snapshot.running.as_ref().is_some_and(|running| running.is_base) {
            return Err("ERR Background append only file rewriting in progress: can't save right now. Use BGSAVE SCHEDULE in order to schedule a BGSAVE whenever possible.".into());
        }
        if self.persistence.snapshot.running.is_some() || !self.cx.keyspace.begin_snapshot(sink) {
            return Err("ERR Background save already in progress".into());
        }
        self.persistence.snapshot.scheduled = false;
        self.persistence.snapshot.request.snapshot_began();
        self.persistence.snapshot.running = Some(Running {
            is_base: false,
            position,
            began: now.mono,
            keys: self.cx.keyspace.total_len(),
            dirty: self.cx.metrics.stats.dirty,
            waiting: waiting.into_iter().collect(),
            flushers: std::mem::take(&mut self.persistence.snapshot.flushed.waiting),
            ahead_bytes: 0,
            pacer: Pacer::default(),
            is_serialized: false,
            is_cancelled: false,
            is_last: self.persistence.snapshot.then_exit,
            is_for_move: false,
        });
        self.log_policy_changed();
        self.cx.actions.push(Action::SnapshotBegin);
        self.blocking.stirred = true;
        Ok(())
    }

    /// Starts serializing the keyspace for an AOF base. Returns false if another snapshot is running.
    pub(crate) fn begin_base_snapshot(&mut self, now: Now, sink: Box<FileWriter>) -> bool {
        if self.persistence.snapshot.running.is_some() || !self.cx.keyspace.begin_snapshot(sink) {
            return false;
        }
        self.persistence.snapshot.running = Some(Running {
            is_base: true,
            position: None,
            began: now.mono,
            keys: self.cx.keyspace.total_len(),
            dirty: 0,
            waiting: Vec::new(),
            flushers: Vec::new(),
            ahead_bytes: 0,
            pacer: Pacer::default(),
            is_serialized: false,
            is_cancelled: false,
            is_last: false,
            is_for_move: false,
        });
        self.log_policy_changed();
        self.cx.actions.push(Action::BaseBegin);
        self.blocking.stirred = true;
        true
    }

    /// Serializes one slice of the running snapshot, unless idle periods are already driving it.
    pub(crate) fn tick_snapshot(&mut self, now: Now) {
        let running =
            self.persistence.snapshot.running.as_ref().filter(|running| running.is_ready_for_slice());
        if let Some(slice) = running.and_then(|running| running.pacer.file_tick_slice(now.mono)) {
            self.save_slice(slice, PART_BYTES);
        }
    }

    /// Serializes a slice of the running snapshot or full sync if one is due, and returns whether it did.
    /// Call it when idle, after replying to all pending requests, while [`Server::is_walking`] is true.
    pub fn walk_in_lull(&mut self, now: Now) -> bool {
        let may_walk =
            self.is_walking() && !self.persistence.loading && !self.persistence.snapshot.is_ending();
        may_walk
            && (self.save_when_idle(now)
                || self.advance_full_sync_when_idle(now)
                || self.verify_when_idle(now))
    }

    /// Serializes a slice during an idle period and returns whether it did. Ticks are postponed even while
    /// the disk is behind, because they would be no faster.
    fn save_when_idle(&mut self, now: Now) -> bool {
        if self.is_save_awaited() {
            return false;
        }
        let running = self.persistence.snapshot.running.as_mut().filter(|running| !running.is_serialized);
        let slice = running.and_then(|running| {
            running.pacer.take_file_idle_slice(now.mono).filter(|_| running.is_ready_for_slice())
        });
        if let Some(slice) = slice {
            self.save_slice(slice, slice.bytes);
        }
        slice.is_some()
    }

    fn is_save_awaited(&self) -> bool {
        self.persistence.snapshot.running.as_ref().is_some_and(|running| {
            running.is_last
                || !running.waiting.is_empty()
                || !running.flushers.is_empty()
                || self.replication.replicas.is_any_waiting()
        })
    }

    /// Serializes one slice, and emits a part once at least `part_bytes` are buffered.
    fn save_slice(&mut self, size: SliceSize, part_bytes: usize) {
        let in_haste = self.is_save_awaited();
        let Some(running) = &mut self.persistence.snapshot.running else { return };
        let done = self.cx.keyspace.step_snapshot(size);
        let mut part = None;
        if done {
            running.is_serialized = true;
            let sink = self.cx.keyspace.take_snapshot_sink().map(|sink| sink as Box<dyn Any>);
            // The downcast succeeds because a snapshot has one owner from start to end.
            if let Some(writer) = sink.and_then(|sink| sink.downcast::<FileWriter>().ok()) {
                part = Some(writer.take_last_part());
            }
        } else if let Some(sink) = self.cx.keyspace.snapshot_sink() {
            let writer = (sink as &mut dyn Any).downcast_mut::<FileWriter>();
            part = writer.filter(|writer| writer.held_bytes() >= part_bytes).map(FileWriter::take_part);
        }
        if let Some(part) = part {
            running.ahead_bytes = part.bytes().max(1);
            self.cx.actions.push(Action::SnapshotPart { part, in_haste });
        }
        if done {
            self.cx.actions.push(Action::SnapshotEnd);
        }
    }

    /// Called when a part has been written.
    pub(crate) fn snapshot_part_written(&mut self) {
        self.persistence.snapshot.parts_written += 1;
        if let Some(running) = &mut self.persistence.snapshot.running {
            running.ahead_bytes = 0;
        }
    }

    /// Called when the file has been renamed into place, or writing it has failed.
    pub(crate) fn snapshot_ended(&mut self, now: Now, result: Result<(), String>) {
        let Some(running) = self.persistence.snapshot.running.take() else { return };
        self.log_policy_changed();
        if !running.is_serialized {
            // The write failed before serialization finished.
            self.cx.keyspace.take_snapshot_sink();
        }
        if running.is_base {
            self.base_written(now, result);
            return;
        }
        if running.is_cancelled {
            return self.cx.log(Level::Info, "snapshot cancelled by BGSAVE CANCEL");
        }
        let took = now.mono.since(running.began);
        self.persistence.snapshot.last_tried = Some(now.mono);
        self.persistence.snapshot.request.snapshot_ended(&result);
        // As in Redis, a failure that is reported to a waiting client has no further effect. Writes are
        // refused only after a failure that would otherwise go unnoticed.
        let is_reported =
            !running.waiting.is_empty() || running.is_for_move || self.persistence.snapshot.then_exit;
        self.persistence.snapshot.failing =
            result.is_err() && (self.persistence.snapshot.failing || !is_reported);
        // A snapshot that began before writes were paused lacks the latest writes, so the next tick starts
        // another.
        let then_exit = self.persistence.snapshot.then_exit && (running.is_last || result.is_err());
        // A failure may come after the rename, so it leaves the position unknown.
        self.persistence.snapshot.position = running.position.filter(|_| result.is_ok());
        let reply = match &result {
            Ok(()) => {
                self.cx.metrics.stats.dirty -= running.dirty.min(self.cx.metrics.stats.dirty);
                self.persistence.snapshot.last_saved = now.wall;
                self.persistence.snapshot.saves += 1;
                self.persistence.snapshot.last_took = Some(took);
                self.cx.log(Level::Info, format!("snapshot is on disk after {} ms", took.as_millis()));
                Bytes::from_static(b"+OK\r\n")
            }
            Err(reason) => {
                self.cx.log(Level::Error, format!("snapshot failed: {reason}"));
                let mut reply = Vec::new();
                Writer::new(&mut reply, crate::resp::Protocol::Resp2).error(&format!("ERR {reason}"));
                Bytes::from(reply)
            }
        };
        // OK means that the file holds only committed writes, except on a master that cannot commit, where SAVE
        // must still work to rescue the data.
        let awaits_commit = result.is_ok()
            && !then_exit
            && self.commits.can_commit()
            && self.commits.is_commit_pending()
            && !self.lacks_lease(now.mono);
        for id in running.waiting {
            self.cx.unblock(id, reply.clone(), self.cx.hub.open_batch.hold().filter(|_| awaits_commit));
        }
        self.reply_to_flushers(running.flushers);
        match (then_exit, result) {
            (true, Ok(())) => self.cx.actions.push(Action::Exit { code: 0 }),
            (true, Err(_)) if self.shutdown.is_forced() => {
                self.cx.log(Level::Warning, "exiting without a snapshot because of SHUTDOWN FORCE");
                self.cx.actions.push(Action::Exit { code: 0 });
            }
            (true, Err(_)) => {
                self.persistence.snapshot.then_exit = false;
                self.cx.hub.end_pause(None);
                self.cx.log(
                    Level::Error,
                    "not shutting down: the snapshot failed; use SHUTDOWN NOSAVE to exit without one",
                );
                self.shutdown_failed();
            }
            (false, _) => {}
        }
    }

    /// Begins a snapshot when a save point is reached.
    pub(crate) fn consider_save_points(&mut self, now: Now) {
        if self.persistence.snapshot.scheduled {
            self.expedite_verify();
        }
        self.begin_requested_snapshot(now);
        let snapshot = &self.persistence.snapshot;
        if snapshot.scheduled && !self.cx.keyspace.is_snapshot_running() {
            let _ = self.begin_save(now, None);
            return;
        }
        let backing_off =
            snapshot.failing && snapshot.last_tried.is_some_and(|tried| now.mono.since(tried) < RETRY);
        // After a failed snapshot, writes are refused until one succeeds. Retry without waiting for a save
        // point, which would never be reached.
        let again = snapshot.failing && !self.cx.config.save.is_empty();
        if snapshot.is_walking() || backing_off || (self.cx.metrics.stats.dirty == 0 && !again) {
            return;
        }
        let since_s = now.wall.as_millis().saturating_sub(snapshot.last_saved.as_millis()) / 1000;
        let dirty = self.cx.metrics.stats.dirty;
        let reached =
            self.cx.config.save.iter().any(|point| dirty >= point.changes && since_s >= point.seconds);
        if (again || (reached && !self.expedite_verify())) && self.begin_save(now, None).is_ok() {
            let reason = if again { "the last snapshot failed" } else { "a save point is reached" };
            self.cx.log(Level::Info, format!("{dirty} changes in {since_s} seconds, {reason}: saving"));
        }
    }

    /// Exits the process, after a snapshot if `save` requests one. `None` saves if save points are
    /// configured.
    pub(crate) fn shut_down(&mut self, now: Now, save: Option<bool>) {
        let save = save.unwrap_or(!self.cx.config.save.is_empty());
        // A partly loaded data set must not overwrite a complete snapshot.
        if !save || self.persistence.loading {
            // Connections are still served briefly. New writes would be neither persisted nor acknowledged,
            // but other clients could read them and then find them missing after the restart.
            self.cx.hub.pause(now.mono + SHUTDOWN_PAUSE_MAX, true);
            self.cx.actions.push(Action::Exit { code: 0 });
            return;
        }
        if self.persistence.snapshot.then_exit {
            return;
        }
        self.persistence.snapshot.then_exit = true;
        self.cx.log(Level::Info, "writes are paused; the process exits when the snapshot is on disk");
        // Writes acknowledged from here on would be missing from the snapshot, and replicas would be ahead of
        // it.
        self.cx.hub.pause(now.mono + SHUTDOWN_PAUSE_MAX, true);
        let waiting = self.abandon_unfinished();
        self.abort_full_sync();
        // If an earlier snapshot is still being written out, the next tick retries.
        if self.begin_save(now, None).is_ok()
            && let Some(running) = &mut self.persistence.snapshot.running
        {
            running.waiting = waiting;
        }
    }

    /// Restores the write pause during the final snapshot. Sentinels send CLIENT UNPAUSE after aborting a
    /// switchover, and that must not admit writes that the snapshot lacks.
    pub(crate) fn keep_final_pause(&mut self, now: Now) {
        if self.persistence.snapshot.is_ending() && self.cx.hub.pause.is_none() {
            self.cx.hub.pause(now.mono + SHUTDOWN_PAUSE_MAX, true);
        }
    }

    /// Stops serializing an AOF base that is no longer needed.
    pub(crate) fn abandon_base(&mut self) {
        if self
            .persistence
            .snapshot
            .running
            .as_ref()
            .is_some_and(|running| running.is_base && !running.is_serialized)
        {
            self.abandon_unfinished();
            self.cx.actions.push(Action::SnapshotAbandon);
        }
    }

    /// Abandons a snapshot or AOF base that is still being serialized: a base is not worth waiting for, and a
    /// snapshot lacks the latest writes. One that is fully serialized finishes soon and is kept. Returns the
    /// sessions that were waiting for it.
    fn abandon_unfinished(&mut self) -> Vec<SessionId> {
        let Some(running) = self.persistence.snapshot.running.take_if(|running| !running.is_serialized)
        else {
            return Vec::new();
        };
        self.cx.keyspace.take_snapshot_sink();
        if running.is_base {
            self.persistence.aof.rewrite_abandoned();
        }
        self.persistence.snapshot.flushed.waiting.extend(running.flushers);
        running.waiting
    }

    /// Starts the final snapshot if the shutdown could not start it immediately.
    pub(crate) fn retry_shutdown(&mut self, now: Now) {
        if self.persistence.snapshot.then_exit && !self.persistence.snapshot.is_running() {
            let _ = self.begin_save(now, None);
        }
    }
}

fn save(s: &mut Server, c: &mut Session, now: Now, _: &[&[u8]], _: &mut Writer<'_>) -> Done {
    s.begin_save(now, Some(c.id))?;
    s.cx.block(c);
    Ok(())
}

fn bgsave(s: &mut Server, _: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    let schedule = match argv {
        [_] => false,
        [_, word] if word.eq_ignore_ascii_case(b"schedule") => true,
        [_, word] if word.eq_ignore_ascii_case(b"cancel") => return cancel::cancel(s, out),
        _ => return Err(CommandError::Syntax),
    };
    let walking = s.cx.keyspace.is_snapshot_running() || s.persistence.snapshot.is_walking();
    // A snapshot must not capture a partial transaction.
    if s.propagation.in_exec || schedule && walking && !s.persistence.snapshot.is_running() {
        s.persistence.snapshot.scheduled = true;
        out.simple("Background saving scheduled");
        return Ok(());
    }
    s.begin_save(now, None)?;
    out.simple("Background saving started");
    Ok(())
}

fn lastsave(s: &mut Server, _: &mut Session, _: Now, _: &[&[u8]], out: &mut Writer<'_>) -> Done {
    out.integer((s.persistence.snapshot.last_saved.as_millis() / 1000) as i64);
    Ok(())
}

#[rustfmt::skip]
pub(crate) const ROWS: &[ServerRow] = &[
    Command::new("save", Exactly(1), ADMIN | NO_SCRIPT | NO_ASYNC_LOADING | NO_MULTI,
        "Writes a snapshot and waits for it.")
        .docs(DocGroup::Server, "1.0.0", "O(N)")
        .run(save),
    Command::new("bgsave", AtLeast(1), ADMIN | NO_SCRIPT | NO_ASYNC_LOADING, "Writes a snapshot.")
        .docs(DocGroup::Server, "1.0.0", "O(1)").args("[operation(SCHEDULE@3.2.2|CANCEL@8.1.0)]")
        .history(&[("3.2.2", "`SCHEDULE`.")])
        .run(bgsave),
    Command::new("lastsave", Exactly(1), LOADING | STALE | FAST,
        "Returns the time of the last successful save.")
        .acl(acl::ADMIN | acl::DANGEROUS)
        .docs(DocGroup::Server, "1.0.0", "O(1)").tips("nondeterministic_output")
        .run(lastsave),
];
