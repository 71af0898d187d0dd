//! The operator at the end of a world with lasting faults, and I42: the printed remedies restore the service.
//!
//! The operator knows which hosts are gone for good, and takes everything else from `status`.

use super::Combined;
use super::environment::Damage;
use crate::simulation::SECOND;
use crate::simulation::cluster::group_named;
use crate::simulation::combined::health::{NO_MAJORITY, RECURRENCE_US, track};
use crate::simulation::combined::{Count, Preference, Repair};
use crate::simulation::network::Host;
use crate::simulation::world::World;
use std::collections::BTreeMap;
use vedette::base::model::Address;
use vedette::base::model::info::Info;
use vedette::base::model::problems::{Problem, Severity};
use vedette::base::model::remedy::{self, Action, command_line};

/// The operator gives a new problem this long to end by itself, and a step this long to work.
const WAIT_US: u64 = 4 * SECOND;
/// The operator takes no step while an outage that a remedy caused is older than this. Waiting only from the deadline of
/// I43 would be too late, because the next step is due before it.
const OUTAGE_US: u64 = WAIT_US / 2;
/// The operator gives up after this long without a step to take. A server can wait 60 s before it writes a file again.
const IDLE_MAX_US: u64 = 70 * SECOND;
/// A command can be refused during an election or a failover.
const ATTEMPTS_MAX: u32 = 3;
/// `vedette replica forget` repeats its request for this long.
const FORGET_TIMEOUT_US: u64 = 90 * SECOND;

/// The repair of a host that an action asks for.
fn repair_for(action: Action) -> Option<Repair> {
    Some(match action {
        Action::RepairNetwork => Repair::Network,
        Action::Start => Repair::Start,
        Action::Wipe => Repair::Wipe,
        Action::RepairDisk => Repair::Disk,
        Action::RaiseMemory => Repair::Memory,
        Action::Replace => Repair::Replace,
        _ => return None,
    })
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Repairs(Vec<(Host, Repair)>),
    /// The arguments of `vedette`.
    Command(Vec<String>),
    /// Removes the group, and adds it with this running master.
    AddAgain(String, Address),
    /// A server that the sentinels have not found at its new address starts at the one that the remedy names.
    MoveBack(usize, Address),
    /// Sends `REPLICAOF NO ONE`.
    Promote(usize),
    /// Promotes a replica that the sentinels do not know, and adds the group again with it as the master.
    MonitorReplica(String, usize),
    /// Each server at an address of another group returns to one of its own.
    UndoSwaps,
    /// Stops a retired server for good.
    Disable(usize),
    /// Starts all sentinels with empty directories.
    Reinstall,
}

impl Step {
    fn attempts_max(&self) -> u32 {
        match self {
            Step::Command(arguments) if arguments[0] == "replica" => (FORGET_TIMEOUT_US / WAIT_US) as u32,
            _ => ATTEMPTS_MAX,
        }
    }
}

#[derive(Default)]
struct Progress {
    /// By group, since when it has had a problem without a step being taken.
    waiting_since_us: BTreeMap<Option<String>, u64>,
    attempts: BTreeMap<Step, u32>,
    last_step_us: u64,
}

impl World {
    pub(super) fn follow_remedies(&mut self) {
        // The faults must first last long enough for P16 to apply.
        let start_us = self.now_us + self.combined().health.deadline_us() + 2 * SECOND;
        let mut progress = Progress { last_step_us: start_us, ..Progress::default() };
        self.run_until(start_us - WAIT_US - SECOND);
        let mut was_restored = false;
        while !self.checkers.failed() {
            self.run_until(self.now_us + SECOND);
            self.take_steps(&mut progress);
            let blocker = self.service_blocker();
            let is_restored = blocker.is_none() && self.combined().pager.open.is_empty();
            if is_restored && was_restored {
                let count = match progress.attempts.is_empty() {
                    _ if self.is_calm() => Count::CalmWorlds,
                    true => Count::RestoredWithoutOperator,
                    false => Count::RestoredByRemedies,
                };
                return self.checker().counts.increase(count, 1);
            }
            was_restored = is_restored;
            let idle_max_us = IDLE_MAX_US + if blocker.is_none() { RECURRENCE_US } else { 0 };
            if !is_restored && self.now_us > progress.last_step_us + idle_max_us {
                let reason = blocker.unwrap_or_else(|| "an alert is open".into());
                self.fail_with_statuses(violation!(I42, "no remedy is left, and {reason}"));
            }
        }
    }

    fn service_blocker(&mut self) -> Option<String> {
        let problem =
            self.running_sentinels().into_iter().find_map(|index| self.problems_at(index).into_iter().next());
        let has_master =
            |group: usize| self.cluster().plan.nodes_of(group).any(|node| self.is_committed_master(node));
        let health = &self.combined().health;
        problem
            .map(|problem| format!("status lists {}", problem.key))
            .or_else(|| health.unserved_key(self.now_us).map(|key| format!("key {key} cannot be written")))
            .or_else(|| health.has_findings().then(|| "protection is not in force".into()))
            .or_else(|| {
                (!self.groups_in_use().into_iter().all(has_master)).then(|| "a group has no master".into())
            })
    }

    /// Takes at most one step for each group, and one for the fleet.
    fn take_steps(&mut self, progress: &mut Progress) {
        // A forced failover, a removal or a repair would hide a needless wait from I50, or make a report that never comes
        // or an outage that never ends look merely late.
        let (health, now_us) = (&self.combined().health, self.now_us);
        if self.is_master_due()
            || health.is_report_overdue(now_us)
            || health.has_outage_after_remedy(OUTAGE_US, now_us)
        {
            return;
        }
        let mut statuses: Vec<_> =
            self.running_sentinels().into_iter().map(|index| (index, self.problems_at(index))).collect();
        self.rng.shuffle(&mut statuses);
        let lacks_majority =
            |problems: &[Problem]| problems.iter().any(|problem| problem.kind.name() == NO_MAJORITY);
        let best =
            statuses.into_iter().min_by_key(|(_, problems)| (problems.is_empty(), lacks_majority(problems)));
        let Some((via, mut problems)) = best else { return };
        if lacks_majority(&problems) {
            // The status says that its other details may be stale.
            problems.retain(|problem| problem.kind.name() == NO_MAJORITY);
        }
        track(
            &mut progress.waiting_since_us,
            problems.iter().map(|problem| problem.group.clone()),
            self.now_us,
        );
        for problem in &problems {
            if self.now_us < progress.waiting_since_us[&problem.group] + WAIT_US {
                continue;
            }
            let attempts = |step: &Step| progress.attempts.get(step).copied().unwrap_or(0);
            let steps =
                self.steps_for(problem).into_iter().filter(|step| attempts(step) < step.attempts_max());
            let Some(step) = steps.min_by_key(attempts) else { continue };
            self.note(format!("operator reads {}: {} {}", problem.key, problem.evidence, problem.remedy));
            self.take_step(via, &step);
            *progress.attempts.entry(step).or_default() += 1;
            progress.waiting_since_us.insert(problem.group.clone(), self.now_us);
            progress.last_step_us = self.now_us;
        }
    }

    /// What the remedy offers, in the operator's order of preference.
    fn steps_for(&mut self, problem: &Problem) -> Vec<Step> {
        let mut steps = Vec::new();
        let offers = |action: Action| problem.steps.iter().any(|step| step.action == action);
        for step in &problem.steps {
            for arguments in &step.commands {
                let line = command_line(arguments);
                if let Err(error) = vedette::cli::check_command_line(&line) {
                    self.checkers.fail(violation!(I42, "{} prints `{line}`: {error}", problem.key));
                } else if !matches!(step.action, Action::Inspect | Action::AddAgain)
                    && self.is_applicable(arguments)
                {
                    steps.push(Step::Command(arguments.clone()));
                }
            }
        }
        let repairs = self.repairs_for(problem);
        if !repairs.is_empty() {
            let prefers_repairs = self.combined().plan.operator == Some(Preference::Repairs);
            steps.insert(if prefers_repairs { 0 } else { steps.len() }, Step::Repairs(repairs));
        }
        if offers(Action::Start) {
            // While the group serves, a server that can reach another one must be found without an operator.
            let movable = Vec::from_iter((0..self.plan.nodes).filter(|node| {
                problem.severity == Severity::Critical || self.knows_only_stale_addresses(*node)
            }));
            for address in problem.servers.iter().filter(|address| self.node_at(address).is_none()) {
                let is_unknown = |node: &usize| {
                    movable.contains(node)
                        && !self.is_destroyed(self.node_host(*node))
                        && self
                            .newest_ledger()
                            .is_some_and(|ledger| ledger.group_of(&self.nodes[*node].node.address).is_none())
                };
                // After a swap, the group lists an address that its server never had.
                let group = problem.group.as_deref().and_then(group_named);
                steps.extend(
                    self.last_node_at(address)
                        .into_iter()
                        .chain(0..self.plan.nodes)
                        .filter(|node| group.is_none_or(|group| self.group_of(*node) == group))
                        .find(is_unknown)
                        .map(|node| Step::MoveBack(node, address.clone())),
                );
            }
        }
        if offers(Action::Promote) {
            let group = problem.group.as_deref().and_then(group_named);
            steps
                .extend(group.and_then(|group| self.newest_replica_without_master(group)).map(Step::Promote));
        }
        // The step for a group of which only replicas are left has no action of its own.
        if let Some(name) =
            problem.group.as_ref().filter(|_| problem.kind.name() == "unknown" && offers(Action::Other))
        {
            let replica = group_named(name).and_then(|group| self.successor_of_destroyed_master(group));
            steps.extend(replica.map(|node| Step::MonitorReplica(name.clone(), node)));
        }
        let asks_for_master =
            |step: &remedy::Step| step.action == Action::AddAgain && step.servers.is_empty();
        if let Some(name) = problem.group.as_ref().filter(|_| problem.steps.iter().any(asks_for_master)) {
            let master = group_named(name).and_then(|group| self.latest_running_master(group));
            let unnamed = master.filter(|address| !problem.servers.contains(address));
            steps.extend(unnamed.map(|address| Step::AddAgain(name.clone(), address)));
        }
        if offers(Action::RestoreAddresses) && self.swapped_pair().is_some() {
            steps.insert(0, Step::UndoSwaps);
        }
        if offers(Action::Reinstall) && self.is_every_log_lost() {
            steps.push(Step::Reinstall);
        }
        for step in &problem.steps {
            let running = step.servers.iter().filter_map(|address| Some((address, self.node_at(address)?)));
            for (address, node) in running.filter(|(_, node)| self.nodes[*node].node.alive) {
                match (step.action, &problem.group) {
                    (Action::Stop, _) => steps.push(Step::Disable(node)),
                    (Action::AddAgain, Some(name)) => {
                        steps.push(Step::AddAgain(name.clone(), address.clone()))
                    }
                    _ => {}
                }
            }
        }
        steps
    }

    /// Whether a restarted bundled server waits for a role, and every server that it remembers has moved.
    fn knows_only_stale_addresses(&mut self, node: usize) -> bool {
        let Some(text) = self.server_info(node) else { return false };
        let info = Info::parse(&text);
        let lists = ["vedette_servers", "vedette_last_peers"].into_iter().filter_map(|field| info.get(field));
        let mut remembered =
            lists.flat_map(|list| list.split(',')).filter_map(|address| self.node_at(&address.parse().ok()?));
        info.get("vedette_role") == Some("awaiting")
            && !remembered.any(|other| other != node && self.group_of(other) == self.group_of(node))
    }

    fn is_every_log_lost(&self) -> bool {
        let is_empty = |index: usize| {
            self.sentinels[index].core.as_ref().is_some_and(|core| core.ledger().cluster_id.is_empty())
        };
        let all = 0..self.sentinels.len();
        all.clone().any(|index| self.is_destroyed(index))
            && all.into_iter().all(|index| self.is_destroyed(index) || is_empty(index))
    }

    fn newest_replica_without_master(&mut self, group: usize) -> Option<usize> {
        let mut offsets = Vec::new();
        for node in self.cluster().plan.nodes_of(group) {
            let Some(text) = self.server_info(node) else { continue };
            let info = Info::parse(&text);
            if info.get("role") == Some("master") {
                return None;
            }
            offsets.push((info.number("slave_repl_offset"), self.committed_master_for(node) == node, node));
        }
        offsets.into_iter().max().map(|(.., node)| node)
    }

    /// Of the running servers, the one with the latest epoch, if it is master or was master before its restart.
    fn latest_running_master(&mut self, group: usize) -> Option<Address> {
        let servers = self.cluster().plan.nodes_of(group).filter_map(|node| {
            let text = self.server_info(node)?;
            let info = Info::parse(&text);
            let is_master = ["role", "vedette_was"].iter().any(|field| info.get(field) == Some("master"));
            Some((info.number("vedette_epoch"), is_master, node))
        });
        let (_, is_master, node) = servers.max()?;
        is_master.then(|| self.nodes[node].node.address.clone())
    }

    /// `None` while a server that may have newer data can return.
    fn successor_of_destroyed_master(&mut self, group: usize) -> Option<usize> {
        let mut nodes = self.cluster().plan.nodes_of(group);
        let is_destroyed = |node: usize| self.is_destroyed(self.node_host(node));
        let is_final = is_destroyed(self.committed_master_for(nodes.start))
            && nodes.all(|node| is_destroyed(node) || self.nodes[node].node.alive);
        is_final.then(|| self.newest_replica_without_master(group))?
    }

    fn repairs_for(&mut self, problem: &Problem) -> Vec<(Host, Repair)> {
        let mut repairs = Vec::new();
        for step in &problem.steps {
            let Some(repair) = repair_for(step.action) else { continue };
            for host in 0..self.node_host(self.plan.nodes) {
                if self.names_host(problem, step, host) && self.needs_repair(host, repair) {
                    repairs.push((host, repair));
                }
            }
        }
        repairs.sort();
        repairs.dedup();
        repairs
    }

    fn names_host(&self, problem: &Problem, step: &remedy::Step, host: Host) -> bool {
        let servers = if step.servers.is_empty() { &problem.servers } else { &step.servers };
        let Some(node) = host.checked_sub(self.sentinels.len()) else {
            return problem.kind.name() == NO_MAJORITY || servers.contains(&self.joining.address(host));
        };
        let is_in_group = problem.group.as_deref().and_then(group_named) == Some(self.group_of(node));
        let is_implied = match step.action {
            // A new server has no name yet.
            Action::Replace => true,
            // The link of a named replica has two ends.
            Action::RepairNetwork => !servers.is_empty() && self.is_committed_master(node),
            _ => false,
        };
        (is_in_group && is_implied) || servers.iter().any(|address| self.last_node_at(address) == Some(node))
    }

    fn send_replicaof(&mut self, node: usize, host: &str, port: &str) {
        let command = ["REPLICAOF", host, port];
        if self.has_real_servers() {
            self.query_process(node, &command);
        } else if self.nodes[node].node.alive {
            self.send_directly(node, &command);
        }
    }

    fn take_step(&mut self, via: usize, step: &Step) {
        let description = match step {
            Step::Command(arguments) => command_line(arguments),
            Step::AddAgain(name, master) => format!("add {name} again at {master}"),
            Step::MoveBack(node, address) => format!("start n{} at {address}", node + 1),
            Step::Reinstall => "start all sentinels with empty directories".to_owned(),
            Step::UndoSwaps => "start each server at its former address".to_owned(),
            Step::Disable(node) => format!("stop and disable n{}", node + 1),
            Step::Promote(node) => format!("REPLICAOF NO ONE on n{}", node + 1),
            Step::MonitorReplica(name, node) => format!("promote n{} and add {name} again", node + 1),
            Step::Repairs(repairs) => Vec::from_iter(
                repairs.iter().map(|(host, repair)| format!("{repair:?} {}", self.host_name(*host))),
            )
            .join(", "),
        };
        self.note(format!("operator: {description}"));
        let now_us = self.now_us;
        let Combined { health, checker, .. } = self.combined_mut();
        health.record_remedy(&description, now_us, &mut checker.counts);
        match step {
            Step::Command(arguments) => self.run_command(via, arguments),
            Step::AddAgain(name, master) => self.replace_group(via, name, Some(master.clone())),
            Step::MoveBack(node, address) => {
                self.checker().counts.increase(Count::MovedBack, 1);
                self.crash(*node, Damage::None, SECOND / 10);
                self.nodes[*node].node.address = address.clone();
            }
            Step::Reinstall => self.rebuild_fleet(None),
            Step::UndoSwaps => self.undo_swaps(),
            Step::Disable(node) => self.destroy_host(self.node_host(*node), Some(*node)),
            Step::Promote(node) => self.send_replicaof(*node, "NO", "ONE"),
            Step::MonitorReplica(name, node) => {
                let master = self.nodes[*node].node.address.clone();
                self.send_replicaof(*node, "NO", "ONE");
                for other in self.cluster().plan.nodes_of(self.group_of(*node)).filter(|other| other != node)
                {
                    self.send_replicaof(other, &master.host, &master.port.to_string());
                }
                self.replace_group(via, name, Some(master));
            }
            Step::Repairs(repairs) => {
                for &(host, repair) in repairs {
                    self.checker().counts.increase(Count::Repaired(repair), 1);
                    self.repair(host, repair);
                }
            }
        }
    }
}
