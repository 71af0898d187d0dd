//! Runs a combined world. `observe`, `reach`, `health`, `waits`, `pager` and `clients` decide what the checkers learn;
//! the other files act on the world.

mod agents;
mod clients;
mod clone;
mod command_line;
mod environment;
mod features;
mod health;
mod lasting;
mod observe;
mod operator;
mod pager;
mod reach;
mod remedies;
mod retirement;
mod stock;
mod swaps;
mod waits;

use crate::simulation::combined::checker::Checker;
use crate::simulation::combined::health::HealthChecker;
use crate::simulation::combined::{CombinedPlan, Counts, Shape};
use crate::simulation::network::Host;
use crate::simulation::process::Persistence;
use crate::simulation::process::{Directory, Options};
use crate::simulation::schedule::{Fault, Kind};
use crate::simulation::values::Values;
use crate::simulation::world::{MS, World};
pub use agents::AgentEvent;
use std::collections::{BTreeMap, BTreeSet};
use vedette::base::model::info::Info;

const INSTALLATION: &str = "original";
/// How long the groups get to converge after the faults. They may rightly wait for an operator instead.
const SETTLE_MAX_US: u64 = 6_000 * MS;
const STEP_US: u64 = 200 * MS;

pub(super) struct Combined {
    plan: CombinedPlan,
    checker: Checker,
    features: features::FeatureState,
    health: HealthChecker,
    pager: pager::Pager,
    waits: waits::Waits,
    reach: reach::Reach,
    /// Whether the latest process of the clone has answered the leader.
    has_clone_answered: bool,
    /// By lasting network fault, the host whose links it affects.
    lasting_links: BTreeMap<u64, Host>,
    /// Servers that the current fleet has known at some time.
    discovered: BTreeSet<usize>,
    clients: Vec<clients::Client>,
    /// By server. Empty unless the plan has agents.
    agents: Vec<agents::AgentHost>,
    operator: operator::Operator,
    /// By server.
    stock: BTreeMap<usize, stock::Report>,
    stock_snapshots: BTreeMap<usize, stock::Snapshot>,
    /// By server, a copy of its directory from an earlier time.
    backups: BTreeMap<usize, Directory>,
    /// By server, the time of its last crash.
    crashed_us: BTreeMap<usize, u64>,
    /// Servers that never return.
    destroyed: BTreeSet<usize>,
    /// Servers whose file an operator has edited, until they replicate or are master again.
    edited: BTreeSet<usize>,
    /// By server, its unconfirmed writes that the master lacked when it was chosen, until it replicates again.
    rolled_back: BTreeMap<usize, Values>,
    /// By group, the server that acknowledged a write last, and when that write was sent.
    last_acknowledged: BTreeMap<usize, (usize, u64)>,
    /// The replication IDs that stock masters have reported to a leader.
    master_replids: BTreeSet<u64>,
    /// Stock replicas that have synced since a leader last read them or their master.
    unreported_syncs: BTreeSet<usize>,
    has_planned_change: bool,
    has_fault: bool,
}

impl Combined {
    pub(super) fn new(plan: CombinedPlan, groups: usize, keys: usize) -> Self {
        Combined {
            checker: Checker::new(groups, keys),
            features: Default::default(),
            health: HealthChecker::default(),
            pager: pager::Pager::default(),
            waits: waits::Waits::default(),
            reach: reach::Reach::default(),
            has_clone_answered: false,
            lasting_links: BTreeMap::new(),
            discovered: BTreeSet::new(),
            clients: Vec::new(),
            agents: Vec::new(),
            operator: operator::Operator::new(plan.mode),
            stock: BTreeMap::new(),
            stock_snapshots: BTreeMap::new(),
            backups: BTreeMap::new(),
            crashed_us: BTreeMap::new(),
            destroyed: BTreeSet::new(),
            edited: BTreeSet::new(),
            rolled_back: BTreeMap::new(),
            last_acknowledged: BTreeMap::new(),
            master_replids: BTreeSet::new(),
            unreported_syncs: BTreeSet::new(),
            has_planned_change: false,
            has_fault: false,
            plan,
        }
    }
}

impl World {
    pub(in crate::simulation) fn is_combined(&self) -> bool {
        self.plan.combined.is_some()
    }

    fn combined(&self) -> &Combined {
        self.cluster().combined.as_ref().expect("this is a combined world")
    }

    fn combined_mut(&mut self) -> &mut Combined {
        self.cluster_mut().combined.as_mut().expect("this is a combined world")
    }

    fn checker(&mut self) -> &mut Checker {
        &mut self.combined_mut().checker
    }

    pub(in crate::simulation) fn combined_counts(&self) -> Counts {
        if self.is_combined() {
            self.combined().checker.totals(Shape::of(&self.plan))
        } else {
            Counts::default()
        }
    }

    pub(super) fn combined_options(&self, node: usize) -> Options {
        let plan = &self.combined().plan;
        Options {
            is_clustered: self.cluster().plan.shards > 0,
            persistence: plan.persistence,
            requires_supervision: true,
            is_cache: plan.is_cache,
            has_large_syncs: plan.has_large_syncs,
            installation: plan.is_named.then_some(if self.is_foreign(node) { "copy" } else { INSTALLATION }),
            ..Options::default()
        }
    }

    /// Clients write from the first moment, because a mode in a file must protect the first write too.
    pub(in crate::simulation) fn play_combined(&mut self) {
        self.combined_mut().health.down_after_us = self.plan.down_after_ms * MS;
        self.start_writers();
        self.start_features();
        if self.combined().plan.has_agents {
            self.start_agents();
        }
        if !self.combined().plan.has_early_faults {
            self.await_start();
            self.run_until(self.now_us + STEP_US);
        }
        for node in 0..self.plan.nodes {
            self.back_up_directory(node);
            self.save_stock_snapshot(node);
        }
        self.arm_schedule();
        self.run_until(self.now_us + self.plan.chaos_ms * MS);
        crate::simulation::heal(self);
        if self.has_lasting_faults() {
            self.inject_lasting_faults();
            self.follow_remedies();
        } else {
            self.settle();
            self.finish_features();
        }
        let settled_us = self.now_us;
        self.run_until(settled_us + 2 * STEP_US);
        self.check_final_state(settled_us);
    }

    fn settle(&mut self) {
        let deadline_us = self.now_us + SETTLE_MAX_US;
        self.run_until(self.now_us + STEP_US);
        while self.now_us < deadline_us && !self.checkers.failed() && !self.is_settled() {
            self.run_until(self.now_us + STEP_US);
        }
        // The deadlines of I50 are longer.
        while self.is_master_due() && !self.checkers.failed() {
            self.run_until(self.now_us + STEP_US);
        }
    }

    fn is_settled(&mut self) -> bool {
        self.move_blocker().is_none()
            && self.writable_retired_server().is_none()
            && (0..self.group_count()).all(|group| {
                self.sole_master(group).is_some_and(|master| {
                    let address = self.nodes[master].node.address.clone();
                    self.cluster().plan.nodes_of(group).filter(|node| *node != master).all(|node| {
                        let info = self.server_info(node);
                        info.is_none_or(|text| {
                            super::cluster::convergence::follows(&Info::parse(&text), &address)
                        })
                    })
                })
            })
    }

    pub(super) fn may_restart(&self, node: usize) -> bool {
        !self.is_combined() || !(self.is_foreign(node) || self.combined().destroyed.contains(&node))
    }

    /// Returns whether the fault is fully handled. Otherwise it is injected as in a cluster world.
    pub(super) fn inject_combined_fault(&mut self, fault: &Fault) -> bool {
        let node = self.resolve_target(fault.who).and_then(|host| host.checked_sub(self.sentinels.len()));
        if self.is_planned(fault) {
            self.combined_mut().has_planned_change |= !matches!(fault.kind, Kind::Lag | Kind::Save);
        } else {
            self.combined_mut().has_fault = true;
        }
        self.record_address_fault(fault);
        self.stop_ambiguous_clone(fault);
        self.inject_environment_fault(fault, node)
            || self.run_operator_action(fault, node)
            || self.inject_durability_fault(fault)
    }

    /// Whether P18 still applies after this line of the schedule.
    fn is_planned(&mut self, fault: &Fault) -> bool {
        match fault.kind {
            Kind::Switchover => fault.size != operator::FORCE,
            // A single server loses what it has not saved.
            Kind::Terminate
                if self.cluster().plan.group_size == 1
                    && self.combined().plan.persistence == Persistence::None =>
            {
                false
            }
            // As in an upgrade, one server at a time.
            Kind::Terminate => self.combined().operator.stopping.is_empty() && self.start_blocker().is_none(),
            Kind::MoveSlots | Kind::Rebalance | Kind::AddShard | Kind::DrainShard | Kind::CancelMoves => true,
            Kind::Lag | Kind::Save => true,
            _ => false,
        }
    }
}
