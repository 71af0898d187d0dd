//! The old master's part of guarantee P18: in a planned switchover, each request is answered or not executed.
//!
//! The paused master reports whether replies are still pending, and the leader fences it once none is. The fence
//! then keeps the replies that clients have not received yet, and their connections close only after them.
//!
//! Sending those replies after the fence is safe, because the master could have sent them before it, and clients
//! cannot tell the difference from a network delay.

use super::Replicator;
use crate::base::model::safeguard::Safeguard;
use crate::base::session::outbox::GRACEFUL_CLOSE_MAX;
use crate::base::stdx::time::Instant;
use crate::server::context::Context;

impl Replicator {
    /// Whether clients may still be receiving replies from before a planned switchover.
    pub(crate) fn may_have_unsent_replies(&self, now: Instant) -> bool {
        self.upstream().is_some()
            && self.master.switched_over_at.is_some_and(|at| now.since(at) < GRACEFUL_CLOSE_MAX)
    }

    /// Whether a fence of this paused master would discard replies that it can still expect to send.
    pub(crate) fn has_pending_replies(&self, cx: &Context, now: Instant, has_deferred_replies: bool) -> bool {
        let awaits_lease = self.lacks_lease(now) && !self.master.write_hold.has_timed_out();
        self.is_master() && cx.hub.is_paused(now, true) && (awaits_lease || has_deferred_replies)
    }

    /// Whether giving up the master role now is a planned switchover. A master without a lease may already have
    /// been replaced, regardless of which client paused it.
    pub(super) fn is_planned_demotion(&self, cx: &Context, now: Instant) -> bool {
        Safeguard::SwitchoverReplies.is_enabled() && cx.hub.is_paused(now, true) && cx.gate.has_lease(now)
    }
}
