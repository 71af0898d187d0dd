//! Messages that a synchronous master sends to other servers only once the writes before them are committed.

use super::outbound::Audience;
use crate::server::Server;
use crate::session::GateDecision;
use crate::session::outbox::Hold;
use crate::stdx::time::Now;
use bytes::Bytes;

pub(super) struct HeldMessages {
    /// `None` if they wait only for earlier messages.
    pub(super) hold: Option<Hold>,
    pub(super) audience: Audience,
    pub(super) bytes: Bytes,
    pub(super) count: u64,
}

impl Server {
    /// Sends the messages whose batch is committed, and drops those whose batch never will be.
    #[inline]
    pub(crate) fn release_bus_batches(&mut self, now: Now) {
        while let Some(first) = self.cluster.bus.held.front() {
            let decision = first.hold.map_or(GateDecision::Open, |hold| self.cx.gate.commit_decision(hold));
            if decision == GateDecision::Wait {
                return;
            }
            let Some(HeldMessages { audience, bytes, count, .. }) = self.cluster.bus.held.pop_front() else {
                return;
            };
            if decision == GateDecision::Open {
                let (outbound, mut context) = self.outbound_bus(now);
                outbound.send(&mut context, audience, bytes, count);
            }
        }
    }
}
