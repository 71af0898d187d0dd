//! The state machine of one client connection. It owns the components and routes inputs between them.

mod decision;
mod dispatcher;
mod ending;
mod fanout;
mod flow;
mod links;
mod notifications;
mod reader;
mod transaction;

pub(super) use ending::DRAIN_BUSY_MAX;

use super::context::Context;
use super::link::Link;
use super::topology::HOME;
use super::{Action, CloseReason, Counter, Input, LinkId, Outcome, Shared, Socket, Topology};
use crate::base::stdx::time::{Duration, Instant};
use dispatcher::Dispatcher;
use flow::FlowControl;
use links::Links;
use notifications::Notifications;
use reader::RequestReader;
use std::net::SocketAddr;
use std::sync::Arc;

/// How long after any traffic the proxy confirms replies and frees spare memory.
const CLEANUP_DELAY: Duration = Duration::from_millis(500);
/// The same as on a bundled server.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// After each [`Client::handle`], the actions, output, read interest and deadline may have changed.
pub struct Client {
    cx: Context,
    reader: RequestReader,
    dispatcher: Dispatcher,
    links: Links,
    flow: FlowControl,
    notifications: Notifications,
    /// When the reader last stopped being empty.
    first_input_at: Instant,
    last_input_at: Instant,
    last_output_at: Instant,
    eof_at: Option<Instant>,
    /// The client's socket has failed. Its remaining requests run, and their replies are discarded.
    is_gone: bool,
    login_deadline: Option<Instant>,
    cleanup_at: Option<Instant>,
    /// Why the client is closed once its requests are answered, and since when.
    drain: Option<(CloseReason, Instant)>,
    is_closed: bool,
}

impl Client {
    /// `seed` must be random and secret, because session IDs are derived from it.
    pub fn new(
        shared: Arc<Shared>,
        peer: SocketAddr,
        seed: [u8; 16],
        topology: Arc<Topology>,
        now: Instant,
    ) -> Self {
        Client {
            reader: RequestReader::default(),
            dispatcher: Dispatcher::default(),
            links: Links::new(&topology),
            flow: FlowControl::new(&shared),
            notifications: Notifications::default(),
            cx: Context::new(shared, peer, seed, topology, now),
            first_input_at: now,
            last_input_at: now,
            last_output_at: now,
            eof_at: None,
            is_gone: false,
            login_deadline: None,
            cleanup_at: Some(now + CLEANUP_DELAY),
            drain: None,
            is_closed: false,
        }
    }

    pub fn handle(&mut self, now: Instant, input: Input<'_>) {
        self.cx.now = now;
        if self.is_closed && !matches!(input, Input::Written(..)) {
            return;
        }
        if let Err(reason) = self.handle_input(input) {
            self.is_closed = true;
            self.cx.replies.write_prefix();
            self.links.iter_mut().for_each(|link| link.release_session(&self.cx, reason));
            self.cx.actions.push_back(Action::Close(reason));
        }
    }

    pub fn poll_action(&mut self) -> Option<Action> {
        self.cx.actions.pop_front()
    }

    /// The next bytes to write. More may follow once they are written.
    pub fn output(&self, socket: Socket) -> &[u8] {
        match socket {
            Socket::Client if self.cx.replies.batch_deadline().is_some() && !self.is_closed => &[],
            Socket::Client => self.cx.replies.output().front(),
            Socket::Link(id) => self.links.find(id).map_or(&[], Link::output),
        }
    }

    /// Whether the shell must shut down the link's sending side now.
    pub(super) fn has_ended_output(&self, link: LinkId) -> bool {
        self.links.find(link).is_some_and(|link| link.is_cancelled() && link.output().is_empty())
    }

    /// Why no master could serve the client, if it was closed for that. The client itself gets no error.
    pub(super) fn timeout_cause(&self) -> Option<&str> {
        self.cx.timeout_cause.as_deref()
    }

    pub(super) fn is_subscribed(&self) -> bool {
        self.cx.pushes.is_subscribed()
    }

    pub fn wants_read(&self, socket: Socket) -> bool {
        match socket {
            _ if self.is_closed => false,
            Socket::Client => self.eof_at.is_none() && self.flow.reads_client() && !self.refuses_requests(),
            Socket::Link(id) => {
                self.links.find(id).is_some_and(|link| self.flow.reads_link(&self.cx, &self.links, link))
            }
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        let own = [
            self.cleanup_at,
            self.login_deadline,
            self.flow.deadline(),
            self.topology_deadline(),
            self.cancel_deadline(),
            self.requests_end_at().filter(|&at| self.cx.now < at),
            self.close_deadline(),
            self.cx.replies.batch_deadline(),
            self.idle_deadline(),
            self.notifications.deadline(),
        ];
        own.into_iter()
            .chain(self.links.iter().map(Link::deadline))
            .flatten()
            .min()
            .filter(|_| !self.is_closed)
    }

    fn handle_input(&mut self, input: Input<'_>) -> Outcome {
        let now = self.cx.now;
        if matches!(input, Input::Received(..) | Input::Written(Socket::Client, _))
            && self.cleanup_at.is_none()
        {
            self.cleanup_at = Some(now + CLEANUP_DELAY);
        }
        match input {
            Input::Received(Socket::Client, bytes) => {
                if self.reader.is_empty() {
                    self.first_input_at = now;
                }
                self.last_input_at = now;
                self.reader.extend(bytes);
                self.limit_pipeline();
            }
            Input::Received(Socket::Link(id), bytes) => self.receive(id, bytes)?,
            Input::Written(Socket::Client, count) => {
                self.cx.replies.consume(count);
                self.flow.note_progress();
                self.last_output_at = now;
                if self.is_closed {
                    return Ok(());
                }
                if self.reader.is_empty() {
                    return self.update_flow();
                }
            }
            Input::Written(Socket::Link(id), count) => {
                if let Some(link) = self.links.find_mut(id) {
                    link.consume(count);
                }
                return Ok(());
            }
            Input::ClientEof => self.eof_at = self.eof_at.or(Some(now)),
            Input::Closed(Socket::Client) => self.on_client_failed(),
            Input::Closed(Socket::Link(id)) => {
                if let Some(link) = self.links.find_mut(id) {
                    link.on_closed(&mut self.cx)?;
                }
            }
            Input::Connected { link, is_loopback } => {
                if let Some(link) = self.links.find_mut(link) {
                    link.on_connected(&self.cx, is_loopback);
                }
            }
            Input::Topology(topology) => {
                self.links.set_topology(&mut self.cx, topology)?;
                if self.cx.requires_login.is_none() {
                    self.cleanup_at.get_or_insert(now + CLEANUP_DELAY);
                }
            }
            Input::Timer if self.idle_deadline().is_some_and(|at| now >= at) => {
                return Err(CloseReason::Killed);
            }
            Input::Timer => {
                self.cx.may_need_notification = true;
                self.maybe_clean_up();
            }
            Input::PortClosed { exit_at } => {
                self.cx.may_need_notification = true;
                self.notifications.on_port_closed(exit_at);
            }
            Input::Drain => self.drain = self.drain.or(Some((CloseReason::Drained, now))),
        }
        self.advance()
    }

    fn receive(&mut self, id: LinkId, mut bytes: &[u8]) -> Outcome {
        while let Some(link) = self.links.find_mut(id) {
            link.receive(&mut self.cx, std::mem::take(&mut bytes))?;
            if !self.inspect_reply()? {
                break;
            }
        }
        Ok(())
    }

    /// Returns whether a link had left a reply to inspect.
    fn inspect_reply(&mut self) -> Outcome<bool> {
        let Some(inspected) = self.cx.inspected.take() else { return Ok(false) };
        self.dispatcher.inspect(&mut self.cx, &mut self.links, &inspected).map(|()| true)
    }

    fn advance(&mut self) -> Outcome {
        self.check_abandoned()?;
        loop {
            self.cx.needs_another_pass = false;
            if self.is_gone {
                self.cx.replies.discard_output();
            }
            self.links.maybe_reroute(&mut self.cx)?;
            if self.topology_deadline().is_none() {
                self.dispatcher.poll(
                    &mut self.cx,
                    &mut self.reader,
                    &mut self.links,
                    self.flow.bytes_max(),
                )?;
            }
            if self.reader.is_incomplete() {
                self.ensure_link();
            }
            self.cx.has_undispatched_input = !self.reader.is_empty();
            self.links.poll(&mut self.cx)?;
            self.cx.needs_another_pass |= self.is_gone && self.cx.replies.output().len() > 0;
            if !self.inspect_reply()? && !self.cx.needs_another_pass {
                break;
            }
        }
        if self.cx.may_need_notification {
            self.notify();
        }
        self.check_login()?;
        if self.cx.pushes.has_gap() && self.drain.is_none() {
            self.cx.shared.add(Counter::SubscriptionGaps, 1);
            self.drain = Some((CloseReason::MessagesLost, self.cx.now));
        }
        self.update_flow()
    }

    /// Time in which the login may be waiting for a master does not count.
    fn check_login(&mut self) -> Outcome {
        if !self.cx.lacks_login() || self.links.iter().any(Link::is_delayed) {
            self.login_deadline = None;
        } else if self.cx.now >= *self.login_deadline.get_or_insert(self.cx.now + LOGIN_TIMEOUT) {
            return Err(CloseReason::Killed);
        }
        Ok(())
    }

    /// Applies back-pressure, or closes a client that is finished.
    fn update_flow(&mut self) -> Outcome {
        self.check_finished()?;
        self.cx.replies.end_batch_if_due(self.cx.now, self.flow.bytes_max());
        self.flow.update(&self.cx, &self.reader, &self.links, self.dispatcher.transaction())
    }

    /// Requests cannot be routed until a sentinel says whether the name is a group or a cluster.
    fn topology_deadline(&self) -> Option<Instant> {
        let is_waiting = !self.cx.topology.is_known() && !self.reader.is_empty();
        is_waiting.then(|| self.first_input_at + self.cx.wait()).filter(|&at| self.cx.now < at)
    }

    /// No shard sees all of a client's requests, so the proxy applies the servers' `timeout`.
    fn idle_deadline(&self) -> Option<Instant> {
        let timeout = self.cx.idle_timeout?;
        let is_waiting = !self.cx.replies.is_empty()
            || self.cx.replies.output().len() > 0
            || self.cx.pushes.is_subscribed()
            || self.links.iter().any(Link::is_monitor);
        (!is_waiting).then(|| self.last_input_at.max(self.last_output_at) + timeout)
    }

    /// The server's limits on clients that are idle or not logged in must also apply to one that completes no request.
    fn ensure_link(&mut self) {
        if self.cx.requires_login.is_none()
            && self.cx.topology.is_known()
            && self.links.iter().next().is_none()
        {
            self.links.get_or_create(&mut self.cx, HOME);
        }
    }

    fn maybe_clean_up(&mut self) {
        if self.cleanup_at.take_if(|at| self.cx.now >= *at).is_some() {
            self.ensure_link();
            // A logged-in connection outlasts a change of its password, so it must be logged in on every shard.
            if self.cx.state.has_login() {
                self.links.connect_all(&mut self.cx);
            }
            self.reader.release_memory();
            self.cx.replies.release_memory();
            self.cx.actions.shrink_to_fit();
            self.links.iter_mut().for_each(Link::release_memory);
        }
    }
}
