//! Changing the fleet itself: what an operator may ask, when it is refused, and how the leader carries
//! it out, step by step, whoever leads meanwhile.
//!
//! A request becomes a job in the log. The leader then changes the votes, one change at a time: a new
//! sentinel first receives the log without a vote, and votes when it holds all that is agreed; one that
//! replaces another takes its place in a single change of two sets, so a fleet with a dead sentinel
//! never needs more of the living than before. A leader that is to go gives its place away first.
//! Nothing of it happens while a failover is open.
//!
//! Sentinels also join without an operator: `applicant` sends the requests of `join`, and `admission` grants them.

mod admission;
mod applicant;
mod bindings;
mod command;
mod job;
mod join;

pub use bindings::{Bindings, LinkRefusal};
pub use command::PeerCommand;
pub use join::{JoinReply, JoinRequest, JoinVerdict};

use super::api::peers::MemberFacts;
use super::decision::{Decision, LOG_VERSION};
use super::ledger::{Job, MemberDecision};
use super::node::{Peer, Sentinel};
use super::propose::REMOVED;
use super::{Action, PeerMessage};
use crate::consensus::{Members, Role};
use crate::model::{Address, NodeId};
use crate::stdx::time::{Duration, Instant, Now};
use std::collections::BTreeMap;

/// One word about a claimed id within this.
const DUPLICATE_PACE: Duration = Duration::from_secs(60);

/// What a leader remembers of its job, and everybody of claimed ids.
#[derive(Debug, Default)]
pub(super) struct Care {
    steady_since: Option<Instant>,
    not_before: Option<Instant>,
    told: BTreeMap<NodeId, Instant>,
    /// Sentinels that said that they end, and that nobody has told of yet.
    pub failing: BTreeMap<NodeId, Instant>,
    /// Counts what [`Sentinel::reach`] would answer anew.
    pub version: u64,
    /// Whose votes counted when it was last looked.
    known: Members,
    applicant: applicant::Applicant,
    requests: admission::RecentRequests,
    next_record_check: Option<Instant>,
}

impl Sentinel {
    /// Peers as the fleet agreed on them; those of the configuration until it has. One that the log
    /// does not name yet is kept while it is connected: this log may be behind.
    pub(super) fn sync_peers(&mut self) {
        self.settle_own_address();
        self.recheck_peers();
        let (membership, votes) = (&self.ledger.membership, self.consensus.members());
        let own = self.config.id;
        self.care.version += 1;
        if membership.members.is_empty() || self.removed {
            return;
        }
        // The vote of one that is being replaced counts until the last step of it.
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

    /// Whether the votes changed, and this sentinel is still one of the fleet.
    pub(super) fn follow_members(&mut self, actions: &mut Vec<Action>) {
        let members = self.consensus.members();
        if *members == self.care.known {
            return;
        }
        self.care.known = members.clone();
        let (own, counted) = (self.config.id, !members.voters.is_empty());
        if counted && !members.contains(own) && self.ledger.membership.is_removed(own) {
            self.leave(actions);
        } else {
            self.sync_peers();
        }
    }

    /// Grows whenever [`Self::reach`] may answer something else.
    pub fn members_version(&self) -> u64 {
        self.care.version
    }

    /// Where this sentinel was configured to be reached; `None`: where the fleet was told.
    pub fn announced(&self) -> Option<Address> {
        self.config.announced()
    }

    /// It was a member, and its vote counts no more.
    pub fn has_removed(&self, id: NodeId) -> bool {
        self.ledger.membership.is_removed(id) && !self.consensus.members().contains(id)
    }

    /// It was removed: no vote from here on, no watching, no answer.
    pub(super) fn leave(&mut self, actions: &mut Vec<Action>) {
        if self.removed {
            return;
        }
        self.removed = true;
        self.refuse_held(REMOVED, actions);
        self.care.version += 1;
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

    /// Another process claims the id of a living peer: the fleet is told, once in a while.
    pub(super) fn duplicate(&mut self, now: Now, id: NodeId, actions: &mut Vec<Action>) {
        let known = self.peers.contains_key(&id) || id == self.config.id;
        let told = self.care.told.get(&id).is_some_and(|at| now.mono.since(*at) < DUPLICATE_PACE);
        if !known || told {
            return;
        }
        let command = PeerCommand::Duplicate { id };
        if self.in_office() {
            let recent = MemberDecision::Duplicate { id };
            if self.propose(now, vec![Decision::Member(recent)], actions).is_ok() {
                self.care.told.insert(id, now.mono);
            }
        } else if let Some(to) = self.consensus.leader().filter(|to| *to != self.config.id) {
            self.care.told.insert(id, now.mono);
            // Nobody waits for the answer: no request has the number 0.
            let argv = super::Command::Peer(command).words();
            actions.push(Action::SendPeer { to, message: PeerMessage::Forward { id: 0, argv } });
        }
    }

    /// A sentinel told us that an id is claimed twice; several tell it.
    pub(super) fn take_duplicate(&mut self, now: Now, id: NodeId, actions: &mut Vec<Action>) {
        if self.consensus.role() == Role::Leader {
            self.duplicate(now, id, actions);
        }
    }

    /// Where each member but this one is reached: what links are kept to. As was agreed, and then as the file says: a fleet
    /// whose sentinels all moved can agree on nothing before they found each other.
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

    pub(super) fn member_facts(&self) -> Vec<MemberFacts> {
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
        let goes = match &membership.job {
            Some(Job::Remove { id }) => Some(*id),
            Some(Job::Add { replaces, .. }) => *replaces,
            None => None,
        };
        let mut all: Vec<MemberFacts> = membership
            .members
            .iter()
            .map(|(id, member)| {
                let state = match member.learner {
                    _ if goes == Some(*id) => "leaving",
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

    /// The fleet told this sentinel that it is no member any more.
    pub fn is_removed(&self) -> bool {
        self.removed
    }

    /// It is a member without a vote.
    pub(super) fn is_learner(&self) -> bool {
        self.ledger.membership.members.get(&self.config.id).is_some_and(|member| member.learner)
    }

    /// Waits for a fleet to add it.
    pub fn is_joining(&self) -> bool {
        self.consensus.members().voters.is_empty()
    }
}
