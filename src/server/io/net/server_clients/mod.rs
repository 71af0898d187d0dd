//! One client connection: reads the available input, parses all requests, runs them in one call, and writes
//! once.
//!
//! Replies are sent in request order. Many clients send a whole pipeline before they read, so requests are
//! still processed until [`Service::untaken_bytes_max`] of replies are unsent. An unauthenticated connection
//! is limited in memory and time. An idle connection holds no buffer.
//!
//! The owner calls `Connection::run` and then `Connection::flush` whenever the waker fires or the socket
//! is ready. Does not depend on any command.

pub(super) mod batch_io;
mod graceful_close;
mod read_ahead;
mod replies;

use super::output::Output;
use super::service::Ring;
use super::service::{Service, TOGETHER_MAX};
use crate::base::resp::batch::BATCH_REQUESTS_MAX;
use crate::base::resp::proxy::Notice;
use crate::base::resp::{Batch, Limits, Parser, Protocol, ProtocolError, Writer};
use crate::base::session::outbox::Hold;
use crate::base::session::{Close, GateDecision, Outbox, SessionId, Stop, Turn};
use crate::data::store::ADOPTED_REQUEST_BYTES;
use crate::io::net::socket::Socket;
use graceful_close::GracefulClose;
use read_ahead::ReadAhead;
use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};

const READ_BYTES: usize = 16 * 1024;
/// Larger buffers are freed instead of reused.
const IDLE_BYTES_MAX: usize = 64 * 1024;
/// Reply buffers that a thread keeps. One message to thousands of subscribers needs a buffer for each, and no
/// client is charged for them afterwards.
const POOLED_OUTPUT_BYTES_MAX: usize = 2 << 20;
/// How far to read past any blocked request, in order to detect a disconnect. See also [`Outbox::allow_read_ahead`].
const AHEAD_BYTES_MAX: usize = 64 * 1024;
/// After the start of a large request, the connection reads this much at once, into a buffer of its thread.
const LARGE_READ_BYTES: usize = 128 * 1024;
/// Shorter requests gain little from that, and so many of them would delay other clients.
const LARGE_REQUEST_BYTES_MIN: usize = 2048;
/// After this much new output, the connection writes before it runs another batch.
const TURN_REPLY_BYTES_MAX: usize = 1 << 20;
/// While replies wait for a commit, further requests run until this many bytes or groups of replies wait.
const UNCOMMITTED_BYTES_MAX: usize = 256 * 1024;
const UNCOMMITTED_PREFIXES_MAX: usize = 1024;
const OUTPUT_BYTES_MAX_BEFORE_AUTH: usize = 1024;
const AUTH_DEADLINE: Duration = Duration::from_secs(10);

pub(super) struct Connection {
    pub(super) socket: Socket,
    peer: SocketAddr,
    id: SessionId,
    outbox: Arc<Outbox>,
    waker: Waker,
    parser: Parser,
    /// A partial request, or complete requests that cannot run yet.
    input: Vec<u8>,
    /// The length of `input` when the last batch ran.
    last_input: usize,
    /// Follows `input`.
    read_ahead: ReadAhead,
    /// The capacity of `input`, `read_ahead` and `parser` that was last reported to the outbox.
    reported_input_capacity: usize,
    out: Output,
    /// The rest of `out` is waiting only for the socket to become writable.
    is_write_blocked: bool,
    /// The client closed its sending side while replies were pending.
    is_half_closed: bool,
    /// The client closed its sending side before a deferred reply. The EOF is read again after that reply.
    is_eof_postponed: bool,
    /// `out` acknowledges writes and must not be sent until the write gate opens for this hold.
    gated: Option<Hold>,
    /// Prefixes of `out` that may be sent earlier, shortest first: their length and their hold. Without them, the
    /// replies of a client that keeps sending would always wait for its newest write.
    prefixes: VecDeque<(usize, Hold)>,
    /// The rest of `out` waits at the gate of a synchronous master.
    awaits_commit: bool,
    authenticated: bool,
    blocked: bool,
    closing: bool,
    graceful_close: Option<GracefulClose>,
    /// All output was sent and the socket was shut down. Further input is read and discarded.
    is_closed: bool,
    /// `input` holds requests that can run once the output is written.
    has_runnable_input: bool,
    /// Time by which the client must authenticate, or close after our shutdown.
    pub(super) deadline: Option<Instant>,
    /// The connection is queued for the next event loop turn.
    pub(super) has_turn: bool,
}

/// The connection must be closed.
#[derive(Debug)]
pub(super) struct Ended;

/// Buffers shared by the connections of one thread, so that an idle connection holds none.
#[derive(Default)]
pub(super) struct ThreadBuffers {
    batch: Batch,
    /// Pool of read buffers. A connection keeps one only while a request is incomplete or waiting.
    inputs: Vec<Vec<u8>>,
    /// For reads of [`LARGE_READ_BYTES`]. No connection keeps it.
    large_input: Vec<u8>,
    /// Pool of reply buffers. Every connection in a turn takes one.
    outs: Vec<Vec<u8>>,
    /// Total capacity of `outs`.
    outs_bytes: usize,
    pub(super) ring: Ring,
    /// Set when any connection processed input. The thread clears it.
    pub(super) had_requests: bool,
}

impl ThreadBuffers {
    fn take_output(&mut self) -> Vec<u8> {
        let out = self.outs.pop().unwrap_or_default();
        self.outs_bytes -= out.capacity();
        out
    }

    fn recycle_output(&mut self, out: &mut Vec<u8>) {
        let out = take_for_reuse(out);
        if out.capacity() > 0 && self.outs_bytes + out.capacity() <= POOLED_OUTPUT_BYTES_MAX {
            self.outs_bytes += out.capacity();
            self.outs.push(out);
        }
    }

    fn recycle_input(&mut self, input: &mut Vec<u8>) {
        let input = take_for_reuse(input);
        // Pooled buffers count as used memory, so a grown one is kept only if the pool is empty.
        let is_worth_keeping =
            input.capacity() == READ_BYTES || (self.inputs.is_empty() && input.capacity() > 0);
        if is_worth_keeping && self.inputs.len() < TOGETHER_MAX {
            self.inputs.push(input);
        }
    }
}

impl Connection {
    pub(super) fn new(
        socket: Socket,
        peer: SocketAddr,
        (id, authenticated): (SessionId, bool),
        outbox: Arc<Outbox>,
        waker: Waker,
    ) -> Self {
        outbox.attend(waker.clone());
        Connection {
            socket,
            peer,
            id,
            outbox,
            waker,
            parser: Parser::default(),
            input: Vec::new(),
            last_input: 0,
            read_ahead: ReadAhead::default(),
            reported_input_capacity: 0,
            out: Output::default(),
            is_write_blocked: false,
            is_half_closed: false,
            is_eof_postponed: false,
            gated: None,
            prefixes: VecDeque::new(),
            awaits_commit: false,
            authenticated,
            blocked: false,
            closing: false,
            graceful_close: None,
            is_closed: false,
            has_runnable_input: false,
            deadline: (!authenticated).then(|| Instant::now() + AUTH_DEADLINE),
            has_turn: false,
        }
    }

    pub(super) fn is_blocked(&self) -> bool {
        self.blocked
    }

    pub(super) fn id(&self) -> SessionId {
        self.id
    }

    /// Drains the outbox, then reads and runs the client's requests. While earlier replies wait for the write
    /// gate, it continues only if they wait for a commit.
    pub(super) fn run(&mut self, service: &impl Service, buffers: &mut ThreadBuffers) -> Result<(), Ended> {
        if self.graceful_close.is_some() {
            self.discard_requests();
            return if self.is_closed && self.has_discarded_all_requests() { Err(Ended) } else { Ok(()) };
        }
        if self.is_closed {
            return self.discard_input();
        }
        if !self.out.is_empty() {
            // Making room moves the unsent replies, which is wasted if the socket has only become writable.
            if !self.wants_turn(service) {
                return Ok(());
            }
            self.out.make_room();
        }
        if self.out.open.capacity() == 0 {
            self.out.open = buffers.take_output();
        }
        if self.wants_drain() {
            self.drain_outbox(service)?;
        }
        let had_runnable_input = std::mem::take(&mut self.has_runnable_input);
        if !had_runnable_input && self.wants_large_read() {
            self.read_and_run_large_requests(service, buffers)?;
        } else if had_runnable_input || self.read(buffers)? {
            self.run_requests(service, &mut buffers.batch)?;
        } else {
            return Ok(());
        }
        buffers.had_requests = true;
        if self.input.is_empty() {
            buffers.recycle_input(&mut self.input);
        } else if !self.authenticated {
            // Logins that arrive in several packets must not use up the budget of unauthenticated connections.
            self.input.shrink_to_fit();
        }
        let input_capacity =
            self.input.capacity() + self.read_ahead.memory_bytes() + self.parser.partial_request_bytes();
        if self.reported_input_capacity != input_capacity {
            self.reported_input_capacity = input_capacity;
            self.outbox.note_input(self.reported_input_capacity);
        }
        self.report_output_capacity();
        Ok(())
    }

    /// Lets `maxmemory-clients` count a large reply buffer, which can be much larger than its unsent bytes.
    /// Small buffers are shared between connections.
    fn report_output_capacity(&self) {
        let capacity = self.out.memory_bytes();
        let large = if capacity > IDLE_BYTES_MAX { capacity } else { 0 };
        self.outbox.note_output_capacity(large, self.out.shared_bytes());
    }

    /// Whether to run more requests while earlier replies wait for the client to read, or for a commit. Data in the
    /// outbox does not stop a client that is not reading, because it may read only after it has sent its whole pipeline.
    /// A replica's acknowledgements always run, or one behind a slow link would seem silent.
    fn can_run_with_unsent_replies(&self, service: &impl Service) -> bool {
        let unsent = self.out.unsent_bytes();
        let has_room = if self.is_write_blocked {
            unsent < service.untaken_bytes_max()
        } else {
            self.awaits_commit
                && unsent < UNCOMMITTED_BYTES_MAX
                && self.prefixes.len() < UNCOMMITTED_PREFIXES_MAX
        };
        has_room
            && self.authenticated
            && !self.is_half_closed
            && (!self.outbox.has_pending()
                || (self.is_write_blocked && (self.outbox.is_replica() || !self.outbox.is_closing())))
    }

    /// A backlog stays in the outbox, where it is shared, until the socket has taken `out` or a reply must follow it.
    fn wants_drain(&self) -> bool {
        self.outbox.has_pending()
            && (self.out.is_empty() || (!self.outbox.is_replica() && self.outbox.has_resumed()))
    }

    /// Reads from the socket. Returns whether there may be input to process.
    fn read(&mut self, buffers: &mut ThreadBuffers) -> Result<bool, Ended> {
        if !self.wants_read() {
            return Ok(false);
        }
        if self.blocked && (self.input.len() >= AHEAD_BYTES_MAX || !self.read_ahead.is_empty()) {
            let read = self.read_ahead.read_from(&mut self.socket);
            return self.handle_read_result(read);
        }
        if self.input.is_empty() {
            self.input = buffers.inputs.pop().unwrap_or_default();
        } else {
            self.outbox.note_activity();
        }
        self.make_room();
        if let Some(chunk) = self.read_ahead.pop() {
            self.input.extend_from_slice(&chunk);
            return Ok(true);
        }
        let read = self.socket.read(&mut self.input);
        self.handle_read_result(read)
    }

    #[inline]
    fn wants_large_read(&self) -> bool {
        (1..=READ_BYTES).contains(&self.input.len())
            && (LARGE_REQUEST_BYTES_MIN..=LARGE_READ_BYTES).contains(&self.parser.reach())
            && self.authenticated
            && !self.blocked
            && self.read_ahead.is_empty()
            && self.wants_read()
    }

    /// Only the input that remains is copied to the connection's own buffer.
    fn read_and_run_large_requests(
        &mut self,
        service: &impl Service,
        buffers: &mut ThreadBuffers,
    ) -> Result<(), Ended> {
        self.outbox.note_activity();
        let mut own = std::mem::replace(&mut self.input, std::mem::take(&mut buffers.large_input));
        self.input.reserve_exact(LARGE_READ_BYTES);
        self.input.append(&mut own);
        let read = self.socket.read(&mut self.input);
        if self.handle_read_result(read)? {
            self.run_requests(service, &mut buffers.batch)?;
        }
        own.append(&mut self.input);
        buffers.large_input = std::mem::replace(&mut self.input, own);
        Ok(())
    }

    fn handle_read_result(&mut self, read: io::Result<usize>) -> Result<bool, Ended> {
        match read {
            Ok(0) if self.blocked && self.outbox.has_deferred_reply() => {
                self.is_eof_postponed = true;
                Ok(false)
            }
            // Send the pending replies before closing.
            Ok(0) if !self.out.is_empty() => {
                self.is_half_closed = true;
                Ok(false)
            }
            Ok(0) => Err(Ended),
            Ok(_) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(true),
            Err(_) => Err(Ended),
        }
    }

    fn make_room(&mut self) {
        let (length, room) = (self.input.len(), self.input.capacity() - self.input.len());
        let announced = if self.authenticated { self.parser.reach().saturating_sub(length) } else { 0 };
        let needed = if announced > 0 { announced } else { READ_BYTES / 2 };
        if room < needed {
            let estimate = if self.authenticated { self.parser.estimated_request_bytes() } else { 0 };
            self.input
                .reserve_exact(announced.max(input_growth(length, estimate, self.last_input)) + READ_BYTES);
        }
    }

    /// Whether more input is available and wanted now.
    fn wants_read(&self) -> bool {
        // If the client has disconnected, read to EOF, so that it is not handed the element that it was
        // blocked on.
        let is_read_ahead_full = self.blocked && {
            let bytes = self.input.len() + self.read_ahead.memory_bytes();
            bytes >= AHEAD_BYTES_MAX
                && bytes >= self.outbox.read_ahead_bytes_max()
                && !self.socket.is_peer_closed()
        };
        (self.socket.is_readable() || (!self.read_ahead.is_empty() && !self.blocked))
            && !self.closing
            && self.graceful_close.is_none()
            && !is_read_ahead_full
            && !self.is_eof_postponed
    }

    /// Drops the hold of replies that a planned switchover has released, so that newer replies can follow them.
    #[inline]
    fn drop_released_hold(&mut self, service: &impl Service, next: Option<Hold>) {
        if let Some((hold, next)) = self.gated.zip(next)
            && hold.generation < next.generation
            && service.passage(hold) == GateDecision::Open
        {
            self.gated = None;
            self.prefixes.clear();
        }
    }

    fn drain_outbox(&mut self, service: &impl Service) -> Result<(), Ended> {
        let drained = self.outbox.drain(&mut self.out.open);
        self.outbox.note_activity();
        self.drop_released_hold(service, drained.gated);
        self.gated = Hold::join(self.gated, drained.gated);
        match drained.close {
            Some(Close::Now) => {
                if self.gated.is_none() && self.outbox.is_killed() {
                    // One attempt is enough: a proxy that misses the notice learns of the kill when it attaches again.
                    let _ = self.socket.write_vectored(&self.out.slices(self.out.end()));
                }
                return Err(Ended);
            }
            Some(Close::AfterFlush) => self.closing = true,
            None => {}
        }
        self.blocked &= !drained.resumed;
        self.is_eof_postponed &= self.blocked;
        self.has_runnable_input |= drained.resumed;
        Ok(())
    }

    /// Runs all complete requests in the input buffer.
    fn run_requests(&mut self, service: &impl Service, batch: &mut Batch) -> Result<(), Ended> {
        let out_before = self.out.end();
        while !self.blocked && !self.closing && !self.has_runnable_input && !self.input.is_empty() {
            let (limits, max) = if self.authenticated {
                (service.limits(), BATCH_REQUESTS_MAX)
            } else {
                (Limits::BEFORE_AUTH, 1)
            };
            let parse_result = batch.fill(&mut self.parser, &self.input, &limits, max);
            let all_ran = batch.is_empty() || self.run_batch(service, batch)?;
            match parse_result {
                Err(error) if batch.is_empty() => self.handle_protocol_error(service, &error),
                Ok(()) if all_ran && batch.len() < max => break,
                _ => self.has_runnable_input |= self.out.end() > out_before + TURN_REPLY_BYTES_MAX,
            }
        }
        Ok(())
    }

    /// Returns whether the whole batch ran.
    fn run_batch(&mut self, service: &impl Service, batch: &Batch) -> Result<bool, Ended> {
        let earlier = self.out.end();
        self.last_input = self.input.len();
        let turn = if ADOPTED_REQUEST_BYTES.contains(&self.input.len()) {
            self.run_large_batch(service, batch)
        } else {
            let turn = service.run(self.id, batch, &self.input, &mut self.out);
            self.input.drain(..batch.bytes_of(turn.executed));
            turn
        };
        self.drop_released_hold(service, turn.gated);
        if let Some((hold, next)) = self.gated.zip(turn.gated)
            && hold.batch < next.batch
            && earlier > self.out.sent()
            && self.prefixes.len() < UNCOMMITTED_PREFIXES_MAX
        {
            self.prefixes.push_back((earlier, hold));
        }
        self.gated = Hold::join(self.gated, turn.gated);
        if turn.executed < batch.len() || turn.stop != Stop::No {
            // The parser has advanced past requests that did not run, so reset it.
            self.parser = Parser::default();
        }
        if turn.authenticated != self.authenticated {
            self.authenticated = turn.authenticated;
            self.deadline = (!turn.authenticated).then(|| Instant::now() + AUTH_DEADLINE);
        }
        match turn.stop {
            Stop::No => {}
            Stop::Yield => self.has_runnable_input = true,
            Stop::Blocked => self.blocked = true,
            Stop::Close if self.outbox.is_closed_now() && self.outbox.is_killed() => {
                self.drain_outbox(service)?
            }
            Stop::Close => self.closing = true,
        }
        // An unauthenticated client must read these replies before more of its requests run.
        self.has_runnable_input |= self.exceeds_unauthenticated_output_limit();
        Ok(turn.executed == batch.len())
    }

    /// Lends the input buffer, which a stored value may keep, and removes the requests that ran.
    #[cold]
    fn run_large_batch(&mut self, service: &impl Service, batch: &Batch) -> Turn {
        let input = Arc::new(std::mem::take(&mut self.input));
        let turn = service.run_large(self.id, batch, &input, &mut self.out);
        let used = batch.bytes_of(turn.executed);
        match Arc::try_unwrap(input) {
            Ok(input) => {
                self.input = input;
                self.input.drain(..used);
            }
            Err(kept) => self.input = kept[used..].to_vec(),
        }
        turn
    }

    fn handle_protocol_error(&mut self, service: &impl Service, error: &ProtocolError) {
        self.closing = true;
        let message = error.to_string();
        // With outbox data pending, the output so far may end in the middle of a message.
        let is_between_messages = !self.outbox.has_pending();
        if matches!(error, ProtocolError::Http | ProtocolError::Tls) {
            // Do not reply: a forged cross-protocol request must not get a response.
            service.suspect(self.peer, &message);
        } else if is_between_messages {
            Writer::new(&mut self.out.open, Protocol::Resp2).error(&format!("ERR {message}"));
        }
        // A proxy would otherwise send the same request again.
        self.outbox.kill(Close::AfterFlush);
        if is_between_messages && self.outbox.is_killed() {
            self.out.open.extend_from_slice(Notice::KILLED);
        }
    }

    /// Reads and discards input after our shutdown. Closing with unread input makes the kernel reset the
    /// connection, and the peer loses the last bytes sent to it. A replica sends acknowledgements
    /// continuously, so it would miss the end of the stream.
    fn discard_input(&mut self) -> Result<(), Ended> {
        match self.socket.read(&mut Vec::with_capacity(READ_BYTES)) {
            Ok(1..) => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(()),
            Ok(0) | Err(_) => Err(Ended),
        }
    }

    /// Whether an unauthenticated client has exceeded its output limit.
    fn exceeds_unauthenticated_output_limit(&self) -> bool {
        !self.authenticated && self.out.unsent_bytes() > OUTPUT_BYTES_MAX_BEFORE_AUTH
    }

    /// Whether the connection has more work without waiting for a new event.
    pub(super) fn wants_turn(&self, service: &impl Service) -> bool {
        if self.is_closed {
            return self.socket.is_readable();
        }
        if self.graceful_close.is_some() {
            return (self.socket.is_readable() && !self.has_discarded_all_requests())
                || (self.out.is_empty() && self.outbox.has_pending());
        }
        (self.out.is_empty() || self.can_run_with_unsent_replies(service))
            && (self.has_runnable_input || self.wants_drain() || self.wants_read())
    }
}

/// By how much to grow a full input buffer. Each step copies the buffer, but capacity counts as used memory and
/// can cause evictions. The step is therefore 25%, unless the request is estimated to need more. An estimate can be
/// far too high, so it counts only up to twice the length, or up to the size of the connection's previous batch.
fn input_growth(length: usize, estimate: usize, last_input: usize) -> usize {
    let target = estimate.saturating_add(estimate / 8).min(last_input).max(estimate.min(2 * length));
    target.saturating_sub(length).max(length / 4)
}

/// Takes the buffer and clears it for reuse. An oversized buffer is freed.
fn take_for_reuse(buffer: &mut Vec<u8>) -> Vec<u8> {
    let mut buffer = std::mem::take(buffer);
    if buffer.capacity() > IDLE_BYTES_MAX {
        return Vec::new();
    }
    buffer.clear();
    buffer
}

#[cfg(test)]
mod tests {
    use super::input_growth;

    #[test]
    fn input_grows_beyond_a_quarter_only_as_far_as_the_estimate_is_plausible() {
        for (estimate, last_input, growth) in [
            (0, 0, 250),
            (0, 50_000, 250),
            (1600, 0, 600),
            (usize::MAX, 0, 1000),
            (usize::MAX, 50_000, 49_000),
            (48_000, 50_000, 49_000),
            (8000, 50_000, 8000),
        ] {
            assert_eq!(input_growth(1000, estimate, last_input), growth, "{estimate}, {last_input}");
        }
    }
}
