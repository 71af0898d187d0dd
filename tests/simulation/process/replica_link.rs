//! A simulated process's link to its master. It makes the same calls to the core as `net/replica_link`, with
//! the same timeouts and backoff.

use super::{ConnectionId, Effect, Outgoing};
use vedette::model::{Address, Offset, ReplId};
use vedette::rdb;
use vedette::resp::encode;
use vedette::server::Server;
use vedette::server::replication::handshake::{Handshake, Outcome};
use vedette::server::replication::snapshot_receiver::{SnapshotFraming, SnapshotReceiver};
use vedette::server::replication::upstream::{LinkFault, LinkPhase};
use vedette::stdx::time::{Duration, Instant, Now};

const RETRY_FIRST: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(1);
const DIAL_MAX: Duration = Duration::from_secs(5);
const ACK_PERIOD: Duration = Duration::from_secs(1);
const LAST_READ: Duration = Duration::from_millis(100);
/// How long a replica stays listed on its former master.
const LISTED_BRIEFLY: Duration = Duration::from_secs(3);
/// How long a server that awaits a role stays connected to a peer.
const LISTED: Duration = Duration::from_secs(10);

enum State {
    Waiting,
    Handshake { handshake: Box<Handshake>, listed_for: Duration },
    Listed,
    Snapshot { replid: ReplId, offset: Offset, receiver: Option<SnapshotReceiver>, image: Vec<u8> },
    Streaming { heard_at: Instant, is_overdue: bool },
}

pub(super) struct ReplicaLink {
    generation: u64,
    /// Set if the link only announces this server to that peer.
    peer: Option<Address>,
    state: State,
    connection: Option<ConnectionId>,
    buffer: Vec<u8>,
    deadline: Instant,
    pause: Duration,
    acknowledges_fsyncs: bool,
}

/// The methods that return `bool` return whether the link still belongs to the current order.
impl ReplicaLink {
    pub(super) fn for_order(now: Now, generation: u64, server: &Server) -> Vec<Self> {
        let link = |peer| ReplicaLink {
            generation,
            peer,
            state: State::Waiting,
            connection: None,
            buffer: Vec::new(),
            deadline: now.mono,
            pause: RETRY_FIRST,
            acknowledges_fsyncs: false,
        };
        let peers = server.presence_peers(generation);
        if peers.is_empty() { vec![link(None)] } else { peers.into_iter().map(Some).map(link).collect() }
    }

    pub(super) fn deadline(&self) -> Instant {
        self.deadline
    }

    pub(super) fn owns(&self, connection: ConnectionId) -> bool {
        self.connection == Some(connection)
    }

    pub(super) fn close(&mut self, out: &mut Outgoing) {
        out.effects.extend(self.connection.take().map(|connection| Effect::Close { connection }));
        self.buffer.clear();
    }

    pub(super) fn fail(&mut self, now: Now, reason: &str, server: &mut Server, out: &mut Outgoing) -> bool {
        self.close(out);
        if matches!(std::mem::replace(&mut self.state, State::Waiting), State::Streaming { .. }) {
            self.pause = RETRY_FIRST;
        }
        self.deadline = now.mono + self.pause;
        self.pause = (self.pause * 2).min(RETRY_MAX);
        self.peer.is_some() || server.link_down(now, self.generation, reason).is_ok()
    }

    pub(super) fn tick(&mut self, now: Now, server: &mut Server, out: &mut Outgoing) -> bool {
        match &mut self.state {
            _ if now.mono < self.deadline => true,
            State::Waiting => self.connect(now, server, out),
            State::Streaming { heard_at, is_overdue } if !*is_overdue => {
                let left = server.link_stream_silence_max().saturating_sub(now.mono.since(*heard_at));
                *is_overdue = left.is_zero();
                self.deadline = now.mono + ACK_PERIOD.min(left.max(LAST_READ));
                self.acknowledge(server, out).is_ok() || self.fail(now, "stale", server, out)
            }
            _ => self.fail(now, "timed out", server, out),
        }
    }

    fn connect(&mut self, now: Now, server: &mut Server, out: &mut Outgoing) -> bool {
        let delay = server.link_retry_delay(now);
        if self.peer.is_none() && !delay.is_zero() {
            self.deadline = now.mono + delay;
            return true;
        }
        let Some(terms) = server.link_terms(self.generation) else { return false };
        self.connection = Some(out.dial(self.peer.clone().unwrap_or_else(|| terms.master.clone())));
        self.deadline = now.mono + DIAL_MAX;
        let listed_for = if terms.is_brief { LISTED_BRIEFLY } else { LISTED };
        let mut handshake = Box::new(Handshake::new(terms).with_membership(server.link_membership()));
        if let Outcome::Send(argv) = handshake.start() {
            self.send(&argv, out);
        }
        self.state = State::Handshake { handshake, listed_for };
        true
    }

    fn send(&self, argv: &[impl AsRef<[u8]>], out: &mut Outgoing) {
        let mut bytes = Vec::new();
        encode::command(&mut bytes, argv);
        out.effects.extend(self.connection.map(|connection| Effect::Send { connection, bytes }));
    }

    fn acknowledge(&self, server: &mut Server, out: &mut Outgoing) -> Result<(), LinkFault> {
        let mut argv =
            vec!["REPLCONF".to_owned(), "ACK".to_owned(), server.link_offset(self.generation)?.to_string()];
        argv.extend(
            server.link_synced().into_iter().flat_map(|synced| ["FACK".to_owned(), synced.to_string()]),
        );
        self.send(&argv, out);
        Ok(())
    }

    pub(super) fn fsynced(&mut self, now: Now, server: &mut Server, out: &mut Outgoing) -> bool {
        let is_awaited = self.acknowledges_fsyncs && matches!(self.state, State::Streaming { .. });
        !is_awaited || self.acknowledge(server, out).is_ok() || self.fail(now, "stale", server, out)
    }

    pub(super) fn receive(
        &mut self,
        now: Now,
        bytes: &[u8],
        server: &mut Server,
        out: &mut Outgoing,
    ) -> bool {
        self.buffer.extend_from_slice(bytes);
        loop {
            match self.advance(now, server, out) {
                Ok(true) => {}
                Ok(false) => return true,
                Err(reason) => return self.fail(now, &reason.to_string(), server, out),
            }
        }
    }

    /// Consumes the front of the buffer. Returns whether the rest can be consumed without more input.
    fn advance(
        &mut self,
        now: Now,
        server: &mut Server,
        out: &mut Outgoing,
    ) -> Result<bool, Box<dyn std::error::Error>> {
        let generation = self.generation;
        match &mut self.state {
            State::Waiting | State::Listed => self.buffer.clear(),
            State::Handshake { handshake, listed_for } => {
                self.deadline = now.mono + server.link_silence_max();
                let Some(line) = take_line(&mut self.buffer) else { return Ok(false) };
                server.link_phase(now, generation, LinkPhase::Handshake)?;
                match handshake.answer(&line) {
                    Outcome::Send(argv) => self.send(&argv, out),
                    Outcome::Continue { replid } => {
                        server.link_continue(now, generation, replid)?;
                        self.begin_stream(now, server, out)?;
                    }
                    Outcome::Full { replid, offset } => {
                        server.link_phase(now, generation, LinkPhase::Sync { received: 0, total: None })?;
                        self.state = State::Snapshot { replid, offset, receiver: None, image: Vec::new() };
                    }
                    Outcome::Listed => {
                        self.deadline = now.mono + *listed_for;
                        self.state = State::Listed;
                    }
                    Outcome::Failed(fault) => {
                        server.link_refused(generation, &fault);
                        return Err(fault.into());
                    }
                }
            }
            State::Snapshot { receiver: receiver @ None, .. } => {
                self.deadline = now.mono + server.link_silence_max();
                let Some(line) = take_line(&mut self.buffer) else { return Ok(false) };
                *receiver = Some(SnapshotReceiver::new(SnapshotFraming::parse(&line).ok_or("no snapshot")?));
            }
            State::Snapshot { replid, offset, receiver: Some(receiver), image } => {
                let chunk = receiver.take(&std::mem::take(&mut self.buffer));
                image.extend(chunk.image);
                let Some(rest) = chunk.rest else { return Ok(false) };
                self.buffer = rest;
                let loaded = rdb::load(&image[..], server.link_seed(), None)?;
                server.link_install_snapshot(now, generation, loaded, replid.clone(), *offset)?;
                self.begin_stream(now, server, out)?;
            }
            State::Streaming { heard_at, is_overdue } => {
                (*heard_at, *is_overdue) = (now.mono, false);
                let applied = server.link_stream(now, generation, &self.buffer)?;
                self.buffer.drain(..applied.consumed);
                if applied.consumed > 0 {
                    self.acknowledges_fsyncs = applied.acknowledges_fsyncs;
                }
                if applied.acknowledge.is_some() {
                    self.acknowledge(server, out)?;
                }
                return Ok(false);
            }
        }
        Ok(!self.buffer.is_empty())
    }

    fn begin_stream(&mut self, now: Now, server: &mut Server, out: &mut Outgoing) -> Result<(), LinkFault> {
        self.state = State::Streaming { heard_at: now.mono, is_overdue: false };
        (self.deadline, self.acknowledges_fsyncs) = (now.mono + LAST_READ, false);
        self.acknowledge(server, out)
    }
}

/// Removes and returns the next line. Empty lines are keepalives.
fn take_line(buffer: &mut Vec<u8>) -> Option<Vec<u8>> {
    loop {
        let end = buffer.iter().position(|byte| *byte == b'\n')?;
        let line: Vec<u8> = buffer.drain(..=end).collect();
        if !line.trim_ascii_end().is_empty() {
            return Some(line.trim_ascii_end().to_vec());
        }
    }
}
