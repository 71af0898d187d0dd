//! Routes join requests and membership changes.

use super::Sentinel;
use crate::base::config::policy::is_zone;
use crate::base::model::{Address, NodeId};
use crate::base::stdx::time::{Instant, Now};
use crate::sentinel::consensus::{self, Role};
use crate::sentinel::fleet::membership::{
    Admission, Bindings, JobStep, JoinReply, JoinRequest, JoinVerdict, PeerCommand, next_admission_step,
    next_site_step,
};
use crate::sentinel::fleet::proposals::{REMOVED, notify};
use crate::sentinel::ledger::MemberDecision;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::{Action, Command, PeerMessage};
use std::collections::BTreeMap;

impl Sentinel {
    /// Increases whenever the result of [`Self::reach`] may have changed.
    pub fn members_version(&self) -> u64 {
        self.membership.version()
    }

    /// The addresses to dial for each peer: the committed one, then the configured ones.
    pub fn reach(&self) -> BTreeMap<NodeId, Vec<Address>> {
        if self.local.is_removed() {
            return BTreeMap::new();
        }
        self.peers.dial_addresses(&self.config)
    }

    /// Changes only together with [`Self::members_version`].
    pub fn bindings(&self) -> Bindings {
        Bindings::of(&view!(self))
    }

    /// Whether the ID was removed and is no longer in the Raft configuration.
    pub fn has_removed(&self, id: NodeId) -> bool {
        view!(self).has_removed(id)
    }

    /// Whether this sentinel has learned that it was removed.
    pub fn is_removed(&self) -> bool {
        self.local.is_removed()
    }

    /// Whether this sentinel is waiting to be added to a fleet.
    pub fn is_joining(&self) -> bool {
        self.consensus.members().voters.is_empty()
    }

    /// Called once after startup by a caller that delivers [`Self::join_requests`]. Without it, a sentinel
    /// with an empty log votes at once.
    pub fn enable_joining(&mut self, now: Instant) {
        self.membership.enable_joining(now, &view!(self));
    }

    /// Whether this sentinel knows that a fleet exists but has not received its state, and so does not know
    /// the members.
    pub fn awaits_admission(&self) -> bool {
        self.membership.awaits_admission(&view!(self))
    }

    /// Returns the requests that are due. Pass each result to [`Self::join_replied`]. The Raft timer wakes
    /// the event loop often enough to call this.
    pub fn join_requests(&mut self, now: Instant) -> Vec<(Address, JoinRequest)> {
        self.membership.join_requests(now, &view!(self))
    }

    /// Records the reply to a join request. `reply` is `None` if no sentinel answered at this address.
    pub fn join_replied(&mut self, now: Instant, address: Address, reply: Option<JoinReply>) {
        self.membership.join_replied(now, &view!(self), address, reply);
    }

    /// Returns the addresses of lost voters that are due for an invitation to this recovered fleet. The sentinel at
    /// each address passes this one's address to [`Self::invited`].
    pub fn invitations(&mut self, now: Now) -> Vec<Address> {
        self.membership.invitations(now, &view!(self))
    }

    /// Records an invitation from the member of a recovered fleet at this address.
    pub fn invited(&mut self, now: Instant, member: Address) {
        self.membership.invited(now, &view!(self), member);
    }

    /// Why this sentinel has not been admitted, with the remedy.
    pub(crate) fn join_obstacle(&self, now: Instant) -> Option<String> {
        self.membership.join_obstacle(now, &view!(self))
    }

    /// Answers a join request from what this sentinel knows, and passes it on to the leader. The sender repeats the
    /// request until it is a member, so nothing is queued.
    pub fn answer_join(&mut self, now: Now, request: &JoinRequest, actions: &mut Vec<Action>) -> JoinReply {
        let verdict = self.membership.join_verdict(now.mono, &view!(self), request).unwrap_or_else(|| {
            match view!(self).remote_leader() {
                Some(to) => {
                    actions.push(Action::SendPeer { to, message: PeerMessage::Join(request.clone()) })
                }
                None => self.admit(now, request, actions),
            }
            JoinVerdict::Accepted
        });
        JoinReply { from: self.config.id, verdict }
    }

    /// The disk failure notices to send when the log could not be written. Nothing may be sent after them.
    pub fn disk_failure_notices(&self) -> Vec<(NodeId, PeerMessage)> {
        let notice = notify(&Command::Peer(PeerCommand::Failing { id: self.config.id }));
        self.peers.keys().map(|id| (*id, notice.clone())).collect()
    }

    pub(super) fn admit(&mut self, now: Now, request: &JoinRequest, actions: &mut Vec<Action>) {
        let admitted = match self.membership.admission(now.mono, &view!(self), request) {
            Admission::Ignore => false,
            Admission::AlreadyAdmitted => true,
            Admission::Propose(change, decisions) => self.propose_change(now, change, decisions, actions),
        };
        if admitted {
            self.membership.note_admitted(now.mono, request, &self.peers);
            self.peers.restart_silence(now.mono, request.id);
        }
    }

    pub(super) fn advance_admissions(&mut self, now: Now, actions: &mut Vec<Action>) {
        if let Some((change, decision)) = next_admission_step(&view!(self), now.mono) {
            self.propose_change(now, change, vec![Decision::Member(decision)], actions);
        }
    }

    pub(super) fn advance_membership_job(&mut self, now: Now, actions: &mut Vec<Action>) {
        let step = self.membership.next_job_step(now.mono, &view!(self));
        self.take_membership_step(now, step, actions);
    }

    /// Reports this sentinel's zone and, as leader, moves votes between the sites.
    pub(super) fn check_sites(&mut self, now: Now, actions: &mut Vec<Action>) {
        if !self.membership.begin_site_check(now.mono) {
            return;
        }
        if self.config.zone() != self.ledger.sentinel_zone(self.config.id) {
            let zone = self.config.zone().unwrap_or_default().to_owned();
            match view!(self).remote_leader() {
                Some(to) => actions.push(Action::SendPeer { to, message: PeerMessage::Zone(zone) }),
                None => self.commit_zone(now, self.config.id, &zone, actions),
            }
        }
        if self.is_active_leader() {
            self.take_membership_step(now, next_site_step(&view!(self), now.mono), actions);
        }
    }

    pub(super) fn commit_zone(&mut self, now: Now, id: NodeId, zone: &str, actions: &mut Vec<Action>) {
        let zone = Some(zone).filter(|zone| is_zone(zone));
        let is_member = self.ledger.membership.members.contains_key(&id);
        if self.is_active_leader() && is_member && zone != self.ledger.sentinel_zone(id) {
            // If the proposal is lost, the sentinel reports its zone again.
            let _ = self.propose(
                now,
                vec![Decision::Member(MemberDecision::Zone { id, zone: zone.map(str::to_owned) })],
                actions,
            );
        }
    }

    fn take_membership_step(&mut self, now: Now, step: Option<JobStep>, actions: &mut Vec<Action>) {
        match step {
            Some(JobStep::Change(change, decision)) => {
                let accepted = self.propose_change(now, change, vec![Decision::Member(decision)], actions);
                if accepted {
                    self.membership.change_accepted(now.mono);
                }
            }
            Some(JobStep::Propose(decision)) => {
                // A failed step is retried after a delay.
                let _ = self.propose(now, vec![decision], actions);
            }
            Some(JobStep::TransferLeadership) => self.hand_over(now, actions),
            None => {}
        }
    }

    pub(super) fn update_member_records(&mut self, now: Now, actions: &mut Vec<Action>) {
        let decisions = self.membership.record_updates(now.mono, &view!(self));
        if !decisions.is_empty() {
            // On failure the next check finds the same difference.
            let _ = self.propose(now, decisions, actions);
        }
    }

    pub(super) fn report_disk_failures(&mut self, now: Now, actions: &mut Vec<Action>) {
        let decisions = self.membership.disk_failure_decisions(now.mono, &view!(self));
        if !decisions.is_empty() && self.propose(now, decisions, actions).is_ok() {
            self.membership.disk_failures_proposed();
        }
    }

    /// Reports that another process claims the ID of a live peer.
    pub(super) fn report_duplicate_id(&mut self, now: Now, id: NodeId, actions: &mut Vec<Action>) {
        if !self.membership.should_report_duplicate(now.mono, &view!(self), id) {
            return;
        }
        if self.is_active_leader() {
            if self.propose(now, vec![Decision::Member(MemberDecision::Duplicate { id })], actions).is_ok() {
                self.membership.duplicate_reported(now.mono, id);
            }
        } else if let Some(to) = view!(self).remote_leader() {
            self.membership.duplicate_reported(now.mono, id);
            actions.push(Action::SendPeer {
                to,
                message: notify(&Command::Peer(PeerCommand::Duplicate { id })),
            });
        }
    }

    /// Handles a peer's report of a duplicate ID. Several peers may send the same report.
    pub(super) fn on_duplicate_report(&mut self, now: Now, id: NodeId, actions: &mut Vec<Action>) {
        if self.consensus.role() == Role::Leader {
            self.report_duplicate_id(now, id, actions);
        }
    }

    /// Updates the peers and this sentinel's address from the ledger. The configured peers apply until a
    /// membership is committed.
    pub(super) fn sync_peers(&mut self) {
        self.local.apply_overrides(&self.config, &self.ledger);
        self.peers.recheck_bindings(&self.ledger);
        self.membership.bump_version();
        if self.ledger.membership.members.is_empty() || self.local.is_removed() {
            return;
        }
        self.peers.sync(self.config.id, &self.ledger, self.consensus.members());
        self.local.adopt_member_address(&self.config, &self.ledger);
    }

    /// Reacts to a change of the Raft configuration: updates the peers, or leaves if this sentinel was
    /// removed.
    pub(super) fn on_raft_members_changed(&mut self, actions: &mut Vec<Action>) {
        let members = self.consensus.members();
        if !self.membership.observe(members) {
            return;
        }
        let (own, has_voters) = (self.config.id, !members.voters.is_empty());
        if has_voters && !members.contains(own) && self.ledger.membership.is_removed(own) {
            self.leave(actions);
        } else {
            self.sync_peers();
        }
    }

    /// Handles this sentinel's removal: it stops voting, monitoring and serving requests.
    pub(super) fn leave(&mut self, actions: &mut Vec<Action>) {
        if self.local.is_removed() {
            return;
        }
        self.local.mark_removed();
        self.proposals.refuse_queued(REMOVED, actions);
        self.membership.bump_version();
        let mut out = Vec::new();
        self.consensus.leave(&mut out);
        for action in out {
            if let consensus::Action::Persist(persist) = action {
                actions.push(Action::Persist(persist));
            }
        }
        self.monitor.stop(actions);
        for webhook in &self.config.webhooks {
            actions.push(Action::Webhook { name: webhook.name.clone(), assignment: None });
        }
        self.peers.clear();
        self.groups.clear();
        self.leadership.leave();
    }
}
