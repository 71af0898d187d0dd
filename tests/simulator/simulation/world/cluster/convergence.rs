//! Decides whether a cluster has converged, and checks the servers' keys once it has. Servers are judged by
//! their own INFO and not by what the sentinels report about them.

use crate::simulation::cluster::{CLUSTER, group_name};
use crate::simulation::durability::requests::SCRIPTS;
use crate::simulation::schedule::Who;
use crate::simulation::world::World;
use vedette::base::model::Address;
use vedette::base::model::cluster::ServerReport;
use vedette::base::model::info::Info;
use vedette::base::resp::Reply;
use vedette::base::stdx::sha1;
use vedette::sentinel::ledger::Group;

impl World {
    pub(in crate::simulation::world) fn committed_group(&self, group: usize) -> Option<&Group> {
        self.newest_ledger()?.group(&group_name(group))
    }

    pub fn start_blocker(&mut self) -> Option<String> {
        let replicas = self.cluster().plan.group_size - 1;
        let is_complete = |group: &Group| group.sets.len() == 1 && group.sync_set().members.len() == replicas;
        match (0..self.group_count()).find(|group| !self.committed_group(*group).is_some_and(is_complete)) {
            Some(group) => Some(format!("the sync set of {} is incomplete", group_name(group))),
            None => self.durability_blocker().or_else(|| self.cluster_blocker()),
        }
    }

    /// The reason the cluster has not converged, if any.
    pub fn cluster_blocker(&mut self) -> Option<String> {
        if self.has_lost_majority() {
            return None;
        }
        let voters = match self.voters() {
            Ok(voters) => voters,
            Err(reason) => return Some(reason),
        };
        if let Some(silent) = voters.iter().find(|voter| self.answer(**voter).is_none()) {
            return Some(format!("s{} is silent", silent + 1));
        }
        (0..self.group_count())
            .find_map(|group| self.group_blocker(group).err())
            .or_else(|| self.move_blocker())
    }

    fn group_blocker(&mut self, group: usize) -> Result<(), String> {
        let name = group_name(group);
        let committed = self.committed_group(group).ok_or(format!("{name} is not in the ledger"))?;
        let master = committed.master.clone();
        let Some(master_node) = self.node_at(&master) else {
            return Err(format!("no server is at {master}, the master of {name}"));
        };
        let checker = &self.cluster().checker;
        // After a sentinel's disk has lost synced entries, the checker's map may be from a discarded log.
        let is_checked = checker.shard(group).is_some() && !self.checkers.may_give_up();
        let version = checker.map().filter(|_| is_checked).map(|map| map.version);
        for node in self.known_servers(group) {
            let address = self.nodes[node].node.address.clone();
            let text = self.server_info(node).ok_or(format!("{address} is not running"))?;
            let info = Info::parse(&text);
            let is_master = info.get("role") == Some("master")
                && (!self.plan.bundled || info.get("vedette_vouched") == Some("yes"));
            if address == master && !is_master {
                return Err(format!("{address} is not a master with a lease"));
            }
            if address != master && !follows(&info, &master) {
                return Err(format!("{address} does not follow {master}"));
            }
            if self.has_workload()
                && SCRIPTS.iter().any(|it| self.has_script(master_node, it) && !self.has_script(node, it))
            {
                return Err(format!("{address} lacks a script that {master} has cached"));
            }
            let report = info.get("vedette_cluster").and_then(ServerReport::decode);
            let has = report.filter(|report| report.confirmed).map(|report| report.version);
            if version.is_some() && has != version {
                return Err(format!("{address} has the map {has:?} instead of {version:?}"));
            }
        }
        Ok(())
    }

    fn has_script(&mut self, node: usize, text: &str) -> bool {
        let reply = self.query_process(node, &["SCRIPT", "EXISTS", &sha1::hex(text.as_bytes())]);
        reply.is_some_and(|reply| reply.as_array().is_some_and(|flags| flags == [Reply::Integer(1)]))
    }

    /// An operator may have removed a server from its group while it was down.
    fn known_servers(&self, group: usize) -> Vec<usize> {
        let committed = self.committed_group(group);
        let is_known = |node: &usize| {
            let address = &self.nodes[*node].node.address;
            committed.is_some_and(|committed| committed.master == *address || committed.knows(address))
        };
        self.cluster().plan.nodes_of(group).filter(is_known).collect()
    }

    /// I24: no move is left open.
    pub(in crate::simulation::world) fn move_blocker(&self) -> Option<String> {
        let has_moves = self.cluster().plan.shards > 0 && !self.checkers.may_give_up();
        let leader = self.resolve_target(Who::Leader).filter(|_| has_moves)?;
        let clusters = self.sentinels[leader].core.as_ref()?.cluster_statuses(self.sentinel_now(leader).mono);
        let Some(cluster) =
            clusters.iter().find(|cluster| cluster.name == CLUSTER && !cluster.shards.is_empty())
        else {
            return Some("the cluster has not been created".into());
        };
        if let Some(open) = cluster.moves.iter().find(|open| open.state.is_open()) {
            return Some(format!("I24: a move is still open: {open:?}"));
        }
        (!cluster.serving)
            .then(|| format!("the status says that a shard is not serving: {:?}", cluster.warnings))
    }

    /// Whether the group's failover has ended, and no server but its master claims that role.
    pub(in crate::simulation::world) fn has_single_master(&mut self, group: usize) -> bool {
        let is_settled = |committed: &&Group| committed.failover.is_none() && !committed.confirm;
        let Some(master) = self.committed_group(group).filter(is_settled).map(|group| group.master.clone())
        else {
            return false;
        };
        self.cluster().plan.nodes_of(group).all(|node| {
            let claims =
                self.server_info(node).is_some_and(|text| Info::parse(&text).get("role") == Some("master"));
            claims == (self.nodes[node].node.address == master)
        })
    }

    /// Whether a group has no master, and waits for a server that has left its address. Operations worlds check
    /// in detail when that wait is justified.
    pub fn cluster_needs_operator(&mut self) -> bool {
        (0..self.group_count()).any(|group| {
            let awaits_vacated_address = self.committed_group(group).is_some_and(|committed| {
                let members = committed.sets.iter().flat_map(|set| set.members.keys());
                members.chain([&committed.master]).any(|address| self.node_at(address).is_none())
            });
            awaits_vacated_address && self.group_blocker(group).is_err()
        })
    }

    /// I22 and I23 on every server of every shard.
    pub fn check_final_keys(&mut self) {
        if self.checkers.failed() || self.checkers.may_give_up() {
            return;
        }
        self.compare();
        if self.has_workload() {
            return self.await_final_operations();
        }
        for group in 0..self.group_count() {
            for node in self.known_servers(group) {
                let (keys, address) = (self.server_keys(node), self.nodes[node].node.address.clone());
                let verdict = self.cluster_mut().checker.final_keys(group, &address, &keys);
                self.check(verdict);
            }
        }
    }
}

pub(in crate::simulation::world) fn follows(info: &Info<'_>, master: &Address) -> bool {
    info.get("master_link_status") == Some("up")
        && info.get("master_host") == Some(master.host.as_str())
        && info.number("master_port") == Some(i64::from(master.port))
}
