//! How other threads reach a worker. A sender never waits for it.

use crate::io::net::socket::Socket;
use crate::proxy::io::stop::PendingCancel;
use crate::proxy::{LinkId, Topology};
use parking_lot::Mutex;
use rustix::event::{EventfdFlags, eventfd};
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

pub(super) enum Message {
    Client(Accepted),
    LinkConnected(ClientKey, LinkId, Dialed),
    /// The attempt failed, or the server's host name has moved to another address since.
    LinkFailed(ClientKey, LinkId),
    Topology(Arc<Topology>),
    CancelBlocking(PendingCancel),
    /// The process ends after this time at the latest.
    PortClosed(Duration),
    Drain,
}

pub(super) struct Accepted {
    pub(super) socket: Socket,
    pub(super) peer: SocketAddr,
    /// The secret from which the core derives session IDs.
    pub(super) seed: [u8; 16],
    pub(super) slot: ClientSlot,
}

pub(super) struct Dialed {
    pub(super) socket: Socket,
    pub(super) server: SocketAddr,
    pub(super) is_loopback: bool,
}

/// Identifies a client within its worker.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct ClientKey {
    pub(super) index: usize,
    /// Never reused, so that a late message cannot reach the next client with this index.
    pub(super) serial: u64,
}

pub(super) struct Inbox {
    messages: Mutex<Vec<Message>>,
    event: OwnedFd,
    clients: AtomicUsize,
    missed_checks: AtomicUsize,
}

impl Inbox {
    pub(super) fn new() -> io::Result<Arc<Self>> {
        let event = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        Ok(Arc::new(Inbox {
            messages: Mutex::default(),
            event,
            clients: AtomicUsize::new(0),
            missed_checks: AtomicUsize::new(0),
        }))
    }

    pub(super) fn send(&self, message: Message) {
        let mut messages = self.messages.lock();
        let is_first = messages.is_empty();
        messages.push(message);
        drop(messages);
        if is_first {
            self.wake();
        }
    }

    fn wake(&self) {
        // Fails only if the 64-bit counter would overflow.
        let _ = rustix::io::write(&self.event, &1_u64.to_ne_bytes());
    }

    /// Returns how many earlier checks the worker has not reacted to.
    pub(super) fn check_liveness(&self) -> usize {
        let missed = self.missed_checks.fetch_add(1, Relaxed);
        self.wake();
        missed
    }

    pub(super) fn take(&self) -> Vec<Message> {
        self.missed_checks.store(0, Relaxed);
        std::mem::take(&mut *self.messages.lock())
    }

    pub(super) fn clients(&self) -> usize {
        self.clients.load(Relaxed)
    }

    pub(super) fn reserve(self: &Arc<Self>) -> ClientSlot {
        self.clients.fetch_add(1, Relaxed);
        ClientSlot(self.clone())
    }
}

impl AsFd for Inbox {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.event.as_fd()
    }
}

/// Counts as a client of its worker until it is dropped.
pub(super) struct ClientSlot(Arc<Inbox>);

impl ClientSlot {
    pub(super) fn worker(&self) -> Arc<Inbox> {
        self.0.clone()
    }
}

impl Drop for ClientSlot {
    fn drop(&mut self) {
        self.0.clients.fetch_sub(1, Relaxed);
    }
}
