//! Sends queued requests on a ready connection, with the proxy's own requests that must precede them.

use super::connection::Stage;
use super::table::ShardState;
use super::{DISCARD, Link, UnconfirmedWrites};
use crate::base::resp::proxy::Request as Command;
use crate::base::resp::proxy_extensions::ExtensionRequest;
use crate::base::stdx::time::Duration;
use crate::proxy::commands::{Class, Preload, ServerCache, blocking, encode_request};
use crate::proxy::context::Context;
use crate::proxy::framing::{elements, integer, with_argv};
use crate::proxy::request::{Effect, Request, Route, Step};
use crate::proxy::{CloseReason, Counter, Outcome};
use bytes::Bytes;
use std::sync::Arc;

/// Without `VPROXY`, a server ends a scan after its own keys.
const SCAN_UNSUPPORTED: &[u8] = b"-ERR SCAN of a cluster through the proxy needs VPROXY on all servers\r\n";

const UNWATCH: &[u8] = b"*1\r\n$7\r\nUNWATCH\r\n";
/// An empty script that declares that it may write. Redis 7 and later refuse it whenever they refuse writes.
const WRITE_CHECK: &[u8] = b"*3\r\n$4\r\nEVAL\r\n$6\r\n#!lua\n\r\n$1\r\n0\r\n";
/// A plain server keeps no messages, so publishers give subscribers this long to reconnect.
const PUBLISH_DELAY: Duration = Duration::from_millis(200);

impl Link {
    pub(super) fn send(&mut self, cx: &mut Context, may_send: bool) -> Outcome {
        if let Some(session) = self.session.as_mut().filter(|session| session.needs_ack_now()) {
            session.write_ack(self.connection.output.tail());
        }
        let is_ending = self.connection.replaced_at.is_some() || !self.queue.refused().is_empty();
        if is_ending || !self.update_connection(cx)? || !may_send || self.queue.next_unsent().is_none() {
            return Ok(());
        }
        let failed_masters = self.outage.failed_masters(self.epoch);
        self.sent_epoch = self.epoch;
        let state = self.shard_state(cx);
        while !self.awaits_lone_request(cx, state)
            && self.prepare_next(cx)
            && self.queue.next_unsent().is_some_and(|request| cx.send_limits.allow(request))
            && let Some(request) = self.queue.pop_unsent()
        {
            if failed_masters > 0 && failed_masters >= failed_masters_max(&request) {
                return Err(CloseReason::RepeatLimit);
            }
            self.send_request(cx, request)?;
        }
        if let Some(session) = self.session.as_ref().filter(|_| cx.shared.settings.bugs.acks_unanswered) {
            session.write_ack_ahead(self.queue.sent_count(), self.connection.output.tail());
        }
        Ok(())
    }

    /// Gives the server the client's settings and subscriptions. Returns whether requests may be sent.
    fn update_connection(&mut self, cx: &mut Context) -> Outcome<bool> {
        if self.connection.pushes.is_waiting() {
            return Ok(false);
        }
        let is_current = Arc::ptr_eq(&self.connection.state, &cx.state);
        if is_current && !cx.pushes.has_work(&self.connection.pushes, cx.link_info(self.shard)) {
            return Ok(true);
        }
        if self.queue.sent_count() > 0 || self.connection.awaits_spare {
            return Ok(false);
        }
        if self.queue.is_in_multi(self.connection.generation) {
            return Ok(true);
        }
        if !is_current {
            let counts = cx.state.write_changes(&self.connection.state, self.connection.output.tail());
            self.connection.state = cx.state.clone();
            self.await_settings(counts);
            return Ok(counts.is_empty() && self.update_connection(cx)?);
        }
        let (link, output) = (&mut self.connection.pushes, self.connection.output.tail());
        cx.with_pushes(self.shard, |pushes, at, messages| pushes.next_request(link, at, output, messages))?;
        cx.needs_another_pass = true;
        Ok(!self.connection.pushes.is_waiting())
    }

    /// Returns whether the next request can be sent now. If not, starts what it has to wait for.
    #[inline]
    fn prepare_next(&mut self, cx: &mut Context) -> bool {
        self.queue.restore_transaction(self.connection.generation);
        let Some(request) = self.queue.next_unsent().filter(|_| !self.queue.awaits_repeated_multi()) else {
            return false;
        };
        if !self.connection.is_attached {
            return self.prepare_next_on_plain_link(cx);
        }
        // Only a session keeps a request from running on a server of another group.
        if request.effect == Effect::Unrecorded && self.connection.awaits_attach {
            return false;
        }
        if self.session.is_some()
            || !self.queue.is_write_next()
            || cx.lacks_login()
            || self.connection.skips_record(request)
        {
            return true;
        }
        if self.queue.sent_count() == 0 && !self.connection.awaits_spare {
            self.start_session(cx);
        }
        self.session.is_some()
    }

    /// Writes can follow the REJOIN of a spare session at once, because the next master knows that session too.
    fn start_session(&mut self, cx: &mut Context) {
        let master = self.master_id().filter(|_| self.connection.is_attach_pipelined);
        self.session = master
            .and_then(|master| cx.shared.masters.take_spare(&master, cx.state.logged_in_user(), cx.now));
        let connection = &mut self.connection;
        if let Some(session) = &mut self.session {
            session.write_rejoin(connection.output.tail());
            (connection.has_session, connection.awaits_spare, self.session_epoch) = (true, true, self.epoch);
        } else {
            let session = cx.next_session_token();
            Command::Open { session }.encode(connection.output.tail());
            connection.stage = Stage::Opening(session);
        }
    }

    fn prepare_next_on_plain_link(&mut self, cx: &Context) -> bool {
        // A script can publish before its first write, so each refused attempt could repeat a message.
        if let Some(script) = self.queue.next_unsent().filter(|next| next.details().needs_write_check) {
            if self.queue.sent_count() == 0 {
                self.connection.output.tail().extend_from_slice(WRITE_CHECK);
                self.connection.stage = Stage::CheckingWrites(script.sequence);
            }
            return false;
        }
        let Some(request) = self.queue.next_unsent_mut() else { return false };
        match request.command.name() {
            "publish" | "spublish" if self.connection_count > 1 => {
                return self.is_due(cx.now, self.connection.started_at + PUBLISH_DELAY);
            }
            "scan" if cx.topology.is_cluster() => {
                request.replace_with_failure();
                request.details_mut().reply = Some(SCAN_UNSUPPORTED.to_vec());
            }
            _ => self.scans.prepare(request, self.epoch),
        }
        if request.command.class != Class::BlockingRead || !request.may_block() {
            return true;
        }
        let was_asked = self.connection.id_replies.take().is_some();
        let is_resolved = !request.details().stream_ids.is_empty()
            || !with_argv(&request.bytes, blocking::has_unresolved_ids);
        // Repeating an XREAD with `$` could skip entries.
        request.effect = if is_resolved { Effect::None } else { Effect::Unrecorded };
        if is_resolved || was_asked {
            return true;
        }
        let reads = with_argv(&request.bytes, blocking::last_id_requests);
        if !reads.is_empty() {
            self.connection.output.tail().extend(reads.iter().flatten());
            self.connection.stage = Stage::ResolvingIds(reads.len());
        }
        reads.is_empty()
    }

    #[inline]
    fn send_request(&mut self, cx: &Context, mut request: Request) -> Outcome {
        let is_write = request.effect != Effect::None;
        if let Some(session) = self.session.as_mut().filter(|session| session.needs_ack_before(is_write)) {
            session.write_ack(self.connection.output.tail());
        }
        if !matches!(request.command.class, Class::Read | Class::Write) {
            // The master would confirm its own offset, which says nothing about writes that it may never have had.
            if request.command.class == Class::Wait && self.writes == UnconfirmedWrites::Unknown {
                return Err(CloseReason::OutcomeUnknown);
            }
            self.check_watch(cx, &mut request);
        }
        let mut replacement =
            if request.command.uses_scripts() { self.preload_script(cx, &mut request) } else { None };
        if request.is_read_attempt() && !request.command.name().starts_with("script") {
            replacement = Some(read_only_form(replacement.as_ref().unwrap_or(&request.bytes)));
        }
        if let Some(prefix) = request.details().prefix {
            self.send_own(prefix);
        }
        let skips_record = self.connection.skips_record(&request);
        let output = &mut self.connection.output;
        if let (Route::Slots(slots), true) = (&request.route, self.connection.is_attached) {
            Command::Slots { ranges: &slots.to_string() }.encode(output.tail());
        }
        if request.may_block() {
            let (elapsed, ids) = (cx.now.since(request.received_at), &request.details().stream_ids);
            with_argv(&request.bytes, |argv| blocking::rewrite(argv, elapsed, ids, output.tail()));
            self.connection.blocked_at = Some(cx.now);
        } else if skips_record {
            request.effect = Effect::Unrecorded;
            ExtensionRequest::Unrecorded(true).encode(output.tail());
            output.push(&request.bytes);
            ExtensionRequest::Unrecorded(false).encode(output.tail());
        } else {
            output.push(replacement.as_ref().unwrap_or(&request.bytes));
        }
        self.queue.push_sent(Some(request));
        Ok(())
    }

    /// Makes an EXEC depend on exactly the keys that the client watches.
    fn check_watch(&mut self, cx: &Context, request: &mut Request) {
        let watch = request.details().watch;
        let is_held = watch == Some(self.connection.generation);
        match (request.step, request.command.class) {
            (Step::Multi, _) | (Step::Outside, Class::Watch) => {
                // These keys were watched for a transaction that ended on another shard.
                if !is_held && std::mem::take(&mut self.connection.has_watch) {
                    self.send_own(UNWATCH);
                }
                self.connection.has_watch |= request.step == Step::Outside;
            }
            (Step::Exec, _) => {
                self.connection.has_watch = false;
                if watch.is_some() && !is_held && !cx.shared.settings.bugs.forgets_watch {
                    request.bytes = Bytes::from_static(DISCARD);
                    (request.step, request.effect) = (Step::AbortedExec, Effect::None);
                    cx.shared.add(Counter::WatchAborts, 1);
                }
            }
            _ => {}
        }
    }

    /// Returns a request to send in place of this one.
    fn preload_script(&mut self, cx: &Context, request: &mut Request) -> Option<Bytes> {
        let server = server_cache(cx, &self.name, self.epoch);
        let is_replicated = server.epoch.is_none();
        if (is_replicated && !cx.topology.is_cluster())
            || request.command.class == Class::Invalid
            || cx.lacks_login()
        {
            return None;
        }
        // A plain master can restart within its epoch.
        let server = (is_replicated || self.connection_count == 1).then_some(server);
        // SCRIPT LOAD would show in the reply of EXEC, and a read-only bundled master may refuse it.
        let may_load = request.step != Step::Queued
            && !(self.connection.is_attached && self.shard_state(cx) == ShardState::ReadOnly);
        let connection = &mut self.connection;
        let preload = with_argv(&request.bytes, |argv| {
            connection.scripts.prepare(&cx.shared.scripts, argv, server, may_load)
        })?;
        request.details_mut().script = Some(match preload {
            Preload::Included(digest) => digest,
            Preload::Before(digest, load) => {
                self.send_own(&load);
                digest
            }
            Preload::Instead(replacement) => return Some(replacement.into()),
        });
        None
    }

    /// Learns from a reply whether the server has the request's script.
    pub(super) fn note_script_reply(&mut self, cx: &Context, request: &Request, reply: &[u8]) {
        let mut note_missing =
            |digest: &&[u8]| self.connection.scripts.note_missing(&cx.shared.scripts, digest, &self.name);
        if reply.starts_with(b"-NOSCRIPT") {
            with_argv(&request.bytes, |argv| argv.iter().skip(1).take(1).for_each(note_missing));
        } else if request.command.name() == "script|exists" {
            with_argv(&request.bytes, |argv| {
                let answers = argv.iter().skip(2).zip(elements(reply).into_iter().flatten());
                answers
                    .filter(|(_, exists)| integer(exists) == Some(0))
                    .for_each(|(digest, _)| note_missing(digest));
            });
        } else if let Some(digest) = &request.details().script
            && request.step == Step::Outside
            && !reply.starts_with(b"-")
        {
            cx.shared.scripts.confirm(digest, server_cache(cx, &self.name, self.sent_epoch));
        }
    }

    fn send_own(&mut self, request: &[u8]) {
        self.connection.output.tail().extend_from_slice(request);
        self.queue.push_sent(None);
    }
}

/// Takes an EVAL, EVALSHA or FCALL.
fn read_only_form(request: &Bytes) -> Bytes {
    with_argv(request, |argv| {
        let name = [argv[0], b"_RO"].concat();
        encode_request(&[&[&name[..]], &argv[1..]].concat()).into()
    })
}

/// Bundled servers replicate scripts within a group, but do not get them from a plain master.
fn server_cache<'a>(cx: &Context, shard: &'a str, epoch: u64) -> ServerCache<'a> {
    ServerCache { shard, epoch: (cx.shared.count(Counter::PlainLinks) > 0).then_some(epoch) }
}

/// A request that hangs or crashes its master must not cause one failover after another. Commands that are unlikely to
/// be the cause get more attempts.
fn failed_masters_max(request: &Request) -> u8 {
    let name = request.command.name();
    if name == "keys" || name.starts_with("eval") || name.starts_with("fcall") { 2 } else { 5 }
}
