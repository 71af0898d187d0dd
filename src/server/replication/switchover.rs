//! The old master's part of guarantee P18: in a planned switchover, each request is answered or not executed.
//!
//! The paused master reports whether replies are still pending, and the leader fences it once none is. The fence
//! then keeps the replies that clients have not received yet, and their connections close only after them.

use crate::model::safeguard::Safeguard;
use crate::server::Server;
use crate::stdx::time::Instant;

impl Server {
    /// Whether a fence of this paused master would discard replies that it can still expect to send.
    pub(crate) fn has_pending_replies(&self, now: Instant) -> bool {
        let awaits_lease = self.lacks_lease(now) && !self.replication.write_hold.has_timed_out();
        self.replication.is_master()
            && self.cx.hub.is_paused(now, true)
            && (awaits_lease
                || self.commits.is_commit_pending()
                || self.migrations.is_running()
                || self.persistence.snapshot.has_deferred_flush_reply())
    }

    /// Whether giving up the master role now is a planned switchover. A master without a lease may already have
    /// been replaced, regardless of which client paused it.
    pub(super) fn is_planned_demotion(&self, now: Instant) -> bool {
        Safeguard::SwitchoverReplies.is_enabled()
            && self.cx.hub.is_paused(now, true)
            && self.cx.gate.is_vouched(now)
    }
}
