//! Routes peer links and peer messages.

use super::Sentinel;
use crate::base::model::NodeId;
use crate::base::stdx::time::{Instant, Now};
use crate::sentinel::consensus::{self, Role};
use crate::sentinel::fleet::leadership::state_check;
use crate::sentinel::fleet::local_settings::LocalSettings;
use crate::sentinel::fleet::membership::peer_record;
use crate::sentinel::fleet::peer::View;
use crate::sentinel::fleet::peers::Handshake;
use crate::sentinel::replicas::lease::LeaseReply;
use crate::sentinel::replicas::lease::relay::RelayRequest;
use crate::sentinel::{Action, PeerMessage};

impl Sentinel {
    /// Records that a peer is alive. Needed because followers send messages only to the leader.
    pub(crate) fn peer_lives(&mut self, id: NodeId, heard_at: Instant) {
        self.peers.note_alive(id, heard_at);
    }

    pub(super) fn peer_up(&mut self, now: Now, id: NodeId, handshake: Handshake, actions: &mut Vec<Action>) {
        if self.has_removed(id) {
            return;
        }
        let accepted = self.peers.connect(now.mono, id, handshake, &self.ledger);
        self.membership.bump_version();
        if !accepted {
            return;
        }
        self.membership.note_linked(id);
        if self.is_active_leader()
            && let Some(decision) = peer_record(&view!(self), id)
        {
            // If the proposal is lost, the next leader or the next connection repeats it.
            let _ = self.propose(now, vec![decision], actions);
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
            PeerMessage::Raft(bytes) if !self.membership.accepts_raft(&view!(self), from, bytes) => return,
            other => matches!(other, PeerMessage::Raft(_)),
        };
        if !self.peers.on_message(now.mono, from, is_raft) {
            return;
        }
        match message {
            PeerMessage::Raft(bytes) => {
                self.step_consensus(now, consensus::Input::Message { from, bytes }, actions)
            }
            PeerMessage::Heartbeat { term, sequence, confirmed_ms_ago, commit, echo_us } => {
                if term == self.consensus.term() && self.consensus.leader() == Some(from) {
                    let raft = &self.config.raft;
                    let round_trip =
                        self.leadership.on_heartbeat(now.mono, echo_us, confirmed_ms_ago, commit, raft);
                    self.consensus.set_round_trip(round_trip);
                    let stamp_us = now.mono.as_micros();
                    let views = self.views(now.mono);
                    let message = PeerMessage::HeartbeatAck { term, sequence, stamp_us, views };
                    actions.push(Action::SendPeer { to: from, message });
                    let reports = self.monitor.slow_masters().own_reports();
                    if !reports.is_empty() {
                        actions
                            .push(Action::SendPeer { to: from, message: PeerMessage::SlowMasters(reports) });
                    }
                }
            }
            PeerMessage::HeartbeatAck { term, sequence, stamp_us, views } => {
                if term != self.consensus.term() || self.consensus.role() != Role::Leader {
                    return;
                }
                let (own, consensus) = (self.config.id, &mut self.consensus);
                let sent_at =
                    self.leadership.on_heartbeat_ack(now.mono, from, sequence, stamp_us, own, consensus);
                let Some(sent_at) = sent_at else { return };
                let views = self.peers.record_views(from, views, sent_at);
                // Every heartbeat repeats these reports.
                let check_at = now.mono + self.monitor.registry().overload().backoff(now.mono) / 4;
                for view in views.iter().filter(|view| view.sdown || view.absent_ms.is_some()) {
                    self.monitor.wake_group(&view.group, check_at);
                }
            }
            PeerMessage::State { applied, digest } => {
                let own_digest = || self.applying.digest(&self.ledger);
                if state_check::has_diverged(&view!(self), from, applied, digest, own_digest) {
                    self.adopt_leader_state(now, actions);
                }
            }
            PeerMessage::Forward { id, argv } => match LocalSettings::parse(&argv) {
                Some(settings) => self.peers.record_settings(from, settings),
                None => self.on_forwarded_command(now, from, id, &argv, actions),
            },
            PeerMessage::RelayLease { group, run_id, generation, argv } => {
                let asked = RelayRequest { group: &group, run_id: &run_id, generation, argv };
                self.relay_lease(now.mono, from, asked, actions);
            }
            PeerMessage::Relayed { group, instance, generation, stamp, has_lease, version } => {
                if let Some(runtime) = self.groups.get_mut(&group) {
                    let stamped = LeaseReply { stamp, has_lease, renewed_by_replicas: false, version };
                    runtime.lease_mut().relayed(now.mono, &instance, from, generation, stamped);
                    self.monitor.wake_group(&group, now.mono);
                }
            }
            PeerMessage::Version(version) => self.peers.record_version(from, version),
            PeerMessage::SlowMasters(reports) => {
                if self.consensus.members().voters.contains(&from) {
                    self.monitor.record_slow_reports(now.mono, from, reports);
                }
            }
            PeerMessage::ClientLimit(limit) => self.note_peer_client_limit(now.mono, from, limit),
            PeerMessage::Readiness(report) => self.readiness.record(now.mono, from, report),
            PeerMessage::WebhookProgress(progress) => self.on_webhook_progress(now.mono, progress),
            PeerMessage::Zone(zone) => self.commit_zone(now, from, &zone, actions),
            PeerMessage::Join(request) => self.admit(now, &request, actions),
            PeerMessage::Forwarded { id, error } => {
                self.proposals.on_leader_reply(
                    now.mono,
                    self.consensus.last_index(),
                    id,
                    error.as_deref(),
                    actions,
                );
            }
        }
    }

    /// This sentinel's reports on the degraded groups, for the leader.
    fn views(&self, now: Instant) -> Vec<View> {
        let degraded = self.groups.iter().filter(|(_, runtime)| runtime.is_degraded());
        self.monitor.views(now, &self.ledger, degraded.map(|(name, _)| name))
    }

    fn adopt_leader_state(&mut self, now: Now, actions: &mut Vec<Action>) {
        let mut out = Vec::new();
        self.consensus.adopt_state("its state differs from the leader's at the same log index", &mut out);
        self.handle_consensus_actions(now, out, false, actions);
    }
}
