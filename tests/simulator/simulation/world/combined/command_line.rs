//! Runs the command lines that remedies print. The command-line client waits in real time, so this sends the requests
//! that it would send, and a sentinel parses them.

use crate::simulation::SECOND;
use crate::simulation::cluster::{CLUSTER, group_name, group_named};
use crate::simulation::combined::{Count, Repair};
use crate::simulation::world::World;
use vedette::base::model::Address;
use vedette::base::model::remedy::command_line;
use vedette::base::session::SessionId;

const TRANSIENT_ERRORS: [&str; 4] = ["-INPROG", "-NOQUORUM", "-TRYAGAIN", "-ERR leadership changed"];

fn words(arguments: &[String]) -> Vec<&str> {
    arguments.iter().map(String::as_str).collect()
}

fn printed_group(name: &str) -> usize {
    group_named(name).unwrap_or_else(|| panic!("a remedy names the unknown group {name}"))
}

impl World {
    pub(super) fn groups_in_use(&self) -> Vec<usize> {
        (0..self.group_count()).filter(|group| !self.combined().operator.abandoned.contains(group)).collect()
    }

    pub(super) fn is_group_destroyed(&self, group: usize) -> bool {
        self.cluster().plan.nodes_of(group).all(|node| self.is_destroyed(self.node_host(node)))
    }

    /// False for a command that is meant for lost hosts while they can return.
    pub(super) fn is_applicable(&mut self, arguments: &[String]) -> bool {
        match words(arguments)[..] {
            ["recover", ..] => {
                let voters = self.newest_ledger().into_iter().flat_map(|ledger| ledger.membership.voters());
                let (lost, left): (Vec<_>, Vec<_>) =
                    voters.partition(|id| self.is_destroyed(*id as usize - 1));
                lost.len() >= left.len()
            }
            ["peer", "remove", id] => id.parse().is_ok_and(|id: usize| self.is_destroyed(id - 1)),
            ["replica", "forget", name, address] => {
                let node = address.parse().ok().and_then(|address| self.node_at(&address));
                node.is_none_or(|node| {
                    self.is_destroyed(self.node_host(node)) || self.group_of(node) != printed_group(name)
                })
            }
            // It is offered only for replicas that still follow the master, so their hosts are not lost.
            ["config", "set", _, "ignore-replicas", _] => false,
            ["group", "remove", name] | ["cluster", "abandon-shard", _, name] => {
                // What the other servers hold is lost too, so it must include no write that P15 protects.
                let group = printed_group(name);
                let held = self.copies(group).anywhere;
                self.is_destroyed(
                    self.node_host(self.committed_master_for(self.cluster().plan.nodes_of(group).start)),
                ) && !self.combined().checker.protects_any(&held)
            }
            _ => true,
        }
    }

    pub(super) fn run_command(&mut self, via: usize, arguments: &[String]) {
        let (command, request) = match words(arguments)[..] {
            ["recover", ..] => return self.recover_fleet(via),
            ["group", "remove", name] => return self.replace_group(via, name, None),
            ["failover", name, ref options @ ..] => {
                if options.contains(&"--force") {
                    self.request_force(printed_group(name), options.contains(&"--to"));
                }
                ("failover", format!("FAILOVER {name} {}", options.join(" ").replace("--", "")))
            }
            ["replica", "forget", name, address] => {
                self.operator_state().has_requested_removal = true;
                // The address may be the last record of a server that has moved. Known servers are discovered again.
                let nodes = self.cluster().plan.nodes_of(printed_group(name));
                let running = Vec::from_iter(nodes.filter(|node| self.nodes[*node].node.alive));
                self.combined_mut().discovered.retain(|node| !running.contains(node));
                ("replica forget", format!("FORGET {name} {address}"))
            }
            ["config", "set", name, option, value] => {
                if value == "async" {
                    self.operator_state().synchronous_since_us = None;
                }
                let scope = if name == CLUSTER { "CLUSTER " } else { "" };
                ("config set", format!("{scope}SET {name} {option} {value}"))
            }
            ["cluster", "abandon-shard", cluster, shard] => {
                self.discard_servers(printed_group(shard));
                self.add_second_shard(via);
                self.operator_state().abandoned.insert(printed_group(shard));
                self.cluster_mut().checker.abandoned.insert(shard.to_owned());
                ("cluster abandon-shard", format!("CLUSTER ABANDON-SHARD {cluster} {shard}"))
            }
            ["cluster", "cancel", cluster, id] => {
                ("cluster cancel", format!("CLUSTER CANCEL {cluster} {id}"))
            }
            ["peer", "remove", id] => ("peer remove", format!("PEER REMOVE {id}")),
            ["resume", name] => ("resume", format!("RESUME {name}")),
            ["acknowledge", name] => ("acknowledge", format!("ACKNOWLEDGE {}", name.replace("--fleet", "*"))),
            _ => return self.checkers.fail(violation!(Unexpected, "the simulator cannot run {arguments:?}")),
        };
        self.checker().counts.increase(Count::Ran(command), 1);
        let session = self.next_session();
        if self.is_disaster() && !self.may_be_refused(arguments) {
            self.operator_state().remedies.insert(session, command_line(arguments));
        }
        self.send_in_session(via, session, request.trim_end());
    }

    fn may_be_refused(&self, arguments: &[String]) -> bool {
        match words(arguments)[..] {
            // The command repeats its request until the replica has been down for long enough.
            ["replica", "forget", ..] => true,
            // The remedy asks for another shard first.
            ["cluster", "abandon-shard", ..] => !(0..self.plan.nodes).any(|node| {
                self.is_committed_master(node)
                    && self.has_answered_leader(node, self.now_us)
                    && !self.has_moved(node)
                    && self.cluster().checker.shard(self.group_of(node)).is_some()
            }),
            _ => false,
        }
    }

    /// I42: a printed command is accepted, unless an election or a failover has begun since.
    pub(super) fn check_remedy_reply(&mut self, session: SessionId, reply: &[u8]) {
        let Some(line) = self.operator_state().remedies.remove(&session) else { return };
        let reply = String::from_utf8_lossy(reply);
        if reply.starts_with('-') && !TRANSIENT_ERRORS.iter().any(|code| reply.starts_with(code)) {
            self.fail_with_statuses(violation!(I42, "the printed `{line}` is refused: {}", reply.trim_end()));
        }
    }

    fn discard_servers(&mut self, group: usize) {
        for node in self.cluster().plan.nodes_of(group) {
            self.destroy_host(self.node_host(node), Some(node));
        }
    }

    fn send_request(&mut self, via: usize, arguments: &str) {
        let session = self.next_session();
        self.send_in_session(via, session, arguments);
    }

    fn send_in_session(&mut self, via: usize, session: SessionId, arguments: &str) {
        if let Some(command) = self.parse_at(via, &format!("SENTINEL {arguments}")) {
            self.propose(via, session, &command);
        }
    }

    /// Includes the next steps that `vedette recover` prints.
    fn recover_fleet(&mut self, survivor: usize) {
        self.checker().counts.increase(Count::Ran("recover"), 1);
        self.rebuild_fleet(Some(survivor));
    }

    /// Also replaces the sentinels that are gone for good.
    pub(super) fn rebuild_fleet(&mut self, survivor: Option<usize>) {
        self.replace_fleet(survivor, SECOND / 5);
        for index in 0..self.sentinels.len() {
            if self.is_destroyed(index) {
                self.repair(index, Repair::Replace);
            }
        }
    }

    /// The remedy continues with `vedette group add NAME HOST:PORT`. Without a `master`, the servers are new.
    pub(super) fn replace_group(&mut self, via: usize, name: &str, master: Option<Address>) {
        self.checker().counts.increase(Count::Ran("group remove"), 1);
        self.send_request(via, &format!("REMOVE {name}"));
        self.run_until(self.now_us + SECOND / 5);
        if self.newest_ledger().is_some_and(|ledger| ledger.group(name).is_some()) {
            return;
        }
        // The new group has the default durability, and its epochs start again.
        self.operator_state().synchronous_since_us = None;
        self.checkers.forget_epochs();
        self.forget_servers();
        let master = master.unwrap_or_else(|| {
            self.discard_servers(printed_group(name));
            let nodes = self.cluster().plan.nodes_of(printed_group(name));
            for node in nodes.clone() {
                self.repair(self.node_host(node), Repair::Replace);
            }
            self.nodes[nodes.start].node.address.clone()
        });
        self.send_request(via, &format!("MONITOR {name} {} {} 2", master.host, master.port));
        self.run_until(self.now_us + SECOND / 5);
        self.send_request(via, &format!("SET {name} down-after-milliseconds {}", self.plan.down_after_ms));
    }

    /// The remedy says that a cluster without another shard needs a new one first.
    fn add_second_shard(&mut self, via: usize) {
        let left = (0..self.group_count()).filter(|group| !self.is_group_destroyed(*group));
        let (shards, spares): (Vec<_>, Vec<_>) =
            left.partition(|group| self.cluster().checker.shard(*group).is_some());
        if let Some(spare) = spares.first().filter(|_| shards.is_empty()) {
            self.send_request(via, &format!("CLUSTER ADD-SHARD {CLUSTER} {}", group_name(*spare)));
        }
    }
}
