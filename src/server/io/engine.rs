//! The data server's engine behind its lock, shared by the I/O threads, with an inbox for other threads. Any
//! call that leaves work for the server loop wakes the loop.

use super::aof_writer::AofWriter;
use super::migration::Transfers;
use crate::base::config::server::ServerConfig;
use crate::base::resp::{Batch, Limits};
use crate::base::session::outbox::Hold;
use crate::base::session::{GateDecision, Outbox, Refusal, SessionId, Stop, Turn};
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::io::process::clock;
use crate::server::io::net::output::Output;
use crate::server::io::net::service::Service;
use crate::server::io::net::snapshot_copy::ReceivedBase;
use crate::server::migrate::{MigrateRequest, MigrateTransport};
use crate::server::{Gate, Input, Server};
use parking_lot::Mutex;
use slog::{Logger, error, warn};
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};
use std::task::Waker;
use tokio::sync::Notify;

/// Minimum interval between log lines for a persistent condition.
const ACCEPT_ERROR_LOG_INTERVAL: Duration = Duration::from_secs(5);
const SUSPECT_LOG_INTERVAL: Duration = Duration::from_millis(200);

/// The engine as connections see it.
pub(crate) struct Engine {
    pub(crate) server: Mutex<Server>,
    pub(crate) gate: Arc<Gate>,
    /// Set before any request is served.
    pub(crate) log: OnceLock<AofWriter>,
    /// Set before any request is served.
    transfers: OnceLock<Arc<Transfers>>,
    /// Maximum size of one argument and of a whole request.
    bulk_bytes_max: AtomicUsize,
    request_bytes_max: AtomicUsize,
    /// Seconds; 0: never.
    keepalive_s: AtomicU64,
    /// Whether a snapshot is in progress, cached by the loop so that connections can check without the lock.
    pub(crate) snapshot_in_progress: AtomicBool,
    /// Time of the last log line about an accept error.
    accept_error_logged_at: Mutex<Instant>,
    /// Time of the last log line about a suspicious connection.
    suspect_logged_at: Mutex<Instant>,
    /// Wakes the loop when actions are pending or a deadline has moved earlier.
    pub(crate) wakeup: Notify,
    /// Inputs from other threads, which the loop passes to the server.
    pub(crate) inbox: Mutex<Vec<Input>>,
    /// The file for the next `Action::BaseFromFullSync`.
    pub(super) received_base: Mutex<Option<ReceivedBase>>,
    pub(crate) logger: Logger,
}

impl Engine {
    pub(crate) fn new(mut server: Server, logger: Logger) -> Self {
        server.send_shared_bulks();
        Engine {
            gate: server.gate(),
            server: Mutex::new(server),
            log: OnceLock::new(),
            transfers: OnceLock::new(),
            bulk_bytes_max: AtomicUsize::new(0),
            request_bytes_max: AtomicUsize::new(0),
            keepalive_s: AtomicU64::new(0),
            snapshot_in_progress: AtomicBool::new(false),
            accept_error_logged_at: Mutex::new(Instant::ZERO),
            suspect_logged_at: Mutex::new(Instant::ZERO),
            wakeup: Notify::new(),
            inbox: Mutex::default(),
            received_base: Mutex::default(),
            logger,
        }
    }

    pub(crate) fn send_input(&self, input: Input) {
        self.inbox.lock().push(input);
        self.wakeup.notify_one();
    }

    /// The transfers of MIGRATE start and end without the loop, because waking it costs as much as a small transfer.
    pub(super) fn run_transfers_with(self: &Arc<Self>, transport: MigrateTransport) {
        let engine = Arc::downgrade(self);
        let _ = self.transfers.set(Transfers::new(transport, move |session, outcome| {
            if let Some(engine) = engine.upgrade() {
                engine.with_server(|server, now| server.end_transfer(now, session, outcome));
                engine.write_waiting();
            }
        }));
    }

    pub(super) fn start_transfer(&self, session: SessionId, request: MigrateRequest) {
        if let Some(transfers) = self.transfers.get() {
            transfers.start(session, request);
        }
    }

    /// Runs `work` under the engine lock, and wakes the loop if that left work for it.
    #[inline]
    fn with_server<T>(&self, work: impl FnOnce(&mut Server, Now) -> T) -> T {
        let mut server = self.server.lock();
        // Read under the lock: time never goes back from one batch to the next.
        let result = work(&mut server, clock::now());
        let needs_wakeup = server.take_wakeup();
        drop(server);
        if needs_wakeup {
            self.wakeup.notify_one();
        }
        result
    }

    #[inline]
    fn run_batch(
        &self,
        out: &mut Output,
        execute: impl FnOnce(&mut Server, Now, &mut Vec<u8>) -> Turn,
    ) -> Turn {
        let (mut transfer, mut shared_bulk) = (None, None);
        let turn = self.with_server(|server, now| {
            let turn = execute(server, now, &mut out.open);
            shared_bulk = server.take_shared_bulk();
            if turn.stop == Stop::Blocked {
                transfer = server.take_transfer();
            }
            turn
        });
        if let Some(bulk) = shared_bulk {
            out.insert(bulk.at, bulk.bytes);
        }
        if let Some((session, request)) = transfer {
            self.start_transfer(session, request);
        }
        turn
    }

    /// Applies the configured connection limits.
    pub(crate) fn set_limits(&self, config: &ServerConfig) {
        let bytes = |bytes| usize::try_from(bytes).unwrap_or(usize::MAX);
        self.bulk_bytes_max.store(bytes(config.proto_max_bulk_bytes), Relaxed);
        self.request_bytes_max.store(bytes(config.query_buffer_bytes_max), Relaxed);
        self.keepalive_s.store(config.tcp_keepalive_s, Relaxed);
    }

    /// Writes queued AOF bytes that no reply will flush.
    pub(crate) fn write_waiting(&self) {
        if let Some(log) = self.log.get() {
            log.write_if_waiting();
        }
    }
}

impl Service for Engine {
    fn open(
        &self,
        peer: SocketAddr,
        local: SocketAddr,
        outbox: Arc<Outbox>,
    ) -> Result<(SessionId, bool), Refusal> {
        self.with_server(|server, now| server.open(now, peer, local, outbox))
    }

    fn open_plaintext(
        &self,
        peer: SocketAddr,
        local: SocketAddr,
        outbox: Arc<Outbox>,
    ) -> Result<(SessionId, bool), Refusal> {
        self.with_server(|server, now| server.open_plaintext(now, peer, local, outbox))
    }

    fn open_unix(&self, path: &Arc<str>, outbox: Arc<Outbox>) -> Result<(SessionId, bool), Refusal> {
        self.with_server(|server, now| server.open_unix(now, path, outbox))
    }

    fn run(&self, id: SessionId, batch: &Batch, buffer: &[u8], out: &mut Output) -> Turn {
        self.run_batch(out, |server, now, out| {
            server.execute_batch(now, id, batch, buffer, &clock::mono, out)
        })
    }

    fn run_large(&self, id: SessionId, batch: &Batch, buffer: &Arc<Vec<u8>>, out: &mut Output) -> Turn {
        self.run_batch(out, |server, now, out| {
            server.set_large_request(Some(buffer.clone()));
            let turn = server.execute_batch(now, id, batch, buffer, &clock::mono, out);
            server.set_large_request(None);
            turn
        })
    }

    fn look_ahead(&self, first: SessionId, inputs: &[&[u8]]) {
        // Not worth waiting for another thread.
        if let Some(server) = self.server.try_lock() {
            server.look_ahead(first, inputs);
        }
    }

    fn has_idle_work(&self) -> bool {
        self.snapshot_in_progress.load(Relaxed)
    }

    fn do_idle_work(&self) -> bool {
        self.with_server(Server::walk_while_idle)
    }

    fn close(&self, id: SessionId) {
        self.server.lock().close(id);
    }

    fn passage(&self, hold: Hold) -> GateDecision {
        self.gate.passage(hold, clock::mono)
    }

    fn write_log(&self) {
        if let Some(log) = self.log.get() {
            log.write_now();
        }
    }

    fn on_passage(&self, waker: &Waker) {
        self.gate.register(waker);
    }

    fn on_passage_of(&self, hold: Hold, waker: &Waker) {
        self.gate.register_for(hold.batch, waker);
    }

    fn limits(&self) -> Limits {
        Limits {
            bulk_bytes_max: self.bulk_bytes_max.load(Relaxed),
            request_bytes_max: self.request_bytes_max.load(Relaxed),
            ..Limits::AFTER_AUTH
        }
    }

    fn keepalive(&self) -> Option<Duration> {
        Some(self.keepalive_s.load(Relaxed)).filter(|&seconds| seconds > 0).map(Duration::from_secs)
    }

    fn free_client_slots(&self) -> usize {
        self.with_server(|server, _| server.free_client_slots())
    }

    fn cannot_accept(&self, error: &std::io::Error) {
        let now = clock::mono();
        let mut logged_at = self.accept_error_logged_at.lock();
        if now.since(*logged_at) >= ACCEPT_ERROR_LOG_INTERVAL {
            *logged_at = now;
            error!(
                self.logger,
                "cannot accept connections: {error}; if descriptors ran out, raise ulimit -n or lower maxclients"
            );
        }
    }

    fn suspect(&self, peer: SocketAddr, what: &str) {
        let now = clock::mono();
        let mut logged_at = self.suspect_logged_at.lock();
        // Rate-limited so that repeated connections cannot fill the disk.
        if now.since(*logged_at) >= SUSPECT_LOG_INTERVAL {
            *logged_at = now;
            warn!(self.logger, "closed a connection: {what}"; "peer" => %peer);
        }
    }
}
