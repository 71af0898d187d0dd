//! Closes a connection after a change of role without losing replies.
//!
//! Input is read and discarded meanwhile: many clients read only after they have sent a whole pipeline, and input
//! that meets a closed socket makes the kernel discard the output that it still holds.

use super::{Connection, READ_BYTES};
use crate::base::session::Close;
use crate::base::session::outbox::GRACEFUL_CLOSE_MAX;
use crate::io::net::send_queue;
use std::io;
use std::time::{Duration, Instant};

/// A client that has all its replies and has sent nothing for this long is not in the middle of a pipeline.
const QUIET_PERIOD: Duration = Duration::from_millis(250);

pub(super) struct GracefulClose {
    limit: Instant,
    /// Input has arrived since the last deadline.
    had_input: bool,
    is_at_eof: bool,
}

impl Connection {
    /// If the session asks for a graceful close, stops running requests.
    pub(super) fn begin_graceful_close_if_asked(&mut self) {
        if self.graceful_close.is_some() || !self.outbox.closes_gracefully() {
            return;
        }
        let now = Instant::now();
        let limit = now + GRACEFUL_CLOSE_MAX;
        self.graceful_close = Some(GracefulClose { limit, had_input: false, is_at_eof: false });
        self.deadline = Some(now + QUIET_PERIOD);
        self.input = Vec::new();
        self.has_runnable_input = false;
        if !self.closing {
            self.outbox.close(Close::AfterFlush);
        }
    }

    pub(super) fn discard_requests(&mut self) {
        let Some(close) = &mut self.graceful_close else { return };
        match self.socket.read(&mut Vec::with_capacity(READ_BYTES)) {
            Ok(1..) => close.had_input = true,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Ok(0) | Err(_) => close.is_at_eof = true,
        }
    }

    /// Whether a graceful close has seen the end of the input.
    pub(super) fn has_discarded_all_requests(&self) -> bool {
        self.graceful_close.as_ref().is_some_and(|close| close.is_at_eof)
    }

    /// Moves an expired deadline while closing the socket could still lose replies.
    pub(in crate::server::io::net) fn extend_deadline(&mut self, now: Instant) {
        let Some(close) = &mut self.graceful_close else { return };
        if self.deadline.is_some_and(|deadline| now < deadline) || now >= close.limit {
            return;
        }
        if std::mem::take(&mut close.had_input) || !self.is_closed || !send_queue::is_empty(&self.socket) {
            self.deadline = Some(now + QUIET_PERIOD);
        }
    }
}
