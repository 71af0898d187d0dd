//! Splits what a server sends into replies, messages and notices, and matches the replies to requests.

use super::connection::Stage;
use super::outage::Cause;
use super::table::Progress;
use super::{Link, UnconfirmedWrites};
use crate::base::resp::Protocol;
use crate::base::resp::proxy::Notice;
use crate::base::resp::proxy_extensions::{ACK_WANTED, TIMEOUT_CHANGED, UNRECORDED_ALLOWED};
use crate::base::resp::spec::{ADMIN, WRITE};
use crate::proxy::buffer::KEPT_BYTES;
use crate::proxy::commands::{Class, is_refusal, rejects_read_only_script};
use crate::proxy::context::{Context, Source};
use crate::proxy::framing::{FrameKind, ReplyFramer, elements, integer, with_argv};
use crate::proxy::request::{Delivery, Effect, Request, Route, Step};
use crate::proxy::subscriptions::Handled;
use crate::proxy::{CloseReason, Counter, Outcome};
use bytes::Bytes;

/// A reply is held until it is complete, so that a read can be repeated, up to this many times the client's limit.
const HELD_REPLY_FACTOR: usize = 16;

fn held_bytes_max(cx: &Context) -> usize {
    let limit = cx.shared.settings.client_bytes_max;
    if cx.shared.budget.has_room() { limit * HELD_REPLY_FACTOR } else { limit.min(KEPT_BYTES) }
}

impl Link {
    /// Stops after a reply that the client must inspect. A call without bytes continues from there.
    pub(in crate::proxy) fn receive(&mut self, cx: &mut Context, bytes: &[u8]) -> Outcome {
        let id = self.connection.id;
        // Only the rest of a split reply is copied into the input buffer. The replies behind it are read in place.
        let missing = self.connection.framer.missing_payload();
        let Some((first, rest)) = missing.and_then(|count| bytes.split_at_checked(count)) else {
            return self.receive_part(cx, bytes);
        };
        self.receive_part(cx, first)?;
        if self.connection.id == id { self.receive_part(cx, rest) } else { Ok(()) }
    }

    fn receive_part(&mut self, cx: &mut Context, bytes: &[u8]) -> Outcome {
        let id = self.connection.id;
        let mut input = std::mem::take(&mut self.connection.input);
        if input.is_empty() {
            let used = self.read_frames(cx, bytes)?;
            input.extend_from_slice(&bytes[used..]);
        } else if input.len() > KEPT_BYTES {
            input.extend_from_slice(bytes);
            input = self.read_large_frames(cx, input.into())?;
        } else {
            input.extend_from_slice(bytes);
            let used = self.read_frames(cx, &input)?;
            if used > 0 {
                input.drain(..used);
                input.shrink_to(KEPT_BYTES);
            }
        }
        if self.connection.id == id {
            // Growing in steps would copy a large string several times.
            let missing = self.connection.framer.missing_payload().filter(|&count| count > KEPT_BYTES);
            if let Some(missing) =
                missing.filter(|&count| !self.connection.is_streaming && count <= held_bytes_max(cx))
            {
                input.reserve(missing);
            }
            self.connection.input = input;
        }
        Ok(())
    }

    /// Lets the client's output refer to a large reply in `input`. Returns the bytes that were not used.
    #[cold]
    fn read_large_frames(&mut self, cx: &mut Context, input: Bytes) -> Outcome<Vec<u8>> {
        cx.replies.set_source(Some(input.clone()));
        let used = self.read_frames(cx, &input);
        cx.replies.set_source(None);
        Ok(match used? {
            0 => input.into(),
            used => input[used..].to_vec(),
        })
    }

    /// Returns the number of bytes used.
    fn read_frames(&mut self, cx: &mut Context, bytes: &[u8]) -> Outcome<usize> {
        let (id, mut used) = (self.connection.id, 0);
        while used < bytes.len() && self.connection.id == id && cx.inspected.is_none() {
            let rest = &bytes[used..];
            // This notice precedes the reply of every write, so it bypasses the framer.
            if rest.starts_with(Notice::WRITTEN)
                && self.connection.is_attached
                && self.connection.framer.partial_kind().is_none()
            {
                self.connection.is_reply_recorded = true;
                used += Notice::WRITTEN.len();
                continue;
            }
            match self.connection.framer.next(rest) {
                Ok(Some(frame)) => {
                    self.on_frame(cx, frame.kind, &rest[..frame.len])?;
                    used += frame.len;
                }
                Ok(None) => return Ok(used + self.stream(cx, rest)),
                Err(_) if self.connection.awaits_attach => {
                    self.fail(
                        cx,
                        Cause::Local("the server does not speak RESP; it may require --server-tls"),
                    )?;
                }
                Err(_) => return Err(CloseReason::BadReply),
            }
        }
        Ok(used)
    }

    /// Forwards the beginning of a reply that is too large to hold. Returns the number of bytes used.
    fn stream(&mut self, cx: &mut Context, partial: &[u8]) -> usize {
        if !self.connection.is_streaming && (partial.len() <= held_bytes_max(cx) || !self.can_stream(cx)) {
            return 0;
        }
        let count = self.connection.framer.take_scanned();
        let is_rest_of_reply = std::mem::replace(&mut self.connection.is_streaming, true);
        let tagged = self.tag_scan_cursor(&partial[..count], is_rest_of_reply);
        cx.replies.start_next(tagged.as_deref().unwrap_or(&partial[..count]));
        count
    }

    #[inline]
    fn tag_scan_cursor(&self, reply: &[u8], is_rest_of_reply: bool) -> Option<Vec<u8>> {
        if self.connection.is_attached || is_rest_of_reply {
            return None;
        }
        super::scans::tag_reply(self.queue.awaited()?, reply, self.sent_epoch)
    }

    fn can_stream(&self, cx: &Context) -> bool {
        let connection = &self.connection;
        let may_be_message =
            connection.is_monitor || (connection.pushes.is_used() && cx.state.protocol() == Protocol::Resp2);
        connection.stage == Stage::Ready
            && !(connection.awaits_attach || connection.awaits_spare)
            && connection.framer.partial_kind() == Some(FrameKind::Reply)
            && !may_be_message
            && self.queue.awaited().is_some_and(|request| {
                request.delivery == Delivery::Client
                    && matches!(request.step, Step::Outside | Step::Exec)
                    && cx.replies.is_next(request.sequence)
            })
    }

    #[inline]
    fn on_frame(&mut self, cx: &mut Context, kind: FrameKind, frame: &[u8]) -> Outcome {
        if kind == FrameKind::Notice {
            return self.on_notice(cx, frame);
        }
        if std::mem::take(&mut self.connection.awaits_attach) {
            return self.on_attach_reply(cx, frame);
        }
        let is_rest_of_reply = std::mem::take(&mut self.connection.is_streaming);
        if !is_rest_of_reply {
            let is_monitor_line = self.connection.is_monitor && matches!(frame, [b'+', b'0'..=b'9', ..]);
            let pushes = &self.connection.pushes;
            let may_concern_pushes = kind == FrameKind::Push || pushes.is_used() || pushes.is_waiting();
            if may_concern_pushes && !is_monitor_line && self.offer_to_pushes(cx, frame)? {
                return Ok(());
            }
            if is_monitor_line || kind == FrameKind::Push {
                cx.replies.push_message(frame);
                return Ok(());
            }
        }
        if std::mem::take(&mut self.connection.awaits_spare) {
            return self.on_spare_reply(frame);
        }
        match self.connection.stage {
            Stage::Ready => {
                let tagged = self.tag_scan_cursor(frame, is_rest_of_reply);
                self.on_reply(cx, tagged.as_deref().unwrap_or(frame), kind == FrameKind::Error)
            }
            Stage::Recovering(count) => self.on_stored_reply(cx, frame, count),
            _ => self.on_handshake_reply(cx, frame),
        }
    }

    #[inline]
    fn on_notice(&mut self, cx: &mut Context, line: &[u8]) -> Outcome {
        match Notice::parse(line).filter(|_| self.connection.is_attached).ok_or(CloseReason::BadReply)? {
            Notice::Written => self.connection.is_reply_recorded = true,
            Notice::Refused(error) => return self.on_refused(cx, error),
            Notice::Killed => return Err(CloseReason::Killed),
            Notice::TooLarge => {
                return match (self.connection.stage, self.queue.awaited()) {
                    (Stage::Recovering(count), None) => self.on_stored_reply(cx, &[], count),
                    _ => Err(CloseReason::ReplyLost),
                };
            }
            Notice::Blocked(ids) => {
                if let Some(request) = self.queue.sent_mut().next() {
                    request.details_mut().stream_ids =
                        ids.split(|&byte| byte == b' ').map(Vec::from).collect();
                }
            }
            Notice::Other { kind: ACK_WANTED, .. } => {
                if let Some(session) = &mut self.session {
                    session.write_ack(self.connection.output.tail());
                    cx.replies.begin_batch(cx.now);
                }
            }
            Notice::Other { kind: UNRECORDED_ALLOWED, .. } => self.connection.allows_unrecorded = true,
            Notice::Other { kind: TIMEOUT_CHANGED, text } => {
                cx.set_idle_timeout(std::str::from_utf8(text).ok().and_then(|it| it.parse().ok()));
            }
            Notice::Other { .. } => {
                self.offer_to_pushes(cx, line)?;
            }
        }
        Ok(())
    }

    /// Returns whether the frame belongs to subscriptions or tracking.
    #[inline]
    fn offer_to_pushes(&mut self, cx: &mut Context, frame: &[u8]) -> Outcome<bool> {
        let link = &mut self.connection.pushes;
        match cx.with_pushes(self.shard, |pushes, at, messages| pushes.on_frame(link, at, frame, messages))? {
            Handled::NotMine => return Ok(false),
            Handled::Consumed => {}
            Handled::Answered { is_numbered, reply } => {
                self.connection.is_reply_recorded = false;
                if is_numbered {
                    self.count_reply(frame);
                }
                if let Some(reply) = reply {
                    cx.answer_push_request(&reply);
                }
            }
            Handled::Refused => self.note_failure(cx, Cause::Reply(frame)),
        }
        Ok(true)
    }

    #[inline]
    fn on_reply(&mut self, cx: &mut Context, reply: &[u8], is_error: bool) -> Outcome {
        if self.queue.sent_count() == 0 {
            // A server sends an error of its own accord only before it closes the connection.
            return if is_error { Ok(()) } else { Err(CloseReason::BadReply) };
        }
        let Some(mut request) = self.pop_answered(cx, reply) else {
            // Without its CLIENT CACHING, the client would cache a value that the server does not track.
            let is_prefix = self.queue.awaited().is_some_and(|next| next.details().prefix.is_some());
            return if is_error && is_prefix { Err(CloseReason::StateLost) } else { Ok(()) };
        };
        if is_error && request.is_read_attempt() && rejects_read_only_script(reply) {
            self.queue.repeat(request);
        } else if !self.connection.is_attached && self.must_repeat(cx, &request, reply, is_error)? {
            if self.queue.refused().is_empty() {
                cx.shared.add(Counter::Refusals, 1);
                self.note_failure(cx, Cause::Reply(reply));
                self.refused_by.clone_from(&self.connection.address);
            }
            if request.command.uses_scripts()
                && request.step == Step::Outside
                && reply.starts_with(b"-NOREPLICAS")
            {
                request.details_mut().needs_write_check = true;
            }
            self.queue.push_refused(request);
            let is_write_refused = self.progress() == Progress::Refused;
            let kept = &mut self.connection.refused_replies;
            if is_write_refused && kept.len() < cx.shared.settings.client_bytes_max * HELD_REPLY_FACTOR {
                kept.extend_from_slice(reply);
            }
        } else {
            self.connection.blocked_at = None;
            self.connection.has_protocol_error = is_error && reply.starts_with(b"-ERR Protocol error");
            if request.command.uses_scripts() {
                self.note_script_reply(cx, &request, reply);
            }
            if !is_error {
                self.note_success(cx, &request, reply);
            }
            self.deliver(cx, request, reply, Source::Connection(self.connection.generation))?;
        }
        // A new connection has no remains of a transaction that was refused in part.
        if !self.queue.refused().is_empty() && self.queue.sent_count() == 0 {
            return self.disconnect(cx);
        }
        Ok(())
    }

    fn on_stored_reply(&mut self, cx: &mut Context, reply: &[u8], count: usize) -> Outcome {
        if let Some(request) = self.pop_answered(cx, reply) {
            cx.shared.add(Counter::RepliesRecovered, 1);
            self.deliver(cx, request, reply, Source::Record)?;
        }
        self.await_stored_replies(count - 1);
        Ok(())
    }

    /// Counts a reply, and returns its request if that is the client's.
    #[inline]
    fn pop_answered(&mut self, cx: &Context, reply: &[u8]) -> Option<Request> {
        self.count_reply(reply);
        let is_recorded = std::mem::take(&mut self.connection.is_reply_recorded);
        let request = self.queue.pop_sent()?;
        if let Some(session) = self.session.as_mut().filter(|_| is_recorded && request.effect != Effect::None)
        {
            session.note_write(cx.state.skips_commit());
            // A degraded asynchronous master still loads scripts.
            if !request.command.name().starts_with("script") {
                cx.shared.masters.note_write(self.connection.address.as_ref(), cx.now, cx.wait());
            }
        }
        Some(request)
    }

    pub(super) fn count_reply(&mut self, reply: &[u8]) {
        if let Some(session) = &mut self.session {
            session.count_reply(reply.len());
        }
    }

    #[inline]
    fn deliver(&mut self, cx: &mut Context, request: Request, reply: &[u8], source: Source) -> Outcome {
        if request.delivery != Delivery::Dropped && self.queue.refused().is_empty() {
            self.outage.end();
        }
        let may_have_written = match request.effect {
            Effect::None => false,
            // Libraries load their scripts on every shard.
            Effect::Recorded => request.command.name() != "script|load",
            Effect::Unrecorded => request.command.has_flag(WRITE) || !reply.starts_with(b"-"),
        };
        if may_have_written && request.step != Step::Queued {
            (self.has_written, self.last_wait) = (true, None);
            // An unknown command may write data, as those of modules do.
            if request.command.has_flag(WRITE) || !request.command.has_flag(ADMIN) {
                self.writes = self.writes.max(UnconfirmedWrites::OnMaster);
            }
        }
        // A read-only master still runs scripts that only read, and a stock one also PUBLISH.
        if request.effect == Effect::Recorded
            && request.step != Step::Queued
            && request.command.has_flag(WRITE)
            && !reply.starts_with(b"-")
        {
            cx.shared.masters.note_write(self.connection.address.as_ref(), cx.now, cx.wait());
        }
        self.queue.answer(cx, self.shard, request, reply, source)
    }

    #[inline]
    fn note_success(&mut self, cx: &mut Context, request: &Request, reply: &[u8]) {
        match request.command.class {
            _ if request.command.flushes_scripts() => cx.shared.scripts.flush(),
            // The password has been removed since the link connected.
            Class::Read | Class::Write if cx.lacks_login() => cx.requires_login = Some(false),
            Class::Monitor if request.step == Step::Outside => self.connection.is_monitor = true,
            Class::Wait if with_argv(&request.bytes, |argv| is_wait_satisfied(argv, reply)) => {
                self.writes = UnconfirmedWrites::None;
                self.last_wait = Some((request.command.name(), reply.into()));
            }
            _ => {}
        }
    }

    /// An earlier reply that satisfies this WAIT or WAITAOF for all of the client's writes.
    pub(in crate::proxy) fn confirmation(&self, wait: &Request) -> Option<&[u8]> {
        let (_, reply) = self.last_wait.as_ref().filter(|(name, _)| *name == wait.command.name())?;
        with_argv(&wait.bytes, |argv| is_wait_satisfied(argv, reply)).then_some(&reply[..])
    }

    /// A plain server goes on after a refusal. The requests behind the refused one are repeated with it, to keep their
    /// order, which is impossible if one of them has written.
    fn must_repeat(
        &mut self,
        cx: &mut Context,
        request: &Request,
        reply: &[u8],
        is_error: bool,
    ) -> Outcome<bool> {
        if is_error && with_argv(&request.bytes, |argv| is_refusal(argv, reply)) {
            return Ok(true);
        }
        let is_independent = |refused: &Request| {
            matches!((&refused.route, &request.route), (Route::Slot(a), Route::Slot(b)) if a != b)
                && (request.step == Step::Outside || refused.step == Step::Outside)
        };
        if self.queue.refused().iter().all(is_independent) {
            return Ok(false);
        }
        let had_no_effect = match request.step {
            Step::Queued => is_error || reply == b"+QUEUED\r\n",
            Step::Exec => is_error,
            _ => false,
        };
        if had_no_effect || request.effect == Effect::None {
            Ok(true)
        } else {
            self.deliver_refused(cx).map(|()| false)
        }
    }

    /// A degraded stock master refuses writes, but runs PUBLISH and scripts. The client then gets the server's own replies.
    fn deliver_refused(&mut self, cx: &mut Context) -> Outcome {
        let replies = std::mem::take(&mut self.connection.refused_replies);
        let mut rest = &replies[..];
        for request in self.queue.take_refused() {
            let frame = ReplyFramer::default().next(rest).ok().flatten();
            let reply =
                frame.and_then(|frame| rest.split_off(..frame.len)).ok_or(CloseReason::OutcomeUnknown)?;
            self.deliver(cx, request, reply, Source::Connection(self.connection.generation))?;
        }
        Ok(())
    }
}

/// Whether WAIT or WAITAOF reports at least the counts that it asked for.
fn is_wait_satisfied(argv: &[&[u8]], reply: &[u8]) -> bool {
    let counts = elements(reply).map_or_else(|| vec![reply], Iterator::collect);
    counts.into_iter().zip(&argv[1..]).all(|(count, wanted)| {
        let wanted = std::str::from_utf8(wanted).ok().and_then(|text| text.parse::<i64>().ok());
        integer(count).zip(wanted).is_some_and(|(count, wanted)| count >= wanted)
    })
}
