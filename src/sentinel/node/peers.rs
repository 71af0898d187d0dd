//! Peer state and the handling of peer messages.
//!
//! Invariants: reports from a peer whose id is bound to another data directory are ignored, and a view is
//! never dated later than the heartbeat it answers.

use super::{Sentinel, Timer};
use crate::consensus::{self, Role};
use crate::model::{Address, NodeId};
use crate::sentinel::fleet::peer::View;
use crate::sentinel::fleet::proposals;
use crate::sentinel::replicas::lease::LeaseReply;
use crate::sentinel::replicas::lease::relay::RelayRequest;
use crate::sentinel::{Action, PeerMessage};
use crate::stdx::time::{Duration, Instant, Now};
use std::collections::BTreeSet;

/// Another voter, as this one knows it.
#[derive(Clone, Debug, Default)]
pub struct Peer {
    pub address: Option<Address>,
    /// The address in its last handshake, which may be newer than the committed one.
    pub announced: Option<Address>,
    pub uuid: String,
    pub run_id: String,
    pub connected: bool,
    /// Its id is bound to another data directory, so its reports and acknowledgements are ignored.
    pub rejected: bool,
    /// Receives the log but has no vote. Its views are not counted.
    pub learner: bool,
    pub log_version: u16,
    pub heard_at: Option<Instant>,
    /// Its latest reported views, dated by `views_at`.
    pub views: Vec<View>,
    pub views_at: Option<Instant>,
}

impl Sentinel {
    /// Records that a peer is alive. Needed because followers send messages only to the leader.
    pub fn peer_lives(&mut self, id: NodeId, heard_at: Instant) {
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.heard_at = peer.heard_at.max(Some(heard_at));
        }
    }

    pub(super) fn on_peer_message(
        &mut self,
        now: Now,
        from: NodeId,
        message: PeerMessage,
        actions: &mut Vec<Action>,
    ) {
        let is_raft = match &message {
            PeerMessage::Raft(bytes) if !self.accepts_raft(from, bytes) => return,
            other => matches!(other, PeerMessage::Raft(_)),
        };
        let Some(peer) = self.peers.get_mut(&from).filter(|peer| is_raft || !peer.rejected) else { return };
        peer.heard_at = Some(now.mono);
        match message {
            PeerMessage::Raft(bytes) => {
                self.step_consensus(now, consensus::Input::Message { from, bytes }, actions)
            }
            PeerMessage::Beat { term, sequence, confirmed_ms_ago, commit, echo_us } => {
                if term == self.consensus.term() && self.consensus.leader() == Some(from) {
                    // A stamp from before a reboot can lie in the future, and would keep this sentinel fresh until then.
                    self.heartbeats.heard(echo_us.min(now.mono.as_micros()), confirmed_ms_ago, commit);
                    self.heartbeats.measure_lag(now.mono);
                    // Each of the two round trips in the lag also waits for the next heartbeat.
                    let heartbeat = Duration::from_millis(self.config.raft.heartbeat_milliseconds);
                    self.consensus.set_round_trip((self.heartbeats.lag() / 2).saturating_sub(heartbeat));
                    let stamp_us = now.mono.as_micros();
                    let views = self.views(now.mono);
                    let message = PeerMessage::BeatAck { term, sequence, stamp_us, views };
                    actions.push(Action::SendPeer { to: from, message });
                }
            }
            PeerMessage::BeatAck { term, sequence, stamp_us, views } => {
                if term != self.consensus.term() || self.consensus.role() != Role::Leader {
                    return;
                }
                let (members, own) = (self.consensus.members(), self.config.id);
                let is_majority = |from: &BTreeSet<NodeId>| {
                    let with_us = from.iter().copied().chain([own]).collect();
                    members.is_majority(&with_us)
                };
                // Dated by the heartbeat's send time, because the acknowledgement may have been queued in a
                // socket.
                let confirmed_before = self.heartbeats.confirmed_at();
                let made_at = self.heartbeats.acknowledged(from, sequence, stamp_us, is_majority);
                if self.heartbeats.confirmed_at() > confirmed_before {
                    self.heartbeats.measure_round_trip(now.mono);
                    self.consensus.set_round_trip(self.heartbeats.round_trip());
                }
                let Some(made_at) = made_at else { return };
                if peer.views_at.is_some_and(|known| known > made_at) {
                    return;
                }
                for view in views.iter().filter(|view| view.sdown || view.refused_ms.is_some()) {
                    self.schedule.sooner(&Timer::Group(view.group.clone()), now.mono);
                }
                peer.views = views;
                peer.views_at = Some(made_at);
            }
            PeerMessage::State { applied, digest } => {
                self.compare_state(now, from, applied, digest, actions);
            }
            PeerMessage::Forward { id, argv } => {
                self.on_forwarded_command(now, from, id, &argv, actions);
            }
            PeerMessage::RelayLease { group, run_id, generation, argv } => {
                let asked = RelayRequest { group: &group, run_id: &run_id, generation, argv };
                self.relay_lease(now.mono, from, asked, actions);
            }
            PeerMessage::Relayed { group, instance, generation, stamp, vouched, version } => {
                if let Some(own) = self.groups.get_mut(&group) {
                    let stamped = LeaseReply { stamp, vouched, renewed_by_replicas: false, version };
                    own.lease_mut().relayed(now.mono, &instance, from, generation, stamped);
                    self.schedule.sooner(&Timer::Group(group), now.mono);
                }
            }
            PeerMessage::Join(request) => self.admit(now, &request, actions),
            PeerMessage::Forwarded { id, error } => {
                if let Some((session, _)) = self.forwarded.remove(&id) {
                    actions.push(proposals::respond(session, error.as_deref()));
                }
            }
        }
    }
}
