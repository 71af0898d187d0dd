//! Runs a durability world: follows when the guarantee covers each group, and checks the clients' history at the
//! end.

mod clients;
mod faults;

use crate::simulation::cluster::{Key, group_name, group_named};
use crate::simulation::durability::coverage::{Coverage, Reason, is_protected};
use crate::simulation::durability::history::{self, Exemption, Operation, Outcome};
use crate::simulation::durability::model::{Command, KeyType};
use crate::simulation::durability::{Counts, DurabilityPlan};
use crate::simulation::schedule::Kind;
use crate::simulation::world::{MS, World};
use std::collections::BTreeSet;
use std::ops::Range;
use vedette::base::model::event::{Event, EventKind};
use vedette::base::model::{Address, RunId};
use vedette::sentinel::ledger::Group;

/// After convergence, the time within which every key must get a write, and again a read.
const RESUME_MAX_US: u64 = 20_000 * MS;

struct OpenExemption {
    from_us: u64,
    /// The keys that the group has owned since.
    keys: BTreeSet<Key>,
}

struct GroupState {
    /// The newest state that any sentinel has applied, even if that sentinel has died.
    committed: Option<Group>,
    coverage: Coverage,
    exemption: Option<OpenExemption>,
    last_switch_us: u64,
    /// When the last master that had a full sync set was promoted.
    last_protected_switch_us: u64,
    /// Two switches without a full sync set in between can bring back an old master's unacknowledged writes. Each
    /// entry has the period in which they were sent, and the time of the second switch.
    late_effects: Vec<(Range<u64>, u64)>,
}

impl GroupState {
    fn record_switch(&mut self, now_us: u64) {
        if self.last_protected_switch_us < self.last_switch_us {
            self.late_effects.push((self.last_protected_switch_us..self.last_switch_us, now_us));
        }
        self.last_switch_us = now_us;
    }

    /// The latest time at which an operation without a reply can take effect.
    fn latest_effect_us(&self, sent_us: u64, closed_us: u64) -> u64 {
        let late = self.late_effects.iter().filter(|(period, _)| period.contains(&sent_us));
        late.map(|(_, switch_us)| *switch_us).fold(closed_us, u64::max)
    }
}

pub(super) struct Workload {
    plan: DurabilityPlan,
    clients: Vec<clients::Client>,
    /// In the order in which they were sent. The index is an operation's ID.
    operations: Vec<(Key, Operation)>,
    groups: Vec<GroupState>,
    exemptions: Vec<(Key, Exemption)>,
    counts: Counts,
}

impl Workload {
    pub(super) fn new(plan: DurabilityPlan, groups: usize) -> Self {
        let group = |_| GroupState {
            committed: None,
            coverage: Coverage::new(),
            exemption: None,
            last_switch_us: 0,
            last_protected_switch_us: 0,
            late_effects: Vec::new(),
        };
        Workload {
            plan,
            clients: Vec::new(),
            operations: Vec::new(),
            groups: (0..groups).map(group).collect(),
            exemptions: Vec::new(),
            counts: Counts::default(),
        }
    }

    /// Whether every key has had such an operation, with a reply, since this time.
    fn has_served_all(&self, keys: usize, since_us: u64, is_wanted: fn(Command) -> bool) -> bool {
        let recent = self.operations.iter().rev().take_while(|(_, operation)| operation.start_us > since_us);
        let served = recent.filter(|(_, operation)| {
            is_wanted(operation.command) && matches!(operation.outcome, Outcome::Replied(_))
        });
        served.map(|(key, _)| key).collect::<BTreeSet<_>>().len() == keys
    }
}

impl World {
    pub(in crate::simulation) fn has_workload(&self) -> bool {
        self.plan.durability.is_some()
    }

    fn workload(&self) -> &Workload {
        self.cluster().workload.as_ref().expect("this is a durability world")
    }

    fn workload_mut(&mut self) -> &mut Workload {
        self.cluster_mut().workload.as_mut().expect("this is a durability world")
    }

    pub(in crate::simulation) fn durability_counts(&self) -> Counts {
        if self.has_workload() { self.workload().counts.clone() } else { Counts::default() }
    }

    /// Clients start only once the planned mode is in force.
    pub(super) fn durability_blocker(&self) -> Option<String> {
        let Workload { plan, groups, .. } = self.cluster().workload.as_ref()?;
        let is_ready = |group: &Group| is_protected(group) && group.sync_set().durability == plan.mode;
        let waiting = groups.iter().position(|state| !state.committed.as_ref().is_some_and(is_ready))?;
        Some(format!("{} is not in force in {}", plan.mode, group_name(waiting)))
    }

    /// Must run before the sentinel's actions, so that an exemption begins before anything that it excuses.
    pub(super) fn follow_committed_groups(&mut self, sentinel: usize) {
        for group in 0..self.group_count() {
            let core = self.sentinels[sentinel].core.as_ref();
            let Some(new) = core.and_then(|core| core.ledger().group(&group_name(group))).cloned() else {
                continue;
            };
            let Workload { groups, counts, clients, .. } = self.workload_mut();
            if let Some(old) =
                groups[group].committed.as_ref().filter(|_| !clients.is_empty()).map(Group::sync_set)
            {
                counts.degradations += u64::from(new.sync_set().degraded && !old.degraded);
                counts.mode_changes += u64::from(new.sync_set().durability != old.durability);
            }
            if is_protected(&new) {
                groups[group].last_protected_switch_us = groups[group].last_switch_us;
            }
            groups[group].committed = Some(new);
            self.update_coverage(group);
        }
    }

    pub(super) fn on_durability_event(&mut self, event: &Event) {
        let Some(group) = group_named(&event.group) else { return };
        let now_us = self.now_us;
        let Workload { groups, counts, .. } = self.workload_mut();
        if event.kind == EventKind::SwitchMaster {
            groups[group].record_switch(now_us);
        }
        match event.kind {
            EventKind::TryFailover if event.detail("cause") == Some("forced") => {
                self.begin_exemption(group, Reason::ForcedFailover);
            }
            EventKind::ReplicaGone => {
                groups[group].coverage.record_removed_replica();
                self.update_coverage(group);
            }
            EventKind::SwitchMaster if groups[group].exemption.is_some() => counts.exempt_failovers += 1,
            EventKind::SwitchMaster => counts.checked_failovers += 1,
            _ => {}
        }
    }

    /// Called when a server loses data that it may have acknowledged.
    pub(super) fn record_data_loss(&mut self, node: usize) {
        if self.has_workload() {
            let group = self.group_of(node);
            self.workload_mut().groups[group].coverage.record_loss(node);
            self.update_coverage(group);
        }
    }

    /// The running server that a committed address and run ID refer to.
    fn running_process(&self, address: &Address, run_id: Option<&RunId>) -> Option<usize> {
        self.node_at(address).filter(|node| run_id.is_some() && self.process_run_id(*node) == run_id)
    }

    fn update_coverage(&mut self, group: usize) {
        let Some(committed) = self.workload().groups[group].committed.clone() else { return };
        let members = committed.sync_set().members.iter().map(|(address, run_id)| (address, Some(run_id)));
        let ended: Vec<usize> = members
            .chain([(&committed.master, committed.run_id.as_ref())])
            .filter(|(address, run_id)| self.running_process(address, *run_id).is_none())
            .filter_map(|(address, _)| self.last_node_at(address))
            .collect();
        let successor = committed.failover.as_ref().and_then(|failover| failover.successor.as_ref());
        let masters: Vec<usize> = successor
            .into_iter()
            .chain([&committed.master])
            .filter_map(|address| self.last_node_at(address))
            .collect();
        let state = &mut self.workload_mut().groups[group];
        if state.exemption.is_some() {
            return self.extend_exemption(group);
        }
        state.coverage.update(&committed, |node| ended.contains(&node));
        if let Some(reason) = state.coverage.exemption(&committed, &masters) {
            self.begin_exemption(group, reason);
        }
    }

    fn begin_exemption(&mut self, group: usize, reason: Reason) {
        let from_us = self.now_us;
        let Workload { groups, counts, .. } = self.workload_mut();
        if groups[group].exemption.is_none() {
            groups[group].exemption = Some(OpenExemption { from_us, keys: BTreeSet::new() });
            *counts.exemptions.entry(reason).or_default() += 1;
            self.note(format!("--- {} is exempt: {reason:?} ---", group_name(group)));
            self.extend_exemption(group);
        }
    }

    fn extend_exemption(&mut self, group: usize) {
        let cluster = self.cluster();
        let owned: Vec<Key> =
            (0..cluster.plan.keys).filter(|key| cluster.checker.owner(*key) == group).collect();
        if let Some(exemption) = &mut self.workload_mut().groups[group].exemption {
            exemption.keys.extend(owned);
        }
    }

    /// An exemption ends when the group has one master again, and the sentinels have committed its process.
    pub(super) fn end_finished_exemptions(&mut self) {
        for group in 0..self.group_count() {
            let state = &self.workload().groups[group];
            let is_finished = |committed: &&Group| {
                state.exemption.is_some() && committed.failover.is_none() && !committed.confirm
            };
            let committed = state.committed.as_ref().filter(is_finished);
            let master = committed
                .and_then(|committed| self.running_process(&committed.master, committed.run_id.as_ref()));
            if let Some(master) = master.filter(|_| self.has_single_master(group)) {
                self.note(format!("--- {} is checked again ---", group_name(group)));
                self.close_exemption(group);
                self.workload_mut().groups[group].coverage.restart_from(master);
                self.update_coverage(group);
            }
        }
    }

    fn close_exemption(&mut self, group: usize) {
        let until_us = self.now_us;
        let Workload { groups, exemptions, .. } = self.workload_mut();
        if let Some(OpenExemption { from_us, keys }) = groups[group].exemption.take() {
            exemptions.extend(keys.into_iter().map(|key| (key, Exemption { from_us, until_us })));
        }
    }

    /// Requires that every key takes a write and then a read. That read shows what has survived.
    pub(super) fn await_final_operations(&mut self) {
        // An operator has removed every replica while none followed the master, so the group must refuse writes.
        let is_alone = |state: &GroupState| {
            state
                .committed
                .as_ref()
                .is_some_and(|group| group.replicas.is_empty() && !group.sync_set().degraded)
        };
        if self.faults.iter().any(|fault| fault.kind == Kind::Reset)
            && self.workload().groups.iter().any(is_alone)
        {
            self.left_to_operator = true;
            return;
        }
        let is_write: fn(Command) -> bool = |command| command != Command::Read;
        for (name, is_wanted) in [("write", is_write), ("read", |command| command == Command::Read)] {
            let (since_us, keys) = (self.now_us, self.cluster().plan.keys);
            while !self.checkers.failed() && !self.workload().has_served_all(keys, since_us, is_wanted) {
                if self.now_us > since_us + RESUME_MAX_US {
                    self.checkers
                        .fail(violation!(I11, "after convergence, some key gets no reply to a {name}"));
                }
                self.run_until(self.now_us + 100 * MS);
            }
        }
    }

    /// I26 to I31.
    pub(in crate::simulation) fn check_history(&mut self) {
        (0..self.group_count()).for_each(|group| self.close_exemption(group));
        let plan = self.cluster().plan.clone();
        let connections = std::mem::take(&mut self.cluster_mut().connections);
        let Workload { operations, groups, exemptions, counts, .. } = self.workload_mut();
        let mut by_key = vec![Vec::new(); plan.keys];
        for (key, mut operation) in operations.iter().cloned() {
            match operation.outcome {
                Outcome::Replied(_) => counts.replied += 1,
                Outcome::Refused => counts.refused += 1,
                Outcome::Unknown => {
                    counts.unknown += 1;
                    let connection = &connections[&operation.connection];
                    let closed_us = connection.server_closed_us.unwrap_or(u64::MAX);
                    let group = &groups[plan.group_of(connection.server.0)];
                    operation.end_us = group.latest_effect_us(operation.start_us, closed_us);
                }
            }
            by_key[key].push(operation);
        }
        let mut violations = Vec::new();
        for (key, operations) in by_key.iter().enumerate() {
            let own: Vec<Exemption> =
                exemptions.iter().filter(|(of, _)| *of == key).map(|(_, period)| *period).collect();
            let verdict = history::check(KeyType::of(key), operations, &own);
            counts.checked += verdict.checked;
            counts.checked_messages += verdict.checked_messages;
            for violation in verdict.violations {
                *counts.violations.entry(violation.invariant).or_default() += 1;
                violations.push((key, violation));
            }
        }
        if let Some((key, first)) =
            violations.iter().min_by_key(|(_, violation)| (violation.invariant, violation.time_us))
        {
            let (invariant, key_type) = (first.invariant, KeyType::of(*key));
            // The report shows the end of the trace, so it must stop at the violation.
            self.trace.retain(|(at_us, _)| *at_us <= first.time_us);
            self.checkers.fail(
                invariant.violation().with_detail(format!("key {key} ({key_type:?}): {}", first.details)),
            );
        }
    }
}
