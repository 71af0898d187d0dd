//! The fleet's side of a join request: the verdict, and the leader's membership changes.
//!
//! A known id with a new directory takes three changes. The first removes the old incarnation from Raft and binds the
//! id to the new directory, the second adds it as a learner, and the third restores its vote. It therefore votes only
//! with a log that holds the removal, and no election can count both incarnations. An unknown id becomes a learner in
//! one change and stays one.

use super::MembershipManager;
use super::join::{JoinRequest, JoinVerdict};
use super::sites::grant_vote;
use crate::base::model::{Address, NodeId};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::consensus::{Change, MEMBERS_MAX};
use crate::sentinel::fleet::peers::Peers;
use crate::sentinel::fleet::view::NodeView;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::{Job, MemberDecision};
use std::collections::BTreeMap;

const NON_VOTERS_MAX: usize = 16;
/// A non-voter that is silent for this long is dropped. If it is still running, it asks to join again.
const NON_VOTER_EXPIRY: Duration = Duration::from_secs(30);
/// An incarnation counts as running for this long after a sign of life. Longer than the delay of a redial.
const LIVENESS: Duration = Duration::from_secs(3);
/// How long an assigned id is kept for the sentinel that asked for it.
const RESERVATION: Duration = Duration::from_secs(10);

/// The leader's record of recent join requests.
#[derive(Debug, Default)]
pub(super) struct RecentRequests {
    /// The last request of each admitted incarnation: its only sign of life until it has a link.
    admitted: BTreeMap<NodeId, Instant>,
    /// Assigned ids, each with the uuid that asked.
    reserved: BTreeMap<NodeId, (String, Instant)>,
}

/// The action that a request requires.
enum Assessment {
    Answer(JoinVerdict),
    AlreadyAdmitted,
    Admit,
}

/// The leader's response to a join request.
pub(crate) enum Admission {
    Ignore,
    AlreadyAdmitted,
    /// The applicant is admitted if this change and these decisions can be proposed.
    Propose(Change, Vec<Decision>),
}

impl MembershipManager {
    /// The verdict on a join request, from what this sentinel knows. `None`: the request goes to the leader.
    pub(crate) fn join_verdict(
        &mut self,
        now: Instant,
        node: &NodeView<'_>,
        request: &JoinRequest,
    ) -> Option<JoinVerdict> {
        match self.assess(now, node, request) {
            Assessment::Answer(verdict) => Some(verdict),
            _ if request.id == 0 => Some(self.assign_id(now, node, request)),
            _ => None,
        }
    }

    fn assess(&self, now: Instant, node: &NodeView<'_>, request: &JoinRequest) -> Assessment {
        let (id, ledger) = (request.id, node.ledger);
        let membership = &ledger.membership;
        let bound = ledger.voters.get(&id).map(|voter| &voter.uuid);
        let is_known = bound.is_none_or(|uuid| *uuid == request.uuid);
        let is_member = membership.members.contains_key(&id);
        let is_full =
            ledger.admissions.non_voters.len() >= NON_VOTERS_MAX || membership.members.len() >= MEMBERS_MAX;
        Assessment::Answer(if ledger.cluster_id.is_empty() || node.local.is_removed() {
            JoinVerdict::NoFleet
        } else if is_known && node.consensus.members().voters.contains(&id) {
            JoinVerdict::InitialVoter
        } else if membership.is_removed(id)
            || membership.job == Some(Job::Remove { id })
            || matches!(membership.job, Some(Job::Add { replaces: Some(old), .. }) if old == id)
            || ledger.admissions.is_replaced(&request.uuid)
        {
            JoinVerdict::Removed
        } else if !is_known && (!request.empty_log || self.is_running(node, id, now)) {
            JoinVerdict::Duplicate
        } else if !node.is_fresh(now) {
            JoinVerdict::NoMajority
        } else if bound == Some(&request.uuid) {
            return Assessment::AlreadyAdmitted;
        } else if bound.is_none() && membership.job.as_ref().is_some_and(|job| job.adds(id)) {
            // The operator's request is under way and binds the directory when it connects.
            JoinVerdict::Accepted
        } else if id != 0 && !is_member && is_full {
            JoinVerdict::Full
        } else {
            return Assessment::Admit;
        })
    }

    /// Whether the incarnation that `id` is bound to may still answer.
    fn is_running(&self, node: &NodeView<'_>, id: NodeId, now: Instant) -> bool {
        let recent = |at: Instant| now.since(at) < LIVENESS;
        let linked = node.peers.get(&id).is_some_and(|peer| match peer.heard_at {
            Some(at) => peer.connected && !peer.rejected && recent(at),
            // This process may not have had the time to connect.
            None => recent(node.local.started_at()),
        });
        id == node.config.id || linked || self.requests.admitted.get(&id).is_some_and(|at| recent(*at))
    }

    /// The first membership change for a request. Only the leader's own assessment counts.
    pub(crate) fn admission(&self, now: Instant, node: &NodeView<'_>, request: &JoinRequest) -> Admission {
        let id = request.id;
        if id == 0 || !node.is_active_leader() {
            return Admission::Ignore;
        }
        match self.assess(now, node, request) {
            Assessment::Answer(_) => Admission::Ignore,
            Assessment::AlreadyAdmitted => Admission::AlreadyAdmitted,
            Assessment::Admit => {
                // A host name outlives the pod behind it, so a derived IP address does not replace it.
                let named = node.ledger.membership.address(id).filter(|at| !request.announced && !at.is_ip());
                let address = named.unwrap_or(&request.address).clone();
                let (uuid, run_id) = (request.uuid.clone(), request.run_id.clone());
                let decisions = vec![
                    Decision::Member(MemberDecision::Admit { id, address: address.clone() }),
                    Decision::Sentinel { node: id, uuid, run_id, address },
                ];
                let in_raft = node.consensus.members().contains(id);
                let change = if in_raft { Change::Remove(id) } else { Change::AddLearner(id) };
                Admission::Propose(change, decisions)
            }
        }
    }

    /// Records the request of an admitted incarnation as a sign of life, unless it already has a link.
    pub(crate) fn note_admitted(&mut self, now: Instant, request: &JoinRequest, peers: &Peers) {
        let admitted = &mut self.requests.admitted;
        admitted.retain(|_, at| now.since(*at) < LIVENESS);
        if peers.get(&request.id).is_none_or(|peer| !peer.connected || peer.uuid != request.uuid) {
            admitted.insert(request.id, now);
        }
    }

    /// Drops the recorded request, because the peer link now shows whether this incarnation is running.
    pub(crate) fn note_linked(&mut self, id: NodeId) {
        self.requests.admitted.remove(&id);
    }

    /// Assigns an id to a sentinel started with `bootstrap-expect`, which has none. It gets the id of the
    /// member with the same address, or else that of a member that is down, or else a new one.
    fn assign_id(&mut self, now: Instant, node: &NodeView<'_>, request: &JoinRequest) -> JoinVerdict {
        if !node.is_active_leader() {
            let leader = node.consensus.leader().and_then(|id| node.ledger.membership.address(id));
            return leader.map_or(JoinVerdict::NoMajority, |at| JoinVerdict::AskLeader(at.clone()));
        }
        self.requests.reserved.retain(|_, (_, at)| now.since(*at) < RESERVATION);
        let (membership, reserved) = (&node.ledger.membership, &self.requests.reserved);
        let earlier = reserved.iter().find(|(_, (uuid, _))| *uuid == request.uuid).map(|(id, _)| *id);
        let has_address = |id: &NodeId| membership.address(*id) == Some(&request.address);
        let same_address = membership.members.keys().copied().find(has_address);
        let rejoining = node.ledger.admissions.rejoining.iter().copied();
        let is_vacant = |id: &NodeId| !reserved.contains_key(id) && !self.is_running(node, *id, now);
        let vacant = membership.voters().chain(rejoining).chain(node.ledger.lost_voters()).find(is_vacant);
        let unused = membership.next_id().max(reserved.keys().last().map_or(0, |id| id + 1));
        if earlier.is_none() && reserved.len() >= MEMBERS_MAX {
            return JoinVerdict::Full;
        }
        let id = earlier.or(same_address).or(vacant).unwrap_or(unused);
        self.requests.reserved.insert(id, (request.uuid.clone(), now));
        JoinVerdict::UseId(id)
    }
}

/// The leader's next change for admitted members. An open failover does not delay it, because the next pod of a
/// rolling restart does not wait either.
pub(crate) fn next_admission_step(node: &NodeView<'_>, now: Instant) -> Option<(Change, MemberDecision)> {
    let admissions = &node.ledger.admissions;
    admissions
        .rejoining
        .iter()
        .chain(&admissions.non_voters)
        .chain(&admissions.standby)
        .find_map(|id| next_change(node, *id, now))
}

fn next_change(node: &NodeView<'_>, id: NodeId, now: Instant) -> Option<(Change, MemberDecision)> {
    let membership = &node.ledger.membership;
    let address: &Address = membership.address(id)?;
    if !node.ledger.voters.contains_key(&id) || membership.job == Some(Job::Remove { id }) {
        return None;
    }
    if !node.consensus.members().contains(id) {
        return Some((Change::AddLearner(id), MemberDecision::Learner { id, address: address.clone() }));
    }
    let peer = node.peers.get(&id)?;
    if node.ledger.admissions.rejoining.contains(&id) {
        let ready = peer.connected && !peer.rejected && node.consensus.has_caught_up(id);
        return ready.then(|| grant_vote(node, id));
    }
    let heard = peer.heard_at.max(node.leadership.since())?;
    (now.since(heard) >= NON_VOTER_EXPIRY && node.ledger.admissions.non_voters.contains(&id))
        .then_some((Change::Remove(id), MemberDecision::Expire { id }))
}
