//! How others reach an I/O thread: they hand in errands and end its sleep. Nobody waits for it here.

use parking_lot::Mutex;
use rustls::ServerConnection;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Wake, Waker};

/// A connection that nobody serves yet.
pub enum Accepted {
    /// From whom, and TLS when that is agreed on.
    Tcp(std::net::TcpStream, SocketAddr, Option<Box<ServerConnection>>),
    /// Over the socket at that path.
    Unix(std::os::unix::net::UnixStream, Arc<str>),
}

/// What a thread is given to do besides its connections.
pub(super) enum Errand {
    Serve(Accepted),
    Do(fn()),
    OpenRing,
    End,
}

pub(super) struct Door {
    pub(super) errands: Mutex<Vec<Errand>>,
    pub(super) bell: Waker,
}

impl Door {
    pub(super) fn hand_in(&self, errand: Errand) {
        self.errands.lock().push(errand);
        self.bell.wake_by_ref();
    }
}

/// Ends a thread's sleep; one that is awake costs no system call.
pub(super) struct Alarm {
    pub(super) asleep: AtomicBool,
    pub(super) event: OwnedFd,
}

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.asleep.swap(false, Ordering::AcqRel) {
            // Fails only when so many wait to be heard already that it overflows.
            let _ = rustix::io::write(&self.event, &1_u64.to_ne_bytes());
        }
    }
}
