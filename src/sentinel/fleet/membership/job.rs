//! The leader executes the current membership job, one Raft configuration change at a time.

use crate::consensus::Change;
use crate::model::NodeId;
use crate::sentinel::Action;
use crate::sentinel::ledger::decision::{Decision, Entry};
use crate::sentinel::ledger::{Job, MemberDecision};
use crate::sentinel::node::Sentinel;
use crate::stdx::time::{Duration, Now};

/// A learner must stay caught up for this long before it becomes a voter.
const CAUGHT_UP_PERIOD: Duration = Duration::from_secs(1);
/// Delay before a failed step is retried.
const RETRY: Duration = Duration::from_millis(500);

impl Sentinel {
    /// Takes the next step of the current job, if one is possible.
    pub(crate) fn advance_membership_job(&mut self, now: Now, actions: &mut Vec<Action>) {
        let Some(job) = self.ledger.membership.job.clone() else {
            self.membership_jobs.steady_since = None;
            return;
        };
        let failing_over = self.ledger.groups.values().any(|group| group.failover.is_some());
        if failing_over || self.membership_jobs.not_before.is_some_and(|at| now.mono < at) {
            return;
        }
        let members = self.consensus.members().clone();
        let own = self.config.id;
        match job {
            Job::Add { id, address, .. } if !members.contains(id) => {
                // It may have come back with a new directory, at another address than the operator gave.
                let address = self.ledger.membership.address(id).cloned().unwrap_or(address);
                let decision = MemberDecision::Learner { id, address };
                self.propose_member_step(now, Change::AddLearner(id), decision, actions);
            }
            Job::Add { id, replaces, .. } if members.learners.contains(&id) => {
                let bound = self.ledger.voters.contains_key(&id);
                let connected = self.peers.get(&id).is_some_and(|peer| peer.connected && !peer.rejected);
                if connected && !bound {
                    return self.bind(now, id, actions);
                }
                if !bound || !connected || !self.consensus.has_caught_up(id) {
                    self.membership_jobs.steady_since = None;
                    return;
                }
                let since = *self.membership_jobs.steady_since.get_or_insert(now.mono);
                if now.mono.since(since) < CAUGHT_UP_PERIOD {
                    return;
                }
                // If the old member has already left, this is a plain addition.
                let leaves = replaces.filter(|old| members.voters.contains(old));
                if leaves == Some(own) {
                    return self.transfer_leadership_for_job(now, actions);
                }
                let change = match leaves {
                    Some(leaves) => Change::Replace { joins: id, leaves },
                    None => Change::Promote(id),
                };
                self.propose_member_step(
                    now,
                    change,
                    MemberDecision::Voter { id, replaced: leaves },
                    actions,
                );
            }
            Job::Remove { id } if id == own => self.transfer_leadership_for_job(now, actions),
            Job::Remove { id } if members.contains(id) => {
                self.propose_member_step(now, Change::Remove(id), MemberDecision::Gone { id }, actions);
            }
            // Its old incarnation has left Raft and no new one has been added.
            Job::Remove { id } if self.ledger.membership.members.contains_key(&id) => {
                self.membership_jobs.not_before = Some(now.mono + RETRY);
                let _ = self.propose(now, vec![Decision::Member(MemberDecision::Gone { id })], actions);
            }
            // The job is already complete.
            Job::Add { .. } | Job::Remove { .. } => {
                self.membership_jobs.not_before = Some(now.mono + RETRY);
                let _ = self.propose(now, vec![Decision::Member(MemberDecision::End)], actions);
            }
        }
    }

    fn propose_member_step(
        &mut self,
        now: Now,
        change: Change,
        decision: MemberDecision,
        actions: &mut Vec<Action>,
    ) {
        // Back off unless the proposal is accepted. The next check sees the resulting state either way.
        self.membership_jobs.not_before = Some(now.mono + RETRY);
        if self.propose_change(now, change, vec![Decision::Member(decision)], actions) {
            self.membership_jobs.not_before = Some(now.mono);
        }
    }

    /// Proposes a Raft membership change and these decisions as one entry. False while another change is pending.
    pub(super) fn propose_change(
        &mut self,
        now: Now,
        change: Change,
        decisions: Vec<Decision>,
        actions: &mut Vec<Action>,
    ) -> bool {
        let entry = Entry { at_ms: now.wall.as_millis(), by: self.config.id, decisions };
        let Ok(data) = entry.encode() else { return false };
        let mut out = Vec::new();
        let taken = self.consensus.change_members(now, change, &data, &mut out);
        self.handle_consensus_actions(now, out, false, actions);
        taken.is_ok()
    }

    /// Binds the data directory of a peer that connected before the log listed it.
    fn bind(&mut self, now: Now, id: NodeId, actions: &mut Vec<Action>) {
        self.membership_jobs.not_before = Some(now.mono + RETRY);
        let decision = self
            .peers
            .get(&id)
            .and_then(|peer| self.voter_decision(id, &peer.uuid, &peer.run_id, peer.address.as_ref()?));
        if let Some(decision) = decision {
            let _ = self.propose(now, vec![decision], actions);
        }
    }

    fn transfer_leadership_for_job(&mut self, now: Now, actions: &mut Vec<Action>) {
        self.membership_jobs.not_before = Some(now.mono + RETRY);
        self.hand_over(now, actions);
    }
}
