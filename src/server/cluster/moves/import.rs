//! The target of a move attempt. It buffers the source's stream, applies it in slices whenever this server may
//! write, and confirms a barrier once its replicas and its disk have everything before it.

use super::protocol::{BARRIER, CHUNK_BYTES, Failure, KEEPALIVE, Response, SAVING, SEAL, WINDOW_BYTES};
use super::save::Save;
use crate::model::cluster::MoveAttempt;
use crate::model::{GroupId, Offset};
use crate::resp::{Batch, Limits, Parser};
use crate::server::{Level, Server};
use crate::session::outbox::Hold;
use crate::session::{GateDecision, Outbox, Session, SessionId};
use crate::stdx::number::parse_i64;
use crate::stdx::time::{Duration, Instant, Now};
use bytes::{Buf, BytesMut};
use std::collections::BTreeSet;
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

pub(super) struct Import {
    pub(super) attempt: MoveAttempt,
    pub(super) cluster_id: GroupId,
    session: SessionId,
    outbox: Arc<Outbox>,
    state: State,
    /// Received and not yet consumed. The source's window bounds it.
    received: BytesMut,
    /// Consumed bytes of a command that is not complete.
    partial: Vec<u8>,
    parser: Parser,
    batch: Batch,
    consumed: u64,
    barrier: Option<Barrier>,
    save: Save,
    /// What keeps the stream from being applied.
    waiting_for: Option<&'static str>,
    /// Whether there are keys to import. Empty slots may move to a server that is full.
    has_keys: bool,
    /// Libraries that this import has loaded, which the source may therefore replace.
    libraries: BTreeSet<Vec<u8>>,
}

impl Import {
    pub(super) fn new(cluster_id: GroupId, attempt: MoveAttempt, session: &Session, has_keys: bool) -> Self {
        Import {
            attempt,
            cluster_id,
            session: session.id,
            outbox: session.outbox.clone(),
            state: State::Receiving,
            received: BytesMut::new(),
            partial: Vec::new(),
            parser: Parser::default(),
            batch: Batch::default(),
            consumed: 0,
            barrier: None,
            save: Save::NotStarted,
            waiting_for: None,
            has_keys,
            libraries: BTreeSet::new(),
        }
    }

    pub(super) fn is_session(&self, session: SessionId) -> bool {
        self.session == session
    }

    pub(super) fn is_transferring(&self) -> bool {
        matches!(self.state, State::Receiving | State::Sealing)
    }

    pub(super) fn is_confirmed(&self) -> bool {
        matches!(self.state, State::Confirmed)
    }

    pub(super) fn needs_memory(&self) -> bool {
        self.has_keys && (self.is_transferring() || matches!(self.state, State::Failed { must_trim: true }))
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.received.capacity() + self.partial.capacity()
    }

    /// Whether any batch may have brought the acknowledgement that the import waits for.
    pub(super) fn has_barrier(&self) -> bool {
        self.barrier.is_some() && !self.save.is_running()
    }

    /// Tells the source, and returns the line to log. Does nothing after a failure or the confirmation. The
    /// source closes the connection, because closing it here with unread input could discard the reason.
    pub(super) fn fail(&mut self, failure: Failure) -> Option<String> {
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
    }

    fn send(&self, response: &Response) {
        self.outbox.push_at_once(response.encode(), OUTPUT_BYTES_MAX);
    }

    fn send_progress(&self) {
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
        self.received.extend_from_slice(chunk);
        if chunk.is_empty() || self.waiting_for.is_some() {
            self.send_progress();
        }
        Ok(())
    }

    /// Does the work that is due. Call it only between commands, and not while a script is suspended. Returns
    /// true if the import has just been confirmed: hold commands for its slots, then call `send_confirmation`.
    pub(super) fn step(&mut self, server: &mut Server, now: Now) -> bool {
        if self.is_transferring()
            && let Err(failure) =
                self.apply_if_possible(server, now).and_then(|()| self.save.poll(server, now.mono))
            && let Some(line) = self.fail(failure)
        {
            server.cx.log(Level::Warning, line);
        }
        if matches!(self.state, State::Failed { must_trim: true }) && server.import_obstacle(now).is_none() {
            // Safe before the map drops the attempt: without a confirmation it cannot be committed.
            self.state = State::Failed { must_trim: false };
            server.delete_imported_keys(now, &self.attempt.slots);
        }
        let acks = self.attempt.acks;
        if self.save.is_running()
            || self.barrier.take_if(|barrier| barrier.check(server, now.mono, acks)).is_none()
        {
            return false;
        }
        if matches!(self.state, State::Sealing) {
            self.state = State::Confirmed;
            self.free_buffers();
        } else {
            self.send(&Response::Synced);
        }
        self.is_confirmed()
    }

    pub(super) fn send_confirmation(&self) {
        self.send(&Response::Sealed);
    }

    fn apply_if_possible(&mut self, server: &mut Server, now: Now) -> Result<(), Failure> {
        if server.cx.hub.session(self.session).is_none() {
            return Err(Failure::transient("the source closed the connection"));
        }
        let bytes = self.received.len().min(CHUNK_BYTES);
        let mut obstacle = server.import_obstacle(now).or_else(|| server.import_backpressure());
        // Also checked while no data arrives, because eviction is suspended during the import.
        if self.has_keys
            && let Err(failure) =
                server.check_import_memory((self.partial.len() + bytes) as u64, self.memory_bytes())
        {
            if !server.holds_deleted_keys() || server.exceeds_maxmemory_without(self.memory_bytes()) {
                return Err(failure);
            }
            obstacle = obstacle.or(Some("deleted keys to be freed"));
        }
        self.waiting_for = obstacle.filter(|_| bytes > 0);
        if bytes == 0 || obstacle.is_some() {
            return Ok(());
        }
        self.partial.extend_from_slice(&self.received[..bytes]);
        self.received.advance(bytes);
        self.consumed += bytes as u64;
        let (mut batch, mut buffer) = (std::mem::take(&mut self.batch), std::mem::take(&mut self.partial));
        let invalid =
            |reason: &dyn std::fmt::Display| Failure::transient(format!("invalid import stream: {reason}"));
        batch
            .fill(&mut self.parser, &buffer, &Limits::TRUSTED, usize::MAX)
            .map_err(|error| invalid(&error))?;
        let mut reply = Vec::new();
        for index in 0..batch.len() {
            server.prefetch_batch(0, &batch, index, &buffer);
            match &batch.argv(index, &buffer)[..] {
                _ if !matches!(self.state, State::Receiving) => return Err(invalid(&"data after SEAL")),
                [name, ..] if self.barrier.is_some() && [BARRIER, SEAL].map(str::as_bytes).contains(name) => {
                    return Err(invalid(&"a barrier is already pending"));
                }
                [name] if *name == KEEPALIVE.as_bytes() => {}
                [name] if *name == BARRIER.as_bytes() => {
                    if self.has_keys {
                        self.save.begin(server, now.mono);
                    }
                    self.begin_barrier(server, now);
                }
                [name, counts @ ..] if *name == SEAL.as_bytes() => {
                    self.compare_counts(server, counts)?;
                    self.state = State::Sealing;
                    self.begin_barrier(server, now);
                }
                [b"SCRIPT", b"LOAD", text] => server.import_script(text)?,
                [b"FUNCTION", b"LOAD", text] => server.import_library(text, &mut self.libraries)?,
                argv => {
                    self.has_keys = true;
                    server.import_command(now, &self.attempt.slots, argv, &mut reply)?;
                }
            }
        }
        buffer.drain(..batch.bytes_of(batch.len()));
        if !batch.is_empty() {
            buffer.shrink_to(4 * CHUNK_BYTES);
        }
        (self.batch, self.partial) = (batch, buffer);
        self.save.poll(server, now.mono)?;
        server.cluster.moves.stats.bytes_received += bytes as u64;
        self.send_progress();
        Ok(())
    }

    fn compare_counts(&self, server: &Server, counts: &[&[u8]]) -> Result<(), Failure> {
        if counts.len() != self.attempt.slots.len() {
            return Err(Failure::transient("invalid import stream: SEAL needs one key count for each slot"));
        }
        for (slot, count) in self.attempt.slots.iter().zip(counts) {
            let (here, there) = (server.cx.keyspace.slot_len(slot), parse_i64(count).unwrap_or(-1));
            if here as i64 != there {
                return Err(Failure::transient(format!(
                    "slot {slot} has {there} keys on the source, but {here} on the target"
                )));
            }
        }
        Ok(())
    }

    fn begin_barrier(&mut self, server: &mut Server, now: Now) {
        // The source deletes keys that may have been on its disk for a long time, so the copy is always fsynced.
        // Clients wait during the seal, so with replicas its few recent writes only follow `appendfsync`.
        let needs_fsync = self.attempt.acks == 0 || !matches!(self.state, State::Sealing);
        self.barrier = Some(Barrier::begin(server, now, needs_fsync));
    }

    pub(super) fn next_wakeup(&self, now: Instant) -> Option<Instant> {
        if !self.received.is_empty() && self.waiting_for.is_none() {
            return Some(now);
        }
        (self.waiting_for.is_some() || self.has_barrier()).then(|| now + POLL_PERIOD)
    }
}

impl Barrier {
    fn begin(server: &mut Server, now: Now, needs_fsync: bool) -> Self {
        let offset = server.replication.stream.offset();
        server.replication.want_acknowledgements();
        server.flush_log(now);
        if needs_fsync && server.persistence.aof.is_on() {
            server.persistence.aof.queue.request_sync(server.persistence.aof.position());
        }
        Barrier { offset, hold: server.hold(), needs_fsync, waiting_for: None }
    }

    /// Returns whether the barrier is reached, and otherwise records what it waits for.
    fn check(&mut self, server: &Server, now: Instant, acks: usize) -> bool {
        self.waiting_for = if server.replication.count_acknowledged(self.offset) < acks {
            Some("acknowledgements from its replicas")
        } else if !server.commits.is_committed(self.hold.batch) {
            Some("the commit of the imported keys")
        } else {
            self.pending_disk_write(server, now)
        };
        self.waiting_for.is_none()
    }

    fn pending_disk_write(&self, server: &Server, now: Instant) -> Option<&'static str> {
        if !server.persistence.aof.is_on() {
            None
        } else if self.needs_fsync {
            (server.cx.gate.durable() < self.hold.logged).then_some("the fsync of its append-only file")
        } else {
            // The same condition as for the reply to a client's write.
            let is_open = server.cx.gate.passage(self.hold, || now) == GateDecision::Open;
            (!is_open).then_some("its append-only file or its write lease")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::server::ServerConfig;
    use crate::stdx::time::Wall;

    #[test]
    fn barriers_wait_for_the_append_only_file() {
        let now = Now { mono: Instant::from_millis(1), wall: Wall(1_700_000_000_000) };
        for needs_fsync in [true, false] {
            let mut config = ServerConfig::default();
            config.aof.enabled = true;
            let mut server = Server::new(config, 7, now);
            server.log_opened(100);
            // No AOF writer runs, so this record never reaches the file.
            server.feed(0, &[b"DEL", b"a"]);
            let barrier = Barrier::begin(&mut server, now, needs_fsync);
            assert!(barrier.pending_disk_write(&server, now.mono).is_some());
            assert_eq!(server.persistence.aof.queue.requested_sync() > 0, needs_fsync);
        }
    }
}
