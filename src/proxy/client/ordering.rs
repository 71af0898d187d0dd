//! Keeps the order across shards that queues and messages depend on: a job's data is written before its name is pushed.
//!
//! Shards run in parallel, and a full order would cost a round trip for each request of a pipeline. Only a *signal*
//! therefore waits for earlier writes. That is a command which can wake a blocked client or a subscriber.

use crate::base::model::cluster::Slot;
use crate::proxy::replies::{ReplyQueue, Sequence};
use crate::proxy::request::{Effect, Request, Step};

#[derive(Default)]
pub(super) struct SignalOrder {
    /// The last write that a signal waits for, and the slot of all such unanswered writes if they share one.
    last_write: Option<(Sequence, Option<Slot>)>,
    /// Writes to this slot maintain the queue itself, as LTRIM does. Waiting for them would serialize bulk loads.
    last_signal_slot: Option<Slot>,
}

impl SignalOrder {
    pub(super) fn must_wait(&self, slot: Option<Slot>, replies: &ReplyQueue) -> bool {
        self.last_write
            .is_some_and(|(last, shared)| !replies.is_next(last + 1) && (slot.is_none() || shared != slot))
    }

    #[inline]
    pub(super) fn add(&mut self, request: &Request, slot: Option<Slot>, replies: &ReplyQueue) {
        if request.command.is_signal() {
            self.last_signal_slot = slot;
        } else if request.effect == Effect::Recorded
            && request.step != Step::Queued
            && slot != self.last_signal_slot
        {
            self.last_write = Some((request.sequence, slot.filter(|_| !self.must_wait(slot, replies))));
        }
    }

    /// All requests have been answered.
    pub(super) fn reset(&mut self) {
        *self = Self::default();
    }
}
