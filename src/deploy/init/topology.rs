//! The hosts of a new fleet with their zones and roles, checked against each other.

use super::host::{self, Host};
use super::layout::{HOSTS_MAX, HOSTS_MIN};
use crate::base::config::policy::is_zone;
use crate::client::fleet::list;
use std::collections::BTreeSet;

/// A master, and a replica to fail over to.
pub(in crate::deploy) const SERVERS_MIN: usize = 2;

#[derive(clap::Args, Debug)]
pub(super) struct TopologyOptions {
    /// Names or IP addresses of at least 3 hosts, or 2 with --witness, as the other hosts and the applications reach them
    #[arg(long, required = true, value_delimiter = ',', value_name = "HOST,...")]
    hosts: Vec<Host>,
    /// A further host that runs only a sentinel and stores no data; may be repeated
    #[arg(long, value_delimiter = ',', value_name = "HOST")]
    witness: Vec<Host>,
    /// The zone of each host and witness, to spread servers and voters across zones; may be repeated
    #[arg(long, value_delimiter = ',', value_name = "HOST=ZONE,...", value_parser = parse_assignment)]
    zone: Vec<(Host, String)>,
    /// A zone that no write or election waits for, and that takes over only on request
    #[arg(long, value_name = "ZONE", value_parser = parse_zone)]
    standby_zone: Option<String>,
}

pub(super) struct PlannedHost {
    pub(super) host: Host,
    pub(super) zone: Option<String>,
    pub(super) is_witness: bool,
    pub(super) is_standby: bool,
}

pub(in crate::deploy) fn parse_zone(text: &str) -> Result<String, &'static str> {
    if !is_zone(text) {
        return Err("a zone's name has 1 to 64 letters, digits, '.', '-' and '_', such as eu-west-1a");
    }
    Ok(text.to_owned())
}

fn parse_assignment(text: &str) -> Result<(Host, String), &'static str> {
    let (host, zone) = text.split_once('=').ok_or("expected HOST=ZONE, such as 10.0.0.1=east")?;
    Ok((host.parse()?, parse_zone(zone.trim())?))
}

impl TopologyOptions {
    /// The data hosts, then the witnesses. Sentinel ids follow this order.
    pub(super) fn all_hosts(&self) -> Vec<Host> {
        self.hosts.iter().chain(&self.witness).cloned().collect()
    }

    pub(super) fn plan(&self) -> Result<Vec<PlannedHost>, String> {
        let all = self.all_hosts();
        self.check_hosts(&all)?;
        self.check_zones(&all)?;
        let hosts = Vec::from_iter(all.into_iter().map(|host| {
            let zone = self.zone_of(&host).cloned();
            let is_standby = zone.is_some() && zone == self.standby_zone;
            PlannedHost { is_witness: self.witness.contains(&host), is_standby, host, zone }
        }));
        if let Some(zone) = &self.standby_zone {
            check_sites(&hosts, zone)?;
        }
        Ok(hosts)
    }

    fn zone_of(&self, host: &Host) -> Option<&String> {
        self.zone.iter().find(|(named, _)| named == host).map(|(_, zone)| zone)
    }

    fn check_hosts(&self, all: &[Host]) -> Result<(), String> {
        for (index, witness) in self.witness.iter().enumerate() {
            if self.hosts.contains(witness) {
                return Err(format!("{witness} is a witness, which stores no data; remove it from --hosts"));
            }
            if self.witness[..index].contains(witness) {
                return Err(format!("--witness lists {witness} twice; list each host once"));
            }
        }
        host::check_folders(all)?;
        if let Some(host) = all.iter().find(|host| host.is_loopback()) {
            return Err(format!(
                "{host} is a loopback address, which other hosts cannot reach; for a fleet on one machine, use \
                 `vedette up`"
            ));
        }
        if let ([only], [witness, ..]) = (&self.hosts[..], &self.witness[..]) {
            return Err(format!(
                "a failover needs a second host with data; use --hosts {only},HOST --witness {witness}"
            ));
        }
        let lists = if self.witness.is_empty() { "--hosts lists" } else { "--hosts and --witness list" };
        match all.len() {
            count if count < HOSTS_MIN => Err(format!(
                "--hosts needs at least {HOSTS_MIN} hosts, so that a majority is left when one fails, but lists \
                 {count}; for a fleet on one machine, use `vedette up`. Two hosts work with a third that stores no \
                 data: --witness HOST"
            )),
            count if count > HOSTS_MAX => Err(format!(
                "{lists} {count} hosts, and the limit is {HOSTS_MAX}; add data servers on the others later"
            )),
            _ => Ok(()),
        }
    }

    fn check_zones(&self, all: &[Host]) -> Result<(), String> {
        for (host, zone) in &self.zone {
            if !all.contains(host) {
                return Err(format!(
                    "--zone names {host}, which is not in --hosts or --witness (hosts: {})",
                    list(all.iter().map(Host::as_str))
                ));
            }
            if let Some(first) = self.zone_of(host).filter(|first| *first != zone) {
                return Err(format!(
                    "--zone puts {host} in both {first} and {zone}; give each host one zone"
                ));
            }
        }
        let missing = all.iter().filter(|host| self.zone_of(host).is_none());
        let missing = Vec::from_iter(missing.map(|host| format!("{host}=ZONE")));
        if missing.is_empty() || (self.zone.is_empty() && self.standby_zone.is_none()) {
            return Ok(());
        }
        Err(format!("in a fleet with zones, every host needs one; add --zone {}", missing.join(",")))
    }
}

fn check_sites(hosts: &[PlannedHost], zone: &str) -> Result<(), String> {
    let (standby, main): (Vec<_>, Vec<_>) = hosts.iter().partition(|host| host.is_standby);
    let Some(first) = standby.first() else {
        let zones = BTreeSet::from_iter(hosts.iter().filter_map(|host| host.zone.as_deref()));
        return Err(format!(
            "--standby-zone: no host is in the zone {zone} (zones: {})",
            list(zones.into_iter())
        ));
    };
    if standby.iter().all(|host| host.is_witness) {
        return Err(format!(
            "the standby zone {zone} needs a host with data; move {} from --witness to --hosts",
            first.host
        ));
    }
    let with_data = main.iter().filter(|host| !host.is_witness).count();
    if with_data < SERVERS_MIN || main.len() < HOSTS_MIN {
        return Err(format!(
            "the standby zone {zone} takes no part in failovers, so the other zones need {HOSTS_MIN} hosts, or \
             {SERVERS_MIN} and a --witness, but have {with_data} with data and {} without; add hosts there, or omit \
             --standby-zone",
            main.len() - with_data
        ));
    }
    Ok(())
}
