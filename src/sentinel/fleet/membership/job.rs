//! Plans the steps of the current membership job, one Raft configuration change at a time.

use super::sites::is_standby;
use super::{MembershipManager, peer_record};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::consensus::Change;
use crate::sentinel::fleet::view::NodeView;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::{Job, MemberDecision};

/// A learner must stay caught up for this long before it becomes a voter.
const CAUGHT_UP_PERIOD: Duration = Duration::from_secs(1);
/// Delay before a failed step is retried.
const RETRY: Duration = Duration::from_millis(500);

/// One step for the leader to carry out.
#[expect(clippy::large_enum_variant, reason = "returned once per step and never stored")]
pub(crate) enum JobStep {
    /// Propose both as one entry, and call [`MembershipManager::change_accepted`] if Raft accepts it.
    Change(Change, MemberDecision),
    Propose(Decision),
    /// The leader itself is to leave.
    TransferLeadership,
}

impl MembershipManager {
    /// The next step of the current job, if one is possible.
    pub(crate) fn next_job_step(&mut self, now: Instant, node: &NodeView<'_>) -> Option<JobStep> {
        let Some(job) = node.ledger.membership.job.clone() else {
            self.steady_since = None;
            return None;
        };
        let failing_over = node.ledger.groups.values().any(|group| group.failover.is_some());
        if failing_over || self.not_before.is_some_and(|at| now < at) {
            return None;
        }
        let members = node.consensus.members();
        let own = node.config.id;
        let step = match job {
            Job::Add { id, address, .. } if !members.contains(id) => {
                // It may have come back with a new directory, at another address than the operator gave.
                let address = node.ledger.membership.address(id).cloned().unwrap_or(address);
                JobStep::Change(Change::AddLearner(id), MemberDecision::Learner { id, address })
            }
            Job::Add { id, replaces, .. } if members.learners.contains(&id) => {
                let bound = node.ledger.voters.contains_key(&id);
                let connected = node.peers.get(&id).is_some_and(|peer| peer.connected && !peer.rejected);
                if connected && !bound {
                    // The peer connected before the log listed it, so its data directory is bound now.
                    self.not_before = Some(now + RETRY);
                    return peer_record(node, id).map(JobStep::Propose);
                }
                if !bound || !connected || !node.consensus.has_caught_up(id) {
                    self.steady_since = None;
                    return None;
                }
                let since = *self.steady_since.get_or_insert(now);
                if now.since(since) < CAUGHT_UP_PERIOD {
                    return None;
                }
                if is_standby(node, id) {
                    return Some(JobStep::Change(Change::AddLearner(id), MemberDecision::Standby { id }));
                }
                // If the old member has already left, this is a plain addition.
                let replaced = replaces.filter(|old| members.voters.contains(old));
                let decision = MemberDecision::Voter { id, replaced };
                match replaced {
                    Some(leaves) if leaves == own => JobStep::TransferLeadership,
                    Some(leaves) => JobStep::Change(Change::Replace { joins: id, leaves }, decision),
                    None => JobStep::Change(Change::Promote(id), decision),
                }
            }
            Job::Remove { id } if id == own => JobStep::TransferLeadership,
            Job::Remove { id } if members.contains(id) => {
                JobStep::Change(Change::Remove(id), MemberDecision::Gone { id })
            }
            // Its old incarnation has left Raft and no new one has been added.
            Job::Remove { id } if node.ledger.membership.members.contains_key(&id) => {
                JobStep::Propose(Decision::Member(MemberDecision::Gone { id }))
            }
            // The job is already complete.
            Job::Add { .. } | Job::Remove { .. } => JobStep::Propose(Decision::Member(MemberDecision::End)),
        };
        // Back off unless a change is accepted. The next check sees the resulting state either way.
        self.not_before = Some(now + RETRY);
        Some(step)
    }

    /// Allows the next step at once.
    pub(crate) fn change_accepted(&mut self, now: Instant) {
        self.not_before = Some(now);
    }
}
