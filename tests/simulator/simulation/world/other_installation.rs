//! A second installation with the same group name, used to check I17 (P10): the sentinels never adopt,
//! re-point or overwrite its servers, and never point one of their own servers at it.
//!
//! It has a master and a replica, which use the same model as the group's servers. Its sentinels are not
//! simulated: this module sends their commands and lists their connections.

use super::{Event, GROUP, MS, NODE_TICK_US, NodeHost, PROBE_US, World};
use crate::simulation::clock::Clock;
use crate::simulation::data_node::{DataNode, Entry, Role};
use crate::simulation::schedule::Who;
use std::collections::BTreeSet;
use vedette::base::model::Address;
use vedette::base::resp::Reply;

const GROUP_ID: &str = "0123456789abcdef0123456789abcdef";
/// Every write of the other installation has this value, which the group's client never reaches.
const FOREIGN_WRITE: Entry = 1 << 16;
const SUPERVISE_US: u64 = 500 * MS;

const TAKES_MASTER: i64 = 1;
const NO_SENTINELS: i64 = 2;

#[derive(Default)]
pub(super) struct OtherInstallation {
    /// Run IDs of every process that its servers have run.
    run_ids: BTreeSet<String>,
    /// Its servers to which its sentinels are not connected.
    unwatched: BTreeSet<usize>,
    leaked_data: bool,
}

impl OtherInstallation {
    /// Whether one of the group's servers has resynced from it.
    pub(super) fn leaked_data(&self) -> bool {
        self.leaked_data
    }
}

impl World {
    pub(super) fn is_foreign(&self, node: usize) -> bool {
        node >= self.plan.nodes
    }

    pub(super) fn boot_other_installation(&mut self) {
        let Some(other) = self.plan.deployment.as_ref().and_then(|deployment| deployment.other) else {
            return;
        };
        for number in 1..=2 {
            let address = Address::new(format!("10.0.2.{number}"), 6379);
            let mut node = DataNode::new(address, other.bundled, 100 + number, Default::default());
            node.detailed = true;
            // A connection is tied to a run number, which must differ from that of the address's last owner.
            node.run = number * 1000;
            self.other.run_ids.insert(node.run_id());
            self.schedule(NODE_TICK_US, Event::NodeTick { node: self.nodes.len() });
            self.nodes.push(NodeHost::new(node, Clock::new(number * 1000 * MS), 0));
        }
        self.supervise_other_installation();
    }

    /// Runs at every probe.
    pub(super) fn run_other_installation(&mut self) {
        if self.now_us % SUPERVISE_US < PROBE_US {
            self.supervise_other_installation();
        }
    }

    fn supervise_other_installation(&mut self) {
        let Some(other) = self.plan.deployment.as_ref().and_then(|deployment| deployment.other) else {
            return;
        };
        let (master, replica) = (self.plan.nodes, self.plan.nodes + 1);
        let address = self.nodes[master].node.address.clone();
        let (host, port) = (&address.host, &address.port.to_string());
        if other.bundled {
            let (epoch, echo) = (other.epoch.to_string(), (self.node_clock(master) / MS).to_string());
            let set = self.nodes[replica].node.address.to_string();
            let orders: [(usize, &str, &[&str]); 3] = [
                (master, "PROMOTE", &[]),
                (master, "LEASE", &["2000", &echo, "1", "1", &set]),
                (replica, "FOLLOW", &[host, port]),
            ];
            for (node, verb, arguments) in orders {
                let words = [&["VEDETTE", verb, GROUP, &epoch], arguments, &["GROUPID", GROUP_ID]].concat();
                self.send_directly(node, &words);
            }
        } else if self.nodes[replica].node.role != (Role::Replica { master: address.clone() }) {
            self.send_directly(replica, &["REPLICAOF", host, port]);
        }
        // Keep the key counts similar, so that they do not distinguish the installations.
        let keys = |node: usize| self.nodes[node].node.writes().count();
        for _ in keys(master)..=keys(self.newest_copy.master()) {
            self.at_node(master, |node, now, out| node.write(now, FOREIGN_WRITE, 0, out));
        }
    }

    pub(super) fn reuse_address(&mut self, of: Who, options: i64) {
        let node = self.plan.nodes + usize::from(options & TAKES_MASTER == 0);
        let free = |address: &Address| node < self.nodes.len() && self.server_at(address).is_none();
        let Some(address) = self.addresses.last_vacated(of).filter(free) else { return };
        self.kill_node(node, true);
        let role = if node == self.plan.nodes { "master" } else { "replica" };
        self.note(format!("the other installation's {role} takes {address}"));
        let server = &mut self.nodes[node].node;
        server.address = address;
        server.restart(true, true);
        self.other.run_ids.insert(server.run_id());
        match options & NO_SENTINELS {
            0 => self.other.unwatched.remove(&node),
            _ => self.other.unwatched.insert(node),
        };
        self.supervise_other_installation();
    }

    /// Run ids of the other fleet's sentinels that are connected to this server.
    pub(super) fn foreign_sentinels(&self, node: usize) -> impl Iterator<Item = String> + use<> {
        let count = if self.is_foreign(node) && !self.other.unwatched.contains(&node) { 3 } else { 0 };
        (0..count).map(|index| format!("f0e1d2c{index}{:0>32}", 0))
    }

    /// A foreign server has answered a sentinel's command.
    pub(super) fn check_foreign_command(
        &mut self,
        sentinel: usize,
        node: usize,
        argv: &[Vec<u8>],
        reply: &Reply,
    ) {
        let command = text(argv);
        let harmless = ["PING", "INFO", "CLIENT LIST", "PUBLISH", "PUBSUB", "CONFIG GET"];
        if reply.error().is_none() && !harmless.iter().any(|name| command.starts_with(name)) {
            let address = &self.nodes[node].node.address;
            self.checkers.fail(violation!(
                I17,
                "{address} of the other installation obeyed s{}: {command}",
                sentinel + 1
            ));
        }
    }

    /// Checks a command that a sentinel sends. It may name a foreign server as master only if the sentinel
    /// cannot know yet that the address was reused.
    pub(super) fn check_command_target(&mut self, sentinel: usize, to: &Address, argv: &[Vec<u8>]) {
        for node in (self.plan.nodes..self.nodes.len()).filter(|node| self.is_connected(sentinel, *node)) {
            let Address { host, port } = &self.nodes[node].node.address;
            if argv
                .windows(2)
                .any(|pair| pair[0] == host.as_bytes() && pair[1] == port.to_string().as_bytes())
            {
                let text = violation!(
                    I17,
                    "s{} pointed {to} at the other installation: {}",
                    sentinel + 1,
                    text(argv)
                );
                return self.checkers.fail(text);
            }
        }
    }

    pub(super) fn check_ledgers_for_foreign_servers(&mut self) {
        let Some(group) = self.newest_group().filter(|_| !self.other.run_ids.is_empty()) else { return };
        let successor = group.failover.as_ref().and_then(|failover| failover.successor_run.as_ref());
        let members = group.sets.iter().flat_map(|set| set.members.values());
        let named = (group.run_id.iter().map(|run_id| ("the master", run_id)))
            .chain(successor.map(|run_id| ("the successor", run_id)))
            .chain(members.map(|run_id| ("a member of the sync set", run_id)))
            .find(|(_, run_id)| self.other.run_ids.contains(&run_id.to_string()));
        if let Some((what, _)) = named {
            self.checkers.fail(violation!(I17, "a server of the other installation is {what}"));
        }
    }

    pub(super) fn check_foreign_resync(&mut self, node: usize, after: &[Entry]) {
        if after.iter().any(|entry| ![0, FOREIGN_WRITE].contains(entry)) {
            let address = &self.nodes[node].node.address;
            self.checkers.fail(violation!(I17, "{address} of the other installation was overwritten"));
        }
    }

    /// Promoting a server that has resynced from the other installation would spread that data to the whole group.
    pub(super) fn check_chosen_holds_own_data(&mut self, node: usize) {
        let server = &self.nodes[node].node;
        if self.other.leaked_data && server.data.contains(&FOREIGN_WRITE) {
            self.checkers.fail(violation!(
                I17,
                "{} was chosen with the other installation's data",
                server.address
            ));
        }
    }

    /// One of the group's servers got this data by a full sync. Returns whether it is the other installation's.
    pub(super) fn note_foreign_data(&mut self, node: usize, data: &[Entry]) -> bool {
        if self.other.run_ids.is_empty() || !data.contains(&FOREIGN_WRITE) {
            return false;
        }
        self.other.leaked_data = true;
        // Between supervised bundled servers, the group ID prevents this. Any other server resyncs on its own
        // from the server that took its master's address. A sentinel command that causes it is caught when it
        // is sent.
        let server = &self.nodes[node].node;
        if self.plan.bundled && server.epoch > 0 && self.nodes[self.plan.nodes].node.bundled {
            self.checkers.fail(violation!(I17, "{} took the other installation's data", server.address));
        }
        true
    }
}

fn text(argv: &[Vec<u8>]) -> String {
    String::from_utf8_lossy(&argv.join(&b' ')).into_owned()
}
