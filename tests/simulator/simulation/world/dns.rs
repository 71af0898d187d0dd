//! Host names for real servers, with DNS that is stale or down. A world uses names if its schedule has such a fault.
//!
//! The cache stands in for `net::names`, and the production [`NameCheck`] decides when a connection ends. Clients
//! always get the right answer.

use super::processes::Endpoint;
use crate::simulation::network::Host;
use crate::simulation::process::ConnectionId;
use crate::simulation::schedule::{Fault, Kind};
use crate::simulation::world::{Event, MS, World, node_address};
use std::collections::BTreeMap;
use vedette::base::model::Address;
use vedette::base::model::name_check::NameCheck;
use vedette::base::resp::link::LinkError;

/// The longest time for which a connection may outlast the correction of its DNS record.
const CORRECTION_MAX_US: u64 = 6_000 * MS;

type Ip = usize;

#[derive(Clone)]
struct Connection {
    from: Host,
    to: Endpoint,
    name: Address,
    ip: Ip,
    check: NameCheck,
    next_check_us: u64,
}

#[derive(Default)]
pub(super) struct Dns {
    /// The right answers. Empty in a world without names.
    records: BTreeMap<Address, Ip>,
    /// The old answers that a host still gets, and until when.
    stale: BTreeMap<(Host, Address), (Ip, u64)>,
    down_until_us: u64,
    /// By host and run, since a cache ends with its process.
    caches: BTreeMap<(Host, u64, Address), Ip>,
    connections: BTreeMap<ConnectionId, Connection>,
}

fn host_name(node: usize) -> Address {
    Address::new(format!("n{}.test", node + 1), 6379)
}

impl World {
    fn dns(&mut self) -> &mut Dns {
        &mut self.cluster_mut().dns
    }

    fn is_host_name(&self, address: &Address) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| cluster.dns.records.contains_key(address))
    }

    pub(super) fn assign_host_names(&mut self) {
        if self.faults.iter().any(|fault| matches!(fault.kind, Kind::StaleDns | Kind::DnsDown)) {
            for node in 0..self.plan.nodes {
                self.nodes[node].node.address = host_name(node);
                self.dns().records.insert(host_name(node), node);
            }
        }
    }

    pub(super) fn initial_address(&self, node: usize) -> Address {
        match &self.plan.layout {
            Some(layout) => layout.server_address(node),
            None if self.cluster().dns.records.is_empty() => node_address(node),
            None => host_name(node),
        }
    }

    pub(super) fn stop_dns(&mut self, fault: &Fault) {
        self.dns().down_until_us = self.now_us + fault.for_ms * MS;
    }

    /// Each host learns of the change at its own time, after `stale_max_us` at the latest.
    pub(super) fn swap_ip_addresses(&mut self, nodes: [usize; 2], stale_max_us: u64) {
        let [first, second] = nodes.map(|node| self.nodes[node].node.address.clone());
        let records = &self.cluster().dns.records;
        let Some((&a, &b)) = records.get(&first).zip(records.get(&second)) else { return };
        self.note(format!("{first} and {second} swap their IP addresses"));
        for (name, old, new) in [(first, a, b), (second, b, a)] {
            for host in 0..self.client_host() {
                let (now_us, for_us) = (self.now_us, self.rng.u64(..=stale_max_us));
                let stale = self.dns().stale.entry((host, name.clone())).or_default();
                if stale.1 <= now_us {
                    *stale = (old, now_us + for_us);
                }
            }
            self.dns().records.insert(name, new);
        }
    }

    /// The new answer, or else the cached one, and whether it is new.
    fn look_up(&mut self, from: Host, name: &Address) -> Option<(Ip, bool)> {
        let run = match from.checked_sub(self.sentinels.len()) {
            Some(node) => self.nodes[node].node.run,
            None => self.sentinels[from].life,
        };
        let (now_us, key) = (self.now_us, (from, run, name.clone()));
        let dns = self.dns();
        if now_us < dns.down_until_us {
            return Some((*dns.caches.get(&key)?, false));
        }
        let stale = dns.stale.get(&(from, name.clone())).filter(|(_, until_us)| now_us < *until_us);
        let ip = stale.map_or(dns.records[name], |(ip, _)| *ip);
        dns.caches.insert(key, ip);
        Some((ip, true))
    }

    /// The address of the server that `from` reaches by dialling `address`. `None` if the name does not resolve.
    pub(super) fn resolve_name(&mut self, from: Host, address: &Address) -> Option<Address> {
        if !self.is_host_name(address) {
            return Some(address.clone());
        }
        let (ip, _) = self.look_up(from, address)?;
        self.dns().records.iter().find(|(_, own)| **own == ip).map(|(name, _)| name.clone())
    }

    pub(super) fn watch_name(&mut self, id: ConnectionId, from: Host, name: &Address, node: usize) {
        if self.is_host_name(name) {
            let (ip, check) =
                (self.cluster().dns.records[&self.nodes[node].node.address], NameCheck::default());
            let (to, name, next_check_us) = (self.endpoint(node), name.clone(), self.next_check_us(check));
            self.dns().connections.insert(id, Connection { from, to, name, ip, check, next_check_us });
        }
    }

    fn next_check_us(&self, check: NameCheck) -> u64 {
        self.now_us + check.interval(self.plan.nodes).as_micros() as u64
    }

    /// The server at the end of a connection that was dialled by name.
    pub(super) fn server_reached_by(&self, id: ConnectionId) -> Option<usize> {
        Some(self.cluster.as_ref()?.dns.connections.get(&id)?.to.0)
    }

    /// The address under which the other end of this connection knows `node`.
    pub(super) fn dialled_address(&self, id: ConnectionId, node: usize) -> &Address {
        self.cluster().dns.connections.get(&id).map_or(&self.nodes[node].node.address, |open| &open.name)
    }

    /// Whether a sentinel has dialled this server's name, and is connected to another server.
    pub(super) fn is_name_misdirected(&self, node: usize) -> bool {
        let (dns, name) = (&self.cluster().dns, &self.nodes[node].node.address);
        let mut open = dns.connections.values().filter(|open| open.next_check_us < u64::MAX);
        open.any(|open| open.from < self.sentinels.len() && open.name == *name && open.to.0 != node)
    }

    /// Runs at every probe.
    pub(super) fn check_names(&mut self) {
        let due = self.cluster().dns.connections.iter().filter(|(_, open)| open.next_check_us <= self.now_us);
        for (id, mut open) in due.map(|(id, open)| (*id, open.clone())).collect::<Vec<_>>() {
            let answer = self.look_up(open.from, &open.name).filter(|(_, is_new)| *is_new);
            let has_moved = open.check.record(answer.map(|(ip, _)| ip == open.ip));
            if has_moved {
                self.end_connection(id, &open);
            }
            let has_ended = has_moved || !self.is_running(open.to);
            open.next_check_us = if has_ended { u64::MAX } else { self.next_check_us(open.check) };
            self.dns().connections.insert(id, open);
        }
    }

    fn end_connection(&mut self, id: ConnectionId, open: &Connection) {
        if let Some(node) = open.from.checked_sub(self.sentinels.len()) {
            let own = self.endpoint(node);
            self.close_connection(node, id);
            return self.schedule_reset(0, id, own, own);
        }
        let (sentinel, instance) = (open.from, open.name.clone());
        let (life, why) = (self.sentinels[sentinel].life, LinkError::Unreachable);
        self.schedule(self.now_us, Event::LinkDown { sentinel, life, channel: Some(id), instance, why });
    }

    /// Corrects DNS, and runs until no connection leads to the wrong server.
    pub(in crate::simulation) fn heal_dns(&mut self) {
        let Some(cluster) = &mut self.cluster else { return };
        (cluster.dns.stale, cluster.dns.down_until_us) = Default::default();
        let has_wrong_connection = |world: &World| {
            let dns = &world.cluster().dns;
            dns.connections.values().any(|open| {
                open.next_check_us < u64::MAX
                    && world.is_running(open.to)
                    && dns.records[&open.name] != open.ip
            })
        };
        let deadline_us = self.now_us + CORRECTION_MAX_US;
        while has_wrong_connection(self) && !self.checkers.failed() {
            if self.now_us > deadline_us {
                self.checkers.fail(violation!(Unexpected, "a connection still follows an old DNS answer"));
            }
            self.run_until(self.now_us + 100 * MS);
        }
    }
}
