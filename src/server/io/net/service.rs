//! The interface between the data server's connections and its engine. A sentinel has few clients and serves
//! them in its own loop, see `sentinel_clients`.

use super::output::Output;
use crate::base::resp::{Batch, Limits};
use crate::base::session::outbox::Hold;
use crate::base::session::{GateDecision, Outbox, Refusal, SessionId, Turn};
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

/// Maximum number of connections that are read as one batch before any of them runs.
pub(crate) const TOGETHER_MAX: usize = 16;

pub(crate) trait Service: Send + Sync + 'static {
    /// Opens a session for a new connection. Returns its ID and whether it is already authenticated, or the
    /// refusal.
    fn open(
        &self,
        peer: SocketAddr,
        local: SocketAddr,
        outbox: Arc<Outbox>,
    ) -> Result<(SessionId, bool), Refusal>;

    /// Like `open`, for a TCP connection without TLS.
    fn open_plaintext(
        &self,
        peer: SocketAddr,
        local: SocketAddr,
        outbox: Arc<Outbox>,
    ) -> Result<(SessionId, bool), Refusal> {
        self.open(peer, local, outbox)
    }

    /// Like `open`, for a connection to the Unix socket at `path`.
    fn open_unix(&self, _path: &Arc<str>, _outbox: Arc<Outbox>) -> Result<(SessionId, bool), Refusal> {
        Err(Refusal::Protected)
    }

    /// Runs the requests in `batch`, which were parsed from `buffer`. Pending outbox data is written before
    /// their replies. Deferred replies are delivered through the outbox.
    fn run(&self, id: SessionId, batch: &Batch, buffer: &[u8], out: &mut Output) -> Turn;

    /// Like `run`, but a stored value may keep a reference to `buffer`.
    fn run_large(&self, id: SessionId, batch: &Batch, buffer: &Arc<Vec<u8>>, out: &mut Output) -> Turn {
        self.run(id, batch, buffer, out)
    }

    /// A prefetch hint: the `inputs` of several sessions, including `first`, will probably run next.
    fn look_ahead(&self, _first: SessionId, _inputs: &[&[u8]]) {}

    /// Whether there is background work for [`Service::do_idle_work`]. Called after every turn.
    fn has_idle_work(&self) -> bool {
        false
    }

    /// Does about 100 µs of background work while no client is waiting. Returns whether there was any.
    fn do_idle_work(&self) -> bool {
        false
    }

    /// The connection is gone.
    fn close(&self, id: SessionId);

    /// Request size limits for an authenticated session.
    fn limits(&self) -> Limits {
        Limits::AFTER_AUTH
    }

    /// Maximum bytes of unsent replies for a client that keeps sending without reading. Beyond this, it is
    /// not read from until it reads.
    fn untaken_bytes_max(&self) -> usize {
        1 << 30
    }

    /// Idle time before TCP keepalive probes start. `None` disables them.
    fn keepalive(&self) -> Option<Duration> {
        None
    }

    /// The number of further connections that `maxclients` allows. TLS handshakes may use their descriptors.
    fn free_client_slots(&self) -> usize {
        0
    }

    /// Reports a failed `accept`.
    fn cannot_accept(&self, _error: &std::io::Error) {}

    /// Checks the write gate, immediately before replies that acknowledge writes are sent.
    fn passage(&self, _: Hold) -> GateDecision {
        GateDecision::Open
    }

    /// Writes the AOF data that [`GateDecision::Unwritten`] waits for, as far as currently possible.
    fn write_log(&self) {}

    /// Registers a waker for when the result of [`Service::passage`] may have changed.
    fn on_passage(&self, _: &Waker) {}

    /// Like [`Service::on_passage`], for this hold only.
    fn on_passage_of(&self, _: Hold, waker: &Waker) {
        self.on_passage(waker);
    }

    /// Logs suspicious behaviour that no normal client shows.
    fn suspect(&self, peer: SocketAddr, what: &str);
}

/// The ring of a data server's I/O thread.
pub(super) type Ring = crate::io::net::ring::SizedRing<TOGETHER_MAX>;
