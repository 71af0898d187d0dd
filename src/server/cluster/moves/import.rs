//! The target of a move attempt. It buffers the source's stream, applies it in slices whenever this server may
//! write, and confirms a barrier once its replicas and its disk have everything before it.

use super::apply::{ImportMemory, ImportedCommand};
use super::catch_up::CatchUp;
use super::protocol::{
    BARRIER, CHUNK_BYTES, EVICTABLE_SCRIPT, Failure, KEEPALIVE, RECORD_PREFIX, REPLICATING, Response, SAVING,
    SEAL, WINDOW_BYTES,
};
use super::save::{Save, SaveProgress};
use crate::base::model::carrier::{ScanOrder, StateRecord};
use crate::base::model::cluster::{MoveAttempt, SlotSet};
use crate::base::model::{GroupId, Offset};
use crate::base::resp::{Batch, Limits, Parser};
use crate::base::session::outbox::Hold;
use crate::base::session::{GateDecision, Outbox, Session, SessionId};
use crate::base::stdx::buffer::{BufferCounter, BufferKind, Charge};
use crate::base::stdx::number::parse_i64;
use crate::base::stdx::time::{Duration, Instant};
use crate::server::Gate;
use crate::server::context::Context;
use crate::server::durability::Commits;
use crate::server::persistence::Persistence;
use crate::server::replication::Replicator;
use bytes::{Buf, BufMut};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

/// Nothing signals the end of most conditions that the import waits for.
const POLL_PERIOD: Duration = Duration::from_millis(1);
/// Progress reports are small and few, so only a source that reads nothing reaches this.
const OUTPUT_BYTES_MAX: usize = 1 << 20;

enum State {
    Receiving,
    /// The key counts match, and the last barrier is pending.
    Sealing,
    Confirmed,
    /// The imported keys are deleted at the next step at which this server may write.
    Failed {
        must_trim: bool,
    },
}

/// The positions that must be reached before a `BARRIER` or `SEAL` is answered.
struct Barrier {
    offset: Offset,
    /// Has the AOF position and, on a synchronous master, the batch.
    hold: Hold,
    needs_fsync: bool,
    /// The condition that was unmet at the last check.
    waiting_for: Option<&'static str>,
}

/// What the engine must do for a command of the stream.
pub(crate) enum Record<'a> {
    Nothing,
    Barrier { needs_snapshot: bool },
    Script { text: &'a [u8], is_evictable: bool },
    ScanOrder(ScanOrder),
    Library(&'a [u8]),
    Command(ImportedCommand),
}

/// The complete commands in the next part of the stream.
pub(crate) struct Chunk {
    pub(crate) batch: Batch,
    pub(crate) buffer: Vec<u8>,
    pub(crate) stream_bytes: usize,
}

pub(crate) struct Import {
    pub(super) attempt: MoveAttempt,
    pub(super) cluster_id: GroupId,
    session: SessionId,
    outbox: Arc<Outbox>,
    state: State,
    /// Received and not yet consumed. The source's window bounds it.
    received: VecDeque<u8>,
    /// Consumed bytes of a command that is not complete.
    partial: Vec<u8>,
    /// The capacity of `received`, `partial` and the connection's input buffer.
    memory: Charge,
    parser: Parser,
    batch: Batch,
    consumed: u64,
    barrier: Option<Barrier>,
    save: Save,
    catch_up: CatchUp,
    /// The IDs of the standby replicas that must catch up.
    pub(crate) standby_nodes: Vec<String>,
    /// What keeps the stream from being applied.
    waiting_for: Option<&'static str>,
    /// Whether there are keys to import. Empty slots may move to a server that is full.
    has_keys: bool,
    is_next_script_evictable: bool,
    /// Libraries that this import has loaded, which the source may therefore replace.
    libraries: BTreeSet<Vec<u8>>,
}

impl Import {
    pub(super) fn new(
        cluster_id: GroupId,
        attempt: MoveAttempt,
        session: &Session,
        has_keys: bool,
        standby_nodes: Vec<String>,
        buffers: &BufferCounter,
    ) -> Self {
        Import {
            attempt,
            cluster_id,
            session: session.id,
            outbox: session.outbox.clone(),
            state: State::Receiving,
            received: VecDeque::new(),
            partial: Vec::new(),
            memory: buffers.charge(BufferKind::SlotMove, 0),
            parser: Parser::default(),
            batch: Batch::default(),
            consumed: 0,
            barrier: None,
            save: Save::NotStarted,
            catch_up: CatchUp::NotStarted,
            standby_nodes,
            waiting_for: None,
            has_keys,
            is_next_script_evictable: false,
            libraries: BTreeSet::new(),
        }
    }

    pub(super) fn is_session(&self, session: SessionId) -> bool {
        self.session == session
    }

    pub(crate) fn is_transferring(&self) -> bool {
        matches!(self.state, State::Receiving | State::Sealing)
    }

    pub(super) fn is_confirmed(&self) -> bool {
        matches!(self.state, State::Confirmed)
    }

    pub(super) fn suspends_eviction(&self, can_evict: bool) -> bool {
        self.has_keys
            && ((self.is_transferring() && !can_evict)
                || matches!(self.state, State::Failed { must_trim: true }))
    }

    fn count_buffers(&mut self) {
        let input = if self.is_transferring() { self.outbox.input() } else { 0 };
        self.memory.set(self.received.capacity() + self.partial.capacity() + input);
    }

    /// Whether any batch may have brought the acknowledgement that the import waits for.
    pub(super) fn has_barrier(&self) -> bool {
        self.barrier.is_some() && !self.save.is_running()
    }

    /// Tells the source, and returns the line to log. Does nothing after a failure or the confirmation. The
    /// source closes the connection, because closing it here with unread input could discard the reason.
    pub(crate) fn fail(&mut self, failure: Failure) -> Option<String> {
        if !self.is_transferring() {
            return None;
        }
        let line = format!("slot move attempt {}: import failed: {}", self.attempt.attempt, failure.reason);
        self.send(&Response::Failed(failure));
        self.state = State::Failed { must_trim: true };
        self.free_buffers();
        Some(line)
    }

    fn free_buffers(&mut self) {
        (self.received, self.partial, self.batch) = Default::default();
        (self.parser, self.barrier, self.waiting_for) = Default::default();
        self.count_buffers();
    }

    fn send(&self, response: &Response) {
        self.outbox.push_at_once(response.encode(), OUTPUT_BYTES_MAX);
    }

    pub(crate) fn send_progress(&self) {
        let barrier = self.barrier.as_ref().and_then(|barrier| barrier.waiting_for);
        let waiting_for = self
            .waiting_for
            .or(self.save.is_running().then_some(SAVING))
            .or(barrier)
            .unwrap_or_default()
            .to_owned();
        self.send(&Response::Progress { consumed: self.consumed, waiting_for });
    }

    pub(super) fn receive(&mut self, chunk: &[u8]) -> Result<(), Failure> {
        if !self.is_transferring() {
            return Ok(());
        }
        if self.received.len() + chunk.len() > WINDOW_BYTES {
            return Err(Failure::transient("the source exceeded the flow control window"));
        }
        self.received.extend(chunk);
        self.count_buffers();
        if chunk.is_empty() || self.waiting_for.is_some() {
            self.send_progress();
        }
        Ok(())
    }

    /// Returns the slots of a failed import once, so that its keys are deleted. That is safe before the map drops the
    /// attempt: without a confirmation it cannot be committed.
    pub(crate) fn take_slots_to_trim(&mut self) -> Option<&SlotSet> {
        let State::Failed { must_trim } = &mut self.state else { return None };
        std::mem::take(must_trim).then_some(&self.attempt.slots)
    }

    /// Answers the pending barrier if it is reached.
    pub(crate) fn poll_barrier(
        &mut self,
        gate: &Gate,
        replication: &Replicator,
        persistence: &Persistence,
        commits: &Commits,
        now: Instant,
    ) {
        let Some(barrier) = self.barrier.as_mut().filter(|_| !self.save.is_running()) else { return };
        barrier.waiting_for = if replication.count_acknowledged(barrier.offset) < self.attempt.acks {
            Some("acknowledgements from its replicas")
        } else if !commits.is_committed(barrier.hold.batch) {
            Some("the commit of the imported keys")
        } else if matches!(self.state, State::Receiving)
            && self.catch_up.is_awaited(now, replication.stream().offset(), |offset| {
                replication.lag_of_nodes(&self.standby_nodes, offset)
            })
        {
            Some(REPLICATING)
        } else {
            barrier.pending_disk_write(gate, now).filter(|_| persistence.aof().is_on())
        };
        if barrier.waiting_for.is_some() {
            return;
        }
        self.barrier = None;
        if matches!(self.state, State::Sealing) {
            self.state = State::Confirmed;
            self.free_buffers();
            self.send(&Response::Sealed);
        } else {
            self.send(&Response::Synced);
        }
    }

    /// Consumes a part of the stream, unless there is an `obstacle`. Pass each of its commands to `read_record`, and
    /// then call `end_chunk`.
    pub(crate) fn next_chunk(
        &mut self,
        cx: &Context,
        mut obstacle: Option<&'static str>,
        memory: &ImportMemory,
    ) -> Result<Option<Chunk>, Failure> {
        if cx.hub.session(self.session).is_none() {
            return Err(Failure::transient("the source closed the connection"));
        }
        let bytes = self.received.len().min(CHUNK_BYTES);
        // Also checked while no data arrives, because clients use memory too.
        if self.has_keys
            && let Err(failure) = memory.check((self.partial.len() + bytes) as u64)
        {
            if !memory.holds_deleted_keys || memory.exceeds_maxmemory() {
                return Err(failure);
            }
            obstacle = obstacle.or(Some("deleted keys to be freed"));
        }
        if self.has_keys && memory.is_eviction_behind() {
            obstacle = obstacle.or(Some("eviction to free memory"));
        }
        self.waiting_for = obstacle.filter(|_| bytes > 0);
        if bytes == 0 || obstacle.is_some() {
            return Ok(None);
        }
        self.partial.put((&mut self.received).take(bytes));
        self.consumed += bytes as u64;
        self.count_buffers();
        let (mut batch, buffer) = (std::mem::take(&mut self.batch), std::mem::take(&mut self.partial));
        batch.fill(&mut self.parser, &buffer, &Limits::TRUSTED, usize::MAX).map_err(invalid_stream)?;
        Ok(Some(Chunk { batch, buffer, stream_bytes: bytes }))
    }

    pub(crate) fn read_record<'a>(&mut self, cx: &Context, argv: &[&'a [u8]]) -> Result<Record<'a>, Failure> {
        Ok(match argv {
            _ if !matches!(self.state, State::Receiving) => return Err(invalid_stream("data after SEAL")),
            [name, ..] if self.barrier.is_some() && [BARRIER, SEAL].map(str::as_bytes).contains(name) => {
                return Err(invalid_stream("a barrier is already pending"));
            }
            [name] if *name == KEEPALIVE.as_bytes() => Record::Nothing,
            [name] if *name == BARRIER.as_bytes() => {
                Record::Barrier { needs_snapshot: self.has_keys && self.save.is_due() }
            }
            [name, counts @ ..] if *name == SEAL.as_bytes() => {
                self.compare_counts(cx, counts)?;
                self.state = State::Sealing;
                Record::Barrier { needs_snapshot: false }
            }
            [b"SCRIPT", b"LOAD", EVICTABLE_SCRIPT] => {
                self.is_next_script_evictable = true;
                Record::Nothing
            }
            [b"SCRIPT", b"LOAD", text] => {
                let is_evictable = std::mem::take(&mut self.is_next_script_evictable);
                match text.strip_prefix(RECORD_PREFIX).and_then(StateRecord::parse) {
                    // A client could have loaded this text, and must not be able to choose the seed.
                    Some(StateRecord::ScanOrder(order)) => Record::ScanOrder(order.without_seed()),
                    _ => Record::Script { text, is_evictable },
                }
            }
            [b"FUNCTION", b"LOAD", text] => Record::Library(text),
            _ => {
                self.has_keys = true;
                Record::Command(ImportedCommand::find(&cx.table, &self.attempt.slots, argv)?)
            }
        })
    }

    pub(crate) fn end_chunk(&mut self, Chunk { batch, mut buffer, .. }: Chunk) {
        buffer.drain(..batch.bytes_of(batch.len()));
        if !batch.is_empty() {
            buffer.shrink_to(4 * CHUNK_BYTES);
        }
        (self.batch, self.partial) = (batch, buffer);
        self.count_buffers();
    }

    /// Returns whether the library must be loaded. `existing`: the name and source of the target's library of that name.
    pub(crate) fn accept_library(
        &mut self,
        text: &[u8],
        existing: Option<(&str, &[u8])>,
    ) -> Result<bool, Failure> {
        if let Some((name, existing)) = existing {
            if existing == text {
                return Ok(false);
            }
            if !self.libraries.remove(existing) {
                return Err(Failure::permanent(format!(
                    "function library '{name}' has different code on the source and the target; load the same \
                     code on both with FUNCTION LOAD REPLACE"
                )));
            }
        }
        self.libraries.insert(text.to_vec());
        Ok(true)
    }

    /// Call it after requesting the snapshot.
    pub(crate) fn begin_save(&mut self, replication: &mut Replicator, now: Instant, progress: &SaveProgress) {
        self.save = Save::begin(replication, now, progress.parts_written);
    }

    pub(crate) fn poll_save(&mut self, progress: SaveProgress, now: Instant) -> Result<(), Failure> {
        self.save.poll(progress, now)
    }

    fn compare_counts(&self, cx: &Context, counts: &[&[u8]]) -> Result<(), Failure> {
        if counts.len() != self.attempt.slots.len() {
            return Err(invalid_stream("SEAL needs one key count for each slot"));
        }
        for (slot, count) in self.attempt.slots.iter().zip(counts) {
            let (here, there) = (cx.keyspace.slot_len(slot), parse_i64(count).unwrap_or(-1));
            if here as i64 != there {
                return Err(Failure::transient(format!(
                    "slot {slot} has {there} keys on the source, but {here} on the target"
                )));
            }
        }
        Ok(())
    }

    /// Call it after flushing the append-only file.
    pub(crate) fn begin_barrier(&mut self, persistence: &Persistence, offset: Offset, hold: Hold) {
        // The source deletes keys that may have been on its disk for a long time, so the copy is always fsynced.
        // Clients wait during the seal, so with replicas its few recent writes only follow `appendfsync`.
        let needs_fsync = self.attempt.acks == 0 || !matches!(self.state, State::Sealing);
        self.barrier = Some(Barrier::begin(persistence, offset, hold, needs_fsync));
    }

    pub(super) fn next_wakeup(&self, now: Instant) -> Option<Instant> {
        if !self.received.is_empty() && self.waiting_for.is_none() {
            return Some(now);
        }
        (self.waiting_for.is_some() || self.has_barrier()).then(|| now + POLL_PERIOD)
    }
}

fn invalid_stream(reason: impl std::fmt::Display) -> Failure {
    Failure::transient(format!("invalid import stream: {reason}"))
}

impl Barrier {
    fn begin(persistence: &Persistence, offset: Offset, hold: Hold, needs_fsync: bool) -> Self {
        if needs_fsync && persistence.aof().is_on() {
            persistence.aof().queue.request_sync(persistence.aof().position());
        }
        Barrier { offset, hold, needs_fsync, waiting_for: None }
    }

    fn pending_disk_write(&self, gate: &Gate, now: Instant) -> Option<&'static str> {
        if self.needs_fsync {
            (gate.durable() < self.hold.logged).then_some("the fsync of its append-only file")
        } else {
            // The same condition as for the reply to a client's write.
            let is_open = gate.passage(self.hold, || now) == GateDecision::Open;
            (!is_open).then_some("its append-only file or its write lease")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn barriers_wait_for_the_append_only_file() {
        let gate = Gate::default();
        gate.require(crate::server::common::gate::Durability::Written);
        for needs_fsync in [true, false] {
            let mut persistence = Persistence::default();
            persistence.aof_mut().opened(100);
            persistence.aof_mut().feed(0, &[b"DEL", b"a"], false);
            let waits = |logged| {
                let hold = Hold { generation: gate.generation(), logged, batch: 0 };
                let barrier = Barrier::begin(&persistence, 0, hold, needs_fsync);
                barrier.pending_disk_write(&gate, Instant::ZERO).is_some()
            };
            assert_eq!([0, 1].map(waits), [false, true]);
            assert_eq!(persistence.aof().queue.requested_sync() > 0, needs_fsync);
        }
    }
}
