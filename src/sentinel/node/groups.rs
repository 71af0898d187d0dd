//! Runs the check of a group and carries out its result. The rules and their order are in `group`.

use super::{Sentinel, Timer};
use crate::config::hooks::HookKind;
use crate::model::Address;
use crate::sentinel::Action;
use crate::sentinel::ledger::Group;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::monitor::probe;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::replicas::foreign_data;
use crate::sentinel::replicas::lease::length;
use crate::sentinel::rule::{CheckResult, Effect, GroupView, LeaderAuthority};
use crate::stdx::time::{Duration, Instant, Now};
use std::collections::BTreeSet;

/// A proposal that is not applied within this time is repeated. Applying one twice is harmless.
const PROPOSAL_LIMIT: Duration = Duration::from_secs(2);

impl Sentinel {
    pub(super) fn check_group(&mut self, now: Now, name: &str, actions: &mut Vec<Action>) {
        let authority =
            self.leader_authority(now.mono).map(|authority| self.extend_lease(now, name, authority, actions));
        self.identify_servers(now.mono, name, actions);
        let failing_over = self.ledger.groups.get(name).is_some_and(Group::failing_over);
        let hook = failing_over.then(|| self.hook_of(name, HookKind::PreFailover)).flatten().cloned();
        let feature_level = self.ledger.feature_level();
        let fleet_round_trip = self.heartbeats.round_trip();
        let proposal_limit = self.commit_timeout(PROPOSAL_LIMIT);
        let is_leader = self.is_active_leader();
        let fleet = self.guard.view(now.mono, &self.ledger, self.blast_radius_percent());
        let (Some(group), Some(runtime)) = (self.ledger.groups.get(name), self.groups.get_mut(name)) else {
            return;
        };

        let connected = |id| self.peers.get(&id).is_some_and(|peer| peer.connected);
        let is_known_to_all = |index| self.consensus.is_known_to(index, connected);
        let switch_propagating =
            runtime.update_switch_propagation(now.mono, fleet_round_trip, is_known_to_all);
        if let (Some(since), Some(authority)) = (self.leader_since, authority)
            && !self.bugs.old_leases_forgotten
        {
            runtime.lease_mut().cover_earlier_leases(since, authority.longest);
        }
        foreign_data::record_known_data(group, &mut self.registry, now.mono);
        let (verdict, result) = runtime.check(&GroupView {
            now: now.mono,
            wall_ms: now.wall.as_millis(),
            group,
            registry: &self.registry,
            peers: &self.peers,
            authority,
            feature_level,
            fleet: &fleet,
            voter_count: self.consensus.members().voters.len(),
            fleet_round_trip,
            switch_propagating,
            ping_period: self.ledger.fleet.ping_period(),
            pre_failover_hook: hook.as_ref(),
            bugs: self.bugs,
        });
        let CheckResult { mut decisions, effects, next_check, poll_info_now, hold_fleet } = result;

        decisions.retain(|decision| decision.feature_level() <= feature_level);
        if is_leader {
            runtime.record_returned_master(now.mono, &self.ledger, group, &self.registry, &mut decisions);
        }
        let may_propose = runtime.may_propose(now.mono, proposal_limit)
            && !self.proposal_batch.iter().any(|(of, _)| of == name);
        let seen = self.registry.get(&group.master).is_some_and(|master| master.ever_valid);
        self.guard.note(now.mono, group, verdict, seen);
        for effect in effects {
            self.carry_out(now.mono, name, effect, actions);
        }
        self.schedule_probes(now.mono, name, poll_info_now);
        self.schedule
            .set(&Timer::Group(name.to_owned()), next_check.max(now.mono + Duration::from_millis(1)));
        self.update_fleet_guard(now, fleet.blast.filter(|_| hold_fleet), actions);
        if may_propose && !decisions.is_empty() {
            self.proposal_batch.push((name.to_owned(), decisions));
        }
    }

    /// `None` unless this sentinel is the leader and has quorum contact.
    fn leader_authority(&self, now: Instant) -> Option<LeaderAuthority> {
        let may_act = self.is_active_leader()
            && (self.bugs.acts_unconfirmed || self.heartbeats.leads(now, self.leader_limit()));
        let confirmed_at =
            if self.bugs.acts_unconfirmed { Some(now) } else { self.heartbeats.confirmed_at() };
        let (lease, longest) = self.lease_lengths();
        confirmed_at.filter(|_| may_act).map(|confirmed_at| LeaderAuthority { confirmed_at, lease, longest })
    }

    fn extend_lease(
        &mut self,
        now: Now,
        name: &str,
        authority: LeaderAuthority,
        actions: &mut Vec<Action>,
    ) -> LeaderAuthority {
        let (Some(group), Some(runtime)) = (self.ledger.group(name), self.groups.get_mut(name)) else {
            return authority;
        };
        let is_settled = self.consensus.applied() == self.consensus.last_index();
        let (extended, raise_limit) =
            runtime.lease_mut().extend(now.mono, group, &self.registry, authority, is_settled);
        if let Some(decision) = raise_limit {
            // If the proposal is lost, the next check repeats it.
            let _ = self.propose(now, vec![decision], actions);
        }
        extended
    }

    fn carry_out(&mut self, now: Instant, name: &str, effect: Effect, actions: &mut Vec<Action>) {
        match effect {
            Effect::Send { instance, request } => {
                _ = self.send_request(now, name, &instance, request, actions)
            }
            Effect::Hangup { instance } => {
                if let Some(known) =
                    self.registry.get_mut(&instance).filter(|known| known.up() && !known.hanging_up)
                {
                    known.hanging_up = true;
                    actions.push(Action::Hangup { instance });
                }
            }
            Effect::PingNow { instance } => {
                if let Some(known) = self.registry.get_mut(&instance) {
                    known.next_ping = now;
                }
            }
            Effect::Action(action) => actions.push(action),
        }
    }

    /// Sends a request to a server of the group `name`. Returns whether its link accepted it.
    pub(super) fn send_request(
        &mut self,
        now: Instant,
        name: &str,
        address: &Address,
        request: Request,
        actions: &mut Vec<Action>,
    ) -> bool {
        let (Some(group), Some(instance)) = (self.ledger.group(name), self.registry.get_mut(address)) else {
            return false;
        };
        probe::send(instance, address, now, request, group, &mut self.next_request, actions)
    }

    /// Wakes the master's probe if its PING is due, and all probes of the group if `poll_info_now` is set.
    fn schedule_probes(&mut self, now: Instant, name: &str, poll_info_now: bool) {
        let Some(group) = self.ledger.group(name) else { return };
        if self.registry.get(&group.master).is_some_and(|master| master.up() && master.next_ping <= now) {
            self.schedule.sooner(&Timer::Instance(group.master.clone()), now);
        }
        if !poll_info_now {
            return;
        }
        for address in group.instances() {
            if let Some(instance) = self.registry.get_mut(address) {
                instance.next_info = now;
                self.schedule.sooner(&Timer::Instance(address.clone()), now);
            }
        }
    }

    /// As leader, proposes setting or releasing the fleet-wide hold.
    fn update_fleet_guard(
        &mut self,
        now: Now,
        hold: Option<(BTreeSet<String>, String)>,
        actions: &mut Vec<Action>,
    ) {
        if !self.is_active_leader() {
            return;
        }
        let percent = self.blast_radius_percent();
        if let Some(decision) = self.guard.next_decision(now.mono, &self.ledger, percent, hold) {
            // If the proposal is lost, a later check repeats it.
            let _ = self.propose(now, vec![decision], actions);
        }
    }

    /// The committed value, or the configured one until a value is committed.
    pub(crate) fn blast_radius_percent(&self) -> u64 {
        self.ledger.fleet.blast_radius_percent.unwrap_or(self.config.blast_radius_percent)
    }

    /// The lease length that this leader grants, and the longest lease that may still be running.
    pub(crate) fn lease_lengths(&self) -> (Duration, Duration) {
        length::lease_lengths(self.config.lease_milliseconds, &self.ledger)
    }

    pub(crate) fn shorten_lease_decision(&self, now: Instant) -> Option<Decision> {
        length::shorten_decision(
            now,
            self.leader_since?,
            self.config.lease_milliseconds,
            &self.ledger,
            self.groups.values().map(|runtime| runtime.lease()),
            |name| self.groups.get(name).map(|runtime| runtime.lease()),
        )
    }
}
