//! [`Peers`]: the connection state and the latest reports of the other sentinels.
//!
//! Invariants: reports from a peer whose id is bound to another data directory are ignored, and a view is
//! never dated later than the heartbeat it answers.

use super::local_settings::{self, LocalSettings};
use crate::base::config::sentinel::SentinelConfig;
use crate::base::model::rotation::RotationState;
use crate::base::model::settings::SentinelDifference;
use crate::base::model::software::is_version;
use crate::base::model::{Address, NodeId, RunId};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::consensus::Members;
use crate::sentinel::ledger::Ledger;
use crate::sentinel::monitor::peer_reports::{Peer, View};
use std::collections::BTreeMap;
use std::ops::Deref;

/// How long a refused peer counts as running. Both sides dial about once per second.
const REFUSAL_AGE_MAX: Duration = Duration::from_secs(5);

/// What a peer reported when its link came up.
pub(crate) struct Handshake {
    pub uuid: String,
    pub run_id: String,
    pub address: Option<Address>,
    pub log_version: u16,
}

/// Readable as a map by node id. Only the methods below change it.
#[derive(Debug)]
pub(crate) struct Peers {
    peers: BTreeMap<NodeId, Peer>,
    /// Those of this sentinel, and of the connected peers that have reported theirs.
    settings: BTreeMap<NodeId, LocalSettings>,
    /// When each sentinel was last refused because of its release.
    too_old: BTreeMap<NodeId, Instant>,
}

impl Deref for Peers {
    type Target = BTreeMap<NodeId, Peer>;

    fn deref(&self) -> &Self::Target {
        &self.peers
    }
}

impl Peers {
    /// The configured peers. They apply until a membership is committed.
    pub(crate) fn new(config: &SentinelConfig) -> Self {
        let others = config.peers.iter().filter(|peer| peer.id != config.id);
        let peers =
            others.map(|peer| (peer.id, Peer { address: Some(peer.address.clone()), ..Peer::default() }));
        let settings = BTreeMap::from([(config.id, LocalSettings::new(config))]);
        Peers { peers: peers.collect(), settings, too_old: BTreeMap::new() }
    }

    /// Records a refusal because of the peer's release. Returns false if it repeats a recent one.
    pub(crate) fn record_too_old(&mut self, now: Instant, id: NodeId) -> bool {
        self.too_old.retain(|_, at| now.since(*at) < REFUSAL_AGE_MAX);
        self.too_old.insert(id, now).is_none()
    }

    /// The running sentinels that are refused because of their release.
    pub(crate) fn too_old(&self, now: Instant) -> impl Iterator<Item = NodeId> {
        self.too_old.iter().filter(move |(_, at)| now.since(**at) < REFUSAL_AGE_MAX).map(|(id, _)| *id)
    }

    /// Records a new link. Returns false if the peer is rejected.
    pub(crate) fn connect(
        &mut self,
        now: Instant,
        id: NodeId,
        handshake: Handshake,
        ledger: &Ledger,
    ) -> bool {
        let Handshake { uuid, run_id, address, log_version } = handshake;
        self.settings.remove(&id);
        self.too_old.remove(&id);
        let announced = address.clone();
        let address = ledger.address_override(id).or(address);
        let bound = ledger.voters.get(&id).map(|voter| voter.uuid.as_str());
        let rejected = bound.is_some_and(|bound| bound != uuid) || RunId::parse(&run_id).is_none();
        // A peer that this log does not list yet passed the handshake, so the fleet knows it.
        let members = &ledger.membership.members;
        let peer = self.peers.entry(id).or_default();
        peer.log_version = log_version;
        peer.version = None;
        peer.learner |= !members.is_empty() && !members.contains_key(&id);
        peer.connected = true;
        peer.address = address.or(peer.address.take());
        peer.announced = announced;
        peer.rejected = rejected;
        peer.heard_at = Some(now);
        peer.uuid = uuid;
        peer.run_id = run_id;
        !rejected
    }

    pub(crate) fn record_version(&mut self, id: NodeId, version: String) {
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.version = is_version(&version).then_some(version);
        }
    }

    pub(crate) fn record_settings(&mut self, id: NodeId, settings: LocalSettings) {
        self.settings.insert(id, settings);
    }

    /// Includes this sentinel's own state.
    pub(crate) fn rotation_states(&self) -> impl Iterator<Item = (NodeId, &RotationState)> {
        self.settings.iter().map(|(id, settings)| (*id, &settings.rotation))
    }

    pub(crate) fn setting_differences(&self) -> Vec<SentinelDifference> {
        local_settings::differences(&self.settings)
    }

    pub(crate) fn disconnect(&mut self, id: NodeId) {
        self.settings.remove(&id);
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.connected = false;
        }
    }

    /// Records the arrival of a message. Returns false if it must be dropped, because the peer is unknown, or
    /// is rejected and the message is not for Raft.
    pub(crate) fn on_message(&mut self, now: Instant, from: NodeId, is_raft: bool) -> bool {
        let Some(peer) = self.peers.get_mut(&from).filter(|peer| is_raft || !peer.rejected) else {
            return false;
        };
        peer.heard_at = Some(now);
        true
    }

    /// Records that the peer was alive at `at`.
    pub(crate) fn note_alive(&mut self, id: NodeId, at: Instant) {
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.heard_at = peer.heard_at.max(Some(at));
        }
    }

    /// Restarts the silence of a disconnected peer, because the old incarnation's silence must not count
    /// against a newly admitted one.
    pub(crate) fn restart_silence(&mut self, now: Instant, id: NodeId) {
        if let Some(peer) = self.peers.get_mut(&id).filter(|peer| !peer.connected) {
            peer.heard_at = Some(now);
        }
    }

    /// Stores and returns a peer's views. Returns none if newer ones are already stored.
    pub(crate) fn record_views(&mut self, from: NodeId, views: Vec<View>, made_at: Instant) -> &[View] {
        let Some(peer) = self.peers.get_mut(&from) else { return &[] };
        if peer.views_at.is_some_and(|known| known > made_at) {
            return &[];
        }
        peer.views = views;
        peer.views_at = Some(made_at);
        &peer.views
    }

    /// Discards all views. They are valid for one term only.
    pub(crate) fn clear_views(&mut self) {
        for peer in self.peers.values_mut() {
            peer.views.clear();
            peer.views_at = None;
        }
    }

    /// A pause of this process must not count as silence of a peer.
    pub(crate) fn on_process_pause(&mut self, pause: Duration) {
        for peer in self.peers.values_mut() {
            peer.views.clear();
            peer.heard_at = peer.heard_at.map(|at| at + pause);
        }
    }

    /// Compares each peer's directory with the ledger again, because its id may have been bound to a new
    /// directory.
    pub(crate) fn recheck_bindings(&mut self, ledger: &Ledger) {
        for (id, peer) in self.peers.iter_mut().filter(|(_, peer)| !peer.uuid.is_empty()) {
            let other = ledger.voters.get(id).filter(|voter| voter.uuid != peer.uuid);
            peer.rejected = peer.connected && (other.is_some() || RunId::parse(&peer.run_id).is_none());
            if let Some(voter) = other.filter(|_| !peer.connected) {
                (peer.uuid, peer.run_id) = (voter.uuid.clone(), voter.run_id.clone());
            }
        }
    }

    /// Updates the peers from the committed membership. A connected peer that the log does not list is kept,
    /// because this log may be behind.
    pub(crate) fn sync(&mut self, own: NodeId, ledger: &Ledger, votes: &Members) {
        let membership = &ledger.membership;
        // A sentinel that is being replaced keeps its vote until the last step.
        self.peers.retain(|id, peer| {
            peer.learner |= !membership.members.contains_key(id) && !votes.contains(*id);
            let unknown = peer.connected && !membership.is_removed(*id);
            membership.members.contains_key(id) || votes.contains(*id) || unknown
        });
        self.settings.retain(|id, _| *id == own || self.peers.contains_key(id));
        for (id, member) in membership.members.iter().filter(|(id, _)| **id != own) {
            let peer = self.peers.entry(*id).or_default();
            peer.address = Some(member.address.clone());
            peer.learner = member.learner;
        }
    }

    pub(crate) fn clear(&mut self) {
        self.peers.clear();
        self.settings.clear();
    }

    /// The addresses to dial for each peer: the committed one, then the configured ones. The fallback is
    /// needed because a fleet whose sentinels have all moved cannot commit anything until they reconnect.
    pub(crate) fn dial_addresses(&self, config: &SentinelConfig) -> BTreeMap<NodeId, Vec<Address>> {
        let at = |(id, peer): (&NodeId, &Peer)| {
            let configured = config.peers.iter().filter(|known| known.id == *id).map(|known| &known.address);
            let configured = configured.filter(|address| peer.address.as_ref() != Some(address));
            (*id, peer.address.iter().chain(configured).cloned().collect())
        };
        self.peers.iter().map(at).collect()
    }
}
