//! The proxy's side of a session: the numbers by which a server's completion records are matched to requests.

use crate::base::resp::proxy::{Request as Command, SessionToken};
use crate::base::resp::proxy_extensions::{ExtensionRequest, Resume};
use crate::proxy::{CloseReason, Outcome};

/// After this many replies, an ACK goes out with the next request.
const ACK_REPLIES: u64 = 32;
/// After this many bytes of replies, an ACK goes out at once.
const ACK_BYTES: usize = 64 << 10;
/// The servers keep the unconfirmed replies of a spare session.
const SPARE_BYTES_MAX: usize = 4096;
/// Servers count attempts in 32 bits.
const SPARE_ATTEMPTS_MAX: u64 = 1 << 20;

pub(super) struct Session {
    token: SessionToken,
    /// Of the last RESUME or REJOIN that was sent.
    attempt: u64,
    is_rejoin: bool,
    /// The last attempt that a server accepted and replicated.
    established: u64,
    is_sync: bool,
    answered: u64,
    /// The last answered request that had effects.
    last_write: u64,
    /// A write was answered without waiting for a commit.
    has_async_write: bool,
    acked: u64,
    unacked_bytes: usize,
    /// Without an ACK, the next write's record would have to include the last reply.
    has_unrecorded_reply: bool,
}

impl Session {
    pub(super) fn new(token: SessionToken, is_sync: bool) -> Self {
        Session {
            token,
            attempt: 0,
            is_rejoin: false,
            established: 0,
            is_sync,
            answered: 0,
            last_write: 0,
            has_async_write: false,
            acked: 0,
            unacked_bytes: 0,
            has_unrecorded_reply: false,
        }
    }

    pub(super) fn is_sync(&self) -> bool {
        self.is_sync
    }

    /// Whether a failover can lose a write that the client has seen succeed.
    pub(super) fn has_async_write(&self) -> bool {
        self.has_async_write
    }

    pub(super) fn count_reply(&mut self, bytes: usize) {
        self.answered += 1;
        self.unacked_bytes += bytes;
        self.has_unrecorded_reply = true;
    }

    /// The reply that was counted last belongs to a recorded write.
    pub(super) fn note_write(&mut self, skips_commit: bool) {
        self.last_write = self.answered;
        self.has_async_write |= skips_commit || !self.is_sync;
        self.has_unrecorded_reply = false;
    }

    pub(super) fn needs_ack_now(&self) -> bool {
        self.unacked_bytes >= ACK_BYTES
    }

    pub(super) fn needs_ack_before(&self, is_write: bool) -> bool {
        (is_write && self.has_unrecorded_reply) || self.answered - self.acked >= ACK_REPLIES
    }

    pub(super) fn write_ack(&mut self, out: &mut Vec<u8>) {
        if self.answered > self.acked {
            self.write_ack_ahead(0, out);
            (self.acked, self.unacked_bytes, self.has_unrecorded_reply) = (self.answered, 0, false);
        }
    }

    /// Only an injected bug confirms `unanswered` requests.
    pub(super) fn write_ack_ahead(&self, unanswered: usize, out: &mut Vec<u8>) {
        Command::Ack { number: self.answered + unanswered as u64 }.encode(out);
    }

    pub(super) fn write_resume(&mut self, out: &mut Vec<u8>) {
        (self.attempt, self.is_rejoin) = (self.attempt + 1, false);
        let Session { token, attempt, answered, established, .. } = *self;
        Command::Resume { session: token, attempt, answered, established }.encode(out);
    }

    /// No write may be in doubt.
    pub(super) fn write_rejoin(&mut self, out: &mut Vec<u8>) {
        (self.attempt, self.is_rejoin) = (self.attempt + 1, true);
        let Session { token, attempt, answered, established, .. } = *self;
        ExtensionRequest::Rejoin(Resume { token, attempt, answered, established }).encode(out);
        (self.acked, self.unacked_bytes, self.has_unrecorded_reply) = (answered, 0, false);
    }

    /// Gives up the numbers of unanswered reads. A server may have recorded them, and only RESUME may reuse a number.
    pub(super) fn skip(&mut self, count: usize) {
        self.answered += count as u64;
    }

    /// The session for another client of the same user. All requests must have been answered.
    pub(super) fn into_spare(self) -> Option<Self> {
        (self.unacked_bytes <= SPARE_BYTES_MAX && self.attempt < SPARE_ATTEMPTS_MAX).then_some(Session {
            last_write: 0,
            has_async_write: false,
            ..self
        })
    }

    /// Returns the number of stored replies that follow.
    pub(super) fn on_resumed(&mut self, highest: u64, is_sync: bool) -> Outcome<usize> {
        if highest < self.last_write {
            return Err(CloseReason::WriteLost);
        }
        self.is_sync = is_sync;
        if !self.is_rejoin {
            self.established = self.attempt;
        }
        usize::try_from(highest.saturating_sub(self.answered)).map_err(|_| CloseReason::BadReply)
    }
}
