//! Verifies that sentinels with the same log have the same state.
//!
//! They can differ only if a disk lost acknowledged writes, including its term (a virtual machine restored
//! from an older copy). Two different entries may then have the same index and term, which Raft cannot
//! detect, and two sentinels could name different masters forever. The leader therefore sends a digest of its
//! state, and a follower that differs adopts the leader's state. The leader's may be the wrong one, but it is
//! the one that is acted on.

use super::Leadership;
use crate::base::model::NodeId;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::consensus::Consensus;
use crate::sentinel::fleet::peers::Peers;
use crate::sentinel::fleet::view::NodeView;
use crate::sentinel::ledger::Ledger;
use crate::sentinel::ledger::decision::LOG_VERSION;
use crate::sentinel::{Action, PeerMessage};

const DIGEST_INTERVAL: Duration = Duration::from_secs(10);

impl Leadership {
    /// As leader, sends the digest with a heartbeat. Skipped during membership changes, because a follower
    /// that adopts a state is unavailable meanwhile.
    pub(crate) fn send_state_digest(
        &mut self,
        now: Instant,
        consensus: &Consensus,
        ledger: &Ledger,
        peers: &Peers,
        digest: impl FnOnce() -> u64,
        actions: &mut Vec<Action>,
    ) {
        let stays_learner =
            |id: &NodeId| ledger.admissions.non_voters.contains(id) || ledger.admissions.standby.contains(id);
        let only_non_voters = consensus.members().learners.iter().all(stays_learner);
        let settled = ledger.membership.job.is_none() && only_non_voters;
        if now < self.next_digest || !self.is_active(consensus) || !settled {
            return;
        }
        self.next_digest = now + DIGEST_INTERVAL;
        // Uses Raft's applied index, not the ledger's, because it also counts empty entries.
        let state = PeerMessage::State { applied: consensus.applied(), digest: digest() };
        let same = peers.iter().filter(|(_, peer)| peer.connected && peer.log_version == LOG_VERSION);
        for (to, _) in same {
            actions.push(Action::SendPeer { to: *to, message: state.clone() });
        }
    }
}

/// As follower: whether the leader's digest shows that this state differs. If the applied indexes differ, the
/// comparison waits for the next digest.
pub(crate) fn has_diverged(
    node: &NodeView<'_>,
    from: NodeId,
    applied: u64,
    digest: u64,
    own_digest: impl FnOnce() -> u64,
) -> bool {
    let comparable = node.consensus.leader() == Some(from) && node.consensus.applied() == applied;
    comparable && !node.bugs.states_not_compared && own_digest() != digest
}
