//! The faults that only durability worlds have, and the condition on which their chained faults wait.

use crate::simulation::cluster::{CLUSTER, group_name};
use crate::simulation::durability::coverage::is_protected;
use crate::simulation::durability::draw::SETTINGS;
use crate::simulation::network::{Host, NetworkFault};
use crate::simulation::process::Process;
use crate::simulation::schedule::{Fault, Kind, Who};
use crate::simulation::world::members::RETRY_US;
use crate::simulation::world::{MS, PROBE_US, World};
use vedette::base::model::{Address, RunId};
use vedette::sentinel::ledger::Group;
use vedette::sentinel::{Command, FailoverRequest, Switchover};

/// How often the operator checks for a refused failover.
const OPERATOR_PERIOD_US: u64 = 2_000 * MS;

impl World {
    /// Returns whether the fault is one of these kinds.
    pub(in crate::simulation::world) fn inject_durability_fault(&mut self, fault: &Fault) -> bool {
        let (host, for_us) = (self.resolve_target(fault.who), fault.for_ms * MS);
        let first_server = self.node_host(0);
        match (fault.kind, host) {
            (Kind::IsolateWithClients, Some(host)) => self.cut_off(host, 0..self.client_host(), fault),
            (Kind::CutReplication, Some(host)) => self.cut_off(host, first_server..self.client_host(), fault),
            (Kind::SlowFsync, Some(host)) if host >= first_server => {
                self.note(format!("{}: an fsync takes up to {} ms", self.host_name(host), fault.size));
                self.slow_down_fsyncs(host - first_server, fault.size as u64 * MS, for_us);
            }
            (Kind::Terminate, Some(host)) if host >= first_server && !self.is_stalled(host) => {
                self.note(format!("operator: SIGTERM to {}", self.host_name(host)));
                self.at_process(host - first_server, Process::terminate);
            }
            (Kind::PowerCut, _) => self.cut_all_power(for_us),
            (Kind::SetDurability, _) => {
                self.change_durability(SETTINGS[fault.size as usize % SETTINGS.len()], for_us)
            }
            _ => return false,
        }
        true
    }

    pub(in crate::simulation::world) fn cut_off(
        &mut self,
        host: Host,
        others: std::ops::Range<Host>,
        fault: &Fault,
    ) {
        let pairs =
            others.filter(|other| *other != host).flat_map(|other| [(host, other), (other, host)]).collect();
        self.cut(NetworkFault::Blocks { pairs, lose: fault.size == 1 }, fault.for_ms * MS);
    }

    /// The hosts return one by one, between `for_us` and twice that time.
    fn cut_all_power(&mut self, for_us: u64) {
        self.note("power fails on all hosts".into());
        for host in 0..self.client_host() {
            match host.checked_sub(self.sentinels.len()) {
                Some(node) => {
                    self.kill_node(node, true);
                    self.drop_unsynced_data(node);
                }
                None if self.sentinels[host].core.is_some() => self.kill_sentinel(host),
                None => continue,
            }
            let down_us = self.rng.u64(for_us..=2 * for_us);
            self.restart_later(host, down_us);
        }
        let workload = self.workload_mut();
        workload.counts.checked_power_cuts +=
            u64::from(workload.groups.iter().all(|group| group.exemption.is_none()));
    }

    /// Whether the group of this server acknowledges only writes that are on disk.
    pub(in crate::simulation::world) fn acknowledges_after_fsync(&self, node: usize) -> bool {
        self.has_workload() && self.workload().groups[self.group_of(node)].coverage.survives_power_cut()
    }

    /// For a group, the operator repeats the command for `for_us`.
    fn change_durability(&mut self, (option, value): (&str, &str), for_us: u64) {
        if value == "async" {
            self.workload_mut().groups.iter_mut().for_each(|group| group.coverage.record_async_selected());
        }
        if self.cluster().plan.shards > 0 {
            return self.send_cluster_command(&format!("SET {CLUSTER} {option} {value}"));
        }
        let options = vec![(option.to_owned(), value.to_owned())];
        let attempts = 1 + (for_us / RETRY_US) as u32;
        self.schedule_operator_command(&Command::Set { name: group_name(0), options }, attempts);
    }

    /// Sentinels promote no replica after a master that wrote alone has lost its data. The operator then accepts
    /// the loss, as the refusal suggests.
    pub(in crate::simulation::world) fn force_refused_failovers(&mut self) {
        if self.now_us % OPERATOR_PERIOD_US >= PROBE_US {
            return;
        }
        for group in 0..self.group_count() {
            let state = &self.workload().groups[group];
            let is_refused = |group: &Group| {
                group.refused.as_ref().is_some_and(|reason| reason.contains("while degraded"))
            };
            if state.exemption.is_some() && state.committed.as_ref().is_some_and(is_refused) {
                let how = Switchover { to: None, coordinated: false, force: true, timeout_ms: 0 };
                let command =
                    Command::Failover { name: group_name(group), request: FailoverRequest::Now(how) };
                self.schedule_operator_command(&command, 1);
            }
        }
    }

    /// Whether every group could take another failure. With `all`, every replica must be in the sync set.
    pub(in crate::simulation) fn are_groups_protected(&self, all: bool) -> bool {
        let Some(leader) = self.resolve_target(Who::Leader) else { return false };
        let is_up = |address: &Address, run_id: Option<&RunId>| {
            self.running_process(address, run_id).is_some_and(|node| {
                !self.nodes[node].paused && self.network.reachable(leader, self.node_host(node))
            })
        };
        let is_healthy = |group: &Group| {
            let set = group.sync_set();
            let members = set.members.iter().filter(|(address, run_id)| is_up(address, Some(run_id))).count();
            let needed = if all { self.cluster().plan.group_size - 1 } else { set.members.len() };
            is_protected(group) && is_up(&group.master, group.run_id.as_ref()) && members >= needed
        };
        self.workload().groups.iter().all(|group| group.committed.as_ref().is_some_and(is_healthy))
    }
}
