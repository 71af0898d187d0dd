//! [`FirstElection`]: how long requests wait for the first leader of a new fleet.
//!
//! Setup scripts send commands as soon as a sentinel answers, and the first election takes longer than later ones,
//! because `applicant` first makes sure that no fleet exists. The deadline is the same for all requests, so a
//! sentinel without a majority answers as usual once it has passed.

use super::MembershipManager;
use super::applicant::UNREACHABLE_WAIT;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::consensus::Consensus;
use crate::sentinel::fleet::view::NodeView;

/// The timeout that was running when the votes became valid, two split votes, and the leader's first commit.
const ELECTION_TIMEOUTS: u32 = 4;

#[derive(Debug)]
pub(crate) struct FirstElection {
    /// `None` once a fleet is known to exist.
    deadline: Option<Instant>,
    /// The deadline is extended only once, so that an unstable link cannot hold requests for ever.
    has_reached_majority: bool,
}

impl FirstElection {
    /// Until it has reached a majority, a sentinel allows only for peers that were started together with it.
    pub(crate) fn new(now: Instant, consensus: &Consensus) -> Self {
        let deadline = (consensus.last_index() == 0).then(|| now + UNREACHABLE_WAIT);
        FirstElection { deadline, has_reached_majority: false }
    }

    /// May be in the past.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    pub(crate) fn update(&mut self, now: Instant, node: &NodeView<'_>, membership: &MembershipManager) {
        if self.deadline.is_none() {
            return;
        }
        // The leader's first entry imports the configured groups, and requests may refer to them.
        if (node.ledger.leader.is_some() && node.is_fresh(now)) || membership.awaits_admission(node) {
            self.deadline = None;
        } else if !self.has_reached_majority && reaches_majority(node) {
            let election = Duration::from_millis(node.config.raft.election_milliseconds_max);
            self.deadline = Some(now + UNREACHABLE_WAIT + election * ELECTION_TIMEOUTS);
            self.has_reached_majority = true;
        }
    }
}

fn reaches_majority(node: &NodeView<'_>) -> bool {
    let linked = node.peers.iter().filter(|(_, peer)| peer.connected && !peer.rejected).map(|(id, _)| *id);
    node.consensus.members().is_majority(&linked.chain([node.config.id]).collect())
}
