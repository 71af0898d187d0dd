//! A simulated process's link to its master. It makes the same calls to the core as `io/net/replica_link`, with
//! the same timeouts and backoff.

use super::{ConnectionId, Effect, Outgoing};
use vedette::base::model::{Address, Offset, ReplId};
use vedette::base::resp::encode;
use vedette::base::stdx::time::{Duration, Instant, Now};
use vedette::data::rdb;
use vedette::server::Server;
use vedette::server::replication::handshake::{Handshake, HandshakeOptions, Outcome};
use vedette::server::replication::snapshot_receiver::{SnapshotFraming, SnapshotReceiver};
use vedette::server::replication::upstream::{LinkFault, LinkPhase};

const RETRY_FIRST: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(1);
const DIAL_MAX: Duration = Duration::from_secs(5);
const ACK_PERIOD: Duration = Duration::from_secs(1);
const LAST_READ: Duration = Duration::from_millis(100);
/// How long a replica stays listed on its former master.
const LISTED_BRIEFLY: Duration = Duration::from_secs(3);
/// How long a server that awaits a role stays connected to a peer.
const LISTED: Duration = Duration::from_secs(10);

const LOAD_POLL: Duration = Duration::from_millis(20);
const LOAD_MAX_MS: u64 = 1500;

/// A verified snapshot on disk.
pub(super) struct DiskLoad {
    pub(super) snapshot: rdb::Loaded,
    pub(super) done_at: Instant,
    generation: u64,
    replid: ReplId,
    offset: Offset,
}

impl DiskLoad {
    pub(super) fn finish(self, now: Now, server: &mut Server) {
        let result = server.link_end_load(now, self.generation, Ok(self.snapshot), self.replid, self.offset);
        assert!(matches!(result, Ok(()) | Err(LinkFault::Stale)), "{result:?}");
    }
}

enum State {
    /// Holds the load until the core lets it begin.
    Loading(Option<Box<DiskLoad>>),
    Waiting,
    Handshake {
        handshake: Box<Handshake>,
        listed_for: Duration,
    },
    Listed,
    Snapshot {
        replid: ReplId,
        offset: Offset,
        receiver: Option<SnapshotReceiver>,
        rdb: Vec<u8>,
    },
    Streaming {
        heard_at: Instant,
        is_overdue: bool,
    },
}

pub(super) struct ReplicaLink {
    generation: u64,
    /// Set if the link only announces this server to that peer.
    peer: Option<Address>,
    state: State,
    connection: Option<ConnectionId>,
    buffer: Vec<u8>,
    has_large_syncs: bool,
    master: Option<Address>,
    /// The connection for the snapshot, and its input.
    channel: Option<(ConnectionId, Vec<u8>)>,
    deadline: Instant,
    pause: Duration,
    acknowledges_fsyncs: bool,
}

/// The methods that return `bool` return whether the link still belongs to the current order.
impl ReplicaLink {
    pub(super) fn for_order(now: Now, generation: u64, has_large_syncs: bool, server: &Server) -> Vec<Self> {
        let link = |peer| ReplicaLink {
            generation,
            peer,
            state: State::Waiting,
            connection: None,
            buffer: Vec::new(),
            has_large_syncs,
            master: None,
            channel: None,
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
        self.connection == Some(connection) || self.channel.as_ref().is_some_and(|(id, _)| *id == connection)
    }

    pub(super) fn close(&mut self, out: &mut Outgoing) {
        out.effects.extend(self.connection.take().map(|connection| Effect::Close { connection }));
        self.close_channel(out);
        self.buffer.clear();
    }

    fn close_channel(&mut self, out: &mut Outgoing) {
        out.effects.extend(self.channel.take().map(|(connection, _)| Effect::Close { connection }));
    }

    pub(super) fn fail(&mut self, now: Now, reason: &str, server: &mut Server, out: &mut Outgoing) -> bool {
        if matches!(self.state, State::Loading(_)) {
            // The link notices the loss after the load.
            self.connection = None;
            return true;
        }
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
            State::Loading(waiting) => {
                self.deadline = now.mono + LOAD_POLL;
                if let Some(load) = waiting {
                    match server.link_begin_load(
                        now,
                        self.generation,
                        &load.snapshot,
                        &load.replid,
                        load.offset,
                    ) {
                        Ok(Some(_)) => out.load = waiting.take().map(|load| *load),
                        Ok(None) => {}
                        Err(_) => return false,
                    }
                    return true;
                }
                out.load.is_some()
                    || (self.begin_stream(now, server, out).is_ok()
                        && self.consume(now, server, out)
                        && (self.connection.is_some() || self.fail(now, "closed", server, out)))
            }
            State::Streaming { heard_at, is_overdue } if !*is_overdue => {
                let left = server.link_stream_silence_max().saturating_sub(now.mono.since(*heard_at));
                *is_overdue = left.is_zero();
                self.deadline = now.mono + ACK_PERIOD.min(left.max(LAST_READ));
                self.acknowledge(server, out).is_ok() || self.fail(now, "stale", server, out)
            }
            State::Listed if self.peer.is_none() => {
                self.pause = RETRY_FIRST;
                self.fail(now, "timed out", server, out)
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
        self.master = Some(terms.master.clone());
        let options = HandshakeOptions {
            membership: server.link_membership(),
            cluster_node_id: None,
            asks_for_fork: server.link_asks_for_fork(),
            shared_revision: server.link_shared_revision(now),
            snapshot_channel: self.has_large_syncs.then(|| server.link_sync_options()),
        };
        let mut handshake = Handshake::new(terms, options);
        if let Outcome::Send(argv) = handshake.start() {
            self.send(&argv, out);
        }
        self.state = State::Handshake { handshake: Box::new(handshake), listed_for };
        true
    }

    fn send(&self, argv: &[impl AsRef<[u8]>], out: &mut Outgoing) {
        let mut bytes = Vec::new();
        encode::command(&mut bytes, argv);
        let connection = self.channel.as_ref().map(|(id, _)| *id).or(self.connection);
        out.effects.extend(connection.map(|connection| Effect::Send { connection, bytes }));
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
        from: ConnectionId,
        bytes: &[u8],
        server: &mut Server,
        out: &mut Outgoing,
    ) -> bool {
        let channel = self.channel.as_mut().filter(|(id, _)| *id == from);
        channel.map_or(&mut self.buffer, |(_, input)| input).extend_from_slice(bytes);
        self.consume(now, server, out)
    }

    fn consume(&mut self, now: Now, server: &mut Server, out: &mut Outgoing) -> bool {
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
        let input = self.channel.as_mut().map_or(&mut self.buffer, |(_, input)| input);
        match &mut self.state {
            State::Waiting | State::Listed => self.buffer.clear(),
            State::Loading(_) => return Ok(false),
            State::Handshake { handshake, listed_for } => {
                self.deadline = now.mono + server.link_silence_max();
                let Some(line) = take_line(input) else { return Ok(false) };
                server.link_phase(now, generation, LinkPhase::Handshake)?;
                let outcome = handshake.answer(&line);
                if let Some(state) = handshake.take_shared_state() {
                    server.link_shared_state(now, &state);
                }
                if let Some(offset) = handshake.take_fork_offset() {
                    server.link_fork_offset(now, generation, offset)?;
                }
                match outcome {
                    Outcome::Send(argv) => {
                        if handshake.is_on_snapshot_channel() && self.channel.is_none() {
                            self.channel = self.master.clone().map(|master| (out.dial(master), Vec::new()));
                        }
                        self.send(&argv, out);
                    }
                    Outcome::Continue { replid } => {
                        server.link_continue(now, generation, replid)?;
                        self.begin_stream(now, server, out)?;
                    }
                    Outcome::Full { replid, offset } => {
                        server.link_phase(now, generation, LinkPhase::Sync { received: 0, total: None })?;
                        self.state = State::Snapshot { replid, offset, receiver: None, rdb: Vec::new() };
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
                let Some(line) = take_line(input) else { return Ok(false) };
                *receiver = Some(SnapshotReceiver::new(SnapshotFraming::parse(&line).ok_or("no snapshot")?));
            }
            State::Snapshot { replid, offset, receiver: Some(receiver), rdb } => {
                let chunk = receiver.take(&std::mem::take(input));
                rdb.extend(chunk.rdb);
                let Some(rest) = chunk.rest else { return Ok(false) };
                (*input, out.streaming_since) = (rest, None);
                let loaded = rdb::load(&rdb[..], server.link_seed(), None)?;
                if self.has_large_syncs && server.key_count() > 0 {
                    // The offset varies the duration without a draw from the world's RNG.
                    let done_at = now.mono + Duration::from_millis(*offset % LOAD_MAX_MS);
                    let load = DiskLoad {
                        snapshot: loaded,
                        done_at,
                        generation,
                        replid: replid.clone(),
                        offset: *offset,
                    };
                    (self.state, self.deadline) = (State::Loading(Some(Box::new(load))), now.mono);
                    self.close_channel(out);
                    return Ok(false);
                }
                server.link_install_snapshot(now, generation, loaded, replid.clone(), *offset)?;
                self.close_channel(out);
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
        Ok(!self.channel.as_ref().map_or(&self.buffer, |(_, input)| input).is_empty())
    }

    fn begin_stream(&mut self, now: Now, server: &mut Server, out: &mut Outgoing) -> Result<(), LinkFault> {
        out.streaming_since.get_or_insert(now.mono);
        self.state = State::Streaming { heard_at: now.mono, is_overdue: false };
        (self.deadline, self.acknowledges_fsyncs) = (now.mono + LAST_READ, false);
        self.acknowledge(server, out)
    }
}

/// Removes and returns the next line. Empty lines are keepalives.
pub fn take_line(buffer: &mut Vec<u8>) -> Option<Vec<u8>> {
    loop {
        let end = buffer.iter().position(|byte| *byte == b'\n')?;
        let line: Vec<u8> = buffer.drain(..=end).collect();
        if !line.trim_ascii_end().is_empty() {
            return Some(line.trim_ascii_end().to_vec());
        }
    }
}
