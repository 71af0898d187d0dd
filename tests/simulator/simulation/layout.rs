//! The layout of a zone world: which processes share a host, which hosts share a zone, and the groups' settings.
//! `world/zones` runs such a world.

use super::cluster::ClusterPlan;
use super::data_node::DataNode;
use super::process::{Options, Persistence};
use super::schedule::Plan;
use super::world::{MS, node_address, sentinel_address};
use std::collections::BTreeSet;
use std::ops::Range;
use vedette::base::config::sentinel::SentinelConfig;
use vedette::base::model::{Address, Durability, WhenDegraded};
use vedette::base::stdx::Rng;
use vedette::sentinel::ledger::MinReplicas;

pub const ZONES: [&str; 3] = ["a", "b", "c"];
pub const STANDBY_ZONE: &str = "remote";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Servers {
    /// The production core. Only it has the synchronous modes.
    #[default]
    Real,
    BundledModel,
    StockModel,
}

/// Where the sentinels learn the zone of a server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ZoneSource {
    /// No process has a zone.
    None,
    Map,
    #[default]
    Server,
    /// A server names its zone only if its host has no sentinel.
    Sentinel,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    /// By host.
    pub zones: Vec<&'static str>,
    pub sentinel_hosts: Vec<usize>,
    /// The groups follow each other, each with its master first.
    pub server_hosts: Vec<usize>,
    pub groups: usize,
    pub is_cluster: bool,
    pub servers: Servers,
    pub zone_source: ZoneSource,
    pub durability: Durability,
    pub when_degraded: WhenDegraded,
    pub is_available_mode: bool,
    pub quorum: usize,
    pub sync_quorum: Option<usize>,
    pub priority_zero: BTreeSet<usize>,
    /// A server with a `min-replicas-to-write` of its own, and that value.
    pub own_min_replicas: Option<(usize, usize)>,
    pub prefer_zone: Option<&'static str>,
    pub return_to_zone_after_ms: u64,
    pub standby_round_trip_ms: u64,
}

pub fn host_address(host: usize) -> String {
    format!("10.0.2.{}", host + 1)
}

/// Usually spreads the processes evenly. Otherwise several may share a host while others stay empty.
fn place(rng: &mut Rng, count: usize, hosts: Range<usize>) -> Vec<usize> {
    let (first, is_even) = (rng.usize(..hosts.len()), rng.u32(..4) != 0);
    let host =
        |index| if is_even { hosts.start + (first + index) % hosts.len() } else { rng.usize(hosts.clone()) };
    (0..count).map(host).collect()
}

fn pick<T: Copy>(rng: &mut Rng, values: &[T]) -> T {
    values[rng.usize(..values.len())]
}

impl Layout {
    /// Draws the kind of servers and groups. Most are single modelled groups, which are the cheapest to run.
    fn without_hosts(rng: &mut Rng) -> Self {
        let servers = pick(rng, &[Servers::Real, Servers::BundledModel, Servers::StockModel]);
        let modes = [Durability::Async, Durability::Sync, Durability::Sync, Durability::SyncDisk];
        let groups = if rng.u32(..6) == 0 { rng.usize(2..=3) } else { 1 };
        Layout {
            servers,
            groups,
            is_cluster: servers == Servers::Real && groups > 1 && rng.u32(..3) != 0,
            durability: if servers == Servers::Real { pick(rng, &modes) } else { Durability::Async },
            when_degraded: pick(rng, &[WhenDegraded::Refuse, WhenDegraded::Continue]),
            zone_source: pick(rng, &[ZoneSource::Map, ZoneSource::Server, ZoneSource::Sentinel]),
            ..Layout::default()
        }
    }

    /// Any layout, including those that survive nothing.
    pub fn random(rng: &mut Rng) -> Self {
        let mut layout = Layout::without_hosts(rng);
        let data_hosts = pick(rng, &[1, 2, 2, 3, 3, 3, 4, 4, 5, 6]);
        let hosts = data_hosts + pick(rng, &[0, 0, 1, 1, 2]);
        let zones = pick(rng, &[1, 2, 3, 3, 3]);
        let voters = pick(rng, &[1, 2, 3, 3, 3, 3, 4, 5, 5]);
        let size =
            if layout.groups > 1 { rng.usize(1..=3) } else { pick(rng, &[1, 2, 2, 3, 3, 3, 4, 4, 5, 6]) };
        layout.zones = place(rng, hosts, 0..zones).into_iter().map(|zone| ZONES[zone]).collect();
        layout.sentinel_hosts = place(rng, voters, 0..hosts);
        layout.server_hosts = (0..layout.groups).flat_map(|_| place(rng, size, 0..data_hosts)).collect();
        layout.quorum = if rng.u32(..4) == 0 { rng.usize(1..=voters) } else { voters / 2 + 1 };
        layout.sync_quorum = (size > 1 && rng.u32(..3) == 0).then(|| rng.usize(1..size));
        layout.is_available_mode = layout.durability.is_async() && rng.u32(..4) == 0;
        match rng.u32(..8) {
            0 => layout.zone_source = ZoneSource::None,
            1 => layout.prefer_zone = Some(layout.zones[pick(rng, &layout.server_hosts)]),
            2 => layout.add_standby(rng.usize(0..=3), rng.usize(1..=2), rng),
            _ => {}
        }
        if rng.u32(..4) == 0 {
            layout.priority_zero = (0..layout.server_hosts.len()).filter(|_| rng.u32(..3) == 0).collect();
        }
        layout
    }

    /// One host in each zone, with a sentinel and a server of each group. The masters are in the first zone.
    pub fn three_zones(rng: &mut Rng) -> Self {
        let layout = Layout::without_hosts(rng);
        Layout {
            zones: ZONES.to_vec(),
            sentinel_hosts: vec![0, 1, 2],
            server_hosts: [0, 1, 2].repeat(layout.groups),
            quorum: 2,
            ..layout
        }
    }

    /// Adds a standby zone with this many sentinels, and this many servers for each group.
    pub fn add_standby(&mut self, sentinels: usize, servers: usize, rng: &mut Rng) {
        let first = self.zones.len();
        self.zones.resize(first + sentinels.max(servers), STANDBY_ZONE);
        self.sentinel_hosts.extend(first..first + sentinels);
        let groups = self.server_hosts.chunks(self.group_size());
        self.server_hosts =
            groups.flat_map(|hosts| hosts.iter().copied().chain(first..first + servers)).collect();
        self.standby_round_trip_ms = pick(rng, &[2, 20, 80]);
    }

    pub fn into_plan(self, seed: u64) -> Plan {
        let cluster = ClusterPlan {
            group_size: self.group_size(),
            shards: if self.is_cluster { self.groups } else { 0 },
            keys: self.groups,
            real_servers: self.servers == Servers::Real,
            ..ClusterPlan::default()
        };
        let plan = Plan::with_cluster(seed, self.groups, cluster);
        Plan {
            sentinels: self.sentinel_hosts.len(),
            bundled: self.servers != Servers::StockModel,
            safe: !self.is_available_mode,
            down_after_ms: if self.has_standby() { 1000 } else { 500 },
            layout: Some(self),
            ..plan
        }
    }

    pub fn group_size(&self) -> usize {
        self.server_hosts.len() / self.groups
    }

    pub fn has_standby(&self) -> bool {
        self.zones.contains(&STANDBY_ZONE)
    }

    /// The host of each process, in the order in which the network numbers them.
    pub fn process_hosts(&self) -> impl Iterator<Item = usize> + '_ {
        self.sentinel_hosts.iter().chain(&self.server_hosts).copied()
    }

    pub fn server_zone(&self, node: usize) -> &'static str {
        self.zones[self.server_hosts[node]]
    }

    pub fn sentinel_zone(&self, index: usize) -> &'static str {
        self.zones[self.sentinel_hosts[index]]
    }

    pub fn is_standby_sentinel(&self, index: usize) -> bool {
        self.sentinel_zone(index) == STANDBY_ZONE
    }

    fn min_replicas(&self, node: usize) -> usize {
        self.own_min_replicas.filter(|(server, _)| *server == node).map_or(0, |(_, count)| count)
    }

    pub fn server_address(&self, node: usize) -> Address {
        Address::new(host_address(self.server_hosts[node]), node_address(node).port)
    }

    pub fn sentinel_address(&self, index: usize) -> Address {
        Address::new(host_address(self.sentinel_hosts[index]), sentinel_address(index).port)
    }

    fn reported_zone(&self, node: usize) -> Option<&'static str> {
        let is_reported = match self.zone_source {
            ZoneSource::None | ZoneSource::Map => false,
            ZoneSource::Server => true,
            ZoneSource::Sentinel => !self.sentinel_hosts.contains(&self.server_hosts[node]),
        };
        is_reported.then(|| self.server_zone(node))
    }

    pub fn configure_sentinel(&self, config: &mut SentinelConfig, index: usize) {
        config.availability_zone =
            (self.zone_source != ZoneSource::None).then(|| self.sentinel_zone(index).to_owned());
        for (group, master) in config.masters.iter_mut().enumerate() {
            master.quorum = self.quorum;
            master.sync_quorum = self.sync_quorum;
            master.prefer_zone = self.prefer_zone.map(str::to_owned);
            master.return_to_zone_after = self.return_to_zone_after_ms;
            master.standby_zone = self.has_standby().then(|| STANDBY_ZONE.to_owned());
            if self.zone_source == ZoneSource::Map {
                let nodes = group * self.group_size()..(group + 1) * self.group_size();
                master.zones = nodes
                    .map(|node| (self.server_address(node), self.server_zone(node).to_owned()))
                    .collect();
            }
        }
    }

    pub fn configure_model(&self, model: &mut DataNode, node: usize) {
        model.address = self.server_address(node);
        model.zone = self.reported_zone(node);
        model.round_trip_us = self.standby_round_trip_ms * MS;
        model.min_replicas =
            (!model.bundled).then_some(MinReplicas { count: self.min_replicas(node), lag_s: 10 });
        if self.priority_zero.contains(&node) {
            model.priority = 0;
        }
    }

    pub fn process_options(&self, node: usize) -> Options {
        let has_log = self.durability == Durability::SyncDisk;
        Options {
            is_clustered: self.is_cluster,
            persistence: if has_log { Persistence::AppendOnly } else { Persistence::None },
            zone: self.reported_zone(node),
            min_replicas: self.min_replicas(node),
            has_priority_zero: self.priority_zero.contains(&node),
            ..Options::default()
        }
    }
}
