//! The leader carries out the open job, step by step: the votes change one at a time.

use crate::consensus::Change;
use crate::model::NodeId;
use crate::sentinel::Action;
use crate::sentinel::decision::{Decision, Entry};
use crate::sentinel::ledger::{Job, MemberDecision};
use crate::sentinel::node::Sentinel;
use crate::stdx::time::{Duration, Now};

/// A new sentinel holds all that is agreed for this long before it gets its vote.
const STEADY: Duration = Duration::from_secs(1);
/// A step that was not taken is tried again after this.
const RETRY: Duration = Duration::from_millis(500);

impl Sentinel {
    /// The step of the open job that can be taken now.
    pub(in crate::sentinel) fn tend_members(&mut self, now: Now, actions: &mut Vec<Action>) {
        let Some(job) = self.ledger.membership.job.clone() else {
            self.care.steady_since = None;
            return;
        };
        let failing_over = self.ledger.groups.values().any(|group| group.failover.is_some());
        if failing_over || self.care.not_before.is_some_and(|at| now.mono < at) {
            return;
        }
        let members = self.consensus.members().clone();
        let own = self.config.id;
        match job {
            Job::Add { id, address, .. } if !members.contains(id) => {
                // It may have come back with a new directory, at another address than the operator gave.
                let address = self.ledger.membership.address(id).cloned().unwrap_or(address);
                let told = MemberDecision::Learner { id, address };
                self.change(now, Change::AddLearner(id), told, actions);
            }
            Job::Add { id, replaces, .. } if members.learners.contains(&id) => {
                let bound = self.ledger.voters.contains_key(&id);
                let connected = self.peers.get(&id).is_some_and(|peer| peer.connected && !peer.rejected);
                if connected && !bound {
                    return self.bind(now, id, actions);
                }
                if !bound || !connected || !self.consensus.has_caught_up(id) {
                    self.care.steady_since = None;
                    return;
                }
                let since = *self.care.steady_since.get_or_insert(now.mono);
                if now.mono.since(since) < STEADY {
                    return;
                }
                // Gone meanwhile: then it is an addition.
                let leaves = replaces.filter(|old| members.voters.contains(old));
                if leaves == Some(own) {
                    return self.step_aside(now, actions);
                }
                let change = match leaves {
                    Some(leaves) => Change::Replace { joins: id, leaves },
                    None => Change::Promote(id),
                };
                self.change(now, change, MemberDecision::Voter { id, replaced: leaves }, actions);
            }
            Job::Remove { id } if id == own => self.step_aside(now, actions),
            Job::Remove { id } if members.contains(id) => {
                self.change(now, Change::Remove(id), MemberDecision::Gone { id }, actions);
            }
            // Its old incarnation has left Raft and no new one has been added.
            Job::Remove { id } if self.ledger.membership.members.contains_key(&id) => {
                self.care.not_before = Some(now.mono + RETRY);
                let _ = self.propose(now, vec![Decision::Member(MemberDecision::Gone { id })], actions);
            }
            // Done, as it turns out.
            Job::Add { .. } | Job::Remove { .. } => {
                self.care.not_before = Some(now.mono + RETRY);
                let _ = self.propose(now, vec![Decision::Member(MemberDecision::End)], actions);
            }
        }
    }

    fn change(&mut self, now: Now, change: Change, told: MemberDecision, actions: &mut Vec<Action>) {
        // Whether it is taken or not: the next look is at what came of it.
        self.care.not_before = Some(now.mono + RETRY);
        if self.propose_change(now, change, vec![Decision::Member(told)], actions) {
            self.care.not_before = Some(now.mono);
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
        self.carry_out(now, out, false, actions);
        taken.is_ok()
    }

    /// It was connected before the log knew it: its data directory is bound to its id now.
    fn bind(&mut self, now: Now, id: NodeId, actions: &mut Vec<Action>) {
        self.care.not_before = Some(now.mono + RETRY);
        let decision = self
            .peers
            .get(&id)
            .and_then(|peer| self.voter_decision(id, &peer.uuid, &peer.run_id, peer.address.as_ref()?));
        if let Some(decision) = decision {
            let _ = self.propose(now, vec![decision], actions);
        }
    }

    fn step_aside(&mut self, now: Now, actions: &mut Vec<Action>) {
        self.care.not_before = Some(now.mono + RETRY);
        self.hand_over(now, actions);
    }
}
