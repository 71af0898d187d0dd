//! Messages that a synchronous master sends to other servers only once the writes before them are committed.

use super::outbound::Audience;
use crate::base::session::GateDecision;
use crate::base::session::outbox::Hold;
use crate::base::stdx::time::Now;
use crate::server::cluster::Cluster;
use crate::server::context::Context;
use bytes::Bytes;

pub(super) struct HeldMessages {
    /// `None` if they wait only for earlier messages.
    pub(super) hold: Option<Hold>,
    pub(super) audience: Audience,
    pub(super) bytes: Bytes,
    pub(super) count: u64,
}

impl Cluster {
    /// Sends the messages whose batch is committed, and drops those whose batch never will be.
    #[inline]
    pub(crate) fn release_bus_batches(&mut self, cx: &mut Context, now: Now) {
        while let Some(first) = self.bus.held.front() {
            let decision = first.hold.map_or(GateDecision::Open, |hold| cx.gate.commit_decision(hold));
            if decision == GateDecision::Wait {
                return;
            }
            let Some(HeldMessages { audience, bytes, count, .. }) = self.bus.held.pop_front() else {
                return;
            };
            if decision == GateDecision::Open {
                let (outbound, mut context) = self.outbound_bus(cx, now);
                outbound.send(&mut context, audience, bytes, count);
            }
        }
    }
}
