//! The directives that give a server its role at startup: `replicaof` and `initial-master`.

use super::directives::{Directive, INVALID_HOST, renamed, start};
use super::{ConfigError, ServerConfig};
use crate::base::config::bind::Bind;
use crate::base::model::Address;
use std::net::{IpAddr, Ipv4Addr};

#[derive(Clone, Debug, Default, PartialEq)]
pub struct RoleConfig {
    initial_master: Option<Address>,
    /// A `replicaof` directive was given, even if it was `no one`. It overrides `initial-master`.
    pub(super) has_replicaof: bool,
}

pub(super) const REPLICAOF: Directive = renamed(
    start("replicaof", |c| master_text(c.replicaof.as_ref()), |c, w| master(w).map(|v| c.replicaof = v)),
    "slaveof",
);

pub(super) const INITIAL_MASTER: Directive = start(
    "initial-master",
    |c| master_text(c.role.initial_master.as_ref()),
    |c, w| master(w).map(|v| c.role.initial_master = v),
);

fn master_text(master: Option<&Address>) -> String {
    master.map_or(String::new(), |master| format!("{} {}", master.host, master.port))
}

fn master(args: &[String]) -> Result<Option<Address>, String> {
    match args {
        [word] if word.is_empty() => Ok(None),
        [host, port] if host.eq_ignore_ascii_case("no") && port.eq_ignore_ascii_case("one") => Ok(None),
        [host, _] if !Address::is_valid_host(host) => Err(INVALID_HOST.into()),
        [host, port] => match port.parse() {
            Ok(port) => Ok(Some(Address::new(host.as_str(), port))),
            _ => Err("Invalid master port".into()),
        },
        _ => Err("expected <host> <port>".into()),
    }
}

fn ip_of(host: &str) -> Option<IpAddr> {
    if host == "localhost" { Some(Ipv4Addr::LOCALHOST.into()) } else { host.parse().ok() }
}

fn is_same_host(a: &str, b: &str) -> bool {
    match (ip_of(a), ip_of(b)) {
        (Some(a), Some(b)) => a == b,
        _ => a.trim_end_matches('.').eq_ignore_ascii_case(b.trim_end_matches('.')),
    }
}

impl ServerConfig {
    /// Whether this server announces `address`. `None` if that cannot be decided without DNS or the machine's
    /// list of addresses.
    fn announces(&self, address: &Address) -> Option<bool> {
        if address.port != self.announced_port() {
            return Some(false);
        }
        if let Some(own) = &self.replica_announce_ip {
            return Some(is_same_host(own, &address.host));
        }
        let mut bound = self.bind.iter().map(|host| host.trim_start_matches('-'));
        if bound.clone().any(|host| is_same_host(host, &address.host)) {
            return Some(true);
        }
        let ip = ip_of(&address.host)?;
        if ip.is_loopback() {
            return Some(Bind(self.bind.clone()).covers(ip));
        }
        bound.all(|host| ip_of(host).is_some_and(|ip| !ip.is_unspecified())).then_some(false)
    }

    /// The master that `initial-master` gives this server.
    pub(super) fn initial_replicaof(&self) -> Option<Address> {
        self.role.initial_master.clone().filter(|master| self.announces(master) != Some(true))
    }

    pub(super) fn apply_initial_master(&mut self) -> Result<(), ConfigError> {
        let Some(master) = self.role.initial_master.as_ref().filter(|_| !self.role.has_replicaof) else {
            return Ok(());
        };
        // A guess could make the first master a replica of itself, and the group would never start.
        if self.announces(master).is_none() {
            let what = format!(
                "cannot tell whether {master} is this server; set replica-announce-ip to this server's own host"
            );
            return Err(ConfigError { place: "initial-master".into(), what });
        }
        self.replicaof = self.initial_replicaof();
        Ok(())
    }
}
