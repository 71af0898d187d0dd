//! Decides which sentinels vote, and on which hosts and ports the data servers run.

use super::archive::ArchiveLayout;
use super::host::{self, Host};
use super::proxy::{self, ProxyLayout};
use crate::base::model::Address;
use crate::base::model::durability::{Durability, WhenDegraded};
use crate::deploy::durability::DurabilityOptions;
use serde::Serialize;

pub(in crate::deploy) const HOSTS_MIN: usize = 3;
/// Further voters would slow every commit, and seven already tolerate three failures.
const VOTERS_MAX: usize = 7;
/// `VOTERS_MAX` plus the 16 non-voters that a fleet accepts.
pub(in crate::deploy) const HOSTS_MAX: usize = 23;
pub(in crate::deploy) const SHARDS_MAX: i64 = 64;
/// With three servers, a shard can still replicate each write after it loses one.
pub(in crate::deploy) const SERVERS_PER_SHARD: usize = 3;
const FIRST_DATA_PORT: u16 = 6379;
pub(in crate::deploy) const SENTINEL_PORT: u16 = 26379;
pub(in crate::deploy) const HTTP_PORT: u16 = 26380;

/// The templates read these fields by name.
#[derive(Serialize)]
pub(in crate::deploy) struct Layout {
    /// Name of the group, or of the cluster.
    pub(in crate::deploy) name: String,
    /// Not random, so that files generated again for the same hosts still match their stored state.
    installation: String,
    pub(in crate::deploy) is_cluster: bool,
    pub(in crate::deploy) tls: bool,
    pub(in crate::deploy) durability: Durability,
    pub(in crate::deploy) when_degraded: WhenDegraded,
    quorum: usize,
    pub(in crate::deploy) hosts: Vec<HostLayout>,
    pub(in crate::deploy) groups: Vec<GroupLayout>,
    pub(in crate::deploy) archive: Option<ArchiveLayout>,
    pub(in crate::deploy) proxy: Option<ProxyLayout>,
}

#[derive(Serialize)]
pub(in crate::deploy) struct HostLayout {
    pub(in crate::deploy) host: String,
    pub(in crate::deploy) id: usize,
    pub(in crate::deploy) voter: bool,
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
    /// The `n` of `WAIT n` that the default sync quorum needs.
    wait: usize,
}

impl Layout {
    pub(in crate::deploy) fn new(
        hosts: &[Host],
        name: &str,
        shards: Option<u16>,
        tls: bool,
        durability: DurabilityOptions,
    ) -> Result<Self, String> {
        check_hosts(hosts)?;
        let installation = format!("{name}@{}", hosts[0]);
        let groups = match shards {
            None => vec![GroupLayout::new(name.to_owned(), FIRST_DATA_PORT, hosts.iter().collect(), 0)],
            Some(shards) => place_shards(hosts, shards),
        };
        let voters = voter_count(hosts.len());
        let hosts = (1..).zip(hosts).map(|(id, host)| HostLayout::new(host, id, id <= voters, &groups));
        Ok(Layout {
            name: name.to_owned(),
            installation,
            is_cluster: shards.is_some(),
            tls,
            durability: durability.durability.unwrap_or_default(),
            when_degraded: durability.when_degraded.unwrap_or_default(),
            quorum: voters / 2 + 1,
            hosts: hosts.collect(),
            groups,
            archive: None,
            proxy: None,
        })
    }

    /// Every host runs an archiver, so that the archive continues when a host is lost.
    pub(in crate::deploy) fn with_archive(mut self, archive: Option<ArchiveLayout>) -> Self {
        if archive.is_some() {
            for host in &mut self.hosts {
                host.units.push(format!("vedette-archive@{}", self.name));
            }
        }
        Layout { archive, ..self }
    }

    pub(in crate::deploy) fn with_proxy(mut self, proxy: Option<ProxyLayout>) -> Self {
        if proxy.is_some() {
            for host in &mut self.hosts {
                host.proxy = Some(Address::new(host.host.as_str(), proxy::PORT));
                host.ports.extend([proxy::PORT, proxy::HTTP_PORT]);
                host.units.push(proxy::unit(&self.name));
            }
        }
        Layout { proxy, ..self }
    }
}

/// An even number of voters tolerates no more failures than the odd number below it.
pub(in crate::deploy) fn voter_count(hosts: usize) -> usize {
    hosts.saturating_sub(usize::from(hosts.is_multiple_of(2))).min(VOTERS_MAX)
}

fn check_hosts(hosts: &[Host]) -> Result<(), String> {
    host::check_folders(hosts)?;
    if let Some(host) = hosts.iter().find(|host| host.is_loopback()) {
        return Err(format!(
            "{host} is a loopback address, which other hosts cannot reach; for a fleet on one machine, use \
             `vedette up`"
        ));
    }
    match hosts.len() {
        count if count < HOSTS_MIN => Err(format!(
            "--hosts needs at least {HOSTS_MIN} hosts, so that a majority is left when one fails, but lists \
             {count}; for a fleet on one machine, use `vedette up`"
        )),
        count if count > HOSTS_MAX => Err(format!(
            "--hosts lists {count} hosts, and the limit is {HOSTS_MAX}; add data servers on the others later"
        )),
        _ => Ok(()),
    }
}

/// Assigns servers to hosts round-robin. Each shard's master goes to the one of its hosts that has the fewest.
fn place_shards(hosts: &[Host], shards: u16) -> Vec<GroupLayout> {
    let mut next_hosts = hosts.iter().cycle();
    let mut groups: Vec<GroupLayout> = Vec::new();
    for shard in 0..shards {
        let members: Vec<&Host> = next_hosts.by_ref().take(SERVERS_PER_SHARD).collect();
        let masters_on =
            |host: &Host| groups.iter().filter(|group| group.master.host == host.as_str()).count();
        let master = (0..members.len()).min_by_key(|&index| masters_on(members[index])).unwrap_or(0);
        groups.push(GroupLayout::new(
            format!("shard-{}", shard + 1),
            FIRST_DATA_PORT + shard,
            members,
            master,
        ));
    }
    groups
}

impl GroupLayout {
    fn new(name: String, port: u16, mut members: Vec<&Host>, master: usize) -> Self {
        let wait = members.len() / 2;
        let master = members.remove(master).with_port(port);
        GroupLayout {
            name,
            master,
            replicas: members.iter().map(|host| host.with_port(port)).collect(),
            wait,
        }
    }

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
    fn new(host: &Host, id: usize, voter: bool, groups: &[GroupLayout]) -> Self {
        let servers: Vec<ServerLayout> = groups.iter().filter_map(|group| group.server_on(host)).collect();
        let server_units = servers.iter().map(|server| format!("vedette-server@{}", server.port));
        HostLayout {
            host: host.to_string(),
            id,
            voter,
            sentinel: host.with_port(SENTINEL_PORT),
            sentinel_port: SENTINEL_PORT,
            http: host.with_port(HTTP_PORT),
            http_listener: Address::new(if host.is_ipv6() { "::" } else { "0.0.0.0" }, HTTP_PORT),
            proxy: None,
            ports: servers.iter().map(|server| server.port).chain([SENTINEL_PORT, HTTP_PORT]).collect(),
            units: server_units.chain([format!("vedette-sentinel@{id}")]).collect(),
            servers,
        }
    }
}
