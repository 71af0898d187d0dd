//! One client: its core, its socket and its links. Turns the results of I/O into inputs, and executes actions.

use super::Context;
use super::dial::{self, DialTask};
use super::inbox::{Accepted, ClientKey, ClientSlot, Dialed};
use crate::base::session::outbox::GRACEFUL_CLOSE_MAX;
use crate::base::stdx::time::{Duration, Instant};
use crate::io::net::socket::Socket;
use crate::io::net::{send_queue, tls};
use crate::proxy::io::listener::CLOSE_LIMIT;
use crate::proxy::io::stop::PendingCancel;
use crate::proxy::{self, Action, CloseReason, Input, LinkId, Socket as SocketId, Topology};
use rustix::event::epoll::EventFlags;
use slog::debug;
use smallvec::SmallVec;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

const CLOSE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Connection {
    pub(super) key: ClientKey,
    context: Arc<Context>,
    core: proxy::Client,
    peer: SocketAddr,
    /// The open sockets. The client's is the first until it fails.
    endpoints: SmallVec<Endpoint, 2>,
    /// One for each link that the core wants, connected or not.
    dials: SmallVec<(LinkId, DialTask), 1>,
    /// Links that the core has dropped, and that are not closed yet.
    dropped_links: Vec<Socket>,
    is_at_eof: bool,
    /// Epoll has reported that the client can neither send nor receive.
    has_hung_up: bool,
    pending_cancel: Option<PendingCancel>,
    closing: Option<Closing>,
    slot: ClientSlot,
}

pub(super) struct Endpoint {
    pub(super) id: SocketId,
    pub(super) socket: Socket,
    /// `None` for the client's socket.
    pub(super) server: Option<SocketAddr>,
    is_shut_down: bool,
}

impl Endpoint {
    fn new(id: SocketId, socket: Socket, server: Option<SocketAddr>) -> Self {
        Endpoint { id, socket, server, is_shut_down: false }
    }

    fn shut_down(&mut self) {
        if !std::mem::replace(&mut self.is_shut_down, true) {
            self.socket.shutdown();
        }
    }
}

/// The core has ended. Requests are discarded until the client has its last replies, because closing a socket
/// with unread input would destroy them.
struct Closing {
    reason: CloseReason,
    next_check: Instant,
    since: Instant,
    /// Moves on while the client keeps reading.
    limit: Instant,
}

/// Distinguishes the sockets of one client in epoll events.
pub(super) fn tag(id: SocketId) -> u32 {
    match id {
        SocketId::Client => 0,
        SocketId::Link(link) => link.0 as u32 | (1 << 31),
    }
}

impl Connection {
    pub(super) fn new(
        key: ClientKey,
        accepted: Accepted,
        topology: Arc<Topology>,
        context: Arc<Context>,
        now: Instant,
    ) -> Self {
        let Accepted { socket, peer, seed, slot } = accepted;
        context.metrics.accepted.fetch_add(1, Relaxed);
        context.metrics.plaintext_clients.fetch_add(usize::from(socket.is_plain()), Relaxed);
        Connection {
            key,
            core: proxy::Client::new(context.core.clone(), peer, seed, topology, now),
            context,
            peer,
            endpoints: SmallVec::from([Endpoint::new(SocketId::Client, socket, None)]),
            dials: SmallVec::new(),
            dropped_links: Vec::new(),
            is_at_eof: false,
            has_hung_up: false,
            pending_cancel: None,
            closing: None,
            slot,
        }
    }

    pub(super) fn endpoints(&self) -> &[Endpoint] {
        &self.endpoints
    }

    pub(super) fn endpoint(&self, id: SocketId) -> Option<&Endpoint> {
        self.endpoints.iter().find(|endpoint| endpoint.id == id)
    }

    pub(super) fn endpoint_mut(&mut self, id: SocketId) -> Option<&mut Endpoint> {
        self.endpoints.iter_mut().find(|endpoint| endpoint.id == id)
    }

    pub(super) fn update_readiness(&mut self, socket_tag: u32, flags: EventFlags) {
        if let Some(endpoint) = self.endpoints.iter_mut().find(|endpoint| tag(endpoint.id) == socket_tag) {
            endpoint.socket.update_readiness(flags);
            self.has_hung_up |= endpoint.id == SocketId::Client && flags.contains(EventFlags::HUP);
        }
    }

    pub(super) fn can_read(&self, endpoint: &Endpoint) -> bool {
        endpoint.socket.is_readable()
            && !(self.is_at_eof && endpoint.id == SocketId::Client)
            && (self.closing.is_some()
                || self.core.wants_read(endpoint.id)
                || self.is_closed_client(endpoint))
    }

    /// Its socket can receive no more. Reading the rest at once loses no request, and shows the core when it closed.
    fn is_closed_client(&self, endpoint: &Endpoint) -> bool {
        endpoint.id == SocketId::Client && (self.has_hung_up || endpoint.socket.is_peer_closed())
    }

    pub(super) fn can_write(&self, endpoint: &Endpoint) -> bool {
        endpoint.socket.is_writable() && !endpoint.is_shut_down && self.has_output(endpoint)
    }

    fn has_output(&self, endpoint: &Endpoint) -> bool {
        !self.output(endpoint.id).is_empty() || endpoint.socket.has_buffered_output()
    }

    pub(super) fn output(&self, id: SocketId) -> &[u8] {
        self.core.output(id)
    }

    /// Whether I/O is possible without a further epoll event.
    pub(super) fn has_work(&self) -> bool {
        self.endpoints.iter().any(|endpoint| self.can_read(endpoint) || self.can_write(endpoint))
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.closing.as_ref().map_or_else(|| self.core.deadline(), |closing| Some(closing.next_check))
    }

    pub(super) fn handle(&mut self, now: Instant, input: Input<'_>) {
        self.core.handle(now, input);
        self.execute_actions(now);
    }

    pub(super) fn cancel_blocking_commands(&mut self, now: Instant, pending: Option<PendingCancel>) {
        self.core.cancel_blocking_commands(now);
        self.pending_cancel = pending;
        self.execute_actions(now);
    }

    /// Returns whether links are left for [`Connection::close_dropped_links`]. Closing those of all idle clients at
    /// once would prolong the pause of the busy ones.
    pub(super) fn handle_topology(&mut self, now: Instant, topology: Arc<Topology>) -> bool {
        self.core.handle(now, Input::Topology(topology));
        while let Some(action) = self.core.poll_action() {
            match action {
                Action::Disconnect(link) => {
                    let socket = self.remove(SocketId::Link(link));
                    self.dropped_links.extend(socket);
                }
                action => self.execute(now, action),
            }
        }
        !self.dropped_links.is_empty()
    }

    pub(super) fn close_dropped_links(&mut self) {
        self.dropped_links = Vec::new();
    }

    fn execute_actions(&mut self, now: Instant) {
        while let Some(action) = self.core.poll_action() {
            self.execute(now, action);
        }
    }

    fn execute(&mut self, now: Instant, action: Action) {
        match action {
            Action::Connect { link, address } => {
                // The client has only one descriptor per shard.
                self.close_dropped_links();
                self.dials
                    .push((link, dial::start(&self.context, self.slot.worker(), self.key, link, address)));
            }
            Action::Disconnect(link) => drop(self.remove(SocketId::Link(link))),
            Action::RefreshTopology => self.context.discovery.refresh(),
            Action::Close(reason) => self.begin_close(now, reason),
        }
    }

    pub(super) fn handle_connected(&mut self, now: Instant, link: LinkId, dialed: Dialed) {
        if self.dials.iter().any(|(wanted, _)| *wanted == link) {
            self.context.metrics.links.fetch_add(1, Relaxed);
            self.endpoints.push(Endpoint::new(SocketId::Link(link), dialed.socket, Some(dialed.server)));
            self.handle(now, Input::Connected { link, is_loopback: dialed.is_loopback });
        }
    }

    pub(super) fn handle_closed(&mut self, now: Instant, id: SocketId) {
        self.remove(id);
        self.handle(now, Input::Closed(id));
    }

    pub(super) fn handle_read(&mut self, now: Instant, id: SocketId, result: io::Result<&[u8]>) {
        // Many TLS peers close without `close_notify`. RESP frames have lengths, so truncation is still detected.
        let is_eof = result
            .as_ref()
            .map_or_else(|error| error.kind() == ErrorKind::UnexpectedEof, |bytes| bytes.is_empty());
        match result {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            _ if is_eof && id == SocketId::Client => {
                self.is_at_eof = true;
                self.handle(now, Input::ClientEof);
            }
            Ok([]) | Err(_) => {
                self.log_lost_link(id, result.err());
                self.handle_closed(now, id);
            }
            Ok(_) if self.closing.is_some() => {}
            Ok(bytes) => {
                if !self.context.has_server_replied.load(Relaxed) && id != SocketId::Client {
                    self.context.has_server_replied.store(true, Relaxed);
                }
                self.handle(now, Input::Received(id, bytes));
            }
        }
    }

    /// Writes the socket's output with its own system call, without informing the core.
    pub(super) fn write(&mut self, id: SocketId) -> io::Result<usize> {
        let Some(endpoint) = self.endpoints.iter_mut().find(|endpoint| endpoint.id == id) else {
            return Ok(0);
        };
        match self.core.output(id) {
            [] => endpoint.socket.flush().map(|()| 0),
            bytes => endpoint.socket.write(bytes),
        }
    }

    /// Only informs the core. Its actions wait for [`Connection::settle`], so that all writes of a batch are
    /// accounted for before a close writes the rest.
    pub(super) fn handle_written(&mut self, now: Instant, id: SocketId, result: io::Result<usize>) {
        match result {
            Ok(0) => {}
            Ok(count) => {
                if let Some(closing) = &mut self.closing {
                    closing.limit = now + GRACEFUL_CLOSE_MAX;
                }
                self.core.handle(now, Input::Written(id, count));
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            // The socket is still read to its end: a link may hold replies, or the reason for the close.
            Err(_) => {
                self.has_hung_up |= id == SocketId::Client;
                if let Some(endpoint) = self.endpoint_mut(id) {
                    endpoint.shut_down();
                }
            }
        }
    }

    /// Ends a turn. Returns whether the connection is finished.
    pub(super) fn settle(&mut self, now: Instant) -> bool {
        self.execute_actions(now);
        self.pending_cancel.take_if(|_| !self.core.awaits_element());
        // No read reports the failure of a client that is past its EOF.
        if self.has_hung_up && self.endpoint(SocketId::Client).is_some_and(|client| !self.can_read(client)) {
            self.handle_closed(now, SocketId::Client);
        }
        for endpoint in &mut self.endpoints {
            if matches!(endpoint.id, SocketId::Link(link) if self.core.has_ended_output(link))
                && !endpoint.socket.has_buffered_output()
            {
                endpoint.shut_down();
            }
        }
        if self.closing.is_none() || !self.continue_close(now) {
            return false;
        }
        self.remove(SocketId::Client);
        true
    }

    fn begin_close(&mut self, now: Instant, reason: CloseReason) {
        self.close_dropped_links();
        self.context.metrics.count_close(reason);
        let (peer, why) = (self.peer, reason.explanation());
        // No server sees a malformed request, so only the proxy can log it.
        if reason.is_normal() && reason != CloseReason::ProtocolError {
            debug!(self.context.logger, "closing the client {peer}: {why}");
        } else {
            let cause = self.core.timeout_cause().map(|it| format!(" ({it})")).unwrap_or_default();
            self.context.warnings.log(reason.name(), format_args!("closing the client {peer}: {why}{cause}"));
        }
        while let Some((link, _)) = self.dials.pop() {
            // If the server does not get the end of the session, the session expires.
            let _ = self.write(SocketId::Link(link));
            self.remove(SocketId::Link(link));
        }
        self.closing = Some(Closing {
            reason,
            next_check: now + CLOSE_CHECK_INTERVAL,
            since: now,
            limit: now + GRACEFUL_CLOSE_MAX,
        });
    }

    /// Returns whether the client's socket can be dropped.
    fn continue_close(&mut self, now: Instant) -> bool {
        let is_written = !self.endpoints.iter().any(|client| self.has_output(client));
        let (Some(closing), Some(client)) = (&mut self.closing, self.endpoints.first_mut()) else {
            return true;
        };
        let is_due = now >= closing.next_check;
        if is_due {
            closing.next_check = now + CLOSE_CHECK_INTERVAL;
        }
        // A worker whose command was cancelled would reconnect to this process, and be closed a second time.
        if closing.reason == CloseReason::Drained
            && self.context.is_port_open.load(Relaxed)
            && !self.is_at_eof
        {
            return false;
        }
        if is_written {
            client.shut_down();
        }
        // During a restart, new clients wait until this process has ended. A subscriber has no replies to lose.
        let (is_draining, is_late) =
            (self.context.is_draining.load(Relaxed), now >= closing.since + CLOSE_LIMIT);
        let is_delivered = || is_due && (is_late || is_draining) && send_queue::is_empty(&client.socket);
        now >= closing.limit
            || (is_draining && is_late && self.core.is_subscribed())
            || (is_written && (self.is_at_eof || is_delivered()))
    }

    fn remove(&mut self, id: SocketId) -> Option<Socket> {
        self.dials.retain(|(link, _)| SocketId::Link(*link) != id);
        let index = self.endpoints.iter().position(|endpoint| endpoint.id == id)?;
        let (socket, metrics) = (self.endpoints.remove(index).socket, &self.context.metrics);
        match id {
            SocketId::Client => metrics.plaintext_clients.fetch_sub(usize::from(socket.is_plain()), Relaxed),
            SocketId::Link(_) => metrics.links.fetch_sub(1, Relaxed),
        };
        Some(socket)
    }

    /// Logs only the causes that an ordinary failover does not explain.
    fn log_lost_link(&self, id: SocketId, error: Option<io::Error>) {
        let Some(Endpoint { server: Some(server), socket, .. }) = self.endpoint(id) else {
            return;
        };
        let cause = match error.as_ref().and_then(tls::fault_of) {
            Some(fault) => fault.sentence(),
            None if error.is_some_and(|error| error.kind() == ErrorKind::TimedOut) => "it timed out",
            None if !self.context.has_server_replied.load(Relaxed) && socket.is_plain() => {
                "it closed before the first reply; if that is a TLS port, add --server-tls"
            }
            None => return,
        };
        self.context.warnings.log("link", format_args!("lost a connection to the server {server}: {cause}"));
    }
}
