//! Gives up on whatever has been without a working master for `--wait`.
//!
//! Once an outage has lasted that long, new requests fail at once. Each would otherwise hold its connection, and the
//! replies behind it, for another `--wait`.
//!
//! The outage is measured across all clients, because a client with a short timeout disconnects before `--wait` has
//! passed.

use super::Link;
use super::connection::Stage;
use crate::base::resp::spec::WRITE;
use crate::base::stdx::time::Instant;
use crate::proxy::commands::encode_request;
use crate::proxy::context::{Context, Source, WAIT_MIN};
use crate::proxy::framing::with_argv;
use crate::proxy::request::{Delivery, Effect, Step};
use crate::proxy::{CloseReason, Outcome};

impl Link {
    pub(super) fn enforce_wait(&mut self, cx: &mut Context, has_pushes: bool) -> Outcome {
        let (since, wait) = (self.outage.begin(cx.now), cx.wait());
        if self.queue.sent_count() == 0
            && let Some(received_at) = self.next_received_at()
        {
            if let Some(refusing_since) = self.outage.refusing_since {
                return self.expire_refused(cx, refusing_since.min(since.max(received_at)) + wait);
            }
            // The proxy may reach a master that the sentinels do not, so it still makes an attempt.
            if self.is_overdue && self.is_due(cx.now, since + WAIT_MIN) {
                while self.expire_next(cx)?.is_some() {}
            }
        }
        let wait = if self.is_overdue && cx.push_request.is_some() { WAIT_MIN } else { wait };
        if !self.is_due(cx.now, since + wait) {
            return Ok(());
        }
        if let Some(reason) = self.rejection {
            return Err(reason);
        }
        if self.queue.sent_count() > 0 {
            return if self.connection.stage == Stage::Ready {
                Ok(())
            } else {
                Err(CloseReason::OutcomeUnknown)
            };
        }
        if has_pushes && self.is_due(cx.now, cx.pushes_wait_from + wait) {
            (cx.pushes_wait_from, cx.needs_another_pass) = (cx.now, true);
            if cx.pushes.on_wait_expired()? {
                cx.answer_push_request(&self.timeout_reply(cx));
            }
        }
        while self.next_received_at().is_some_and(|at| self.is_due(cx.now, at + wait)) {
            self.expire_next(cx)?;
        }
        Ok(())
    }

    fn next_received_at(&self) -> Option<Instant> {
        self.queue.next_unsent().map(|request| request.received_at)
    }

    /// Fails only the refused request and the writes directly behind it, because the master may serve the reads.
    fn expire_refused(&mut self, cx: &mut Context, deadline: Instant) -> Outcome {
        if !self.is_due(cx.now, deadline) {
            return Ok(());
        }
        if !self.retry_script_as_read(cx) {
            while self.expire_next(cx)? == Some(Delivery::Dropped) {}
            while self.queue.next_unsent().is_some_and(|request| request.command.has_flag(WRITE)) {
                self.expire_next(cx)?;
            }
        }
        self.outage.end();
        Ok(())
    }

    /// A bundled server refuses a script, or the session for it, before it can know whether the script writes.
    fn retry_script_as_read(&mut self, cx: &mut Context) -> bool {
        let next = self
            .queue
            .next_unsent()
            .filter(|it| it.step == Step::Outside && !it.details().must_stay_on_shard);
        let name: &[u8] = match next.filter(|_| self.connection.is_attached).map(|it| it.command.name()) {
            Some("eval") => b"EVAL_RO",
            Some("evalsha") => b"EVALSHA_RO",
            Some("fcall") => b"FCALL_RO",
            _ => return false,
        };
        let fallback = self.timeout_reply(cx);
        let Some(request) = self.queue.next_unsent_mut() else { return false };
        (request.bytes, request.command) = with_argv(&request.bytes, |argv| {
            let argv = [&[name], &argv[1..]].concat();
            (encode_request(&argv).into(), cx.shared.commands.classify(&argv))
        });
        (request.effect, request.details_mut().fallback) = (Effect::None, Some(fallback));
        cx.needs_another_pass = true;
        true
    }

    /// Answers the next unsent request, and returns where its reply went.
    fn expire_next(&mut self, cx: &mut Context) -> Outcome<Option<Delivery>> {
        let Some(request) = self.queue.pop_unsent() else { return Ok(None) };
        let delivery = request.delivery;
        let reply = match request.step {
            // If MULTI failed, the rest of a pipelined transaction could run outside of it.
            Step::Multi | Step::Discard | Step::AbortedExec => b"+OK\r\n".to_vec(),
            _ if delivery == Delivery::Dropped => b"+QUEUED\r\n".to_vec(),
            _ if request.details().must_stay_on_shard => return Err(CloseReason::OutcomeUnknown),
            _ => self.timeout_reply(cx),
        };
        // The server's copy of the transaction would lack this request, and EXEC would run the others.
        if self.queue.is_in_multi(self.connection.generation) {
            self.disconnect(cx)?;
        }
        self.queue.answer(cx, self.shard, request, &reply, Source::Proxy)?;
        self.outage.clear_unanswered();
        cx.needs_another_pass = true;
        Ok(Some(delivery))
    }

    fn timeout_reply(&self, cx: &Context) -> Vec<u8> {
        cx.timeout_reply(match self.master {
            Some(_) => self.outage.cause().unwrap_or("the master does not answer"),
            None => "no sentinel names a master",
        })
    }
}
