//! The handle that other threads use to send messages to an I/O thread and wake it. Senders never wait for
//! the thread.

use parking_lot::Mutex;
use rustls::ServerConnection;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Wake, Waker};

/// An accepted connection that is not assigned to a thread yet.
pub(crate) enum Accepted {
    /// The stream, the peer's address, and the TLS session if one was negotiated.
    Tcp(std::net::TcpStream, SocketAddr, Option<Box<ServerConnection>>),
    /// The stream and the path of the Unix socket.
    Unix(std::os::unix::net::UnixStream, Arc<str>),
}

/// A message to an I/O thread.
pub(super) enum ThreadMessage {
    Serve(Accepted),
    Do(fn()),
    OpenRing,
    End,
}

pub(super) struct ThreadHandle {
    pub(super) messages: Mutex<Vec<ThreadMessage>>,
    pub(super) waker: Waker,
}

impl ThreadHandle {
    pub(super) fn send(&self, message: ThreadMessage) {
        self.messages.lock().push(message);
        self.waker.wake_by_ref();
    }
}

/// Wakes a sleeping thread. Waking a running thread costs no system call.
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
            // Fails only if the counter would overflow, and then a wakeup is already pending.
            let _ = rustix::io::write(&self.event, &1_u64.to_ne_bytes());
        }
    }
}
