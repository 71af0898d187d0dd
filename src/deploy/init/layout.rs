//! Decides which sentinels vote, and on which hosts and ports the data servers run.

use super::archive::ArchiveLayout;
use super::choices::{Choices, Derived};
use super::host::Host;
use super::proxy::{self, ProxyLayout};
use super::spread;
use super::topology::PlannedHost;
use crate::base::config::Secret;
use crate::base::config::edit::ConfigText;
use crate::base::model::Address;
use crate::base::stdx::tally::majority;
use crate::deploy::app_user;
use crate::sentinel::io::{PlannedGroup, describe_layout};
use serde::Serialize;

pub(in crate::deploy) const HOSTS_MIN: usize = 3;
/// Seven voters plus the 16 non-voters that a fleet accepts.
pub(in crate::deploy) const HOSTS_MAX: usize = 23;
pub(in crate::deploy) const SHARDS_MAX: i64 = 64;
/// With three servers, a shard can still replicate each write after it loses one.
pub(in crate::deploy) const SERVERS_PER_SHARD: usize = 3;
const FIRST_DATA_PORT: u16 = 6379;
const SENTINEL_PORT: u16 = 26379;
pub(in crate::deploy) const HTTP_PORT: u16 = 26380;

/// The templates read these fields by name.
#[derive(Serialize)]
pub(in crate::deploy) struct Layout {
    #[serde(flatten)]
    pub(super) choices: Choices,
    #[serde(flatten)]
    derived: Derived,
    /// Not random, so that files generated again for the same hosts still match their stored state.
    installation: String,
    quorum: usize,
    pub(super) standby_zone: Option<String>,
    pub(in crate::deploy) hosts: Vec<HostLayout>,
    pub(in crate::deploy) groups: Vec<GroupLayout>,
    pub(in crate::deploy) archive: Option<ArchiveLayout>,
    pub(in crate::deploy) proxy: Option<ProxyLayout>,
    /// The applications' entry in the sentinels' `users`.
    app_user: String,
}

#[derive(Serialize)]
pub(in crate::deploy) struct HostLayout {
    pub(in crate::deploy) host: String,
    pub(in crate::deploy) id: usize,
    pub(in crate::deploy) zone: Option<String>,
    pub(in crate::deploy) witness: bool,
    pub(in crate::deploy) standby: bool,
    /// Listed in `peers`. In the standby zone, it votes only after a switch of sites.
    pub(in crate::deploy) peer: bool,
    pub(in crate::deploy) sentinel: Address,
    sentinel_port: u16,
    pub(in crate::deploy) http: Address,
    http_listener: Address,
    pub(in crate::deploy) proxy: Option<Address>,
    pub(in crate::deploy) servers: Vec<ServerLayout>,
    /// Every TCP port that the host listens on.
    pub(in crate::deploy) ports: Vec<u16>,
    pub(in crate::deploy) units: Vec<String>,
}

#[derive(Serialize)]
pub(in crate::deploy) struct ServerLayout {
    pub(in crate::deploy) port: u16,
    group: String,
    /// Host of the initial master, or `None` on that host.
    master_host: Option<String>,
}

#[derive(Serialize)]
pub(in crate::deploy) struct GroupLayout {
    name: String,
    master: Address,
    replicas: Vec<Address>,
}

impl Layout {
    pub(super) fn new(hosts: &[PlannedHost], shards: Option<u16>, choices: Choices) -> Self {
        let name = choices.name.as_str();
        let installation = format!("{name}@{}", hosts[0].host);
        let (standby, main): (Vec<_>, Vec<_>) = hosts.iter().partition(|host| host.is_standby);
        let migration = choices.migration.as_ref();
        let data_port = migration.map_or(Some(FIRST_DATA_PORT), |it| it.bundled_port);
        let sentinel_port = migration.map_or(SENTINEL_PORT, |it| it.sentinel_port);
        let groups = place_groups(&main, &standby, name, shards, data_port.unwrap_or(FIRST_DATA_PORT));
        let bundled = if data_port.is_some() { &groups[..] } else { &[] };
        let mut peers = choose_voters(&main, 0);
        let quorum = majority(peers.len());
        peers.extend(choose_voters(&standby, quorum));
        let hosts = Vec::from_iter((1..).zip(hosts).map(|(id, host)| {
            HostLayout::new(host, id, peers.contains(&&host.host), bundled, sentinel_port)
        }));
        Layout {
            derived: choices.derived(),
            choices,
            installation,
            quorum,
            standby_zone: standby.first().and_then(|host| host.zone.clone()),
            hosts,
            groups,
            archive: None,
            proxy: None,
            app_user: String::new(),
        }
    }

    pub(super) fn with_app_password(self, password: &Secret) -> Self {
        Layout { app_user: app_user::definition(password), ..self }
    }

    /// The group starts on existing servers, of which the first is the master.
    pub(super) fn with_servers(mut self, servers: &[Address]) -> Self {
        if let (Some(group), Some((master, replicas))) = (self.groups.first_mut(), servers.split_first()) {
            (group.master, group.replicas) = (master.clone(), replicas.to_vec());
        }
        self
    }

    /// Which failures the fleet will survive, as lines of text.
    pub(super) fn forecast(&self) -> String {
        let with_zone = |address: &Address| {
            let host = self.hosts.iter().find(|host| host.host == address.host);
            (address.clone(), host.and_then(|host| host.zone.clone()))
        };
        let sentinels = self.hosts.iter().filter(|host| host.peer).map(|host| with_zone(&host.sentinel));
        let groups = self.groups.iter().map(|group| PlannedGroup {
            name: group.name.clone(),
            quorum: self.quorum,
            durability: self.choices.durability,
            when_degraded: self.choices.when_degraded,
            standby_zone: self.standby_zone.clone(),
            servers: std::iter::once(&group.master).chain(&group.replicas).map(with_zone).collect(),
        });
        describe_layout(&Vec::from_iter(sentinels), &Vec::from_iter(groups))
    }

    /// A zone that has most servers of a group but not its master. The forecast holds only for the initial masters,
    /// so it does not show this risk.
    pub(super) fn zone_with_most_replicas(&self) -> Option<&str> {
        let zone_of = |address: &Address| {
            self.hosts.iter().find(|host| host.host == address.host && !host.standby)?.zone.as_deref()
        };
        self.groups.iter().find_map(|group| {
            let zones = Vec::from_iter(group.replicas.iter().chain([&group.master]).filter_map(zone_of));
            let has_most =
                |zone: &&str| zones.iter().filter(|other| *other == zone).count() >= majority(zones.len());
            zones.iter().copied().find(has_most).filter(|zone| Some(*zone) != zone_of(&group.master))
        })
    }

    /// Every data host runs an archiver, so that the archive continues when a host is lost.
    pub(in crate::deploy) fn with_archive(mut self, archive: Option<ArchiveLayout>) -> Self {
        if archive.is_some() {
            for host in self.hosts.iter_mut().filter(|host| !host.witness) {
                host.units.push(format!("vedette-archive@{}", self.choices.name));
            }
        }
        Layout { archive, ..self }
    }

    pub(in crate::deploy) fn with_proxy(mut self, proxy: Option<ProxyLayout>) -> Self {
        if proxy.is_some() {
            for host in self.hosts.iter_mut().filter(|host| !host.witness) {
                host.proxy = Some(Address::new(host.host.as_str(), proxy::PORT));
                host.ports.extend([proxy::PORT, proxy::HTTP_PORT]);
                host.units.push(proxy::unit(&self.choices.name));
            }
        }
        Layout { proxy, ..self }
    }
}

/// The port on which the sentinels reach each other, according to the file of one. A migration keeps the old port.
pub(in crate::deploy) fn sentinel_port(config: &ConfigText) -> u16 {
    let port = |key: &str| config.get(key)?.parse::<u16>().ok().filter(|port| *port != 0);
    let tls_port = port("tls-port");
    tls_port
        .filter(|_| config.is_on("tls-peers"))
        .or_else(|| port("port"))
        .or(tls_port)
        .unwrap_or(SENTINEL_PORT)
}

fn zones_of<'a>(hosts: &[&'a PlannedHost]) -> Vec<Option<&'a str>> {
    hosts.iter().map(|host| host.zone.as_deref()).collect()
}

/// Witnesses are preferred, because they have no other purpose.
fn choose_voters<'a>(site: &[&'a PlannedHost], minimum: usize) -> Vec<&'a Host> {
    let mut candidates = site.to_vec();
    candidates.sort_by_key(|host| !host.is_witness);
    let chosen = spread::further_voters(&[], &zones_of(&candidates), minimum);
    chosen.into_iter().map(|index| &candidates[index].host).collect()
}

/// The hosts of each group in one site. A single group uses every data host.
fn choose_servers<'a>(site: &[&'a PlannedHost], shards: Option<u16>) -> Vec<Vec<&'a PlannedHost>> {
    let hosts = Vec::from_iter(site.iter().copied().filter(|host| !host.is_witness));
    let Some(shards) = shards else { return vec![hosts] };
    let chosen = spread::shard_hosts(&zones_of(&hosts), shards);
    chosen.iter().map(|shard| shard.iter().map(|&index| hosts[index]).collect()).collect()
}

/// Each master goes to the host with the fewest masters and, among those, to the zone with the fewest.
fn place_groups(
    main: &[&PlannedHost],
    standby: &[&PlannedHost],
    name: &str,
    shards: Option<u16>,
    first_port: u16,
) -> Vec<GroupLayout> {
    let servers = choose_servers(main, shards).into_iter().zip(choose_servers(standby, shards));
    let mut masters: Vec<&PlannedHost> = Vec::new();
    let mut groups = Vec::new();
    for (port, (mut members, standby)) in (first_port..=u16::MAX).zip(servers) {
        let load = |host: &PlannedHost| {
            let in_zone = masters.iter().filter(|master| master.zone == host.zone);
            (in_zone.clone().filter(|master| master.host == host.host).count(), in_zone.count())
        };
        let index = (0..members.len()).min_by_key(|&index| load(members[index])).unwrap_or(0);
        let master = members.remove(index);
        masters.push(master);
        groups.push(GroupLayout {
            name: if shards.is_some() { format!("shard-{}", masters.len()) } else { name.to_owned() },
            master: master.host.with_port(port),
            replicas: members.iter().chain(&standby).map(|replica| replica.host.with_port(port)).collect(),
        });
    }
    groups
}

impl GroupLayout {
    fn server_on(&self, host: &Host) -> Option<ServerLayout> {
        let address = host.with_port(self.master.port);
        let is_master = self.master == address;
        (is_master || self.replicas.contains(&address)).then(|| ServerLayout {
            port: address.port,
            group: self.name.clone(),
            master_host: (!is_master).then(|| self.master.host.clone()),
        })
    }
}

impl HostLayout {
    fn new(planned: &PlannedHost, id: usize, peer: bool, groups: &[GroupLayout], sentinel_port: u16) -> Self {
        let host = &planned.host;
        let servers: Vec<ServerLayout> = groups.iter().filter_map(|group| group.server_on(host)).collect();
        let server_units = servers.iter().map(|server| format!("vedette-server@{}", server.port));
        HostLayout {
            host: host.to_string(),
            id,
            zone: planned.zone.clone(),
            witness: planned.is_witness,
            standby: planned.is_standby,
            peer,
            sentinel: host.with_port(sentinel_port),
            sentinel_port,
            http: host.with_port(HTTP_PORT),
            http_listener: Address::new(if host.is_ipv6() { "::" } else { "0.0.0.0" }, HTTP_PORT),
            proxy: None,
            ports: servers.iter().map(|server| server.port).chain([sentinel_port, HTTP_PORT]).collect(),
            units: server_units.chain([format!("vedette-sentinel@{id}")]).collect(),
            servers,
        }
    }
}
