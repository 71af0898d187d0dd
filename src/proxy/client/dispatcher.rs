//! Hands a client's requests to its links, and updates the client's state from the replies.

use super::decision::Decision;
use super::fanout::RunningFanout;
use super::links::Links;
use super::reader::RequestReader;
use super::transaction::Transaction;
use crate::base::resp::{Protocol, ProtocolError};
use crate::base::session::{ReplyMode, maintenance};
use crate::base::stdx::time::Duration;
use crate::proxy::commands::{Class, ConnectionState, blocking};
use crate::proxy::context::{Context, InspectedReply, Source};
use crate::proxy::framing::{elements, is_error, with_argv, write_protocol_error};
use crate::proxy::request::{Delivery, Request, Route};
use crate::proxy::{CloseReason, Counter, Outcome, cluster};
use bytes::Bytes;
use std::sync::Arc;

/// Sent for every CLIENT REPLY, so that the server checks the user's right but keeps answering.
const CLIENT_REPLY_ON: &[u8] = b"*3\r\n$6\r\nCLIENT\r\n$5\r\nREPLY\r\n$2\r\nON\r\n";
/// The default of redis-py.
const USUAL_CLIENT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Dispatcher {
    transaction: Transaction,
    fanout: Option<Box<RunningFanout>>,
    reply_mode: ReplyMode,
    notification_mode: maintenance::Mode,
    /// The client has asked for notifications, and has sent a blocking command that the usual timeout would end.
    has_long_timeout: bool,
    /// The last or the next request is a barrier.
    is_at_barrier: bool,
    /// Reported after the replies to the requests before it.
    protocol_error: Option<ProtocolError>,
    /// The proxy is stopping, so the client might be unable to record a further job.
    refuses_blocking: bool,
    /// The next request that leaves no transaction in progress is the last one.
    is_ending: bool,
    /// All further input is discarded.
    has_ended: bool,
}

impl Dispatcher {
    pub(super) fn transaction(&self) -> &Transaction {
        &self.transaction
    }

    pub(super) fn notification_mode(&self) -> maintenance::Mode {
        self.notification_mode
    }

    pub(super) fn has_long_timeout(&self) -> bool {
        self.has_long_timeout
    }

    pub(super) fn refuse_blocking(&mut self) {
        self.refuses_blocking = true;
    }

    pub(super) fn refuses_blocking(&self) -> bool {
        self.refuses_blocking
    }

    pub(super) fn end_after_current_request(&mut self) {
        self.is_ending = true;
    }

    /// Whether only further input can complete the client's request or transaction.
    pub(super) fn needs_input(&self, reader: &RequestReader) -> bool {
        !self.has_ended && (reader.is_incomplete() || self.transaction.is_in_progress())
    }

    /// Dispatches requests until a barrier, or until the buffers hold `bytes_max`.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context,
        reader: &mut RequestReader,
        links: &mut Links,
        bytes_max: usize,
    ) -> Outcome {
        let mut count = 0;
        let outcome = loop {
            if self.has_ended {
                *reader = RequestReader::default();
            }
            match self.dispatch_next(cx, reader, links, bytes_max, &mut count) {
                Ok(true) => {}
                other => break other.map(drop),
            }
        };
        cx.shared.add(Counter::Requests, count);
        outcome
    }

    /// Returns whether it made progress.
    #[inline]
    fn dispatch_next(
        &mut self,
        cx: &mut Context,
        reader: &mut RequestReader,
        links: &mut Links,
        bytes_max: usize,
        count: &mut u64,
    ) -> Outcome<bool> {
        if !self.pass_barrier(cx, links)? || reader.is_empty() || !has_room(cx, bytes_max) {
            return Ok(false);
        }
        let next = match reader.peek(!cx.lacks_login()) {
            Ok(Some(next)) => next,
            Ok(None) => return Ok(false),
            Err(error) => {
                (self.protocol_error, self.is_at_barrier) = (Some(error), true);
                return Ok(true);
            }
        };
        let len = next.len;
        if next.argv.is_empty() {
            drop(next);
            reader.skip(len);
            return Ok(true);
        }
        let command = cx.shared.commands.classify(&next.argv);
        let mut decision = Decision::new(cx, &self.transaction, command, &next);
        self.is_at_barrier = decision.is_barrier(command, &self.transaction);
        // A link can still be restoring a transaction for which the client has all replies.
        if self.is_at_barrier && !(cx.replies.is_empty() && links.are_idle()) {
            return Ok(false);
        }
        if self.refuses_blocking && command.class.waits_for_element() && !self.transaction.is_open() {
            return Err(CloseReason::Drained);
        }
        let (mut prefix, is_cluster) = (None, cx.topology.is_cluster());
        if !cx.topology.is_known() {
            return Err(cx.close_after_timeout("no sentinel names a master"));
        } else if let Decision::Pushes = decision {
            cx.pushes.begin(&next.argv, &cx.topology);
        } else if !self.transaction.is_open() {
            match cx.pushes.local_reply(command.name(), &next.argv, cx.state.protocol(), is_cluster) {
                Some(reply) => decision = Decision::Reply(reply),
                None if command.class == Class::Notifications => {
                    decision =
                        self.set_notification_mode(cx, &next.argv[2..]).map_or(decision, Decision::Reply);
                }
                None => prefix = cx.pushes.take_prefix(command.name(), is_cluster),
            }
            if command.class.waits_for_element() && self.notification_mode != maintenance::Mode::Off {
                self.has_long_timeout |= blocking::may_wait_longer_than(&next.argv, USUAL_CLIENT_TIMEOUT);
            }
        }
        // Links send in the order of their shards, so an EVALSHA can leave before the EVAL that precedes it.
        if is_cluster && command.uses_scripts() && !cx.lacks_login() {
            cx.shared.scripts.learn(&next.argv);
        }
        drop(next);
        let (bytes, size) = reader.take(len);
        let mut request =
            Request::new(bytes, command, cx.replies.reserve(size, self.mutes_next_reply()), cx.now);
        if prefix.is_some() {
            request.details_mut().prefix = prefix;
        }
        *count += 1;
        self.execute(cx, links, decision, request, size)?;
        self.has_ended = self.is_ending && !self.transaction.is_in_progress();
        Ok(true)
    }

    /// Returns whether no barrier holds back the next request.
    #[inline]
    fn pass_barrier(&mut self, cx: &mut Context, links: &mut Links) -> Outcome<bool> {
        if !self.is_at_barrier {
            return Ok(true);
        }
        if let Some(fanout) = &mut self.fanout
            && fanout.poll(cx, links)
        {
            self.fanout = None;
        }
        self.is_at_barrier = !cx.replies.is_empty();
        if let Some(error) = self.protocol_error.as_ref().filter(|_| !self.is_at_barrier) {
            let mut reply = Vec::new();
            write_protocol_error(error, &mut reply);
            cx.replies.push_message(&reply);
            return Err(CloseReason::ProtocolError);
        }
        Ok(!self.is_at_barrier)
    }

    /// Returns the reply, because stock servers lack the command. It needs no ACL right: the client learns only of its own
    /// delays. Without RESP3 or a login, nothing can be turned on, and the server gives the reason.
    #[cold]
    fn set_notification_mode(&mut self, cx: &Context, args: &[&[u8]]) -> Option<Vec<u8>> {
        let may_turn_on = cx.state.protocol() == Protocol::Resp3 && !cx.lacks_login();
        let reply = match maintenance::Mode::parse(args) {
            Ok(mode) if may_turn_on || mode == maintenance::Mode::Off => {
                self.notification_mode = mode;
                b"+OK\r\n".to_vec()
            }
            Ok(_) => return None,
            Err(error) => format!("-{error}\r\n").into(),
        };
        may_turn_on.then_some(reply)
    }

    fn mutes_next_reply(&mut self) -> bool {
        let is_muted = self.reply_mode != ReplyMode::On;
        if self.reply_mode == ReplyMode::SkipNext {
            self.reply_mode = ReplyMode::On;
        }
        is_muted
    }

    #[inline]
    fn execute(
        &mut self,
        cx: &mut Context,
        links: &mut Links,
        decision: Decision,
        mut request: Request,
        size: usize,
    ) -> Outcome {
        let slot = match decision {
            Decision::Forward(slot) => slot,
            Decision::MoveTransaction(slot) => {
                links.move_transaction(cx, &Route::Slot(slot));
                Some(slot)
            }
            Decision::Reply(error) if self.transaction.is_open() => {
                request.replace_with_failure();
                request.details_mut().reply = Some(error);
                self.transaction.slot()
            }
            Decision::Reply(reply) => {
                cx.replies.complete(request.sequence, &reply);
                return Ok(());
            }
            Decision::Fanout(plan) => {
                self.fanout = Some(Box::new(RunningFanout::start(cx, links, plan, request)));
                return Ok(());
            }
            Decision::Pushes => {
                (cx.push_request, cx.pushes_wait_from) = (Some(request.sequence), cx.now);
                return Ok(());
            }
            Decision::Quit => {
                cx.replies.complete(request.sequence, b"+OK\r\n");
                return Err(CloseReason::ClientLeft);
            }
        };
        match request.command.class {
            Class::ClientReply(_) => {
                (request.bytes, request.delivery) = (Bytes::from_static(CLIENT_REPLY_ON), Delivery::Inspected)
            }
            Class::State | Class::Login | Class::Reset | Class::Watch | Class::Unwatch | Class::Discard => {
                request.delivery = Delivery::Inspected;
            }
            _ => {}
        }
        request.route = slot.map_or(Route::Home, Route::Slot);
        self.transaction.add(&mut request, size);
        links.route(cx, request);
        Ok(())
    }

    /// Delivers a reply that may change the client's state.
    pub(super) fn inspect(
        &mut self,
        cx: &mut Context,
        links: &mut Links,
        inspected: &InspectedReply,
    ) -> Outcome {
        let InspectedReply { request, reply, source, .. } = inspected;
        self.transaction.on_reply(inspected);
        let mut rewritten = Vec::new();
        let mut delivered = &reply[..];
        match request.command.class {
            _ if is_error(reply) => {}
            Class::Reset | Class::ClientReply(ReplyMode::On) => {
                self.reply_mode = ReplyMode::On;
                cx.replies.unmute_next();
            }
            Class::ClientReply(_) if self.reply_mode == ReplyMode::Off => {}
            Class::ClientReply(mode) => (self.reply_mode, delivered) = (mode, &[]),
            Class::Login if cx.topology.is_cluster() => {
                cluster::rewrite_hello(reply, &mut rewritten);
                delivered = &rewritten;
            }
            _ => {}
        }
        cx.replies.complete(request.sequence, delivered);
        if *source == Source::Proxy {
            check_timeout(request)?;
        }
        if matches!(request.command.class, Class::State | Class::Login | Class::Reset | Class::Exec) {
            self.update_state(cx, links, inspected)?;
        }
        Ok(())
    }

    fn update_state(&mut self, cx: &mut Context, links: &mut Links, inspected: &InspectedReply) -> Outcome {
        let InspectedReply { request, reply, shard, source } = inspected;
        let mut state = ConnectionState::clone(&cx.state);
        if request.command.class == Class::Exec {
            let replies = Vec::from_iter(elements(reply).into_iter().flatten());
            for (index, queued) in self.transaction.take_state_changes() {
                if let Some(reply) = replies.get(index) {
                    with_argv(&queued, |argv| state.record(argv, reply));
                }
            }
        } else {
            with_argv(&request.bytes, |argv| state.record(argv, reply));
        }
        let old = std::mem::replace(&mut cx.state, Arc::new(state));
        let is_reset = request.command.class == Class::Reset && !is_error(reply);
        if is_reset {
            self.notification_mode = maintenance::Mode::Off;
        }
        for index in links.linked_shards() {
            let link = links.get_or_create(cx, index);
            if index == *shard && matches!(source, Source::Connection(_)) {
                link.note_state_applied(cx, is_reset);
            } else if is_reset || old.protocol() != cx.state.protocol() {
                link.restart_pushes(cx)?;
            }
            if old.user() != cx.state.user() || (old.has_login() && !cx.state.has_login()) {
                link.on_user_changed(cx)?;
            }
            if is_reset {
                link.take_transaction(cx);
            }
        }
        Ok(())
    }
}

fn has_room(cx: &Context, bytes_max: usize) -> bool {
    cx.replies.len() < cx.shared.settings.client_requests_max
        && cx.replies.request_bytes() < bytes_max
        && cx.replies.output().len() + cx.replies.held_bytes() < bytes_max
}

/// Closes the client after MASTERDOWN for a request on which later ones depend. They may be pipelined, and would run
/// in the wrong database, as the wrong user or outside their transaction.
fn check_timeout(request: &Request) -> Outcome {
    match request.command.class {
        Class::State | Class::Login | Class::Reset | Class::ClientReply(_) | Class::Watch | Class::Multi => {
            Err(CloseReason::StateLost)
        }
        _ => Ok(()),
    }
}
