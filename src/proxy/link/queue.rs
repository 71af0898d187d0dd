//! The requests of one link, from oldest to newest: the answered part of an open transaction, those that a plain
//! server has refused, those that were sent, and those that were not.

use crate::base::resp::Protocol;
use crate::proxy::commands::Class;
use crate::proxy::context::{Context, InspectedReply, PartReply, Source};
use crate::proxy::framing::is_error;
use crate::proxy::request::{Delivery, Effect, Generation, Request, Step};
use crate::proxy::{CloseReason, Counter, Outcome};
use std::collections::VecDeque;

const EXEC_ABORT: &[u8] = b"-EXECABORT Transaction discarded because of previous errors.\r\n";

#[derive(Default)]
pub(super) struct RequestQueue {
    transaction: Option<OpenTransaction>,
    refused: Vec<Request>,
    /// `None` is a request of the proxy's own, whose reply is dropped.
    sent: VecDeque<Option<Request>>,
    unsent: VecDeque<Request>,
}

struct OpenTransaction {
    /// MULTI and the commands that follow it.
    requests: Vec<Request>,
    /// Of the reply to MULTI.
    source: Source,
    has_failed: bool,
}

impl RequestQueue {
    /// Whether nothing waits for a reply.
    pub(super) fn is_empty(&self) -> bool {
        self.sent.is_empty() && self.unsent.is_empty() && self.refused.is_empty()
    }

    /// Includes the proxy's own requests.
    pub(super) fn sent_count(&self) -> usize {
        self.sent.len()
    }

    pub(super) fn sent(&self) -> impl Iterator<Item = &Request> {
        self.sent.iter().flatten()
    }

    pub(super) fn sent_mut(&mut self) -> impl Iterator<Item = &mut Request> {
        self.sent.iter_mut().flatten()
    }

    /// The client's request that the next reply answers.
    pub(super) fn awaited(&self) -> Option<&Request> {
        self.sent.front()?.as_ref()
    }

    pub(super) fn oldest(&self) -> Option<&Request> {
        self.iter().next()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Request> {
        self.refused.iter().chain(self.sent()).chain(&self.unsent)
    }

    /// `None` if that is a request of the proxy's own.
    #[inline]
    pub(super) fn last_sent(&self) -> Option<&Request> {
        self.sent.back()?.as_ref()
    }

    pub(super) fn refused(&self) -> &[Request] {
        &self.refused
    }

    pub(super) fn next_unsent(&self) -> Option<&Request> {
        self.unsent.front()
    }

    pub(super) fn first_unsent_write(&self) -> Option<&Request> {
        self.unsent.iter().find(|request| request.effect == Effect::Recorded)
    }

    /// Whether the next request is a write, or a MULTI whose transaction has one so far.
    pub(super) fn is_write_next(&self) -> bool {
        let mut unsent = self.unsent.iter();
        let is_write = |request: &Request| request.effect == Effect::Recorded;
        match unsent.next() {
            Some(multi) if multi.step == Step::Multi => {
                unsent.take_while(|it| it.step == Step::Queued).any(is_write)
            }
            next => next.is_some_and(is_write),
        }
    }

    pub(super) fn next_unsent_mut(&mut self) -> Option<&mut Request> {
        self.unsent.front_mut()
    }

    pub(super) fn push(&mut self, request: Request) {
        self.unsent.push_back(request);
    }

    /// Takes back the request that was answered last. No later one may have been sent.
    pub(super) fn repeat(&mut self, request: Request) {
        self.unsent.push_front(request.into_unsent());
    }

    pub(super) fn pop_unsent(&mut self) -> Option<Request> {
        self.unsent.pop_front()
    }

    pub(super) fn push_sent(&mut self, request: Option<Request>) {
        self.sent.push_back(request);
    }

    pub(super) fn pop_sent(&mut self) -> Option<Request> {
        self.sent.pop_front()?
    }

    pub(super) fn push_refused(&mut self, request: Request) {
        self.refused.push(request);
    }

    pub(super) fn take_refused(&mut self) -> Vec<Request> {
        std::mem::take(&mut self.refused)
    }

    /// The most that the sent requests may have done. Commands in a confirmed MULTI do nothing before EXEC.
    pub(super) fn effect_in_doubt(&self) -> Effect {
        let only_queues = |request: &&Request| self.transaction.is_some() && request.step == Step::Queued;
        self.sent().skip_while(only_queues).map(|request| request.effect).max().unwrap_or_default()
    }

    /// Makes all sent requests but the first `kept` unsent again. They must be known to have had no effect.
    pub(super) fn take_back(&mut self, cx: &mut Context, kept: usize) {
        let before = self.unsent.len();
        let sent = self.sent.drain(kept.min(self.sent.len())..).flatten();
        for request in self.refused.drain(..).chain(sent).rev() {
            self.unsent.push_front(request.into_unsent());
        }
        cx.shared.add(Counter::RequestsRepeated, (self.unsent.len() - before) as u64);
        cx.needs_another_pass = true;
    }

    pub(super) fn transaction_start(&self) -> Option<&Request> {
        self.transaction.as_ref()?.requests.first()
    }

    /// Whether the server has the open transaction.
    pub(super) fn is_in_multi(&self, generation: Generation) -> bool {
        self.transaction.as_ref().is_some_and(|open| open.source == Source::Connection(generation))
    }

    pub(super) fn take_transaction(&mut self) -> Vec<Request> {
        self.transaction.take().map(|open| open.requests).unwrap_or_default()
    }

    /// If the server does not have the open transaction, puts its requests before the next one that
    /// continues it. An older request that a plain server refused stays outside.
    #[inline]
    pub(super) fn restore_transaction(&mut self, generation: Generation) {
        let is_continued = self
            .transaction_start()
            .zip(self.unsent.front())
            .is_some_and(|(multi, next)| multi.sequence < next.sequence);
        if is_continued && !self.is_in_multi(generation) {
            self.take_transaction().into_iter().rev().for_each(|request| self.unsent.push_front(request));
        }
    }

    /// If a repeated MULTI failed, commands behind it would run at once, although the client saw `QUEUED`.
    pub(super) fn awaits_repeated_multi(&self) -> bool {
        matches!(self.sent.back(), Some(Some(last)) if last.step == Step::Multi && last.delivery == Delivery::Dropped)
    }

    /// Delivers the reply to a request that was popped from this queue.
    #[inline]
    pub(super) fn answer(
        &mut self,
        cx: &mut Context,
        shard: usize,
        mut request: Request,
        mut reply: &[u8],
        source: Source,
    ) -> Outcome {
        if request.step != Step::Outside {
            reply = self.track_transaction(cx, &mut request, reply, source)?;
        }
        let reply = request.details().reply.as_deref().unwrap_or(reply);
        match request.delivery {
            Delivery::Client => cx.replies.complete(request.sequence, reply),
            Delivery::Inspected => {
                cx.inspected = Some(InspectedReply { reply: reply.to_vec(), request, shard, source })
            }
            Delivery::Part(part) => {
                cx.replies.note_part();
                cx.parts.push(PartReply { part, reply: reply.to_vec(), shard, source });
            }
            Delivery::Dropped => {}
        }
        Ok(())
    }

    /// Returns the reply for the client.
    fn track_transaction<'r>(
        &mut self,
        cx: &Context,
        request: &mut Request,
        reply: &'r [u8],
        source: Source,
    ) -> Outcome<&'r [u8]> {
        let has_failed = is_error(reply);
        match request.step {
            Step::Multi if has_failed && request.delivery == Delivery::Dropped => {
                return Err(CloseReason::StateLost);
            }
            Step::Multi if has_failed => request.delivery = Delivery::Inspected,
            Step::Multi => {
                self.transaction = Some(OpenTransaction { requests: Vec::new(), source, has_failed })
            }
            Step::Discard if !has_failed => self.transaction = None,
            Step::Exec => self.transaction = None,
            Step::AbortedExec if has_failed => return Err(CloseReason::StateLost),
            Step::AbortedExec => {
                return Ok(match (self.transaction.take(), cx.state.protocol()) {
                    (Some(open), _) if open.has_failed => EXEC_ABORT,
                    (_, Protocol::Resp2) => b"*-1\r\n",
                    (_, Protocol::Resp3) => b"_\r\n",
                });
            }
            Step::Outside | Step::Queued | Step::Discard => {}
        }
        if let Some(open) = &mut self.transaction {
            let mut copy = request.clone();
            copy.delivery = Delivery::Dropped;
            // Another server might accept the command. A nested MULTI or WATCH gets the same error everywhere.
            if has_failed && !matches!(copy.command.class, Class::Multi | Class::Watch) {
                copy.replace_with_failure();
                (copy.step, open.has_failed) = (Step::Queued, true);
            }
            open.requests.push(copy);
        }
        Ok(reply)
    }

    pub(super) fn release_memory(&mut self) {
        self.refused.shrink_to_fit();
        self.sent.shrink_to_fit();
        self.unsent.shrink_to_fit();
    }
}
