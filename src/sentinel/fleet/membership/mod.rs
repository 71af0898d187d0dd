//! Membership changes: operator requests, their validation, and the leader's steps, which continue across
//! leader changes.
//!
//! A request becomes a job in the log. The leader then changes the Raft configuration one step at a time. A
//! new sentinel starts as a learner and becomes a voter once it has caught up. A replacement uses joint
//! consensus, so a fleet with a dead sentinel never needs more live voters than before. A leader that is
//! being removed first transfers leadership. Jobs wait while a failover is open.
//!
//! Sentinels also join without an operator: `applicant` sends the requests of `join`, and `admission` grants
//! them.

mod admission;
mod applicant;
mod bindings;
mod command;
mod job;
mod join;

pub use bindings::{Bindings, LinkRefusal};
pub use command::PeerCommand;
pub use join::{JoinReply, JoinRequest, JoinVerdict};

use super::proposals::REMOVED;
use crate::consensus::{Members, Role};
use crate::model::{Address, NodeId};
use crate::sentinel::api::peers::MemberFacts;
use crate::sentinel::ledger::decision::{Decision, LOG_VERSION};
use crate::sentinel::ledger::{Job, MemberDecision};
use crate::sentinel::node::{Peer, Sentinel};
use crate::sentinel::{Action, PeerMessage};
use crate::stdx::time::{Duration, Instant, Now};
use std::collections::BTreeMap;

/// Minimum interval between reports of the same duplicate ID.
const DUPLICATE_REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// Local state for membership: the leader's job progress, join requests and duplicate ID reports.
#[derive(Debug, Default)]
pub(crate) struct MembershipJobState {
    steady_since: Option<Instant>,
    not_before: Option<Instant>,
    duplicate_reported_at: BTreeMap<NodeId, Instant>,
    /// Sentinels that announced an exit which has not been reported yet.
    pub failing: BTreeMap<NodeId, Instant>,
    /// Incremented whenever the result of [`Sentinel::reach`] may change.
    pub version: u64,
    /// The Raft configuration at the last check.
    known: Members,
    applicant: applicant::Applicant,
    requests: admission::RecentRequests,
    next_record_check: Option<Instant>,
}

impl Sentinel {
    /// Updates the peers from the committed membership, or keeps the configured ones until there is one. A
    /// connected peer that the log does not list is kept, because this log may be behind.
    pub(crate) fn sync_peers(&mut self) {
        self.settle_own_address();
        self.recheck_peers();
        let (membership, votes) = (&self.ledger.membership, self.consensus.members());
        let own = self.config.id;
        self.membership_jobs.version += 1;
        if membership.members.is_empty() || self.removed {
            return;
        }
        // A sentinel that is being replaced keeps its vote until the last step.
        self.peers.retain(|id, peer| {
            peer.learner |= !membership.members.contains_key(id) && !votes.contains(*id);
            let unknown = peer.connected && !membership.is_removed(*id);
            membership.members.contains_key(id) || votes.contains(*id) || unknown
        });
        for (id, member) in membership.members.iter().filter(|(id, _)| **id != own) {
            let peer = self.peers.entry(*id).or_default();
            peer.address = Some(member.address.clone());
            peer.learner = member.learner;
        }
        if self.config.announced().is_none()
            && let Some(address) = membership.address(own)
        {
            self.address = address.clone();
        }
    }

    /// Reacts to a change of the Raft configuration: updates the peers, or leaves if this sentinel was
    /// removed.
    pub(crate) fn follow_members(&mut self, actions: &mut Vec<Action>) {
        let members = self.consensus.members();
        if *members == self.membership_jobs.known {
            return;
        }
        self.membership_jobs.known = members.clone();
        let (own, counted) = (self.config.id, !members.voters.is_empty());
        if counted && !members.contains(own) && self.ledger.membership.is_removed(own) {
            self.leave(actions);
        } else {
            self.sync_peers();
        }
    }

    /// Increases whenever the result of [`Self::reach`] may have changed.
    pub fn members_version(&self) -> u64 {
        self.membership_jobs.version
    }

    /// The configured announce address, or `None` if the committed one applies.
    pub fn announced(&self) -> Option<Address> {
        self.config.announced()
    }

    /// Whether the ID was removed and is no longer in the Raft configuration.
    pub fn has_removed(&self, id: NodeId) -> bool {
        self.ledger.membership.is_removed(id) && !self.consensus.members().contains(id)
    }

    /// Handles this sentinel's removal: it stops voting, monitoring and serving requests.
    pub(crate) fn leave(&mut self, actions: &mut Vec<Action>) {
        if self.removed {
            return;
        }
        self.removed = true;
        self.refuse_queued_commands(REMOVED, actions);
        self.membership_jobs.version += 1;
        let mut out = Vec::new();
        self.consensus.leave(&mut out);
        for action in out {
            if let crate::consensus::Action::Persist(persist) = action {
                actions.push(Action::Persist(persist));
            }
        }
        let watched: Vec<Address> = self.registry.iter().map(|(address, _)| address.clone()).collect();
        for instance in watched {
            self.registry.remove(&instance);
            actions.push(Action::Unwatch { instance });
        }
        for webhook in &self.config.webhooks {
            actions.push(Action::Webhook { name: webhook.name.clone(), office: None });
        }
        self.peers.clear();
        self.groups.clear();
        self.schedule = Default::default();
        self.leader_since = None;
    }

    /// Reports that another process claims the ID of a live peer. Rate-limited.
    pub(crate) fn report_duplicate_id(&mut self, now: Now, id: NodeId, actions: &mut Vec<Action>) {
        let known = self.peers.contains_key(&id) || id == self.config.id;
        let recently_reported = self
            .membership_jobs
            .duplicate_reported_at
            .get(&id)
            .is_some_and(|at| now.mono.since(*at) < DUPLICATE_REPORT_INTERVAL);
        if !known || recently_reported {
            return;
        }
        let command = PeerCommand::Duplicate { id };
        if self.is_active_leader() {
            let recent = MemberDecision::Duplicate { id };
            if self.propose(now, vec![Decision::Member(recent)], actions).is_ok() {
                self.membership_jobs.duplicate_reported_at.insert(id, now.mono);
            }
        } else if let Some(to) = self.consensus.leader().filter(|to| *to != self.config.id) {
            self.membership_jobs.duplicate_reported_at.insert(id, now.mono);
            // Request ID 0 is never assigned, so the reply is ignored.
            let argv = crate::sentinel::Command::Peer(command).words();
            actions.push(Action::SendPeer { to, message: PeerMessage::Forward { id: 0, argv } });
        }
    }

    /// Handles a peer's report of a duplicate ID. Several peers may send the same report.
    pub(crate) fn on_duplicate_report(&mut self, now: Now, id: NodeId, actions: &mut Vec<Action>) {
        if self.consensus.role() == Role::Leader {
            self.report_duplicate_id(now, id, actions);
        }
    }

    /// The addresses to dial for each peer: the committed one, then the configured ones. The fallback is
    /// needed because a fleet whose sentinels have all moved cannot commit anything until they reconnect.
    pub fn reach(&self) -> BTreeMap<NodeId, Vec<Address>> {
        if self.removed {
            return BTreeMap::new();
        }
        let at = |(id, peer): (&NodeId, &Peer)| {
            let by_file =
                self.config.peers.iter().filter(|known| known.id == *id).map(|known| &known.address);
            let by_file = by_file.filter(|address| peer.address.as_ref() != Some(address));
            (*id, peer.address.iter().chain(by_file).cloned().collect())
        };
        self.peers.iter().map(at).collect()
    }

    pub(crate) fn member_facts(&self) -> Vec<MemberFacts> {
        let membership = &self.ledger.membership;
        let leader = self.consensus.leader().filter(|_| !self.removed);
        let fact = |id: NodeId, address: Option<Address>, state| {
            let (own, peer) = (id == self.config.id, self.peers.get(&id));
            let bound = self.ledger.voters.get(&id);
            let (uuid, run_id) = match (own, bound) {
                (true, _) => (self.identity.uuid.clone(), self.identity.run_id.clone()),
                (_, Some(voter)) => (voter.uuid.clone(), voter.run_id.clone()),
                _ => Default::default(),
            };
            let connected = own || peer.is_some_and(|peer| peer.connected && !peer.rejected);
            let log_version = match own {
                true => LOG_VERSION,
                false => peer.filter(|_| connected).map_or(0, |peer| peer.log_version),
            };
            let leader = leader == Some(id);
            MemberFacts { id, address, state, leader, own, connected, uuid, run_id, log_version }
        };
        let leaving = match &membership.job {
            Some(Job::Remove { id }) => Some(*id),
            Some(Job::Add { replaces, .. }) => *replaces,
            None => None,
        };
        let mut all: Vec<MemberFacts> = membership
            .members
            .iter()
            .map(|(id, member)| {
                let state = match member.learner {
                    _ if leaving == Some(*id) => "leaving",
                    true if self.ledger.admissions.non_voters.contains(id) => "non-voter",
                    true => "learner",
                    false => "voter",
                };
                fact(*id, Some(member.address.clone()), state)
            })
            .collect();
        if let Some(Job::Add { id, address, .. }) = &membership.job
            && !membership.members.contains_key(id)
        {
            all.push(fact(*id, Some(address.clone()), "joining"));
        }
        all
    }

    /// Whether this sentinel has learned that it was removed.
    pub fn is_removed(&self) -> bool {
        self.removed
    }

    /// Whether this sentinel is a member without a vote.
    pub(crate) fn is_learner(&self) -> bool {
        self.ledger.membership.members.get(&self.config.id).is_some_and(|member| member.learner)
    }

    /// Whether this sentinel is waiting to be added to a fleet.
    pub fn is_joining(&self) -> bool {
        self.consensus.members().voters.is_empty()
    }
}
