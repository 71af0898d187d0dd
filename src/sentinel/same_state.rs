//! Whether sentinels that agreed on the same log came to the same state.
//!
//! They do, unless a disk lost what it had confirmed, its term too (a virtual machine set back to an older copy): then two
//! entries may bear one index and one term, and Raft takes them for one. Nobody would notice, and two sentinels would name
//! two masters for ever. So the leader tells what it made of the log, and who made something else of it takes the leader's
//! state. The leader's may be the odd one: what matters is that it is the one that is acted on.

use super::node::Sentinel;
use super::{Action, PeerMessage};
use crate::model::NodeId;
use crate::sentinel::decision::LOG_VERSION;
use crate::stdx::time::{Duration, Instant, Now};

const EVERY: Duration = Duration::from_secs(10);

impl Sentinel {
    /// As leader, with a beat: as long as nobody comes or goes, because whoever takes a state stands still meanwhile.
    pub(super) fn tell_state(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let only_non_voters = self.consensus.members().learners.is_subset(&self.ledger.admissions.non_voters);
        let settled = self.ledger.membership.job.is_none() && only_non_voters;
        if now < self.next_state || !self.in_office() || !settled {
            return;
        }
        self.next_state = now + EVERY;
        // By the log's count, and not the state's: entries that say nothing count there too.
        let state = PeerMessage::State { applied: self.consensus.applied(), digest: self.ledger.digest() };
        let same = self.peers.iter().filter(|(_, peer)| peer.connected && peer.log_version == LOG_VERSION);
        for (to, _) in same {
            actions.push(Action::SendPeer { to: *to, message: state.clone() });
        }
    }

    /// As follower. One that has applied more or less than the leader had is asked again in a moment.
    pub(super) fn compare_state(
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
        self.consensus.adopt_state("it made something else of the same log", &mut out);
        self.carry_out(now, out, false, actions);
    }
}
