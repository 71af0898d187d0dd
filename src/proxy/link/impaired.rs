//! Derives the inputs of the [`table`](super::table) from a link, and carries out the treatments that replace a send.

use super::Link;
use super::connection::Stage;
use super::outage::Failure;
use super::table::{Progress, RequestKind, ShardState, Treatment, treatment};
use crate::proxy::Outcome;
use crate::proxy::context::{Context, Source};
use crate::proxy::request::{Effect, Request};

impl Link {
    /// The link's own last attempt is more recent than what the other links have seen.
    #[inline]
    pub(super) fn shard_state(&self, cx: &Context) -> ShardState {
        match self.outage.failure() {
            _ if self.down_since.is_some() => ShardState::Down,
            Some(Failure::WriteRefused) => ShardState::ReadOnly,
            Some(Failure::Redirected | Failure::Other) => ShardState::Unreachable,
            None if cx.shared.masters.refuses_writes(self.master.as_ref(), cx.now, cx.wait()) => {
                ShardState::ReadOnly
            }
            None => ShardState::Serving,
        }
    }

    pub(super) fn progress(&self) -> Progress {
        if self.outage.failure() == Some(Failure::WriteRefused) {
            Progress::Refused
        } else {
            Progress::Pending
        }
    }

    pub(super) fn treatment(
        &self,
        cx: &Context,
        request: &Request,
        state: ShardState,
        progress: Progress,
    ) -> Treatment {
        let has_other_shards = progress == Progress::Expired && cx.topology.serves_keys_without(self.shard);
        treatment(RequestKind::of(request, self.connection.is_attached), state, progress, has_other_shards)
    }

    /// For the next unsent request.
    pub(super) fn next_treatment(&self, cx: &Context, progress: Progress) -> Option<Treatment> {
        Some(self.treatment(cx, self.queue.next_unsent()?, self.shard_state(cx), progress))
    }

    /// Whether the next request must wait for the reply to the last one that was sent.
    #[inline]
    pub(super) fn awaits_lone_request(&self, cx: &Context, state: ShardState) -> bool {
        self.queue.last_sent().is_some_and(|last| {
            last.is_read_attempt()
                || (state == ShardState::ReadOnly
                    && self.treatment(cx, last, state, self.progress()) != Treatment::Send)
        })
    }

    #[inline]
    pub(super) fn treat_next_request(&mut self, cx: &mut Context) -> Outcome {
        if self.queue.sent_count() > 0 || self.shard_state(cx) == ShardState::Serving {
            return Ok(());
        }
        match self.next_treatment(cx, self.progress()) {
            Some(Treatment::Skip) => return self.skip_next(cx),
            Some(Treatment::SendAsRead) => self.try_next_as_read(cx),
            _ => {}
        }
        Ok(())
    }

    fn skip_next(&mut self, cx: &mut Context) -> Outcome {
        let Some(request) = self.queue.pop_unsent() else { return Ok(()) };
        cx.needs_another_pass = true;
        // A refusal does not apply to the next request, which may be a read.
        if self.down_since.is_none() {
            self.outage.end();
        }
        self.queue.answer(cx, self.shard, request, &[], Source::Proxy)
    }

    pub(super) fn try_next_as_read(&mut self, cx: &mut Context) {
        if let Some(request) = self.queue.next_unsent_mut() {
            (request.effect, request.details_mut().was_tried_as_read) = (Effect::None, true);
            self.outage.end();
            cx.needs_another_pass = true;
        }
    }

    /// Returns whether a refused message is sent again at once without a record. That covers only the messages that
    /// are queued now, so that later ones are recorded as soon as the master has recovered.
    pub(super) fn retry_unrecorded(&mut self, cx: &Context) -> bool {
        let retries = std::mem::take(&mut self.connection.allows_unrecorded)
            && self.connection.stage == Stage::Ready
            && self.queue.next_unsent().is_some_and(|next| {
                self.treatment(cx, next, ShardState::ReadOnly, Progress::Refused) == Treatment::SendUnrecorded
                    && !self.connection.skips_record(next)
            });
        self.connection.last_unrecorded =
            if retries { self.queue.iter().map(|request| request.sequence).max() } else { None };
        retries
    }
}
