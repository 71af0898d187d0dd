//! Whole-file checks of a `sentinel.conf`: replicas listed in two groups, settings without a group, this
//! sentinel's ID, and TLS between peers.

use super::{ConfParser, Fleet, Import};
use crate::base::config::{ConfigError, limits, yes_no};
use crate::base::model::{Address, NodeId};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) const NO_BIND: &str = "there is no bind directive, so the sentinel listens on all addresses, as Redis Sentinel \
                       does; add `bind ADDRESS` to restrict that, or `bind * -::*` to silence this note";

impl ConfParser {
    /// A server belongs to one group. A replica that the file lists in two is dropped from both, and is later
    /// discovered through the master that reports it.
    fn deduplicate_replicas(&mut self) {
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
                        "line {line}: sentinel known-replica: {address} is also listed in another group; \
                         it joins '{name}' only if that master reports it"
                    ));
                }
                !shared && known.insert(address.clone())
            });
        }
    }

    /// Checked here so that the errors name the directives and flags, not the keys of the generated YAML.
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
        self.open_channels();
        if self.bind.is_none() {
            self.notes.push(NO_BIND.to_owned());
        }
        self.deduplicate_replicas();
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
        self.drop_unused_passwords();
        let port = self.port.clone().unwrap_or_else(|| "26379".to_owned());
        let own = fleet.peers.iter().find(|(_, address)| address.port.to_string() == port);
        let id = fleet.id.or_else(|| own.filter(|_| fleet.peers.len() == 1).map(|(id, _)| *id));
        let bootstraps = fleet.bootstrap_expect.is_some();
        self.infer_peer_tls(fleet, id, &port);
        match id {
            Some(_) if !self.errors.is_empty() => Err(self.errors),
            None if bootstraps && !self.errors.is_empty() => Err(self.errors),
            Some(id) => Ok(self.write(fleet, Some(id), &port)),
            None if bootstraps => Ok(self.write(fleet, None, &port)),
            None => {
                let message = "a sentinel.conf does not identify this sentinel or its peers: give --id N and --peers \
                     1=HOST:PORT,2=HOST:PORT,... with the same list on every sentinel; or give \
                     --bootstrap-expect N so that N sentinels of the same masters discover each other";
                self.errors.push(ConfigError::key("", format!("{message}{}", self.suggest_fleet())));
                Err(self.errors)
            }
        }
    }

    fn drop_unused_passwords(&mut self) {
        self.secrets.masters.retain(|name, (user, password)| {
            let is_monitored = self.groups.iter().any(|(known, _)| known == name);
            if !is_monitored {
                // The name is not shown, because it is the password if the arguments are swapped.
                let message =
                    "sentinel auth-pass: its group has no `sentinel monitor` line; correct the name";
                self.left_out.push(message.to_owned());
            }
            // Templates write an empty password for servers that have none.
            is_monitored && (user.is_some() || !password.expose().is_empty())
        });
    }

    /// The known sentinels are only a suggestion: Redis Sentinel never forgets one, and each file omits its own.
    fn suggest_fleet(&self) -> String {
        let count = self.known_sentinels.len();
        if count == 0 || limits::SENTINELS.exceeded_by(count + 1).is_some() {
            return String::new();
        }
        let known: Vec<String> = self.known_sentinels.iter().map(ToString::to_string).collect();
        format!(
            ". This file knows the other sentinels {}; if that list is current, use --bootstrap-expect {}",
            known.join(", "),
            count + 1
        )
    }

    /// With `tls-replication`, Redis sentinels also use TLS among themselves. Do the same if the plaintext
    /// port is disabled or `--peers` lists this sentinel by its TLS port.
    fn infer_peer_tls(&mut self, fleet: &Fleet, id: Option<NodeId>, port: &str) {
        let setting = |key: &str| {
            let setting = self.keys.iter().rev().find(|(known, _)| *known == key);
            setting.map(|(_, value)| value.as_str()).unwrap_or_default()
        };
        let tls_port = setting("tls-port");
        if yes_no::parse(setting("tls-replication")) != Some(true) || matches!(tls_port, "" | "0") {
            return;
        }
        let own = fleet.peers.iter().find(|(peer, _)| Some(*peer) == id);
        if port == "0" || own.is_some_and(|(_, address)| address.port.to_string() == tls_port) {
            self.keys.push(("tls-peers", "yes".to_owned()));
        } else {
            self.left_out.push(format!(
                "tls-replication: applies to data servers only; the sentinels talk to each other in plain \
                 text at port {port}. To use TLS there too, list their tls-port in --peers, or set `port 0`"
            ));
        }
    }
}
