//! [`NodeView`]: read-only access to the state that most fleet-wide decisions depend on.

use super::leadership::Leadership;
use super::leadership::liveness::STARTUP_GRACE;
use super::local::LocalNode;
use super::peers::Peers;
use super::readiness::Readiness;
use crate::base::config::sentinel::SentinelConfig;
use crate::base::model::NodeId;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::consensus::{Consensus, Role};
use crate::sentinel::injected_bugs::InjectedBugs;
use crate::sentinel::ledger::Ledger;

#[derive(Clone, Copy)]
pub(crate) struct NodeView<'a> {
    pub config: &'a SentinelConfig,
    pub local: &'a LocalNode,
    pub consensus: &'a Consensus,
    pub ledger: &'a Ledger,
    pub leadership: &'a Leadership,
    pub peers: &'a Peers,
    pub readiness: &'a Readiness,
    pub bugs: &'a InjectedBugs,
}

impl NodeView<'_> {
    pub(crate) fn is_active_leader(&self) -> bool {
        self.leadership.is_active(self.consensus)
    }

    /// The leader, unless it is this sentinel.
    pub(crate) fn remote_leader(&self) -> Option<NodeId> {
        self.consensus.leader().filter(|id| *id != self.config.id)
    }

    pub(crate) fn leader_limit(&self) -> Duration {
        self.leadership.leader_limit(&self.config.raft)
    }

    /// Whether this sentinel had quorum contact within an election timeout, so that replies from the ledger
    /// reflect the committed state.
    pub(crate) fn is_fresh(&self, now: Instant) -> bool {
        // A rolling restart continues as soon as this sentinel answers, so it must not answer until it has
        // its vote back.
        if self.local.is_removed() || self.ledger.admissions.rejoining.contains(&self.config.id) {
            return false;
        }
        if self.bugs.stale_answers {
            return true;
        }
        let leads =
            || self.consensus.leads_and_is_current() && self.leadership.is_confirmed(now, &self.config.raft);
        let applied = if self.bugs.behind_is_fresh { u64::MAX } else { self.consensus.applied() };
        (self.consensus.role() != Role::Leader || leads())
            && self.leadership.is_caught_up(now, &self.config.raft, applied)
    }

    /// Whether the ID was removed and is no longer in the Raft configuration.
    pub(crate) fn has_removed(&self, id: NodeId) -> bool {
        self.ledger.membership.is_removed(id) && !self.consensus.members().contains(id)
    }

    /// Whether this sentinel is a member without a vote.
    pub(crate) fn is_learner(&self) -> bool {
        self.ledger.membership.members.get(&self.config.id).is_some_and(|member| member.learner)
    }

    /// Whether an initial voter is overdue with its first contact. It has no run ID, so the ledger cannot record it as down.
    pub(crate) fn has_never_joined(&self, id: NodeId, now: Instant) -> bool {
        self.ledger.membership.members.get(&id).is_some_and(|member| !member.learner)
            && !self.ledger.voters.contains_key(&id)
            && now.since(self.local.started_at()) >= STARTUP_GRACE
    }

    pub(crate) fn has_empty_log(&self) -> bool {
        self.consensus.last_index() == 0
    }
}
