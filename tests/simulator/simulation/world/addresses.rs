//! Servers that come back at new addresses, the deployment that starts them, and I19: a replaced address neither counts
//! towards the sync quorum nor blocks the group.

use super::{Event, GROUP, MS, PROBE_US, World};
use crate::simulation::data_node::Role;
use crate::simulation::schedule::Who;
use std::collections::BTreeMap;
use vedette::base::model::{Address, RunId};
use vedette::base::resp::link::LinkError;
use vedette::sentinel::ledger::{Group, Rule};

const WITHOUT_DIRECTORY: i64 = 1;
const CLEAN_SHUTDOWN: i64 = 2;
const TIMES_OUT: i64 = 4;

/// After being healthy for this long, a group must survive the loss of any one server without an operator.
const STABLE_US: u64 = 2_000 * MS;
/// A rollout does not wait longer for the group to be healthy.
const ROLLOUT_PATIENCE_US: u64 = 8_000 * MS;
/// How often the deployment resolves the master's name for servers that the sentinels do not know.
const RESOLVE_US: u64 = 500 * MS;

struct Vacated {
    address: Address,
    node: usize,
    uuid: String,
    was_master: bool,
    times_out: bool,
}

struct Rollout {
    remaining: Vec<usize>,
    options: i64,
    down_us: u64,
    last_step_us: u64,
}

#[derive(Default)]
pub(super) struct Addresses {
    /// Oldest first. Only an operator moves a server back to one of these.
    vacated: Vec<Vacated>,
    rollout: Option<Rollout>,
    healthy_since: Option<u64>,
    /// A fault came before the group had recovered from the one before, and it has not been stable since.
    overlapped: bool,
}

impl Addresses {
    pub(super) fn note_fault(&mut self, now_us: u64) {
        self.overlapped |= !self.is_stable(now_us);
        self.healthy_since = None;
    }

    fn is_stable(&self, now_us: u64) -> bool {
        self.healthy_since.is_some_and(|since| now_us >= since + STABLE_US)
    }

    pub(super) fn dial_error(&self, address: &Address) -> Option<LinkError> {
        let vacated = self.vacated.iter().find(|vacated| vacated.address == *address)?;
        Some(if vacated.times_out { LinkError::Timeout } else { LinkError::Refused })
    }

    /// The address most recently vacated by the given server, a master or any server.
    pub(super) fn last_vacated(&self, who: Who) -> Option<Address> {
        let meant = |vacated: &&Vacated| match who {
            Who::Node(node) => vacated.node == node,
            Who::Master => vacated.was_master,
            _ => true,
        };
        self.vacated.iter().rfind(meant).map(|vacated| vacated.address.clone())
    }
}

impl World {
    /// The group state of the sentinel with the highest applied index.
    pub(super) fn newest_group(&self) -> Option<&Group> {
        let cores = self.sentinels.iter().filter_map(|host| host.core.as_ref());
        cores.max_by_key(|core| core.ledger().applied)?.ledger().group(GROUP)
    }

    /// The group's server that is at this address or has left it.
    pub(super) fn last_node_at(&self, address: &Address) -> Option<usize> {
        let left = || self.addresses.vacated.iter().find(|vacated| vacated.address == *address);
        self.node_at(address).or_else(|| Some(left()?.node))
    }

    /// The master of the group that `node` belongs to.
    fn master_for(&self, node: usize) -> usize {
        if self.cluster.is_some() { self.committed_master_for(node) } else { self.newest_copy.master() }
    }

    pub(super) fn move_server(&mut self, node: usize, options: i64, down_us: u64) {
        let keep_data = options & WITHOUT_DIRECTORY == 0;
        self.stop_server(node, options, keep_data, down_us);
        let was_master = node == self.master_for(node);
        let new = Address::new(format!("10.0.1.{}", self.addresses.vacated.len() + 2), 7001 + node as u16);
        let server = &mut self.nodes[node].node;
        let (address, uuid) = (std::mem::replace(&mut server.address, new.clone()), server.uuid());
        if !keep_data {
            // It may have been down already, with its data.
            server.kill(false);
            server.replace_directory();
        }
        self.note(format!("{address} moves to {new} (directory {keep_data})"));
        let times_out = options & TIMES_OUT != 0;
        self.addresses.vacated.push(Vacated { address, node, uuid, was_master, times_out });
        self.resolve_master_for(node);
    }

    fn stop_server(&mut self, node: usize, options: i64, keep_data: bool, down_us: u64) {
        if options & CLEAN_SHUTDOWN != 0 {
            self.announce_shutdown(node);
        }
        self.kill_node(node, keep_data);
        let restart = Event::Restart { host: self.node_host(node), keep_data, keep_dir: true };
        self.schedule(self.now_us + down_us, restart);
    }

    pub(super) fn move_all_but(&mut self, stays: usize, options: i64, down_us: u64) {
        // A stock master does not announce itself, so sentinels cannot find its new address.
        let master = self.master_for(stays);
        let findable = self.plan.bundled && options & WITHOUT_DIRECTORY == 0;
        self.addresses.overlapped |= stays != master && !findable;
        self.stop_server(stays, options, true, down_us);
        for (rank, node) in (0..).zip(self.group_servers(stays)).filter(|(_, node)| *node != stays) {
            self.move_server(node, options, down_us + rank * down_us / 4);
        }
    }

    pub(super) fn begin_rollout(&mut self, options: i64, down_us: u64) {
        let remaining = (0..self.plan.nodes).collect();
        self.addresses.rollout = Some(Rollout { remaining, options, down_us, last_step_us: self.now_us });
    }

    /// Runs at every probe.
    pub(super) fn run_deployment(&mut self) {
        if self.plan.deployment.is_none() {
            return;
        }
        let healthy = self.is_healthy();
        let addresses = &mut self.addresses;
        addresses.healthy_since = healthy.then(|| addresses.healthy_since.unwrap_or(self.now_us));
        addresses.overlapped &= !addresses.is_stable(self.now_us);
        if !self.chained_faults.over {
            self.advance_rollout();
        }
        if self.now_us % RESOLVE_US < PROBE_US {
            for node in 0..self.plan.nodes {
                let host = &self.nodes[node];
                if !host.paused && self.newest_group().is_some_and(|group| !group.knows(&host.node.address)) {
                    self.resolve_master_for(node);
                }
            }
        }
    }

    /// Servers start with `replicaof` and a name that resolves to the master, as in a start script or a
    /// compose file. The master itself starts without it.
    pub(super) fn resolve_master_for(&mut self, node: usize) {
        let master = self.master_for(node);
        let address = (master != node).then(|| self.nodes[master].node.address.clone());
        if !self.has_real_servers() {
            self.at_node(node, |server, now, out| server.configure_master(now, address, out));
        } else if let Some(address) = address {
            self.point_process_at(node, &address);
        }
    }

    fn advance_rollout(&mut self) {
        let Some(mut rollout) = self.addresses.rollout.take() else { return };
        let master = self.newest_copy.master();
        let next = rollout.remaining.iter().copied().find(|node| *node != master).unwrap_or(master);
        let ready = match next == master {
            true => self.addresses.is_stable(self.now_us),
            false => self.addresses.healthy_since.is_some(),
        };
        if ready || self.now_us > rollout.last_step_us + ROLLOUT_PATIENCE_US {
            self.addresses.overlapped |= !ready;
            self.addresses.healthy_since = None;
            self.move_server(next, rollout.options, rollout.down_us);
            rollout.remaining.retain(|node| *node != next);
            rollout.last_step_us = self.now_us;
        }
        self.addresses.rollout = Some(rollout).filter(|rollout| !rollout.remaining.is_empty());
    }

    /// Models a readiness check: no fault is active, every server is known, and all replicas follow the
    /// committed master.
    fn is_healthy(&self) -> bool {
        let Some(group) = self.newest_group() else { return false };
        let in_place = |host: &super::NodeHost| {
            let server = &host.node;
            let role = match server.address == group.master {
                true => group.run_id == RunId::parse(&server.run_id()) && server.role == Role::Master,
                false => group.knows(&server.address) && server.follows(&group.master),
            };
            role && host.fault_free_since.is_some() && server.apply_fault.is_none()
        };
        self.network_faults.is_empty()
            && group.failover.is_none()
            && !group.confirm
            && self.node_at(&group.master).is_some()
            && (0..self.plan.sentinels).all(|sentinel| self.answer(sentinel).is_some())
            && self.own_nodes().iter().all(in_place)
    }

    /// Checks I19 after convergence. Returns the violation if the sync set still depends on a replaced
    /// address.
    pub fn replaced_address_counts(&self, group: &Group) -> Option<String> {
        if self.addresses.vacated.is_empty() {
            return None;
        }
        let mut members = group.sets.iter().flat_map(|set| set.members.keys());
        if let Some(member) = members.find(|member| self.node_at(member).is_none()) {
            return Some(format!("I19: the replaced address {member} is in an open sync set"));
        }
        let (quorum, nodes) = (group.sync_set().quorum, self.plan.nodes);
        (quorum > (nodes / 2).max(1))
            .then(|| format!("I19: the sync quorum is {quorum} with {nodes} servers"))
    }

    /// Whether the sentinels are right to wait for an operator. They are when a server took another installation's data by
    /// itself, or when faults overlapped so that too few members of the sync set are left, and the master or a member is
    /// gone from its address and cannot be recognised anywhere else.
    pub fn needs_operator(&self) -> bool {
        if self.other.leaked_data() {
            return true;
        }
        let Some(group) = self.newest_group().filter(|_| self.addresses.overlapped) else { return false };
        let servers = || self.own_nodes().iter().map(|host| &host.node);
        let running: BTreeMap<Address, RunId> = servers()
            .filter(|server| server.synced && server.address != group.master)
            .filter_map(|server| Some((server.address.clone(), RunId::parse(&server.run_id())?)))
            .collect();
        let master_runs = servers().any(|server| {
            server.address == group.master
                && server.role == Role::Master
                && group.run_id == RunId::parse(&server.run_id())
        });
        // A replica that has never synced cannot catch up from one with priority 0.
        let candidate = servers().any(|server| {
            server.priority > 0 && running.contains_key(&server.address) && group.knows(&server.address)
        });
        if master_runs || (candidate && group.promotion_rule(&running) == Rule::Met) {
            return false;
        }
        let awaited = |address: &Address| {
            *address == group.master || group.sets.iter().any(|set| set.members.contains_key(address))
        };
        self.addresses.vacated.iter().any(|left| awaited(&left.address) && !self.is_recognisable(left, group))
    }

    /// A bundled server that kept its node uuid, at an address that the sentinels know or can read in INFO.
    fn is_recognisable(&self, left: &Vacated, group: &Group) -> bool {
        let server = &self.nodes[left.node].node;
        let listed = (0..self.plan.nodes).any(|other| {
            let lister = &self.nodes[other].node;
            group.knows(&lister.address) && lister.lists_awaiting(self.node_clock(other), &server.address)
        });
        server.bundled && server.uuid() == left.uuid && (listed || group.knows(&server.address))
    }
}
