//! Disk failure notices. A sentinel that cannot write its log must not vote again, so it exits. Before that
//! it notifies its peers, and the leader emits the event; the failing sentinel cannot, because an event must
//! be written to the log first. This is best effort: a hung disk produces no notice, and `PEERS` then just
//! shows a missing peer.

use super::membership::PeerCommand;
use crate::model::NodeId;
use crate::model::event::{Event, EventKind};
use crate::sentinel::ledger::MemberDecision;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::node::Sentinel;
use crate::sentinel::{Action, PeerMessage};
use crate::stdx::time::{Duration, Now};

/// Longer than the election that follows if the failing sentinel was the leader.
const NOTICE_KEPT_FOR: Duration = Duration::from_secs(10);

impl Sentinel {
    /// The disk failure notices to send when the log could not be written. Nothing may be sent after them.
    pub fn last_words(&self) -> Vec<(NodeId, PeerMessage)> {
        let argv = crate::sentinel::Command::Peer(PeerCommand::Failing { id: self.config.id }).words();
        // No reply is expected: request id 0 is never used otherwise.
        let message = |id: &NodeId| (*id, PeerMessage::Forward { id: 0, argv: argv.clone() });
        self.peers.keys().map(message).collect()
    }

    pub(crate) fn receive_disk_failure(&mut self, now: Now, of: NodeId, actions: &mut Vec<Action>) {
        self.membership_jobs.failing.insert(of, now.mono);
        self.report_disk_failures(now, actions);
    }

    /// The leader proposes the events. Followers keep the notices for a while, because there may be no leader
    /// yet.
    pub(crate) fn report_disk_failures(&mut self, now: Now, actions: &mut Vec<Action>) {
        if self.membership_jobs.failing.is_empty() {
            return;
        }
        self.membership_jobs.failing.retain(|_, at| now.mono.since(*at) < NOTICE_KEPT_FOR);
        if !self.is_active_leader() {
            return;
        }
        let failing: Vec<NodeId> = self.membership_jobs.failing.keys().copied().collect();
        let decision = |id: &NodeId| Decision::Member(MemberDecision::Failing { id: *id });
        let decisions: Vec<Decision> = failing.iter().map(decision).collect();
        if !decisions.is_empty() && self.propose(now, decisions, actions).is_ok() {
            self.membership_jobs.failing.clear();
        }
    }

    /// Drops a notice whose event is committed, so that the next leader does not repeat it.
    pub(crate) fn clear_reported_disk_failure(&mut self, event: &Event) {
        if event.kind == EventKind::SentinelDisk {
            let of = event.payload.split(' ').next().and_then(|id| id.parse::<NodeId>().ok());
            self.membership_jobs.failing.retain(|id, _| Some(*id) != of);
        }
    }
}
