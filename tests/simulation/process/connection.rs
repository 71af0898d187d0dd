//! An inbound connection of a simulated process. It follows `net/connection`: requests run in order, and replies
//! that acknowledge writes wait for the gate.

use super::{ConnectionId, Effect};
use std::net::SocketAddr;
use std::sync::Arc;
use vedette::resp::{Batch, Limits, Parser};
use vedette::server::Server;
use vedette::session::outbox::Hold;
use vedette::session::{Close, GateDecision, Outbox, SessionId, Stop};
use vedette::stdx::time::Now;

pub(super) struct Connection {
    pub(super) session: SessionId,
    outbox: Arc<Outbox>,
    is_observed: bool,
    input: Vec<u8>,
    /// `input` has changed since a parse found no complete request in it.
    may_have_request: bool,
    output: Vec<u8>,
    gated: Option<Hold>,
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
            output: Vec::new(),
            gated: None,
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

    /// Returns whether everything is sent and the connection stays open.
    fn flush(&mut self, now: Now, id: ConnectionId, server: &Server, effects: &mut Vec<Effect>) -> bool {
        if self.outbox.has_pending() {
            let drained = self.outbox.drain_all(&mut self.output);
            self.gated = Hold::join(self.gated, drained.gated);
            self.is_blocked &= !drained.resumed;
            if self.close != Some(Close::Now) {
                self.close = drained.close.or(self.close);
            }
        }
        if self.output.is_empty() {
            self.gated = None;
        } else if self.close != Some(Close::Now) {
            match self.gated.map_or(GateDecision::Open, |hold| server.gate().passage(hold, || now.mono)) {
                GateDecision::Open => {
                    effects.push(Effect::Send { connection: id, bytes: std::mem::take(&mut self.output) });
                    self.gated = None;
                }
                GateDecision::Never => self.close = Some(Close::Now),
                GateDecision::Wait | GateDecision::Unwritten => {}
            }
        }
        self.output.is_empty() && self.close.is_none()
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
        let turn =
            server.execute_batch(now, self.session, &batch, &self.input, &|| now.mono, &mut self.output);
        if self.is_observed && turn.executed > 0 {
            let command = batch.word(0, 0, &self.input).unwrap_or_default().to_vec();
            effects.push(Effect::Executed { connection: id, command, reply: self.output.clone() });
        }
        self.input.drain(..batch.bytes_of(turn.executed));
        self.may_have_request = !self.input.is_empty();
        self.gated = Hold::join(self.gated, turn.gated);
        match turn.stop {
            Stop::No | Stop::Yield => {}
            Stop::Blocked => self.is_blocked = true,
            Stop::Close => self.close = Some(Close::AfterFlush),
        }
        true
    }
}
