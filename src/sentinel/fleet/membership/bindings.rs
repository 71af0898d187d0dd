//! Binds each node ID to a data directory, and handles peers that present a different one.

use super::MembershipManager;
use crate::base::model::{Address, NodeId};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::consensus::MessageClass;
use crate::sentinel::fleet::view::NodeView;
use crate::sentinel::ledger::Ledger;
use crate::sentinel::ledger::decision::Decision;
use std::collections::{BTreeMap, BTreeSet};

const RECORD_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A copy of the bindings for the tasks that accept peer links.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bindings {
    uuids: BTreeMap<NodeId, String>,
    removed: BTreeSet<NodeId>,
    replaced: BTreeSet<String>,
}

/// The reason for refusing a peer link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkRefusal {
    Removed,
    /// Its directory can never be used under this id.
    WrongDirectory,
    /// The leader has to admit its directory first.
    NotAdmitted,
}

impl Bindings {
    pub(crate) fn of(node: &NodeView<'_>) -> Self {
        let ledger = node.ledger;
        Bindings {
            uuids: ledger.voters.iter().map(|(id, voter)| (*id, voter.uuid.clone())).collect(),
            removed: ledger.membership.used.iter().copied().filter(|id| node.has_removed(*id)).collect(),
            replaced: ledger.admissions.replaced_uuids().map(str::to_owned).collect(),
        }
    }

    /// Checks whether a peer may connect. `has_fleet` means that the peer reported a cluster name, which the
    /// handshake has already compared with ours.
    pub fn check(&self, id: NodeId, uuid: &str, has_fleet: bool) -> Result<(), LinkRefusal> {
        if self.removed.contains(&id) {
            Err(LinkRefusal::Removed)
        } else if self.replaced.contains(uuid) {
            Err(LinkRefusal::WrongDirectory)
        } else if self.uuids.get(&id).is_none_or(|bound| bound == uuid) {
            Ok(())
        } else if has_fleet {
            // It was admitted in entries that this log lacks, and may be the leader that has to send them.
            Ok(())
        } else {
            Err(LinkRefusal::NotAdmitted)
        }
    }
}

impl MembershipManager {
    /// Whether Raft may see this message. An incarnation that this log does not know yet may lead or campaign, but its
    /// votes and acknowledgements must not count for the one that this log knows.
    pub(crate) fn accepts_raft(&self, node: &NodeView<'_>, from: NodeId, bytes: &[u8]) -> bool {
        let Some(peer) = node.peers.get(&from) else { return false };
        if !peer.rejected && !node.has_empty_log() {
            return true;
        }
        let class = MessageClass::of(bytes);
        if node.has_empty_log() {
            return !peer.rejected && self.applicant.accepts(from, class);
        }
        class != MessageClass::Response && !node.ledger.admissions.is_replaced(&peer.uuid)
    }

    /// Decisions that update run ids and addresses that differ from those in the members' handshakes. This
    /// periodic check is needed because the proposal made when a link comes up can be lost, and a link can
    /// predate the membership.
    pub(crate) fn record_updates(&mut self, now: Instant, node: &NodeView<'_>) -> Vec<Decision> {
        let in_flight = node.consensus.applied() != node.consensus.last_index();
        if in_flight || self.next_record_check.is_some_and(|at| now < at) {
            return Vec::new();
        }
        self.next_record_check = Some(now + RECORD_CHECK_INTERVAL);
        let outdated = node.ledger.membership.members.iter().filter_map(|(id, member)| {
            let peer = node.peers.get(id).filter(|peer| peer.connected && !peer.rejected)?;
            let reported = node.ledger.address_override(*id).or_else(|| peer.announced.clone());
            voter_decision(
                node.ledger,
                *id,
                &peer.uuid,
                &peer.run_id,
                reported.as_ref().unwrap_or(&member.address),
            )
        });
        outdated.collect()
    }
}

/// The decision that records a sentinel's directory, process and address, unless the ledger already has them.
pub(crate) fn voter_decision(
    ledger: &Ledger,
    node: NodeId,
    uuid: &str,
    run_id: &str,
    address: &Address,
) -> Option<Decision> {
    let known = ledger.voters.get(&node);
    let same = known.is_some_and(|v| v.run_id == run_id && v.address.as_ref() == Some(address));
    let same = same && ledger.membership.address(node).is_none_or(|listed| listed == address);
    (!same && !uuid.is_empty()).then(|| Decision::Sentinel {
        node,
        uuid: uuid.to_owned(),
        run_id: run_id.to_owned(),
        address: address.clone(),
    })
}

/// [`voter_decision`] for a peer, from its last handshake.
pub(crate) fn peer_record(node: &NodeView<'_>, id: NodeId) -> Option<Decision> {
    let peer = node.peers.get(&id)?;
    voter_decision(node.ledger, id, &peer.uuid, &peer.run_id, peer.address.as_ref()?)
}
