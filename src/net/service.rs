//! What stands behind the connections of the data server, as one of them sees it. (A sentinel has few clients and
//! serves them in its own loop, see `served`.)

use crate::resp::{Batch, Limits};
use crate::session::outbox::Hold;
use crate::session::{Outbox, Passage, Refusal, SessionId, Turn};
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

/// Most connections that are read before the first of them is run.
pub const TOGETHER_MAX: usize = 16;

pub trait Service: Send + Sync + 'static {
    /// A connection came: its session and whether it may speak already, or why it is not taken.
    fn open(
        &self,
        peer: SocketAddr,
        local: SocketAddr,
        outbox: Arc<Outbox>,
    ) -> Result<(SessionId, bool), Refusal>;

    /// The same for one that came over the socket in the file system at `path`.
    fn open_unix(&self, _path: &Arc<str>, _outbox: Arc<Outbox>) -> Result<(SessionId, bool), Refusal> {
        Err(Refusal::Protected)
    }

    /// Runs the requests of `batch`, cut from `buffer`; what was in the session's outbox goes before
    /// their replies. How late replies come: through the outbox.
    fn run(&self, id: SessionId, batch: &Batch, buffer: &[u8], out: &mut Vec<u8>) -> Turn;

    /// What several sessions have sent, of which `first` is one, is about to be run. A hint: it may not be.
    fn look_ahead(&self, _first: SessionId, _inputs: &[&[u8]]) {}

    /// Whether [`Service::use_lull`] is worth a call; asked after every turn.
    fn wants_lull(&self) -> bool {
        false
    }

    /// Clients have just been answered and nobody waits: the moment for a tenth of a millisecond of other work.
    /// Whether there was any.
    fn use_lull(&self) -> bool {
        false
    }

    /// The connection is gone.
    fn close(&self, id: SessionId);

    /// What one request of an authenticated session may hold.
    fn limits(&self) -> Limits {
        Limits::AFTER_AUTH
    }

    /// Replies that may wait for a client who asks on without taking them; then he is not read from until he does.
    fn untaken_bytes_max(&self) -> usize {
        1 << 30
    }

    /// A client that is silent for so long is asked whether it is still there; `None`: never.
    fn keepalive(&self) -> Option<Duration> {
        None
    }

    /// A connection that was waiting to be accepted could not be.
    fn cannot_accept(&self, _error: &std::io::Error) {}

    /// Asked right before replies that acknowledge writes leave.
    fn passage(&self, _: Hold) -> Passage {
        Passage::Open
    }

    /// Hands to the kernel what [`Passage::Unwritten`] waits for, as far as that works now.
    fn write_log(&self) {}

    /// Wakes when an answer of [`Service::passage`] may have changed.
    fn on_passage(&self, _: &Waker) {}

    /// For the log: what a peer did that no client does.
    fn suspect(&self, peer: SocketAddr, what: &str);
}
