//! Binds each node ID to a data directory, and handles peers that present a different one.

use crate::consensus::MessageClass;
use crate::model::{NodeId, RunId};
use crate::sentinel::Action;
use crate::sentinel::ledger::IDENTITY_LEVEL;
use crate::sentinel::node::Sentinel;
use crate::stdx::time::{Duration, Now};
use std::collections::{BTreeMap, BTreeSet};

const RECORD_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A copy of the bindings for the tasks that accept peer links.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bindings {
    uuids: BTreeMap<NodeId, String>,
    removed: BTreeSet<NodeId>,
    replaced: BTreeSet<String>,
    admits: bool,
}

/// Why a peer gets no link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkRefusal {
    Removed,
    /// Its directory can never be used under this id.
    WrongDirectory,
    /// The leader has to admit its directory first.
    NotAdmitted,
}

impl Bindings {
    /// `has_fleet`: the peer names a cluster, which the handshake has compared with ours.
    pub fn check(
        &self,
        id: NodeId,
        uuid: &str,
        has_fleet: bool,
        log_version: u16,
    ) -> Result<(), LinkRefusal> {
        if self.removed.contains(&id) {
            Err(LinkRefusal::Removed)
        } else if self.replaced.contains(uuid) {
            Err(LinkRefusal::WrongDirectory)
        } else if self.uuids.get(&id).is_none_or(|bound| bound == uuid) {
            Ok(())
        } else if log_version < IDENTITY_LEVEL {
            Err(LinkRefusal::WrongDirectory)
        } else if has_fleet {
            // It was admitted in entries that this log lacks, and may be the leader that has to send them.
            Ok(())
        } else if self.admits {
            Err(LinkRefusal::NotAdmitted)
        } else {
            Err(LinkRefusal::WrongDirectory)
        }
    }
}

impl Sentinel {
    /// Changes only together with [`Self::members_version`].
    pub fn bindings(&self) -> Bindings {
        let ledger = &self.ledger;
        Bindings {
            uuids: ledger.voters.iter().map(|(id, voter)| (*id, voter.uuid.clone())).collect(),
            removed: ledger.membership.used.iter().copied().filter(|id| self.has_removed(*id)).collect(),
            replaced: ledger.admissions.replaced_uuids().map(str::to_owned).collect(),
            admits: ledger.feature_level() >= IDENTITY_LEVEL,
        }
    }

    /// Compares each peer's directory with the ledger again, which may have bound its id anew.
    pub(super) fn recheck_peers(&mut self) {
        for (id, peer) in self.peers.iter_mut().filter(|(_, peer)| !peer.uuid.is_empty()) {
            let other = self.ledger.voters.get(id).filter(|voter| voter.uuid != peer.uuid);
            peer.rejected = peer.connected && (other.is_some() || RunId::parse(&peer.run_id).is_none());
            if let Some(voter) = other.filter(|_| !peer.connected) {
                (peer.uuid, peer.run_id) = (voter.uuid.clone(), voter.run_id.clone());
            }
        }
    }

    /// Whether Raft may see this message. An incarnation that this log does not know yet may lead or campaign, but its
    /// votes and acknowledgements must not count for the one that this log knows.
    pub(crate) fn accepts_raft(&self, from: NodeId, bytes: &[u8]) -> bool {
        let Some(peer) = self.peers.get(&from) else { return false };
        if !peer.rejected && !self.has_empty_log() {
            return true;
        }
        let class = MessageClass::of(bytes);
        if self.has_empty_log() {
            return !peer.rejected && self.membership_jobs.applicant.accepts(from, class);
        }
        class != MessageClass::Response && !self.ledger.admissions.is_replaced(&peer.uuid)
    }

    /// Commits run ids and addresses that differ from what the members reported in their handshakes. The proposal made
    /// when a link comes up can be lost, or the link can be older than the membership.
    pub(crate) fn update_member_records(&mut self, now: Now, actions: &mut Vec<Action>) {
        let in_flight = self.consensus.applied() != self.consensus.last_index();
        if in_flight || self.membership_jobs.next_record_check.is_some_and(|at| now.mono < at) {
            return;
        }
        self.membership_jobs.next_record_check = Some(now.mono + RECORD_CHECK_INTERVAL);
        let outdated = self.ledger.membership.members.iter().filter_map(|(id, member)| {
            let peer = self.peers.get(id).filter(|peer| peer.connected && !peer.rejected)?;
            let reported = self.moved_to(*id).or_else(|| peer.announced.clone());
            self.voter_decision(*id, &peer.uuid, &peer.run_id, reported.as_ref().unwrap_or(&member.address))
        });
        let decisions: Vec<_> = outdated.collect();
        if !decisions.is_empty() {
            // On failure the next check finds the same difference.
            let _ = self.propose(now, decisions, actions);
        }
    }
}
