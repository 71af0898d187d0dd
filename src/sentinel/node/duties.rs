//! Role changes, and the order of the fleet-wide duties that run after each input.

use super::Sentinel;
use crate::base::model::NodeId;
use crate::base::stdx::time::{Duration, Now};
use crate::sentinel::Action;
use crate::sentinel::consensus::Role;
use crate::sentinel::fleet::leadership::{liveness, reachability, takeover};
use crate::sentinel::ledger::decision::Decision;

impl Sentinel {
    /// Transfers leadership before a planned shutdown.
    pub fn hand_over(&mut self, now: Now, actions: &mut Vec<Action>) {
        self.transfer_leadership(now, |_| true, actions);
    }

    pub(super) fn role_changed(&mut self, now: Now, role: Role, actions: &mut Vec<Action>) {
        let stepped_down = self.leadership.role_changed(now.mono, role);
        self.peers.clear_views();
        let forgotten = self.bugs.old_leases_forgotten;
        let lease = if forgotten { 0 } else { self.config.lease_milliseconds };
        let lease = Duration::from_millis(lease);
        for (name, runtime) in &mut self.groups {
            runtime.new_term(now.mono, lease);
            self.monitor.wake_group(name, now.mono);
        }
        if stepped_down {
            self.hooks.assign(&view!(self), false, actions);
        }
        self.proposals.role_changed(actions);
        self.clusters.on_role_changed(actions);
        self.shared_states.on_role_changed();
    }

    /// Runs the leader's fleet-wide duties, and expires or forwards waiting client commands.
    pub(super) fn run_fleet_duties(&mut self, now: Now, actions: &mut Vec<Action>) {
        if self.leadership.must_announce(&self.consensus) {
            self.assume_leadership(now, actions);
        }
        if self.leadership.send_heartbeat(now.mono, &self.config, &self.consensus, actions) {
            let (ledger, peers) = (&self.ledger, &self.peers);
            let digest = || self.applying.digest(ledger);
            self.leadership.send_state_digest(now.mono, &self.consensus, ledger, peers, digest, actions);
        }
        if self.is_active_leader() {
            if let Some(raise) = takeover::raise_feature_level(&view!(self), now.mono) {
                // If the proposal is lost, the next turn repeats it.
                self.propose_in_parts(now, raise, actions);
            }
            self.advance_admissions(now, actions);
            self.advance_membership_job(now, actions);
            self.update_member_records(now, actions);
            self.report_disk_failures(now, actions);
            self.check_peer_liveness(now, actions);
        }
        self.check_sites(now, actions);
        self.check_archives(now, actions);
        self.check_alerts(now, actions);
        self.check_webhook_senders(now.mono, actions);
        self.commit_webhook_progress(now, actions);
        self.tick_drills(now, actions);
        self.commit_job_progress(now, actions);
        self.proposals.answer_accepted(now.mono, self.consensus.applied(), actions);
        self.proposals.expire_forwarded(now.mono, actions);
        self.finish_setting_checks(now, actions);
        self.first_election.update(now.mono, &view!(self), &self.membership);
        self.retry_queued_commands(now, actions);
        self.answer_failovers(now.mono, actions);
    }

    fn transfer_leadership(
        &mut self,
        now: Now,
        eligible: impl Fn(NodeId) -> bool,
        actions: &mut Vec<Action>,
    ) {
        let mut out = Vec::new();
        self.consensus.hand_over(eligible, &mut out);
        self.handle_consensus_actions(now, out, false, actions);
    }

    fn assume_leadership(&mut self, now: Now, actions: &mut Vec<Action>) {
        for (name, runtime) in &mut self.groups {
            let open = self.ledger.group(name).and_then(|group| group.failover.as_ref());
            runtime.inherit_failover(open.map(|failover| failover.epoch));
        }
        let mut decisions = takeover::first_decisions(&view!(self), now.mono);
        decisions.extend(self.grant_file_logins());
        let term = self.consensus.term();
        // A rule that saw the groups before their migration could undo it, for example by raising a lowered durability.
        let migrates = self.ledger.is_below_min_level() && !self.ledger.groups.is_empty();
        if self.propose_in_parts(now, decisions, actions) {
            self.leadership.announced(term, if migrates { self.consensus.last_index() } else { 0 });
        }
    }

    /// Returns whether all entries were proposed.
    fn propose_in_parts(&mut self, now: Now, decisions: Vec<Decision>, actions: &mut Vec<Action>) -> bool {
        takeover::split_into_entries(decisions)
            .into_iter()
            .all(|entry| self.propose(now, entry, actions).is_ok())
    }

    fn check_peer_liveness(&mut self, now: Now, actions: &mut Vec<Action>) {
        if !self.leadership.begin_peer_check(now.mono, &self.consensus, &self.config.raft) {
            return;
        }
        let better = reachability::better_leaders(&view!(self), self.monitor.registry(), now.mono);
        if let Some(successors) = self.leadership.begin_transfer(now.mono, better) {
            return self.transfer_leadership(now, |id| successors.contains(&id), actions);
        }
        let mut decisions = liveness::changes(&view!(self), now.mono);
        decisions.extend(self.shorten_lease_decision(now.mono));
        if !decisions.is_empty() {
            // If the proposal is lost, the next check repeats it.
            let _ = self.propose(now, decisions, actions);
        }
    }

    fn check_archives(&mut self, now: Now, actions: &mut Vec<Action>) {
        let decisions = self.archives.check(&view!(self), now);
        if !decisions.is_empty() {
            // If the proposal is lost, the next check repeats it.
            let _ = self.propose(now, decisions, actions);
        }
    }

    fn commit_job_progress(&mut self, now: Now, actions: &mut Vec<Action>) {
        if self.is_active_leader()
            && let Some(decision) = self.hooks.take_job_progress(now.mono, &self.ledger)
            && self.propose(now, vec![decision.clone()], actions).is_err()
        {
            self.hooks.restore_job_progress(now.mono, decision);
        }
    }
}
