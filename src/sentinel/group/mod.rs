//! The check of one group: the health evaluation that every sentinel runs, then the steps that only a leader
//! with quorum contact takes. Everything is derived afresh from the ledger and the registry, so a skipped
//! check loses nothing.

pub(crate) mod adopt;
pub(crate) mod after_recovery;
pub(crate) mod diagnosis;
pub(crate) mod events;
pub(crate) mod identity;
pub(crate) mod recover_master;
pub(crate) mod runtime;

use super::Action;
use super::failover::limits::{FleetView, Hold};
use super::injected_bugs::InjectedBugs;
use super::ledger::Group;
use super::ledger::decision::Decision;
use super::monitor::instances::{Instance, Registry};
use super::monitor::odown::{self, Verdict};
use super::monitor::probe;
use super::monitor::request::Request;
use super::monitor::sdown;
use super::node::{Peer, Sentinel, Timer};

use crate::config::hooks::{HookConfig, HookKind};
use crate::model::event::EventKind;
use crate::model::{Address, NodeId};
use crate::resp::Reply;
use crate::stdx::time::{Duration, Instant, Now};
use runtime::{MasterSample, Supervision};
use std::collections::BTreeMap;

/// Check interval for a healthy group. Events and silence deadlines trigger earlier checks.
const CHECK_INTERVAL_HEALTHY: Duration = Duration::from_secs(1);
const CHECK_INTERVAL_DEGRADED: Duration = Duration::from_millis(100);
const CHECK_INTERVAL_URGENT: Duration = Duration::from_millis(20);
/// A master that is down this much longer than down-after, with no failover running, is waiting for a server
/// to return or for an operator. Both wake the group, so it is checked less often: hundreds of such groups
/// must not delay those that can be repaired.
const URGENT_CHECKS_FOR: Duration = Duration::from_secs(10);
/// Time for connected sentinels to learn of a new master.
const SWITCH_PROPAGATION_LIMIT: Duration = Duration::from_millis(20);
/// A proposal that is not applied within this time is repeated. Applying one twice is harmless.
const PROPOSAL_LIMIT: Duration = Duration::from_secs(2);

/// What a leader with quorum contact may rely on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaderAuthority {
    pub confirmed_at: Instant,
    /// The lease length that this leader grants.
    pub lease: Duration,
    /// The longest lease that an earlier leader may have granted.
    pub longest: Duration,
}

/// The context of one check of one group.
pub(super) struct Work<'a> {
    pub now: Instant,
    /// Wall-clock time, as in log entries. Used for times that operators set.
    pub wall_ms: u64,
    /// The ledger's feature level. Decisions that need a higher one are dropped after the check.
    pub feature_level: u16,
    pub fleet: FleetView,
    /// Number of voting sentinels.
    pub voter_count: usize,
    /// Set when a guard holds back a due action.
    pub hold: Option<Hold>,
    /// An action was due and no guard held it back.
    pub guards_passed: bool,
    /// A fleet-wide hold must be proposed.
    pub hold_fleet: bool,
    pub group: &'a Group,
    pub registry: &'a mut Registry,
    pub runtime: &'a mut Supervision,
    pub peers: &'a BTreeMap<NodeId, Peer>,
    pub authority: Option<LeaderAuthority>,
    /// Between the leader and a majority of the sentinels.
    pub fleet_round_trip: Duration,
    pub bugs: InjectedBugs,
    /// Upper bound on the PING interval of a healthy instance.
    pub ping_period: Duration,
    /// The pre-failover hook.
    pub hook: Option<HookConfig>,
    pub decisions: Vec<Decision>,
    /// Latest time of the next check.
    pub next_check: Instant,
    next_request: &'a mut u64,
    pub actions: &'a mut Vec<Action>,
    pub poll_info_now: bool,
}

impl Sentinel {
    /// Handles the reply to a command that reconfigures an instance. Returns whether the group must be
    /// checked at once.
    pub(super) fn command_answered(
        &mut self,
        now: Instant,
        group: &str,
        address: &Address,
        request: &Request,
        reply: &Reply,
    ) -> bool {
        let Some(runtime) = self.groups.get_mut(group) else { return false };
        let facts = self.registry.get(address).and_then(Instance::current);
        let generation = self.registry.get(address).map_or(0, |instance| instance.generation);
        match request {
            Request::Lease { .. } if self.bugs.any_stamp_counts => {
                runtime.lease.accept_any_reply(now, address, generation, reply);
            }
            Request::Lease { quorum, .. } => {
                let changed = runtime.lease.answered(now, address, generation, reply);
                let withdrawn = runtime.lease.quorum_answered(address, *quorum, reply);
                return changed
                    || (withdrawn && self.ledger.group(group).is_some_and(|g| !g.settings.safe()));
            }
            Request::Fence { epoch, .. } => {
                let master = self.ledger.group(group).map(|group| &group.master);
                if let (Some(attempt), Some(facts), Some(master)) = (&mut runtime.attempt, facts, master) {
                    let epoch = if self.bugs.epoch_reused { attempt.epoch } else { *epoch };
                    attempt.record_fence_reply(now, epoch, address, master, facts, reply);
                }
            }
            Request::PauseWrites { .. } => {
                if let Some(attempt) = &mut runtime.attempt {
                    attempt.switchover.paused(now, reply);
                }
            }
            Request::ReadMinReplicas | Request::SetMinReplicas { .. } | Request::SetMinReplicasLag { .. } => {
                runtime.min_replicas.answered(now, address, generation, reply);
            }
            // The effect is verified through INFO.
            _ => {}
        }
        true
    }

    pub(super) fn check_group(&mut self, now: Now, name: &str, actions: &mut Vec<Action>) {
        let may_act = self.is_active_leader()
            && (self.bugs.acts_unconfirmed || self.heartbeats.leads(now.mono, self.leader_limit()));
        let confirmed_at =
            if self.bugs.acts_unconfirmed { Some(now.mono) } else { self.heartbeats.confirmed_at() };
        let (lease, longest) = self.lease_lengths();
        let authority = confirmed_at.filter(|_| may_act).map(|confirmed_at| LeaderAuthority {
            confirmed_at,
            lease,
            longest,
        });
        let authority = authority.map(|authority| self.extend_lease(now, name, authority, actions));
        let failing_over = self.ledger.groups.get(name).is_some_and(Group::failing_over);
        let hook = failing_over.then(|| self.hook_of(name, HookKind::PreFailover)).flatten().cloned();
        self.identify_servers(now.mono, name, actions);
        let level = self.ledger.feature_level();
        let fleet_round_trip = self.heartbeats.round_trip();
        let proposal_limit = self.commit_timeout(PROPOSAL_LIMIT);
        let Some(mut runtime) = self.groups.remove(name) else { return };
        let Some(group) = self.ledger.groups.get(name) else { return };
        let was_urgent = runtime.urgent;
        runtime.recent_switch = runtime.recent_switch.filter(|(index, at)| {
            let connected = |id| self.peers.get(&id).is_some_and(|peer| peer.connected);
            now.mono.since(*at) < SWITCH_PROPAGATION_LIMIT.max(fleet_round_trip * 2)
                && !self.consensus.is_known_to(*index, connected)
        });
        if let Some(since) =
            self.leader_since.filter(|_| authority.is_some() && !self.bugs.old_leases_forgotten)
        {
            runtime.lease.cover_earlier_leases(since, longest);
        }
        let mut work = Work {
            now: now.mono,
            wall_ms: now.wall.as_millis(),
            feature_level: level,
            fleet: self.guard.view(now.mono, &self.ledger, self.blast_radius_percent()),
            voter_count: self.consensus.members().voters.len(),
            hold: None,
            guards_passed: false,
            hold_fleet: false,
            group,
            registry: &mut self.registry,
            runtime: &mut runtime,
            peers: &self.peers,
            authority,
            fleet_round_trip,
            bugs: self.bugs,
            ping_period: self.ledger.fleet.ping_period(),
            hook,
            decisions: Vec::new(),
            next_check: (now.mono + CHECK_INTERVAL_HEALTHY).down_to(CHECK_INTERVAL_HEALTHY),
            next_request: &mut self.next_request,
            actions,
            poll_info_now: false,
        };
        let verdict = work.evaluate();
        if authority.is_some() {
            work.run_leader_steps(verdict);
        }
        let decisions = std::mem::take(&mut work.decisions);
        let hold_fleet = work.hold_fleet.then(|| work.fleet.blast.take()).flatten();
        let hurry = work.poll_info_now || (work.runtime.urgent && !was_urgent);
        let mut next = work.next_check;
        let seen = work.registry.get(&group.master).is_some_and(|master| master.ever_valid);
        self.guard.note(now.mono, group, verdict, seen);
        let master = &group.master;
        if self.registry.get(master).is_some_and(|master| master.up() && master.next_ping <= now.mono) {
            self.schedule.sooner(&Timer::Instance(master.clone()), now.mono);
        }
        if hurry {
            for address in group.instances() {
                if let Some(instance) = self.registry.get_mut(address) {
                    instance.next_info = now.mono;
                    self.schedule.sooner(&Timer::Instance(address.clone()), now.mono);
                }
            }
        }
        let acting = group.failover.is_some() || runtime.attempt.is_some() || group.confirm;
        let urgent_limit = group.settings.down_after() + URGENT_CHECKS_FOR;
        let waits = !acting && runtime.suspected_since.is_some_and(|at| now.mono.since(at) > urgent_limit);
        if runtime.urgent && !waits {
            next = next.min(now.mono + CHECK_INTERVAL_URGENT);
        } else if runtime.urgent || runtime.degraded {
            next = next.min(now.mono + CHECK_INTERVAL_DEGRADED);
        }
        if runtime.in_flight.is_some_and(|(_, at)| now.mono.since(at) > proposal_limit) {
            runtime.in_flight = None;
        }
        let free = runtime.in_flight.is_none() && !self.proposal_batch.iter().any(|(of, _)| of == name);
        self.groups.insert(name.to_owned(), runtime);
        let mut decisions = decisions;
        decisions.retain(|decision| decision.feature_level() <= level);
        self.record_returned_master(now, name, &mut decisions);
        let timer = Timer::Group(name.to_owned());
        self.schedule.set(&timer, next.max(now.mono + Duration::from_millis(1)));
        self.update_fleet_guard(now, hold_fleet, actions);
        if free && !decisions.is_empty() {
            self.proposal_batch.push((name.to_owned(), decisions));
        }
    }
}

impl Work<'_> {
    pub(super) fn send(&mut self, address: &Address, request: Request) -> bool {
        self.registry.get_mut(address).is_some_and(|instance| {
            probe::send(instance, address, self.now, request, self.group, self.next_request, self.actions)
        })
    }

    pub(super) fn push(&mut self, action: Action) {
        self.actions.push(action);
    }

    /// Sends INFO now, after any commands already sent.
    pub(super) fn request_info(&mut self, address: &Address) {
        self.send(address, Request::Info);
    }

    pub(super) fn propose_event(&mut self, instance: &Address, kind: EventKind, text: impl Into<String>) {
        self.decisions.push(Decision::Flag {
            group: self.group.name.clone(),
            instance: instance.clone(),
            kind,
            text: text.into(),
            reason: None,
        });
    }

    pub(super) fn master(&self) -> Option<&Instance> {
        self.registry.get(&self.group.master)
    }

    /// Zero for an instance that has never answered.
    pub(super) fn round_trip(&self, address: &Address) -> Duration {
        self.registry.get(address).map_or(Duration::ZERO, Instance::round_trip)
    }

    /// The longest round trip to a connected server of the group.
    pub(super) fn group_round_trip(&self) -> Duration {
        let servers = self.group.instances().filter_map(|address| self.registry.get(address));
        servers.filter(|server| server.up()).map(Instance::round_trip).max().unwrap_or_default()
    }

    /// The longest that a LEASE and its answer may travel: through another sentinel to the master and back.
    pub(super) fn lease_round_trip(&self) -> Duration {
        self.fleet_round_trip + self.round_trip(&self.group.master)
    }

    /// Evaluates the group's health, for this sentinel and for its report to the leader.
    fn evaluate(&mut self) -> Verdict {
        let verdict = match odown::evaluate(self.group, self.registry, self.peers, self.now) {
            Verdict::Unreachable if self.bugs.witnesses_ignored => {
                Verdict::Down { votes: self.group.settings.quorum }
            }
            Verdict::Suspect if self.bugs.one_vote_is_enough => Verdict::Down { votes: 1 },
            verdict => verdict,
        };
        let suspect = |i: &Instance| sdown::suspect(i, self.group, self.now);
        let master_suspect = self.master().is_some_and(suspect);
        let is_active = |a: &&Address| !self.in_maintenance(a) && !self.group.is_replaced(a);
        let watched = || self.group.instances().filter(is_active).filter_map(|a| self.registry.get(a));
        let any_suspect = watched().any(suspect);
        let limit = sdown::suspect_after(self.group);
        let silences = watched().map(|instance| instance.silence(self.now));
        let longest = silences.filter(|silence| *silence <= limit).max();
        if let Some(longest) = longest {
            self.next_check = self.next_check.min(self.now + (limit - longest) + Duration::from_millis(1));
        }
        let members = &self.group.sync_set().members;
        let unsettled = self.group.sets.len() > 1
            || self.group.replicas.iter().any(|a| {
                let may_join = |i: &Instance| {
                    i.ownership.is_ours() && i.current().is_none_or(|facts| facts.apply_error().is_none())
                };
                let live = self.registry.get(a).is_some_and(|i| i.up() && !suspect(i) && may_join(i));
                live && !members.contains_key(a)
            });
        let restarted = self.master_restarted();
        self.runtime.suspected_since =
            master_suspect.then(|| self.runtime.suspected_since.unwrap_or(self.now));
        self.runtime.maintenance.note(self.now, self.wall_ms, self.group);
        self.runtime.degraded = any_suspect || restarted;
        let demoted = self.master().and_then(Instance::current).is_some_and(|facts| !facts.is_master());
        let acting = self.group.confirm || self.group.failover.is_some();
        self.runtime.urgent = master_suspect || restarted || demoted || unsettled || acting;
        self.runtime.situation = self.situation(verdict, restarted);
        self.record_master_offset();
        self.record_known_data();
        self.sample_master();
        verdict
    }

    fn sample_master(&mut self) {
        let Some(facts) = self.registry.get(&self.group.master).and_then(Instance::current) else { return };
        let Some(history) = &facts.history else { return };
        let fresh = |sample: &MasterSample| {
            sample.history == *history && facts.asked_at.since(sample.at) <= Duration::from_millis(500)
        };
        if !self.runtime.master_sample.as_ref().is_some_and(fresh) {
            let (history, at, offset) = (history.clone(), facts.asked_at, facts.offset);
            self.runtime.master_sample = Some(MasterSample { history, at, offset });
        }
    }

    fn record_master_offset(&mut self) {
        let Some(facts) = self.registry.get(&self.group.master).and_then(Instance::current) else { return };
        if let Some(history) = facts.history.as_ref().filter(|h| self.group.history.as_ref() == Some(*h))
            && facts.is_master()
        {
            let wrote = facts.bundled.as_ref().and_then(|bundled| bundled.wrote);
            self.runtime.offset_history.note(history, facts.asked_at, facts.offset, wrote);
        }
    }

    /// Whether the process at the master's address is not the committed one, or has no role.
    pub(super) fn master_restarted(&self) -> bool {
        if self.master_is_foreign() {
            return true;
        }
        let Some(facts) = self.master().and_then(Instance::current) else { return false };
        let other = self.group.run_id.is_some() && facts.run_id != self.group.run_id;
        other || (facts.awaiting() && !self.group.confirm)
    }

    /// A server of another installation answers at the master's address.
    pub(super) fn master_is_foreign(&self) -> bool {
        self.master()
            .is_some_and(|master| master.latest_info().is_some() && master.ownership.foreign().is_some())
    }

    /// The order matters: record observations, then run or start a failover, then maintain the replicas.
    fn run_leader_steps(&mut self, verdict: Verdict) {
        if self.catch_up_after_recovery()
            || self.readd_returned_replicas()
            || self.raise_epochs()
            || self.find_master()
        {
            if self.hold.is_some() {
                self.update_hold(verdict);
            }
            // A refused command may be the reason why the group does not get further.
            self.report_refusals();
            return;
        }
        self.report_health(verdict);
        self.kill_long_scripts();
        self.report_changes();
        self.report_foreign_data();
        self.report_other_sentinels();
        self.report_refusals();
        self.end_maintenance();
        match self.group.failover.clone() {
            Some(failover) => self.run_failover(&failover),
            None => self.runtime.attempt = None,
        }
        // Once the switch is committed, the new master is handled normally while the replicas are still being
        // reconfigured.
        if !self.group.failing_over() {
            self.confirm_master();
            self.unfreeze_master();
            self.record_master_identity();
            self.consider_failover(verdict);
            self.freeze_replicas_while_limited(verdict);
            self.fence_emptied_master();
            self.run_scheduled_switchover(verdict);
            self.switch_over_for_shutdown(verdict);
        }
        self.grant_lease();
        if !self.group.failing_over() {
            self.update_server_records();
            self.discover();
            self.update_sync_set();
            self.manage_min_replicas();
            self.reconcile();
            self.hand_over_to_preferred(verdict);
            self.forget_absent_replicas();
        }
        self.update_hold(verdict);
    }
}
