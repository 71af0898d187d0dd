//! Reads the true state of the hosts and each sentinel's status, and passes them to the checker of P16.

use super::Combined;
use crate::simulation::check::{Check, Violation};
use crate::simulation::cluster::group_name;
use crate::simulation::combined::Defect;
use crate::simulation::combined::health::{Finding, Impairment, Observation};
use crate::simulation::world::cluster::convergence::follows;
use crate::simulation::world::{MS, PROBE_US, World};
use std::collections::BTreeSet;
use vedette::base::model::info::Info;
use vedette::base::model::problems::Problem;

const CHECK_PERIOD_US: u64 = 500 * MS;

impl World {
    pub(super) fn has_defect(&self, defect: Defect) -> bool {
        self.combined().plan.defect == Some(defect)
    }

    /// Whether there were only planned changes.
    pub(super) fn is_calm(&self) -> bool {
        !self.combined().has_fault
    }

    pub(super) fn running_sentinels(&self) -> Vec<usize> {
        (0..self.sentinels.len())
            .filter(|index| self.sentinels[*index].core.is_some() && !self.is_stalled(*index))
            .collect()
    }

    /// The problems above a notice in the status of this sentinel.
    pub(super) fn problems_at(&self, index: usize) -> Vec<Problem> {
        let Some(core) = &self.sentinels[index].core else { return Vec::new() };
        let mut problems =
            vedette::base::model::problems::of(&core.status(self.sentinel_now(index))).into_owned();
        problems.retain(Problem::is_unhealthy);
        if let Some(defect) = self.combined().plan.defect {
            defect.apply(&mut problems, self.checkers.has_missed(Check::I38));
        }
        problems
    }

    pub(super) fn probe_health(&mut self) {
        self.deliver_alerts();
        if self.now_us % CHECK_PERIOD_US < PROBE_US {
            self.check_health();
        }
    }

    pub(super) fn check_health(&mut self) {
        let status = |index: usize| ((index, self.sentinels[index].life), self.problems_at(index));
        let leads = |index: &usize| {
            let host = &self.sentinels[*index];
            crate::simulation::adapter::is_leader(host)
                && host.core.as_ref().is_some_and(|core| core.is_fresh(self.sentinel_now(*index).mono))
        };
        let leader = self.running_sentinels().into_iter().find(leads);
        let seen = Observation {
            leader: leader.map(|index| (index, self.sentinels[index].life)),
            statuses: self.running_sentinels().into_iter().map(status).collect(),
            findings: self.findings(),
            is_intact: self.is_intact(),
            alerts: self.combined().pager.open.clone(),
            owners: self.combined().checker.owners.clone(),
            groups_at_failover_limit: self.groups_at_failover_limit(),
        };
        let groups = self.newest_ledger().into_iter().flat_map(|ledger| ledger.groups.values());
        let down_after_ms =
            groups.map(|group| group.settings.down_after_ms).fold(self.plan.down_after_ms, u64::max);
        let now_us = self.now_us;
        let Combined { health, checker, .. } = self.combined_mut();
        health.down_after_us = down_after_ms * MS;
        for violation in health.check(now_us, &seen, &mut checker.counts) {
            self.fail_with_statuses(violation);
        }
        if self.has_defect(Defect::LossAfterLateProblems) && self.checkers.has_missed(Check::I38) {
            self.query_process(self.committed_master_for(0), &["FLUSHALL"]);
        }
    }

    /// Also traces the violation, because the world may go on.
    pub(super) fn fail_with_statuses(&mut self, violation: Violation) {
        if self.checkers.is_new(&violation) {
            self.note(format!("--- {violation} ---"));
            self.note_problems();
            self.checkers.fail(violation);
        }
    }

    fn note_problems(&mut self) {
        for index in self.running_sentinels() {
            for Problem { key, servers, evidence, remedy, .. } in self.problems_at(index) {
                let servers: Vec<String> = servers.iter().map(ToString::to_string).collect();
                self.note(format!(
                    "status of s{}: {key} [{}] {evidence} {remedy}",
                    index + 1,
                    servers.join(" ")
                ));
            }
        }
    }

    fn findings(&mut self) -> BTreeSet<Finding> {
        let mut findings = BTreeSet::new();
        findings.extend((!self.has_connected_majority()).then_some((Impairment::NoMajority, None)));
        for group in self.groups_in_use() {
            let members = self.members(group);
            let is_connected = |node: usize| {
                self.running_sentinels().into_iter().any(|index| {
                    self.is_connected(index, node) && self.network.reachable(index, self.node_host(node))
                })
            };
            let found = [
                (
                    Impairment::Unsupervised,
                    members.iter().any(|node| self.nodes[*node].node.alive && !is_connected(*node)),
                ),
                (
                    Impairment::NoReplica,
                    members.len() > 1
                        && !self.cluster().plan.nodes_of(group).any(|node| self.is_replicating(node)),
                ),
                (
                    Impairment::DiskFails,
                    members
                        .iter()
                        .any(|node| self.nodes[*node].node.disk_full && self.has_failed_to_persist(*node)),
                ),
            ];
            findings.extend(
                found
                    .into_iter()
                    .filter(|(_, is_found)| *is_found)
                    .map(|(impairment, _)| (impairment, Some(group))),
            );
        }
        findings
    }

    /// The servers that this fleet has ever known, except those that the operator removed.
    fn members(&mut self, group: usize) -> Vec<usize> {
        let nodes = self.cluster().plan.nodes_of(group);
        let committed = self.newest_ledger().and_then(|ledger| ledger.group(&group_name(group)));
        let is_known =
            |node: &usize| committed.is_some_and(|group| group.knows(&self.nodes[*node].node.address));
        let known: Vec<usize> =
            nodes.clone().filter(|node| self.nodes[*node].node.alive).filter(is_known).collect();
        let Combined { discovered, operator, .. } = self.combined_mut();
        discovered.extend(known);
        nodes.filter(|node| discovered.contains(node) && !operator.removed.contains(node)).collect()
    }

    pub(super) fn has_connected_majority(&self) -> bool {
        let running = self.running_sentinels();
        running.iter().any(|index| {
            let membership = crate::simulation::adapter::membership(&self.sentinels[*index]);
            let voters: Vec<usize> =
                membership.iter().flat_map(|members| members.voters()).map(|id| id as usize - 1).collect();
            let reached = voters
                .iter()
                .filter(|voter| running.contains(voter) && self.network.reachable(*index, **voter));
            reached.count() * 2 > voters.len()
        })
    }

    /// A link counts as up until it times out, so this also looks at the master and the path to it.
    fn is_replicating(&mut self, node: usize) -> bool {
        let Some(text) = self.server_info(node).filter(|_| !self.nodes[node].paused) else { return false };
        let info = Info::parse(&text);
        self.group_servers(node).any(|master| {
            follows(&info, &self.nodes[master].node.address)
                && self.network.reachable(self.node_host(node), self.node_host(master))
        })
    }

    pub(super) fn has_failed_to_persist(&mut self, node: usize) -> bool {
        self.query_process(node, &["INFO", "persistence"]).is_some_and(|reply| {
            let info = Info::parse(reply.as_str().unwrap_or_default());
            ["rdb_last_bgsave_status", "aof_last_write_status", "aof_last_bgrewrite_status"]
                .iter()
                .any(|field| info.get(field) == Some("err"))
        })
    }

    fn is_intact(&mut self) -> bool {
        self.network_faults.is_empty()
            && self.running_sentinels().len() == self.sentinels.len()
            && self.own_nodes().iter().all(|host| host.node.alive && !host.paused && !host.node.disk_full)
            && !self.nodes[self.plan.nodes].node.alive
            && !(0..self.plan.nodes)
                .any(|node| self.is_at_maxmemory(node) || self.has_failed_to_persist(node))
            && !(0..self.plan.nodes).any(|node| {
                self.server_info(node).is_some_and(|text| Info::parse(&text).get("vedette_state").is_some())
            })
            && self.is_settled()
    }
}
