//! SAVE, BGSAVE and save points. The keyspace is serialized in slices between commands and handed to the I/O
//! layer in parts, so the server neither forks nor stalls. SAVE differs from BGSAVE only in that its session
//! blocks.
//!
//! Serialization pauses while a part is being written. This bounds memory and lets the compressing thread
//! sleep after each part; with a queue of parts it would hold a CPU for its full scheduler time slice.

mod cancel;
mod flushed;
mod received;
mod requested;

use super::aof::base::FileWriter;
use super::{Persistence, rdb_write_options};
use crate::base::model::carrier::StateRecord;
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::base::session::SessionId;
use crate::base::stdx::time::{Duration, Instant, Now, Wall};
use crate::data::commands::CommandError;
use crate::data::rdb::{Dialect, PART_BYTES, Position, RdbWriter};
use crate::data::store::{SliceSize, SnapshotSink};
use crate::server::common::pacer::Pacer;
use crate::server::context::Context;
use crate::server::replication::Replicator;
use crate::server::{Action, Level};
use bytes::Bytes;
use std::any::Any;
use std::collections::VecDeque;

type Done = Result<(), CommandError>;

/// Delay before an automatic retry after a failed snapshot.
const RETRY: Duration = Duration::from_secs(5);

/// Snapshot status and statistics.
#[derive(Debug, Default)]
pub(crate) struct Snapshot {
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
    /// A BGSAVE waits for the next snapshot. Backup scripts poll INFO or LASTSAVE, so both show it as in progress.
    pub(super) is_bgsave_queued: bool,
    /// Sessions whose SAVE waits for the next snapshot.
    queued: Vec<SessionId>,
    /// The position of the file on disk, if this process has loaded or written it.
    pub(super) position: Option<Position>,
    flushed: flushed::Flushed,
    request: requested::Request,
    received: received::Received,
    /// A restore holds the clients, so pacing would only delay them.
    clients_wait: bool,
    /// Counts over all snapshots and AOF base files, to show progress.
    pub(crate) parts_written: u64,
}

/// Who needs the result of a snapshot.
pub(crate) enum Requester {
    Background,
    /// They get their replies when the file is on disk.
    Sessions(Vec<SessionId>),
    SlotMove,
    /// The file lacks data that did not count as a change.
    ReceivedData,
}

/// The result of a snapshot that a shutdown waited for.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum FinalSnapshot {
    Saved,
    Failed,
}

pub(crate) struct DueSave {
    pub(crate) is_retry: bool,
    changes: u64,
    since_s: u64,
}

impl DueSave {
    pub(crate) fn log_message(&self) -> String {
        let reason = if self.is_retry { "the last snapshot failed" } else { "a save point is reached" };
        format!("{} changes in {} seconds, {reason}: saving", self.changes, self.since_s)
    }
}

#[derive(Debug, Default)]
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
    /// The sizes of the parts being written, and their sum. Only a burst of writes causes more than one part.
    parts_ahead: VecDeque<usize>,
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
    /// It holds no change. As in Redis, the file of a full sync is not counted in `rdb_saves`, from which the sentinels
    /// tell whether a server has ever been written to.
    is_uncounted: bool,
    /// Redis would have no background save now, so SAVE and BGSAVE wait for the next snapshot instead of failing.
    queues_saves: bool,
}

impl Snapshot {
    pub(crate) fn is_running(&self) -> bool {
        self.saving().is_some()
    }

    /// Whether an RDB snapshot or an AOF base is being written.
    pub(crate) fn is_walking(&self) -> bool {
        self.running.is_some()
    }

    /// Whether the reply to an executed FLUSHALL waits for a snapshot.
    pub(crate) fn has_deferred_flush_reply(&self) -> bool {
        !self.flushed.waiting.is_empty() || self.saving().is_some_and(|running| !running.flushers.is_empty())
    }

    pub(crate) fn is_scheduled(&self) -> bool {
        self.scheduled || self.is_bgsave_queued || !self.queued.is_empty()
    }

    fn saving(&self) -> Option<&Running> {
        self.running.as_ref().filter(|running| !running.is_base)
    }

    /// Whether the process exits as soon as the data set is on disk.
    pub(crate) fn is_ending(&self) -> bool {
        self.then_exit
    }

    /// Cancels the exit that would follow the snapshot.
    pub(crate) fn forget_ending(&mut self) {
        self.then_exit = false;
    }

    pub(crate) fn last_took_s(&self) -> i64 {
        self.last_took.map_or(-1, |took| took.as_secs() as i64)
    }

    pub(crate) fn running_for_s(&self, now: Instant) -> i64 {
        self.saving().map_or(-1, |running| now.since(running.began).as_secs() as i64)
    }

    /// Returns keys written and total keys, or zeros if no snapshot is running. `written` is the keyspace's
    /// count so far.
    pub(crate) fn progress(&self, written: usize) -> [usize; 2] {
        self.running.as_ref().map_or([0; 2], |running| {
            [if running.is_serialized { running.keys } else { written }, running.keys]
        })
    }

    /// Memory held by the parts being written: the raw bytes plus one compressed copy.
    pub(crate) fn ahead_bytes(&self) -> usize {
        self.running
            .as_ref()
            .map_or(0, |running| running.ahead_bytes + running.parts_ahead.front().unwrap_or(&0))
    }

    /// When the next slice is due.
    pub(crate) fn next_wakeup(&self, now: Instant) -> Option<Instant> {
        let running = self.running.as_ref()?;
        running.is_ready_for_slice().then_some(running.pacer.next_tick().max(now))
    }
}

impl Running {
    fn new(cx: &Context, now: Now) -> Self {
        Running { began: now.mono, keys: cx.keyspace.total_len(), ..Running::default() }
    }

    fn is_ready_for_slice(&self) -> bool {
        !self.is_serialized && self.ahead_bytes == 0
    }
}

impl Persistence {
    /// Makes a SAVE wait for the next snapshot if a file is being written, and returns whether it did. Redis refuses SAVE
    /// only during a background save.
    pub(crate) fn queue_save(&mut self, session: SessionId) -> bool {
        let must_wait =
            self.snapshot.running.as_ref().is_some_and(|running| running.is_base || running.queues_saves);
        self.snapshot.queued.extend(must_wait.then_some(session));
        must_wait
    }

    /// Starts a snapshot of the keyspace, the function `libraries` and the state `records`.
    pub(crate) fn begin_save<'a>(
        &mut self,
        cx: &mut Context,
        now: Now,
        position: Option<Position>,
        libraries: impl Iterator<Item = &'a [u8]>,
        records: impl Iterator<Item = StateRecord<'a>>,
        requester: Requester,
    ) -> Done {
        let created_s = now.wall.as_millis() / 1000;
        let dialect = Dialect::oldest_for(cx.keyspace.format_needs());
        let writer =
            RdbWriter::with_dialect(dialect, rdb_write_options(&cx.config), position.as_ref(), created_s);
        let sink =
            Box::new(FileWriter::Rdb(Box::new(writer.with_records(records).with_functions(libraries))));
        let snapshot = &mut self.snapshot;
        if snapshot.running.as_ref().is_some_and(|running| running.is_base) {
            return Err("ERR Background append only file rewriting in progress: can't save right now. Use BGSAVE SCHEDULE in order to schedule a BGSAVE whenever possible.".into());
        }
        if snapshot.running.is_some() || !cx.keyspace.begin_snapshot(sink) {
            return Err("ERR Background save already in progress".into());
        }
        snapshot.scheduled = false;
        snapshot.request.snapshot_began();
        snapshot.received.snapshot_began();
        let mut waiting = std::mem::take(&mut snapshot.queued);
        if let Requester::Sessions(sessions) = &requester {
            waiting.extend(sessions);
        }
        let is_background = std::mem::take(&mut snapshot.is_bgsave_queued)
            || (matches!(requester, Requester::Background) && waiting.is_empty());
        snapshot.running = Some(Running {
            position,
            queues_saves: !is_background && !snapshot.then_exit,
            dirty: cx.metrics.stats.dirty,
            is_for_move: matches!(requester, Requester::SlotMove) && !is_background,
            is_uncounted: matches!(requester, Requester::ReceivedData)
                && !is_background
                && waiting.is_empty()
                && cx.metrics.stats.dirty == 0,
            waiting,
            flushers: std::mem::take(&mut snapshot.flushed.waiting),
            is_last: snapshot.then_exit,
            ..Running::new(cx, now)
        });
        cx.actions.push(Action::SnapshotBegin);
        Ok(())
    }

    /// Starts serializing the keyspace for an AOF base. Returns false if another snapshot is running.
    pub(super) fn begin_base_snapshot(&mut self, cx: &mut Context, now: Now, sink: Box<FileWriter>) -> bool {
        if self.snapshot.running.is_some() || !cx.keyspace.begin_snapshot(sink) {
            return false;
        }
        self.snapshot.running = Some(Running { is_base: true, ..Running::new(cx, now) });
        cx.actions.push(Action::BaseBegin);
        true
    }

    /// For a base that comes from elsewhere. Returns false if none is being serialized.
    pub(super) fn stop_serializing_base(&mut self, cx: &mut Context) -> bool {
        let running = self.snapshot.running.as_mut().filter(|it| it.is_base && !it.is_serialized);
        let Some(running) = running else { return false };
        running.is_serialized = true;
        cx.keyspace.take_snapshot_sink();
        true
    }

    /// Serializes one slice of the running snapshot, unless idle periods are already driving it.
    pub(crate) fn tick_snapshot(&mut self, cx: &mut Context, replication: &Replicator, now: Now) {
        let running = self.snapshot.running.as_ref().filter(|running| running.is_ready_for_slice());
        if let Some(slice) = running.and_then(|running| running.pacer.file_tick_slice(now.mono)) {
            self.save_slice(cx, replication, slice, PART_BYTES);
        }
    }

    /// Serializes a slice during an idle period and returns whether it did. Ticks are postponed even while
    /// the disk is behind, because they would be no faster.
    pub(crate) fn save_when_idle(&mut self, cx: &mut Context, replication: &Replicator, now: Now) -> bool {
        if self.is_save_urgent(cx, replication) {
            return false;
        }
        let running = self.snapshot.running.as_mut().filter(|running| !running.is_serialized);
        let slice = running.and_then(|running| {
            running.pacer.take_file_idle_slice(now.mono).filter(|_| running.is_ready_for_slice())
        });
        if let Some(slice) = slice {
            self.save_slice(cx, replication, slice, slice.bytes);
        }
        slice.is_some()
    }

    /// Hands the old values that a burst of writes has forced out to the file writer, even if that is busy.
    pub(crate) fn flush_early_output(&mut self, cx: &mut Context, replication: &Replicator) {
        if self.snapshot.running.as_ref().is_some_and(|running| !running.is_serialized) {
            self.save_slice(cx, replication, SliceSize { entries: 0, bytes: 0 }, PART_BYTES);
        }
    }

    fn is_save_urgent(&self, cx: &Context, replication: &Replicator) -> bool {
        self.snapshot.running.as_ref().is_some_and(|running| {
            running.is_last
                || cx.keyspace.snapshot_holds_removed_keys()
                || Pacer::holds_too_much(cx.keyspace.snapshot_data_bytes() + running.ahead_bytes)
                || !running.waiting.is_empty()
                || self.snapshot.clients_wait
                || !running.flushers.is_empty()
                || (self.aof.replies_await_base() && replication.is_master())
                || replication.replicas().is_any_waiting()
        })
    }

    /// Serializes one slice, and emits a part once at least `part_bytes` are buffered.
    fn save_slice(&mut self, cx: &mut Context, replication: &Replicator, size: SliceSize, part_bytes: usize) {
        let in_haste = self.is_save_urgent(cx, replication);
        let Some(running) = &mut self.snapshot.running else { return };
        let done = cx.keyspace.step_snapshot(size);
        let mut part = None;
        if done {
            running.is_serialized = true;
            let sink = cx.keyspace.take_snapshot_sink().map(|sink| sink as Box<dyn Any>);
            // The downcast succeeds because a snapshot has one owner from start to end.
            if let Some(writer) = sink.and_then(|sink| sink.downcast::<FileWriter>().ok()) {
                part = Some(writer.take_last_part());
            }
        } else if let Some(sink) = cx.keyspace.snapshot_sink() {
            let writer = (sink as &mut dyn Any).downcast_mut::<FileWriter>();
            part = writer.filter(|writer| writer.held_bytes() >= part_bytes).map(FileWriter::take_part);
        }
        if let Some(part) = part {
            running.ahead_bytes += part.bytes().max(1);
            running.parts_ahead.push_back(part.bytes().max(1));
            cx.actions.push(Action::SnapshotPart { part, in_haste });
        }
        if done {
            cx.actions.push(Action::SnapshotEnd);
        }
    }

    /// Called when a part has been written.
    pub(crate) fn snapshot_part_written(&mut self) {
        self.snapshot.parts_written += 1;
        if let Some(running) = &mut self.snapshot.running {
            running.ahead_bytes -= running.parts_ahead.pop_front().unwrap_or(0);
        }
    }

    /// Called when the file has been renamed into place, or writing it has failed.
    pub(crate) fn snapshot_ended(
        &mut self,
        cx: &mut Context,
        now: Now,
        result: Result<(), String>,
        is_commit_expected: bool,
    ) -> Option<FinalSnapshot> {
        let running = self.snapshot.running.take()?;
        if !running.is_serialized {
            // The write failed before serialization finished.
            cx.keyspace.take_snapshot_sink();
        }
        if running.is_base {
            self.aof.base_written(cx, now, result);
            return None;
        }
        if running.is_cancelled {
            cx.log(Level::Info, "snapshot cancelled by BGSAVE CANCEL");
            return None;
        }
        let took = now.mono.since(running.began);
        self.snapshot.last_tried = Some(now.mono);
        self.snapshot.request.snapshot_ended(&result);
        // As in Redis, a failure that is reported to a waiting client has no further effect. Writes are
        // refused only after a failure that would otherwise go unnoticed.
        let is_reported = !running.waiting.is_empty() || running.is_for_move || self.snapshot.then_exit;
        self.snapshot.failing = result.is_err() && (self.snapshot.failing || !is_reported);
        // A snapshot that began before writes were paused lacks the latest writes, so the next tick starts
        // another.
        let then_exit = self.snapshot.then_exit && (running.is_last || result.is_err());
        // A failure may come after the rename, so it leaves the position unknown.
        self.snapshot.position = running.position.filter(|_| result.is_ok());
        let reply = match &result {
            Ok(()) => {
                cx.metrics.stats.dirty -= running.dirty.min(cx.metrics.stats.dirty);
                if !self.snapshot.is_bgsave_queued {
                    self.snapshot.last_saved = now.wall;
                }
                self.snapshot.saves += u64::from(!running.is_uncounted);
                self.snapshot.received.snapshot_saved();
                self.snapshot.last_took = Some(took);
                cx.log(Level::Info, format!("snapshot is on disk after {} ms", took.as_millis()));
                Bytes::from_static(b"+OK\r\n")
            }
            Err(reason) => {
                cx.log(Level::Error, format!("snapshot failed: {reason}"));
                let mut reply = Vec::new();
                Writer::new(&mut reply, crate::base::resp::Protocol::Resp2).error(&format!("ERR {reason}"));
                Bytes::from(reply)
            }
        };
        // OK means that the file holds only committed writes, except on a master that cannot commit, where SAVE
        // must still work to rescue the data.
        let awaits_commit = result.is_ok() && !then_exit && is_commit_expected;
        for id in running.waiting {
            cx.unblock(id, reply.clone(), cx.hub.open_batch.hold().filter(|_| awaits_commit));
        }
        self.reply_to_flushers(cx, running.flushers);
        then_exit.then_some(if result.is_ok() { FinalSnapshot::Saved } else { FinalSnapshot::Failed })
    }

    /// The reason for an automatic snapshot, if one is due.
    pub(crate) fn due_save(&self, cx: &Context, now: Now) -> Option<DueSave> {
        let snapshot = &self.snapshot;
        let backing_off =
            snapshot.failing && snapshot.last_tried.is_some_and(|tried| now.mono.since(tried) < RETRY);
        // After a failed snapshot, writes are refused until one succeeds. Retry without waiting for a save
        // point, which would never be reached.
        let again = snapshot.failing && !cx.config.save.is_empty();
        if snapshot.is_walking() || backing_off || (cx.metrics.stats.dirty == 0 && !again) {
            return None;
        }
        let since_s = now.wall.as_millis().saturating_sub(snapshot.last_saved.as_millis()) / 1000;
        let dirty = cx.metrics.stats.dirty;
        let reached = cx.config.save.iter().any(|point| dirty >= point.changes && since_s >= point.seconds);
        (again || reached).then_some(DueSave { is_retry: again, changes: dirty, since_s })
    }

    /// Makes the next snapshot the last before exit. Returns the sessions that waited for the one that it replaces.
    pub(crate) fn prepare_final_save(&mut self, cx: &mut Context) -> Vec<SessionId> {
        self.snapshot.then_exit = true;
        self.abandon_unfinished(cx)
    }

    pub(crate) fn cancel_exit(&mut self) {
        self.snapshot.forget_ending();
    }

    /// Stops serializing an AOF base that is no longer needed.
    pub(super) fn abandon_base(&mut self, cx: &mut Context) {
        if self.snapshot.running.as_ref().is_some_and(|running| running.is_base && !running.is_serialized) {
            self.abandon_unfinished(cx);
            cx.actions.push(Action::SnapshotAbandon);
        }
    }

    /// Abandons a snapshot or AOF base that is still being serialized: a base is not worth waiting for, and a
    /// snapshot lacks the latest writes. One that is fully serialized finishes soon and is kept. Returns the
    /// sessions that were waiting for it.
    fn abandon_unfinished(&mut self, cx: &mut Context) -> Vec<SessionId> {
        let Some(running) = self.snapshot.running.take_if(|running| !running.is_serialized) else {
            return Vec::new();
        };
        cx.keyspace.take_snapshot_sink();
        if running.is_base {
            self.aof.rewrite_abandoned();
        }
        self.snapshot.flushed.waiting.extend(running.flushers);
        running.waiting
    }

    /// Replies to BGSAVE, and returns whether the snapshot must begin now.
    pub(crate) fn bgsave(
        &mut self,
        cx: &mut Context,
        in_exec: bool,
        argv: &[&[u8]],
        out: &mut Writer<'_>,
    ) -> Result<bool, CommandError> {
        let schedule = match argv {
            [_] => false,
            [_, word] if word.eq_ignore_ascii_case(b"schedule") => true,
            [_, word] if word.eq_ignore_ascii_case(b"cancel") => {
                return cancel::cancel(&mut self.snapshot, cx, out).map(|()| false);
            }
            _ => return Err(CommandError::Syntax),
        };
        let walking = cx.keyspace.is_snapshot_running() || self.snapshot.is_walking();
        // A snapshot must not capture a partial transaction.
        let is_postponed = in_exec || schedule && walking && !self.snapshot.is_running();
        let is_queued = match &self.snapshot.running {
            Some(running) => running.queues_saves,
            // Redis counts a full sync as a background save.
            None => schedule && walking,
        };
        self.snapshot.scheduled |= is_postponed;
        self.snapshot.is_bgsave_queued |= is_queued;
        out.simple(if is_postponed { "Background saving scheduled" } else { "Background saving started" });
        Ok(!is_postponed && !is_queued)
    }
}

#[rustfmt::skip]
pub(crate) const SAVE: Command =
    Command::new("save", Exactly(1), ADMIN | NO_SCRIPT | NO_ASYNC_LOADING | NO_MULTI,
        "Writes a snapshot and waits for it.")
        .docs(DocGroup::Server, "1.0.0", "O(N)");

#[rustfmt::skip]
pub(crate) const BGSAVE: Command =
    Command::new("bgsave", AtLeast(1), ADMIN | NO_SCRIPT | NO_ASYNC_LOADING, "Writes a snapshot.")
        .docs(DocGroup::Server, "1.0.0", "O(1)").args("[operation(SCHEDULE@3.2.2|CANCEL@8.1.0)]")
        .history(&[("3.2.2", "`SCHEDULE`.")]);

#[rustfmt::skip]
pub(crate) const LASTSAVE: Command =
    Command::new("lastsave", Exactly(1), LOADING | STALE | FAST,
        "Returns the time of the last successful save.")
        .acl(acl::ADMIN | acl::DANGEROUS)
        .docs(DocGroup::Server, "1.0.0", "O(1)").tips("nondeterministic_output");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unreported_failure_refuses_writes_and_is_retried() {
        for (requester, is_failing) in [(Requester::Background, true), (Requester::SlotMove, false)] {
            let mut cx = Context::for_test();
            let now = cx.started;
            let mut persistence = Persistence::new(now, &cx.buffers);
            persistence
                .begin_save(&mut cx, now, None, std::iter::empty(), std::iter::empty(), requester)
                .unwrap();
            assert_eq!(persistence.snapshot_ended(&mut cx, now, Err("disk full".into()), false), None);
            assert_eq!(persistence.disk_write_refusal(&cx.config, false).is_some(), is_failing);
            assert!(persistence.due_save(&cx, now).is_none());
            let later = Now { mono: now.mono + RETRY, ..now };
            assert_eq!(persistence.due_save(&cx, later).is_some(), is_failing);
        }
    }
}
