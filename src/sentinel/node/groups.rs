//! Runs the check of a group and carries out its result. The rules and their order are in `group`.

use super::Sentinel;
use super::shared_state::shared_context;
use crate::base::config::hooks::HookKind;
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::sentinel::Action;
use crate::sentinel::ledger::Group;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::replicas::lease::length;
use crate::sentinel::rule::{CheckResult, Effect, GroupView, LeaderAuthority};
use crate::sentinel::shared_state::prepare_order;
use std::collections::BTreeSet;

/// A proposal that is not applied within this time is repeated. Applying one twice is harmless.
const PROPOSAL_LIMIT: Duration = Duration::from_secs(2);

impl Sentinel {
    pub(super) fn check_group(&mut self, now: Now, name: &str, actions: &mut Vec<Action>) {
        let authority =
            self.leader_authority(now.mono).map(|authority| self.extend_lease(now, name, authority, actions));
        self.monitor.identify_servers(now.mono, &self.ledger, name, actions);
        let proposal_limit = self.proposals.commit_timeout(&view!(self), PROPOSAL_LIMIT);
        if authority.is_some() {
            self.propose_address_swap(now, name, proposal_limit, actions);
        }
        let failing_over = self.ledger.groups.get(name).is_some_and(Group::failing_over);
        let hook = failing_over.then(|| self.hook_of(name, HookKind::PreFailover)).flatten().cloned();
        let fleet_round_trip = self.leadership.heartbeats().round_trip();
        let is_leader = self.is_active_leader();
        let fleet = self.guard.view(now.mono, &self.ledger, self.blast_radius_percent());
        let (Some(group), Some(runtime)) = (self.ledger.groups.get(name), self.groups.get_mut(name)) else {
            return;
        };

        if let (Some(since), Some(authority)) = (self.leadership.since(), authority)
            && !self.bugs.old_leases_forgotten
        {
            runtime.lease_mut().cover_earlier_leases(since, authority.longest);
        }
        self.monitor.record_known_data(group, now.mono);
        let (verdict, result) = runtime.check(&GroupView {
            now: now.mono,
            wall_ms: now.wall.as_millis(),
            group,
            ledger: &self.ledger,
            shared: self.ledger.shared_state(group),
            registry: self.monitor.registry(),
            peers: &self.peers,
            slow_masters: self.monitor.slow_masters(),
            authority,
            observes: self.config.observe,
            file_durability: &self.durability.loaded,
            fleet: &fleet,
            voter_count: self.consensus.members().voters.len(),
            is_standby_sentinel: self.ledger.admissions.standby.contains(&self.config.id),
            fleet_round_trip,
            switch_propagating: self.recent_switches.contains(name),
            has_transparent_proxy: group.failover.is_some()
                && (self.problem_inputs.proxied_groups().contains(name)
                    || self.readiness.has_transparent_proxy(name)),
            ping_period: self.ledger.fleet.ping_period(),
            pre_failover_hook: hook.as_ref(),
            bugs: self.bugs,
        });
        let CheckResult { mut decisions, effects, next_check, poll_info_now, hold_fleet } = result;

        decisions.retain(|decision| decision.feature_level() <= self.ledger.writable_level());
        if is_leader {
            runtime.record_returned_master(
                now.mono,
                &self.ledger,
                group,
                self.monitor.registry(),
                &mut decisions,
            );
        }
        let may_propose = runtime.may_propose(now.mono, proposal_limit) && !self.proposals.is_batched(name);
        let seen = self.monitor.registry().get(&group.master).is_some_and(|master| master.ever_valid);
        self.guard.note(now.mono, group, verdict, seen);
        for effect in effects {
            match effect {
                Effect::Send { instance, request } => {
                    let mut context = shared_context!(self, now.mono, actions);
                    if prepare_order(&mut context, group, &instance, &request) {
                        self.monitor.send(now.mono, group, &instance, request, actions);
                    }
                }
                Effect::Hangup { instance } => self.monitor.hang_up(instance, actions),
                Effect::DialNow { instance } => self.monitor.dial_now(&instance, now.mono),
                Effect::PingNow { instance } => self.monitor.ping_now(&instance, now.mono),
                Effect::DelayHello { instance, until } => self.monitor.delay_hello(&instance, until),
                Effect::Action(action) => actions.push(action),
            }
        }
        self.monitor.wake_if_ping_due(&group.master, now.mono);
        if poll_info_now {
            self.monitor.poll_info(group, now.mono);
        }
        self.monitor.schedule_group(name, next_check.max(now.mono + Duration::from_millis(1)));
        self.update_fleet_guard(now, fleet.blast.filter(|_| hold_fleet), actions);
        if may_propose && !decisions.is_empty() {
            self.proposals.add_to_batch(name, decisions);
        }
    }

    /// Checks a group as soon as every connected sentinel has its new master, because clients are waiting for that.
    pub(super) fn wake_switched_groups(&mut self, now: Instant) {
        let connected = |id| self.peers.get(&id).is_some_and(|peer| peer.connected);
        let is_known_to_all = |index| self.consensus.is_known_to(index, connected);
        while let Some(group) = self.recent_switches.pop_propagated(now, is_known_to_all) {
            self.monitor.wake_group(&group, now);
        }
    }

    /// `None` unless this sentinel is the leader and has quorum contact.
    fn leader_authority(&self, now: Instant) -> Option<LeaderAuthority> {
        let may_act = self.is_active_leader()
            && (self.bugs.acts_unconfirmed || self.leadership.is_confirmed(now, &self.config.raft));
        let confirmed_at =
            if self.bugs.acts_unconfirmed { Some(now) } else { self.leadership.heartbeats().confirmed_at() };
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
            runtime.lease_mut().extend(now.mono, group, self.monitor.registry(), authority, is_settled);
        if let Some(decision) = raise_limit {
            // If the proposal is lost, the next check repeats it.
            let _ = self.propose(now, vec![decision], actions);
        }
        extended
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
    pub(super) fn blast_radius_percent(&self) -> u64 {
        self.ledger.fleet.blast_radius_percent.unwrap_or(self.config.blast_radius_percent)
    }

    /// The lease length that this leader grants, and the longest lease that may still be running.
    pub(super) fn lease_lengths(&self) -> (Duration, Duration) {
        length::lease_lengths(self.config.lease_milliseconds, &self.ledger)
    }

    pub(super) fn shorten_lease_decision(&self, now: Instant) -> Option<Decision> {
        length::shorten_decision(
            now,
            self.leadership.since()?,
            self.config.lease_milliseconds,
            &self.ledger,
            self.groups.values().map(|runtime| runtime.lease()),
            |name| self.groups.get(name).map(|runtime| runtime.lease()),
        )
    }
}
