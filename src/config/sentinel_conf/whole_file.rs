//! What no single line of a `sentinel.conf` says: whose replica a server is that two groups name, which
//! settings have no group, which sentinel of the fleet this is, and whether they speak TLS to each other.

use super::{Fleet, Import, Reading};
use crate::config::{ConfigError, limits};
use crate::model::{Address, NodeId};
use std::collections::{BTreeMap, BTreeSet};

impl Reading {
    /// A server belongs to one group. Where Redis Sentinel still had it in two, it is that of the master
    /// that lists it.
    fn sort_out_replicas(&mut self) {
        let mut claims: BTreeMap<Address, BTreeSet<usize>> = BTreeMap::new();
        for (at, (_, group)) in self.groups.iter().enumerate() {
            for address in group.address.iter().chain(group.replicas.iter().map(|(_, address)| address)) {
                claims.entry(address.clone()).or_default().insert(at);
            }
        }
        for (name, group) in &mut self.groups {
            let mut known: BTreeSet<Address> = group.address.iter().cloned().collect();
            group.replicas.retain(|(line, address)| {
                let shared = claims.get(address).is_some_and(|groups| groups.len() > 1);
                if shared {
                    self.left_out.push(format!(
                        "line {line}: sentinel known-replica: {address} stands in another group too; it is one of '{name}' if that master lists it"
                    ));
                }
                !shared && known.insert(address.clone())
            });
        }
    }

    /// `vedette import` does not validate what it writes, so it must refuse here what a start would refuse.
    fn check_limits(&mut self, fleet: &Fleet) {
        let mut refuse = |key: String, message: Option<String>| {
            self.errors.extend(message.map(|message| ConfigError::key(key, message)));
        };
        refuse("--peers".to_owned(), limits::SENTINELS.exceeded_by(fleet.peers.len()));
        let mut masters = BTreeMap::new();
        for (name, group) in &self.groups {
            if let Some(message) = limits::GROUP_NAME.exceeded_by(name.len()) {
                refuse("sentinel monitor".to_owned(), Some(message));
                continue;
            }
            refuse(
                format!("sentinel known-replica {name}"),
                limits::REPLICAS.exceeded_by(group.replicas.len()),
            );
            let shared = group.address.as_ref().and_then(|address| {
                let other = masters.insert(address, name)?;
                Some(format!(
                    "'{other}' already watches {address}; one server belongs to one group, so remove one"
                ))
            });
            refuse(format!("sentinel monitor {name}"), shared);
        }
    }

    pub(super) fn finish(mut self, fleet: &Fleet) -> Result<Import, Vec<ConfigError>> {
        self.line = 0;
        self.sort_out_replicas();
        self.check_limits(fleet);
        for (name, group) in &mut self.groups {
            if group.address.is_none() {
                let message =
                    format!("'{name}' has settings but no `sentinel monitor {name} host port quorum`");
                self.errors.push(ConfigError::key("sentinel", message));
            }
            if let Some(user) = group.user.take() {
                match self.secrets.masters.get_mut(name) {
                    Some((known, _)) => *known = Some(user),
                    None => {
                        let message = format!("'{name}' has an auth-user and no auth-pass");
                        self.errors.push(ConfigError::key("sentinel auth-user", message));
                    }
                }
            }
        }
        let port = self.port.clone().unwrap_or_else(|| "26379".to_owned());
        let own = fleet.peers.iter().find(|(_, address)| address.port.to_string() == port);
        let id = fleet.id.or_else(|| own.filter(|_| fleet.peers.len() == 1).map(|(id, _)| *id));
        let founds = fleet.bootstrap_expect.is_some();
        self.speak_tls(fleet, id, &port);
        self.accept_certificates_of_redis();
        match id {
            Some(_) if !self.errors.is_empty() => Err(self.errors),
            None if founds && !self.errors.is_empty() => Err(self.errors),
            Some(id) => Ok(self.write(fleet, Some(id), &port)),
            None if founds => Ok(self.write(fleet, None, &port)),
            None => {
                let message = "which sentinel is this? A sentinel.conf does not say: give --id N and --peers 1=HOST:PORT,2=HOST:PORT,... with the sentinels of the fleet, the same on each; or --bootstrap-expect N, and N sentinels of the same masters find each other";
                self.errors.push(ConfigError::key("", message));
                Err(self.errors)
            }
        }
    }

    /// Redis checks no names, so the certificates of a sentinel.conf often have none.
    fn accept_certificates_of_redis(&mut self) {
        let last = |key: &str| self.keys.iter().rev().find(|(known, _)| *known == key);
        let dials = last("tls-replication").is_some_and(|(_, value)| value.eq_ignore_ascii_case("yes"));
        if dials && last("tls-verify-name").is_none() {
            self.keys.push(("tls-verify-name", "optional".to_owned()));
        }
    }

    /// With `tls-replication` Redis' sentinels speak TLS to each other, too. Here they do wherever they
    /// cannot be meant to come to the plain port.
    fn speak_tls(&mut self, fleet: &Fleet, id: Option<NodeId>, port: &str) {
        let said = |key: &str| {
            let said = self.keys.iter().rev().find(|(known, _)| *known == key);
            said.map(|(_, value)| value.as_str()).unwrap_or_default()
        };
        let tls_port = said("tls-port");
        if !said("tls-replication").eq_ignore_ascii_case("yes") || matches!(tls_port, "" | "0") {
            return;
        }
        let own = fleet.peers.iter().find(|(peer, _)| Some(*peer) == id);
        if port == "0" || own.is_some_and(|(_, address)| address.port.to_string() == tls_port) {
            self.keys.push(("tls-peers", "yes".to_owned()));
        } else {
            self.left_out.push(format!(
                "tls-replication: for data servers only: among themselves the sentinels speak plain text at port {port}; name them by their tls-port in --peers, or set `port 0`, for TLS there too"
            ));
        }
    }
}
