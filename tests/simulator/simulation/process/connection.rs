//! An inbound connection of a simulated process. It follows `io/net/server_clients`: requests run in order, and replies
//! wait for the gate. While they wait for a commit, further requests run.

use super::{ConnectionId, Effect};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use vedette::base::resp::{Batch, Limits, Parser};
use vedette::base::session::outbox::Hold;
use vedette::base::session::{Close, GateDecision, Outbox, SessionId, Stop};
use vedette::base::stdx::time::Now;
use vedette::server::Server;

pub(super) struct Connection {
    pub(super) session: SessionId,
    outbox: Arc<Outbox>,
    is_observed: bool,
    input: Vec<u8>,
    /// `input` has changed since a parse found no complete request in it.
    may_have_request: bool,
    /// Unsent output in order, each part with what it waits for.
    output: VecDeque<(Vec<u8>, Option<Hold>)>,
    is_blocked: bool,
    close: Option<Close>,
}

impl Connection {
    pub(super) fn open(
        now: Now,
        server: &mut Server,
        peer: SocketAddr,
        local: SocketAddr,
        is_observed: bool,
    ) -> Option<Self> {
        let outbox = Arc::new(Outbox::default());
        let (session, _) = server.open(now, peer, local, outbox.clone()).ok()?;
        Some(Connection {
            session,
            outbox,
            is_observed,
            input: Vec::new(),
            may_have_request: false,
            output: VecDeque::new(),
            is_blocked: false,
            close: None,
        })
    }

    pub(super) fn receive(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
        self.may_have_request = true;
    }

    pub(super) fn has_ended(&self) -> bool {
        self.close == Some(Close::Now) || (self.close.is_some() && self.output.is_empty())
    }

    /// Sends what the gate allows and runs the waiting requests. Returns whether the core was called.
    pub(super) fn run(
        &mut self,
        now: Now,
        id: ConnectionId,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let mut has_run = false;
        while self.flush(now, id, server, effects) && self.may_have_request && !self.is_blocked {
            has_run |= self.run_batch(now, id, server, effects);
        }
        has_run
    }

    /// Returns whether further requests may run.
    fn flush(&mut self, now: Now, id: ConnectionId, server: &Server, effects: &mut Vec<Effect>) -> bool {
        let mut bytes = self.take_sendable(now, server);
        if self.output.is_empty() && self.outbox.has_pending() {
            let mut messages = Vec::new();
            let drained = self.outbox.drain_all(&mut messages);
            self.queue_output(messages, drained.gated);
            self.is_blocked &= !drained.resumed;
            if self.close != Some(Close::Now) {
                self.close = drained.close.or(self.close);
            }
            bytes.extend(self.take_sendable(now, server));
        }
        if self.outbox.is_closed_now() {
            self.close = Some(Close::Now);
        }
        if !bytes.is_empty() {
            effects.push(Effect::Send { connection: id, bytes });
        }
        let awaits_commit = self.output.iter().any(|(_, hold)| hold.is_some_and(|hold| hold.batch != 0));
        self.close.is_none() && (self.output.is_empty() || (awaits_commit && !self.outbox.has_pending()))
    }

    fn queue_output(&mut self, bytes: Vec<u8>, hold: Option<Hold>) {
        if !bytes.is_empty() {
            self.output.push_back((bytes, hold));
        }
    }

    fn take_sendable(&mut self, now: Now, server: &Server) -> Vec<u8> {
        let mut sendable = Vec::new();
        while let Some((bytes, hold)) = self.output.front().filter(|_| self.close != Some(Close::Now)) {
            match hold.map_or(GateDecision::Open, |hold| server.gate().passage(hold, || now.mono)) {
                GateDecision::Open => {
                    sendable.extend_from_slice(bytes);
                    self.output.pop_front();
                }
                GateDecision::Never => self.close = Some(Close::Now),
                GateDecision::Wait | GateDecision::Unwritten => break,
            }
        }
        sendable
    }

    fn run_batch(
        &mut self,
        now: Now,
        id: ConnectionId,
        server: &mut Server,
        effects: &mut Vec<Effect>,
    ) -> bool {
        // One request per batch, so that the output is exactly its reply.
        let requests_max = if self.is_observed { 1 } else { 1024 };
        let mut batch = Batch::default();
        let parsed = batch.fill(&mut Parser::default(), &self.input, &Limits::AFTER_AUTH, requests_max);
        if batch.is_empty() {
            self.may_have_request = false;
            effects.extend(parsed.err().map(|error| Effect::Unexpected(format!("protocol error: {error}"))));
            return false;
        }
        let mut replies = Vec::new();
        let turn = server.execute_batch(now, self.session, &batch, &self.input, &|| now.mono, &mut replies);
        if self.is_observed && turn.executed > 0 {
            let command = batch.word(0, 0, &self.input).unwrap_or_default().to_vec();
            effects.push(Effect::Executed { connection: id, command, reply: replies.clone() });
        }
        self.input.drain(..batch.bytes_of(turn.executed));
        self.may_have_request = !self.input.is_empty();
        self.queue_output(replies, turn.gated);
        match turn.stop {
            Stop::No | Stop::Yield => {}
            Stop::Blocked => self.is_blocked = true,
            Stop::Close => self.close = Some(Close::AfterFlush),
        }
        true
    }
}
