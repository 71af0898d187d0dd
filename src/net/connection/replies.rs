//! How replies leave a connection, and what others have sent to it.
//!
//! Promise: no byte of a reply that acknowledges a write is offered to the kernel unless its passage was open just before.

use super::{Connection, Desk, Ended, emptied};
use crate::net::service::Service;
use crate::session::Passage;
use crate::session::outbox::Hold;
use std::io;
use std::time::{Duration, Instant};

/// Of what others send to one client, a replica above all, so much leaves in one turn besides what is due: it
/// keeps up with whatever they write, and catches up without their waiting for it.
const CATCH_UP_BYTES: usize = 64 * 1024;
/// Both together.
const TURN_BYTES_MAX: usize = 4 << 20;
/// So long the peer may take to close after us.
const CLOSING_PATIENCE: Duration = Duration::from_secs(1);

impl Connection {
    /// Writes what waits, as far as that works now, and what others have sent meanwhile.
    pub(in crate::net) fn flush(&mut self, service: &impl Service, desk: &mut Desk) -> Result<(), Ended> {
        let mut left = (self.outbox.due_bytes() + CATCH_UP_BYTES).min(TURN_BYTES_MAX);
        loop {
            self.write_out(service, desk)?;
            if !self.out.is_empty() || self.is_closed || left == 0 || !self.outbox.has_pending() {
                return Ok(());
            }
            self.drain_outbox()?;
            left = left.saturating_sub(self.out.len());
        }
    }

    fn write_out(&mut self, service: &impl Service, desk: &mut Desk) -> Result<(), Ended> {
        let was_untaken = std::mem::take(&mut self.is_untaken);
        while self.written < self.out.len() || self.socket.holds_back() {
            // What has left needs no passage: asked about that, one who stood still after his last answer would
            // wait for a lease, and so would everything that his client asks next.
            if let Some(hold) = self.gated
                && !self.passes(service, hold)?
            {
                return self.waits();
            }
            let wrote = match &self.out[self.written..] {
                // What TLS holds back has not left, so the passage was asked before this too.
                [] => self.socket.flush().map(|()| 0),
                rest => self.socket.write(rest),
            };
            match wrote {
                Ok(count) => self.written += count,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.is_untaken = true;
                    self.outbox.note_untaken(self.out.len() - self.written);
                    return self.waits();
                }
                Err(_) => return Err(Ended),
            }
        }
        if was_untaken {
            self.outbox.note_untaken(0);
        }
        if self.has_said_all {
            return Err(Ended);
        }
        self.written = 0;
        self.gated = None;
        if self.outbox.has_pending() {
            // A replica's stream: its next piece takes the same place.
            self.out.clear();
        } else if self.out.capacity() > 0 {
            desk.outs.push(emptied(&mut self.out));
        }
        if self.closing && !self.is_closed {
            self.socket.shutdown();
            self.is_closed = true;
            self.deadline = Some(Instant::now() + CLOSING_PATIENCE);
        }
        Ok(())
    }

    /// Whether replies that acknowledge writes may leave; if not, the waker is told when to ask again.
    fn passes(&self, service: &impl Service, hold: Hold) -> Result<bool, Ended> {
        let mut passage = service.passage(hold);
        if passage == Passage::Unwritten {
            service.write_log();
            passage = service.passage(hold);
        }
        if matches!(passage, Passage::Wait | Passage::Unwritten) {
            service.on_passage(&self.waker);
            // It may have opened before the waker was known.
            passage = service.passage(hold);
        }
        match passage {
            Passage::Open => Ok(true),
            Passage::Never => Err(Ended),
            Passage::Wait | Passage::Unwritten => Ok(false),
        }
    }

    /// Who cannot be written to may have to go meanwhile: too much waits, or it was killed.
    fn waits(&self) -> Result<(), Ended> {
        if self.outbox.is_closed_now() || self.is_strangers_share() { Err(Ended) } else { Ok(()) }
    }

    /// Whether it has more to catch up on than one turn sends.
    pub(in crate::net) fn is_behind(&self) -> bool {
        self.outbox.has_pending() && self.outbox.len() > self.outbox.due_bytes() + CATCH_UP_BYTES
    }
}
