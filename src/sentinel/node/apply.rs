//! Executes the actions of the Raft core and applies committed entries: emits events, starts or stops
//! monitoring instances, and replies to the requesting client.

use super::Sentinel;
use crate::base::stdx::time::Now;
use crate::sentinel::consensus;
use crate::sentinel::fleet::proposals::OUTCOME_UNKNOWN;
use crate::sentinel::group::GroupRuntime;
use crate::sentinel::ledger::decision::{Decision, Entry};
use crate::sentinel::ledger::{Ledger, MemberDecision};
use crate::sentinel::{Action, PeerMessage, drill};
use std::collections::BTreeSet;
use std::sync::OnceLock;

/// The local results of applying the log.
#[derive(Debug, Default)]
pub(super) struct ApplyState {
    /// Id of the latest event emitted since startup.
    last_emitted_event: u64,
    snapshot_too_large: Option<consensus::StateTooLarge>,
    /// A fatal error was reported, so no more input is handled.
    failed: bool,
    /// Of the present ledger. It takes a whole encoding, and an idle fleet compares the same one again and again.
    digest: OnceLock<u64>,
}

impl ApplyState {
    pub(super) fn has_failed(&self) -> bool {
        self.failed
    }

    pub(super) fn digest(&self, ledger: &Ledger) -> u64 {
        *self.digest.get_or_init(|| ledger.digest())
    }
}

impl Sentinel {
    /// Set when the committed state no longer fits into a snapshot. Nothing is lost, but the log grows
    /// without bound.
    pub(crate) fn outgrown(&self) -> Option<consensus::StateTooLarge> {
        self.applying.snapshot_too_large
    }

    pub(super) fn step_consensus(&mut self, now: Now, input: consensus::Input, actions: &mut Vec<Action>) {
        let mut out = Vec::new();
        self.consensus.handle(now, input, &mut out);
        self.handle_consensus_actions(now, out, false, actions);
    }

    /// Forwards Raft's persist and send actions, and applies committed entries.
    pub(super) fn handle_consensus_actions(
        &mut self,
        now: Now,
        out: Vec<consensus::Action>,
        replayed: bool,
        actions: &mut Vec<Action>,
    ) {
        for action in out {
            match action {
                consensus::Action::Persist(persist) => actions.push(Action::Persist(persist)),
                consensus::Action::Send { to, bytes } => {
                    actions.push(Action::SendPeer { to, message: PeerMessage::Raft(bytes) });
                }
                consensus::Action::Apply { index, term, data } => {
                    self.apply(now, index, term, &data, replayed, actions);
                }
                consensus::Action::Restore { state, .. } => self.restore(now, &state, replayed, actions),
                consensus::Action::RoleChanged { role, .. } => self.role_changed(now, role, actions),
                consensus::Action::Fatal { message } => self.stop_fatally(message, true, actions),
            }
        }
        self.on_raft_members_changed(actions);
        if self.consensus.snapshot_due() {
            let mut out = Vec::new();
            let result = self.consensus.compact(self.consensus.applied(), self.ledger.encode(), &mut out);
            self.applying.snapshot_too_large = result.err();
            for action in out {
                if let consensus::Action::Persist(persist) = action {
                    actions.push(Action::Persist(persist));
                }
            }
        }
    }

    fn stop_fatally(&mut self, message: String, rejoin: bool, actions: &mut Vec<Action>) {
        self.applying.failed = true;
        actions.push(Action::Fatal { message, rejoin });
    }

    fn apply(
        &mut self,
        now: Now,
        index: u64,
        term: u64,
        data: &[u8],
        replayed: bool,
        actions: &mut Vec<Action>,
    ) {
        let mut entry = match Entry::decode(data) {
            Ok(entry) => entry,
            Err(error) => {
                return self.stop_fatally(
                    format!("cannot apply the entry at log index {index}: {error}"),
                    false,
                    actions,
                );
            }
        };
        if self.bugs.dated_by_own_clock {
            entry.at_ms = now.wall.as_millis();
        }
        if self.bugs.event_number_reused && entry.decisions.iter().any(|d| matches!(d, Decision::Lead { .. }))
        {
            self.ledger.last_event_id = self.ledger.last_event_id.saturating_sub(1);
        }
        self.proposals.applied(index, now.mono);
        let conflict = self
            .proposals
            .is_pending(index)
            .then(|| self.ledger.cluster_conflict(&entry.decisions))
            .flatten();
        self.release_servers(now.mono, index, &entry.decisions, actions);
        self.applying.digest.take();
        for event in self.ledger.apply(index, &entry) {
            self.applying.last_emitted_event = event.id;
            let exit = if replayed { None } else { self.crash_after(event.kind) };
            self.membership.on_event(&event);
            self.monitor.on_event(&event);
            self.failover_replies.note(&event);
            actions.push(Action::Emit { event, replayed });
            actions.extend(exit);
        }
        if !replayed && self.is_active_leader() {
            self.note_replicas_returned_during_reset(now.mono, &entry.decisions);
        }
        let touched: BTreeSet<&str> = entry.decisions.iter().flat_map(Decision::groups).collect();
        for group in touched {
            self.sync_group(now, group, actions);
            if let Some(runtime) = self.groups.get_mut(group) {
                runtime.applied(index);
                let switches = |d: &Decision| matches!(d, Decision::Switch { group: of, .. } if of == group);
                if self.consensus.role() == consensus::Role::Leader && entry.decisions.iter().any(switches) {
                    let round_trip = self.leadership.heartbeats().round_trip();
                    self.recent_switches.push(now.mono, group, index, round_trip);
                }
            }
        }
        if entry.decisions.iter().any(|d| {
            use Decision::{FeatureLevel, Lead, Member, Own, Sentinel};
            matches!(d, Member(_) | Sentinel { .. } | Lead { .. } | Own { .. } | FeatureLevel { .. })
        }) {
            self.sync_peers();
        }
        for decision in &entry.decisions {
            if let Decision::Restore { group, .. } = decision {
                self.ledger
                    .restore_members(group)
                    .for_each(|member| self.monitor.wake_group(&member.name, now.mono));
            }
            if !replayed {
                self.shared_states.on_committed(&self.ledger, decision);
            }
            let is_leader = self.is_active_leader();
            self.shared_states.on_applied(now.mono, &self.ledger, decision, is_leader);
            drill::on_applied(&view!(self), decision, replayed, actions);
            if let Decision::Member(MemberDecision::Admit { id, .. }) = decision {
                // A new id has no peer entry before this point.
                if !replayed && self.is_active_leader() {
                    self.peers.restart_silence(now.mono, *id);
                }
                self.check_binding(actions);
            }
            if let Decision::Lead { node, .. } = decision {
                self.check_binding(actions);
                if !replayed {
                    self.hooks.assign(&view!(self), *node == self.config.id, actions);
                }
            }
        }
        self.hooks.senders.on_applied(&view!(self), &entry.decisions, actions);
        self.clusters.on_ledger_changed(now.mono, &self.ledger, &self.config.clusters);
        if let Some((proposed_in, reply_to)) = self.proposals.take_pending(index) {
            if proposed_in != term {
                reply_to.answer(Some(OUTCOME_UNKNOWN), actions);
            } else if conflict.is_some() {
                reply_to.answer(conflict.as_deref(), actions);
            } else if !self.releases.defer_answer(index, reply_to) {
                self.reply_to_applied_command(now.mono, reply_to, &entry.decisions, actions);
            }
        }
    }

    fn restore(&mut self, now: Now, state: &[u8], replayed: bool, actions: &mut Vec<Action>) {
        // The first snapshot contains the fleet's past events. A client must not mistake an old
        // `+switch-master` for a new one.
        let replayed = replayed || self.ledger.applied == 0;
        match Ledger::decode(state) {
            Err(error) => return self.stop_fatally(error.to_string(), false, actions),
            Ok(ledger) => self.ledger = ledger,
        }
        self.applying.digest.take();
        let last_emitted = self.applying.last_emitted_event;
        for event in self.ledger.events_after(last_emitted) {
            actions.push(Action::Emit { event: event.clone(), replayed });
        }
        self.applying.last_emitted_event = self.ledger.last_event_id;
        let known: BTreeSet<String> = self.ledger.groups.keys().chain(self.groups.keys()).cloned().collect();
        for group in known {
            self.sync_group(now, &group, actions);
        }
        self.clusters.on_ledger_changed(now.mono, &self.ledger, &self.config.clusters);
        self.sync_peers();
        self.check_binding(actions);
    }

    /// Stops this sentinel if its id is bound to another data directory: two voters with one id could vote
    /// twice.
    fn check_binding(&mut self, actions: &mut Vec<Action>) {
        let id = self.config.id;
        let Some(bound) = self.ledger.voters.get(&id).map(|voter| voter.uuid.clone()) else { return };
        if bound != self.local.identity().uuid {
            self.stop_fatally(
                format!(
                    "sentinel id {id} belongs to another data directory ({bound}, ours is {}): a lost or copied \
                     directory must not vote again under the old id",
                    self.local.identity().uuid
                ),
                true,
                actions,
            );
        }
    }

    /// Makes the monitored instances and the group's runtime state match the ledger.
    fn sync_group(&mut self, now: Now, name: &str, actions: &mut Vec<Action>) {
        for instance in self.monitor.remove_departed(&self.ledger, name) {
            if !self.releases.awaits(&instance) {
                actions.push(Action::Unwatch { instance });
            }
        }
        let Some(group) = self.ledger.group(name) else {
            self.groups.remove(name);
            self.guard.forget(name);
            self.monitor.forget_group(name);
            return;
        };
        // A server that is monitored again needs a new link.
        let releasing = group.instances().filter(|at| self.releases.awaits(at));
        for address in releasing.cloned().collect::<Vec<_>>() {
            self.end_release(&address, actions);
        }
        self.groups.entry(name.to_owned()).or_insert_with(|| {
            let in_file = self.config.masters.iter().filter(|master| master.name == name);
            let configured =
                in_file.flat_map(|master| std::iter::once(&master.address).chain(&master.replicas));
            Box::new(GroupRuntime::new(now.mono, configured.cloned().collect()))
        });
        self.monitor.watch_group(now.mono, &self.ledger, name, actions);
    }
}
