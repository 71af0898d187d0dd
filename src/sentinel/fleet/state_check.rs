//! Verifies that sentinels with the same log have the same state.
//!
//! They can differ only if a disk lost acknowledged writes, including its term (a virtual machine restored
//! from an older copy). Two different entries may then have the same index and term, which Raft cannot
//! detect, and two sentinels could name different masters forever. The leader therefore sends a digest of its
//! state, and a follower that differs adopts the leader's state. The leader's may be the wrong one, but it is
//! the one that is acted on.

use crate::model::NodeId;
use crate::sentinel::ledger::decision::LOG_VERSION;
use crate::sentinel::node::Sentinel;
use crate::sentinel::{Action, PeerMessage};
use crate::stdx::time::{Duration, Instant, Now};

const DIGEST_INTERVAL: Duration = Duration::from_secs(10);

impl Sentinel {
    /// As leader, sends the digest with a heartbeat. Skipped during membership changes, because a follower
    /// that adopts a state is unavailable meanwhile.
    pub(crate) fn send_state_digest(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let only_non_voters = self.consensus.members().learners.is_subset(&self.ledger.admissions.non_voters);
        let settled = self.ledger.membership.job.is_none() && only_non_voters;
        if now < self.next_digest || !self.is_active_leader() || !settled {
            return;
        }
        self.next_digest = now + DIGEST_INTERVAL;
        // Uses Raft's applied index, not the ledger's, because it also counts empty entries.
        let state = PeerMessage::State { applied: self.consensus.applied(), digest: self.ledger.digest() };
        let same = self.peers.iter().filter(|(_, peer)| peer.connected && peer.log_version == LOG_VERSION);
        for (to, _) in same {
            actions.push(Action::SendPeer { to: *to, message: state.clone() });
        }
    }

    /// As follower, compares digests. If the applied indexes differ, the comparison waits for the next
    /// digest.
    pub(crate) fn compare_state(
        &mut self,
        now: Now,
        from: NodeId,
        applied: u64,
        digest: u64,
        actions: &mut Vec<Action>,
    ) {
        let comparable = self.consensus.leader() == Some(from) && self.consensus.applied() == applied;
        if !comparable || self.bugs.states_not_compared || self.ledger.digest() == digest {
            return;
        }
        let mut out = Vec::new();
        self.consensus.adopt_state("its state differs from the leader's at the same log index", &mut out);
        self.handle_consensus_actions(now, out, false, actions);
    }
}
