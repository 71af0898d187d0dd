//! Disk failure notices. A sentinel that cannot write its log must not vote again, so it exits. Before that
//! it notifies its peers, and the leader emits the event; the failing sentinel cannot, because an event must
//! be written to the log first. This is best effort: a hung disk produces no notice, and `PEERS` then just
//! shows a missing peer.

use super::MembershipManager;
use crate::base::model::NodeId;
use crate::base::model::event::{Event, EventKind};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::fleet::view::NodeView;
use crate::sentinel::ledger::MemberDecision;
use crate::sentinel::ledger::decision::Decision;

/// Longer than the election that follows if the failing sentinel was the leader.
const NOTICE_KEPT_FOR: Duration = Duration::from_secs(10);

impl MembershipManager {
    pub(crate) fn note_disk_failure(&mut self, now: Instant, of: NodeId) {
        self.failing.insert(of, now);
    }

    /// The events for the leader to propose. Followers keep the notices for a while, because there may be no
    /// leader yet.
    pub(crate) fn disk_failure_decisions(&mut self, now: Instant, node: &NodeView<'_>) -> Vec<Decision> {
        self.failing.retain(|_, at| now.since(*at) < NOTICE_KEPT_FOR);
        if !node.is_active_leader() {
            return Vec::new();
        }
        self.failing.keys().map(|id| Decision::Member(MemberDecision::Failing { id: *id })).collect()
    }

    pub(crate) fn disk_failures_proposed(&mut self) {
        self.failing.clear();
    }

    /// Drops a notice whose event is committed, so that the next leader does not repeat it.
    pub(crate) fn on_event(&mut self, event: &Event) {
        if event.kind == EventKind::SentinelDisk {
            let of = event.payload.split(' ').next().and_then(|id| id.parse::<NodeId>().ok());
            self.failing.retain(|id, _| Some(*id) != of);
        }
    }
}
