//! Writes replies and outbox data to a client connection.
//!
//! No byte of a reply that acknowledges a write is passed to the kernel unless the write gate was open
//! immediately before.

use super::{Connection, Ended, ThreadBuffers};
use crate::base::session::GateDecision;
use crate::base::session::outbox::Hold;
use crate::server::io::net::service::Service;
use std::io;
use std::time::{Duration, Instant};

/// Outbox bytes sent per turn in addition to those that are due. A replica thus keeps up with new writes and
/// catches up on its backlog without delaying other clients.
const CATCH_UP_BYTES: usize = 64 * 1024;
/// Limit for due and catch-up bytes together.
const TURN_BYTES_MAX: usize = 4 << 20;
/// A larger reply buffer is freed even if more output follows, because no output limit counts its spare capacity.
const REUSED_BYTES_MAX: usize = 256 * 1024;
/// Capacity, in prefixes, that a connection without unsent replies retains.
const PREFIXES_KEPT: usize = 8;
/// How long the peer may take to close after our shutdown.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

impl Connection {
    /// Writes pending replies and then outbox data, as far as possible without blocking.
    pub(in crate::server::io::net) fn flush(
        &mut self,
        service: &impl Service,
        buffers: &mut ThreadBuffers,
    ) -> Result<(), Ended> {
        let mut left = (self.outbox.due_bytes() + CATCH_UP_BYTES).min(TURN_BYTES_MAX);
        loop {
            self.write_out(service, buffers)?;
            // A client that keeps up first gets the error for its paused request.
            if self.closing || !self.out.is_empty() {
                self.begin_graceful_close_if_asked();
            }
            if !self.out.is_empty() || self.is_closed || left == 0 || !self.outbox.has_pending() {
                return Ok(());
            }
            self.drain_outbox(service)?;
            left = left.saturating_sub(self.out.end());
        }
    }

    fn write_out(&mut self, service: &impl Service, buffers: &mut ThreadBuffers) -> Result<(), Ended> {
        let was_write_blocked = std::mem::take(&mut self.is_write_blocked);
        self.awaits_commit = false;
        while self.out.unsent_bytes() > 0 || self.socket.has_buffered_output() {
            // Check the gate only for unsent bytes. Otherwise a server that was paused after its last reply
            // would wait for a lease, and so would the client's next requests.
            let Some(end) = self.sendable_length(service)? else {
                if was_write_blocked {
                    // The client has read all that it may have.
                    self.outbox.note_untaken(0);
                }
                self.awaits_commit = self.gated.is_some_and(|hold| hold.batch != 0);
                return self.check_while_blocked();
            };
            let wrote = match self.out.as_slice(end) {
                // Bytes buffered by TLS are still unsent, so the gate check applies to them too.
                _ if end == self.out.sent() => self.socket.flush().map(|()| 0),
                Some(rest) => self.socket.write(rest),
                None => self.socket.write_vectored(&self.out.slices(end)),
            };
            match wrote {
                Ok(count) => {
                    self.out.advance(count);
                    if was_write_blocked {
                        self.outbox.note_activity();
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.is_write_blocked = true;
                    self.outbox.note_untaken(self.out.unsent_bytes());
                    self.report_output_capacity();
                    return self.check_while_blocked();
                }
                Err(_) => return Err(Ended),
            }
        }
        if was_write_blocked {
            self.outbox.note_untaken(0);
        }
        if self.is_half_closed {
            return Err(Ended);
        }
        let had_output = !self.out.is_empty();
        self.out.clear();
        self.gated = None;
        self.prefixes.clear();
        self.prefixes.shrink_to(PREFIXES_KEPT);
        let capacity = self.out.open.capacity();
        // The buffer is kept for the next chunk of a replication stream, or the rest of a pipeline.
        let is_kept = (self.outbox.has_pending() && capacity <= REUSED_BYTES_MAX)
            || (self.has_runnable_input && capacity <= 4 * REUSED_BYTES_MAX);
        if !is_kept && capacity > 0 {
            buffers.recycle_output(&mut self.out.open);
        }
        if had_output || capacity > 0 {
            self.report_output_capacity();
        }
        if self.closing && !self.is_closed {
            self.socket.shutdown();
            self.is_closed = true;
            if self.graceful_close.is_none() {
                self.deadline = Some(Instant::now() + CLOSE_TIMEOUT);
            }
        }
        Ok(())
    }

    /// The length of the longest prefix of `out` that the gate allows, or `None` if it allows no unsent byte.
    fn sendable_length(&mut self, service: &impl Service) -> Result<Option<usize>, Ended> {
        let Some(whole) = self.gated else { return Ok(Some(self.out.end())) };
        while let Some(&(length, _)) = self.prefixes.front()
            && (length < self.out.sent() || (length == self.out.sent() && !self.socket.has_buffered_output()))
        {
            self.prefixes.pop_front();
        }
        let mut sendable = None;
        for (length, hold) in self.prefixes.iter().copied().chain([(self.out.end(), whole)]) {
            let is_open = match sendable {
                None => self.is_gate_open(service, hold)?,
                // The waker is registered, or the connection closed, after the earlier replies are sent.
                Some(_) => service.passage(hold) == GateDecision::Open,
            };
            if !is_open {
                break;
            }
            sendable = Some(length);
        }
        Ok(sendable)
    }

    /// Whether replies that acknowledge writes may be sent. If not, registers the waker for the next gate
    /// change.
    fn is_gate_open(&self, service: &impl Service, hold: Hold) -> Result<bool, Ended> {
        let mut decision = service.passage(hold);
        if decision == GateDecision::Unwritten {
            service.write_log();
            decision = service.passage(hold);
        }
        if matches!(decision, GateDecision::Wait | GateDecision::Unwritten) {
            service.on_passage_of(hold, &self.waker);
            // The gate may have opened before the waker was registered.
            decision = service.passage(hold);
        }
        match decision {
            GateDecision::Open => Ok(true),
            GateDecision::Never => Err(Ended),
            GateDecision::Wait | GateDecision::Unwritten => Ok(false),
        }
    }

    /// A connection that cannot be written to is closed if it was killed or has too much pending output.
    fn check_while_blocked(&self) -> Result<(), Ended> {
        if self.outbox.is_closed_now() || self.exceeds_unauthenticated_output_limit() {
            Err(Ended)
        } else {
            Ok(())
        }
    }

    /// Whether the outbox backlog is larger than one turn sends.
    pub(in crate::server::io::net) fn is_behind(&self) -> bool {
        self.outbox.has_pending() && self.outbox.len() > self.outbox.due_bytes() + CATCH_UP_BYTES
    }
}
