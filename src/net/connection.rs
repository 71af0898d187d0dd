//! One client connection: read what is there, cut all requests, run them in one call, write once.
//!
//! Promises: replies leave in the order of requests; who asks on without taking his replies is heard until
//! [`Service::untaken_bytes_max`] wait for him, for many clients send a whole pipeline before they read; one
//! that has not authenticated costs little and not for long; a connection at rest holds no buffer.
//! Whoever owns it calls [`Connection::run`] and then [`Connection::flush`] whenever its waker or its
//! socket says that there is news. Knows no command.

mod replies;
pub(super) mod together;

use super::ring::Ring;
use super::service::{Service, TOGETHER_MAX};
use super::socket::Socket;
use crate::resp::batch::BATCH_REQUESTS_MAX;
use crate::resp::{Batch, Limits, Parser, Protocol, ProtocolError, Writer};
use crate::session::outbox::Hold;
use crate::session::{Close, Outbox, SessionId, Stop};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};

const READ_BYTES: usize = 16 * 1024;
/// A buffer that grew beyond this is not kept for the next.
const IDLE_BYTES_MAX: usize = 64 * 1024;
/// Read ahead of a blocked request, to notice when the peer leaves.
const AHEAD_BYTES_MAX: usize = 64 * 1024;
/// Replies that wait for their peer get room in steps from here on.
const UNTAKEN_BYTES_EXACT: usize = 1 << 20;
const OUTPUT_BYTES_MAX_BEFORE_AUTH: usize = 1024;
const AUTH_DEADLINE: Duration = Duration::from_secs(10);

pub(super) struct Connection {
    pub(super) socket: Socket,
    peer: SocketAddr,
    id: SessionId,
    outbox: Arc<Outbox>,
    waker: Waker,
    parser: Parser,
    /// The beginning of a request, or requests that wait for something.
    input: Vec<u8>,
    /// Its capacity, as the others know it.
    told_input: usize,
    out: Vec<u8>,
    /// Of `out`, already sent.
    written: usize,
    /// The rest of `out` waits for nothing but the peer.
    is_untaken: bool,
    /// He closed his side while replies were waiting for him.
    has_said_all: bool,
    /// What is in `out` acknowledges writes, and waits for this.
    gated: Option<Hold>,
    authenticated: bool,
    blocked: bool,
    closing: bool,
    /// All was sent, and the peer was told: what he still says is read and dropped.
    is_closed: bool,
    /// Requests stand in `input` that can be run when all is written.
    goes_on: bool,
    /// Until then it must have logged in, or closed after us.
    pub(super) deadline: Option<Instant>,
    /// It is in the list of those that are served next.
    pub(super) has_turn: bool,
}

/// The connection is over.
#[derive(Debug)]
pub(super) struct Ended;

/// What the connections of a thread share, so that one at rest holds no buffer.
#[derive(Default)]
pub(super) struct Desk {
    batch: Batch,
    /// Requests are read into them, and stay only while they are incomplete or have to wait.
    inputs: Vec<Vec<u8>>,
    /// For replies: everybody in a turn has some.
    outs: Vec<Vec<u8>>,
    pub(super) ring: Ring,
    /// Somebody has asked something since this was cleared.
    pub(super) was_asked: bool,
}

impl Desk {
    fn take_back(&mut self, input: &mut Vec<u8>) {
        let input = emptied(input);
        // They count as memory in use: one that has grown is kept only for want of another.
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
            told_input: 0,
            out: Vec::new(),
            written: 0,
            is_untaken: false,
            has_said_all: false,
            gated: None,
            authenticated,
            blocked: false,
            closing: false,
            is_closed: false,
            goes_on: false,
            deadline: (!authenticated).then(|| Instant::now() + AUTH_DEADLINE),
            has_turn: false,
        }
    }

    pub(super) fn id(&self) -> SessionId {
        self.id
    }

    /// Takes what others sent to the client and what he sent himself, and runs it. Nothing happens while
    /// earlier replies wait for their passage.
    pub(super) fn run(&mut self, service: &impl Service, desk: &mut Desk) -> Result<(), Ended> {
        if self.is_closed {
            return self.read_out();
        }
        if !self.out.is_empty() {
            if !self.hears_on(service) {
                return Ok(());
            }
            if self.written > self.out.len() / 2 {
                self.out.drain(..std::mem::take(&mut self.written));
            }
            // What is not taken may wait for long, and would double its room with the next reply.
            if self.out.len() > UNTAKEN_BYTES_EXACT
                && self.out.capacity() - self.out.len() < UNTAKEN_BYTES_EXACT
            {
                self.out.reserve_exact(UNTAKEN_BYTES_EXACT.max(self.out.len() / 8));
            }
        }
        if self.out.capacity() == 0 {
            self.out = desk.outs.pop().unwrap_or_default();
        }
        if self.outbox.has_pending() {
            self.drain_outbox()?;
        }
        let goes_on = std::mem::take(&mut self.goes_on);
        if !goes_on && !self.read(desk)? {
            return Ok(());
        }
        desk.was_asked = true;
        self.requests(service, &mut desk.batch)?;
        if self.input.is_empty() {
            desk.take_back(&mut self.input);
        }
        if self.told_input != self.input.capacity() {
            self.told_input = self.input.capacity();
            self.outbox.note_input(self.told_input);
        }
        Ok(())
    }

    /// Whether requests are run although earlier replies have not left: it is the peer who does not take them. What
    /// others send him would have to be put behind these replies, where no limit counts it; so that comes first.
    fn hears_on(&self, service: &impl Service) -> bool {
        self.is_untaken
            && self.authenticated
            && !self.has_said_all
            && !self.outbox.has_pending()
            && self.out.len() - self.written < service.untaken_bytes_max()
    }

    /// Whether anything came.
    fn read(&mut self, desk: &mut Desk) -> Result<bool, Ended> {
        if !self.listens() {
            return Ok(false);
        }
        if self.input.is_empty() {
            self.input = desk.inputs.pop().unwrap_or_default();
        }
        self.make_room();
        let read = self.socket.read(&mut self.input);
        self.has_read(read)
    }

    fn has_read(&mut self, read: io::Result<usize>) -> Result<bool, Ended> {
        match read {
            // Not before he has his answers.
            Ok(0) if !self.out.is_empty() => {
                self.has_said_all = true;
                Ok(false)
            }
            Ok(0) => Err(Ended),
            Ok(_) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(true),
            Err(_) => Err(Ended),
        }
    }

    /// What is allocated counts as memory in use, and others' keys are evicted for it: so a large value gets the room that
    /// it announced and no more, and a request of many words grows by a quarter.
    fn make_room(&mut self) {
        let (length, room) = (self.input.len(), self.input.capacity() - self.input.len());
        let announced = if self.authenticated { self.parser.reach().saturating_sub(length) } else { 0 };
        let needed = if announced > 0 { announced } else { READ_BYTES / 2 };
        if room < needed {
            self.input.reserve_exact(announced.max(length / 4) + READ_BYTES);
        }
    }

    /// Whether there is something to read that is wanted now.
    fn listens(&self) -> bool {
        // Of one who is gone the rest is read to its end: he must not be given what he waited for.
        let is_sated = self.blocked && self.input.len() >= AHEAD_BYTES_MAX && !self.socket.is_over();
        self.socket.is_readable() && !self.closing && !is_sated
    }

    fn drain_outbox(&mut self) -> Result<(), Ended> {
        let drained = self.outbox.drain(&mut self.out);
        self.gated = Hold::join(self.gated, drained.gated);
        match drained.close {
            Some(Close::Now) => return Err(Ended),
            Some(Close::AfterFlush) => self.closing = true,
            None => {}
        }
        self.blocked &= !drained.resumed;
        self.goes_on |= drained.resumed;
        Ok(())
    }

    /// Runs all requests that stand complete in the buffer.
    fn requests(&mut self, service: &impl Service, batch: &mut Batch) -> Result<(), Ended> {
        while !self.blocked && !self.closing && !self.goes_on && !self.input.is_empty() {
            let (limits, max) = if self.authenticated {
                (service.limits(), BATCH_REQUESTS_MAX)
            } else {
                (Limits::BEFORE_AUTH, 1)
            };
            let cut = batch.fill(&mut self.parser, &self.input, &limits, max);
            let all_ran = batch.is_empty() || self.run_batch(service, batch)?;
            match cut {
                Err(error) if batch.is_empty() => self.malformed(service, &error),
                Ok(()) if all_ran && batch.len() < max => break,
                _ => {}
            }
        }
        Ok(())
    }

    /// Whether none of the batch is left for later.
    fn run_batch(&mut self, service: &impl Service, batch: &Batch) -> Result<bool, Ended> {
        let turn = service.run(self.id, batch, &self.input, &mut self.out);
        self.gated = Hold::join(self.gated, turn.gated);
        self.input.drain(..batch.bytes_of(turn.executed));
        if turn.executed < batch.len() || turn.stop != Stop::No {
            // The parser stands behind requests that were not run: it begins again.
            self.parser = Parser::default();
        }
        if turn.authenticated != self.authenticated {
            self.authenticated = turn.authenticated;
            self.deadline = (!turn.authenticated).then(|| Instant::now() + AUTH_DEADLINE);
        }
        match turn.stop {
            Stop::No => {}
            Stop::Yield => self.goes_on = true,
            Stop::Blocked => self.blocked = true,
            Stop::Close => self.closing = true,
        }
        // He gets no more before he has taken this.
        self.goes_on |= self.is_strangers_share();
        Ok(turn.executed == batch.len())
    }

    fn malformed(&mut self, service: &impl Service, error: &ProtocolError) {
        self.closing = true;
        let said = error.to_string();
        if matches!(error, ProtocolError::Http | ProtocolError::Tls) {
            // No answer: a forged request must not learn that it was understood.
            service.suspect(self.peer, &said);
        } else if !self.outbox.has_pending() {
            // Else what has left may end in the middle of a message.
            Writer::new(&mut self.out, Protocol::Resp2).error(&format!("ERR {said}"));
        }
    }

    /// Whoever closes with bytes unread makes the kernel reset the connection, and the peer loses the end of what
    /// he was sent: a replica that acknowledges all the time would miss the end of the stream.
    fn read_out(&mut self) -> Result<(), Ended> {
        match self.socket.read(&mut Vec::with_capacity(READ_BYTES)) {
            Ok(1..) => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(()),
            Ok(0) | Err(_) => Err(Ended),
        }
    }

    /// Whether as much waits to be written as one may have who has not logged in.
    fn is_strangers_share(&self) -> bool {
        !self.authenticated && self.out.len() - self.written > OUTPUT_BYTES_MAX_BEFORE_AUTH
    }

    /// Whether there is more to do without any news.
    pub(super) fn wants_turn(&self, service: &impl Service) -> bool {
        if self.is_closed {
            return self.socket.is_readable();
        }
        (self.out.is_empty() || self.hears_on(service))
            && (self.goes_on || self.outbox.has_pending() || self.listens())
    }
}

/// Ready for whoever comes next.
fn emptied(buffer: &mut Vec<u8>) -> Vec<u8> {
    let mut buffer = std::mem::take(buffer);
    if buffer.capacity() > IDLE_BYTES_MAX {
        return Vec::new();
    }
    buffer.clear();
    buffer
}
