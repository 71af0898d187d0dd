//! Credentials for the data servers of each group. They come from password files, and are overridden by
//! passwords set at run time, which are stored encrypted in the log ([`Vault`]).
//!
//! A group that is added on a host outside the fleet stores an empty password, so that it gets none from the files.
//! That is decided once, because a group's later addresses come from servers that already have its password.

use super::Monitor;
use super::instances::Instance;
use crate::base::config::Secret;
use crate::base::model::auth::Auth;
use crate::base::model::{Address, NodeId};
use crate::sentinel::Action;
use crate::sentinel::ledger::seal::{self, Vault};
use crate::sentinel::ledger::{Group, Ledger};
use std::collections::BTreeMap;

/// Credentials by group, from files and from the log.
#[derive(Debug, Default)]
pub(crate) struct Credentials {
    by_file: BTreeMap<String, Auth>,
    vault: Option<Vault>,
    /// The credentials last sent to each group's links.
    last_sent: BTreeMap<String, Option<Auth>>,
}

impl Credentials {
    pub(super) fn new(by_file: BTreeMap<String, Auth>) -> Self {
        Credentials { by_file, ..Credentials::default() }
    }

    /// Groups whose stored password cannot be decrypted because it was encrypted with another cluster secret.
    pub(crate) fn unreadable_passwords<'a>(&self, ledger: &'a Ledger) -> Vec<&'a str> {
        let is_unreadable = |(name, group): &(&String, &Group)| {
            let sealed = group.settings.sealed_pass.as_ref();
            sealed.is_some_and(|sealed| !seal::is_empty(sealed) && self.open(name, sealed).is_none())
        };
        ledger.groups.iter().filter(is_unreadable).map(|(name, _)| name.as_str()).collect()
    }

    /// One log message, with its remedy, for each stored password that this sentinel cannot use.
    pub(crate) fn problems(&self, ledger: &Ledger, own_id: NodeId) -> Vec<String> {
        let of_group = |name: &str| {
            let sealed = ledger.group(name).and_then(|group| group.settings.sealed_pass.as_deref());
            match sealed.and_then(seal::newer_version) {
                Some(error) => format!("the password that was set for '{name}' {error}"),
                None => format!(
                    "the password that was set for '{name}' cannot be decrypted with this cluster secret: \
                     set it again with vedette config set {name} --auth-pass-file FILE"
                ),
            }
        };
        let own = ledger.own.get(&own_id).and_then(|own| own.sealed_pass.as_deref());
        let own = own.and_then(seal::newer_version).map(|error| format!("sentinel-pass {error}"));
        self.unreadable_passwords(ledger).into_iter().map(of_group).chain(own).collect()
    }

    /// Encrypts a password . `None` if there is no cluster secret.
    pub(crate) fn seal(&self, name: &str, text: &str) -> Option<String> {
        Some(self.vault.as_ref()?.seal(name, text))
    }

    pub(crate) fn open(&self, group: &str, sealed: &str) -> Option<String> {
        self.vault.as_ref()?.open(group, sealed)
    }

    /// The credentials that this sentinel uses for the servers of a group.
    pub(crate) fn auth_of(&self, ledger: &Ledger, group: &str) -> Option<Auth> {
        let by_file = self.in_files(group);
        let known = ledger.group(group);
        let settings = known.map(|group| &group.settings);
        let password = match settings.and_then(|settings| settings.sealed_pass.as_deref()) {
            None => by_file?.password.clone(),
            Some(sealed) if seal::is_empty(sealed) => return None,
            // After a change of the cluster secret, the files stand in for it.
            Some(sealed) => self.open(group, sealed).or_else(|| {
                Some(
                    by_file
                        .filter(|_| !known.is_some_and(|it| self.is_outside(ledger, it)))?
                        .password
                        .clone(),
                )
            })?,
        };
        let user = settings.and_then(|settings| settings.auth_user.clone());
        let command = settings.map(|settings| settings.renames.of("AUTH")).filter(|word| *word != "AUTH");
        let user = user.or_else(|| by_file.and_then(|auth| auth.user.clone()));
        Some(Auth { user, password, command: command.map(str::to_owned) })
    }

    pub(crate) fn in_files(&self, group: &str) -> Option<&Auth> {
        // The empty name stands for groups that are not in the configuration file.
        self.by_file.get(group).or_else(|| self.by_file.get(""))
    }

    /// Whether the files' password for `group` was given for the host of `address`: it runs a sentinel, or a server
    /// that already gets that password.
    pub(crate) fn is_fleet_host(&self, ledger: &Ledger, group: &str, address: &Address) -> bool {
        let has_same_login = |other: &&Group| {
            other.settings.sealed_pass.is_none() && self.in_files(&other.name) == self.in_files(group)
        };
        let mut servers = ledger.groups.values().filter(has_same_login).flat_map(Group::instances);
        has_sentinel(ledger, address) || servers.any(|server| server.is_on_host_of(address))
    }

    /// Whether the group has a stored password, and no password of the files was given for it.
    pub(crate) fn is_outside(&self, ledger: &Ledger, group: &Group) -> bool {
        group.settings.sealed_pass.as_deref().is_some_and(|sealed| {
            let is_given = || {
                self.by_file.contains_key(&group.name)
                    || self.is_fleet_host(ledger, &group.name, &group.master)
            };
            seal::is_empty(sealed) || !is_given()
        })
    }

    /// The stored value that keeps the files' password from a group. A sentinel of 0.4.0 obeys it only if it opens.
    pub(crate) fn no_password(&self, group: &str) -> String {
        self.seal(group, "").unwrap_or_else(seal::empty)
    }

    /// Drops the cached credentials of a removed group.
    pub(super) fn forget(&mut self, group: &str) {
        self.last_sent.remove(group);
    }
}

pub(crate) fn has_sentinel(ledger: &Ledger, address: &Address) -> bool {
    address.is_loopback() || ledger.membership.members.values().any(|it| it.address.is_on_host_of(address))
}

impl Monitor {
    /// Replaces the secrets that come from files. They apply to new logins; established links stay open.
    pub(crate) fn set_credentials(
        &mut self,
        ledger: &Ledger,
        by_group: BTreeMap<String, Auth>,
        cluster: Option<&Secret>,
        actions: &mut Vec<Action>,
    ) {
        self.credentials.by_file = by_group;
        self.credentials.vault = cluster.map(Vault::new);
        for group in ledger.groups.keys() {
            self.sync_credentials(ledger, group, actions);
        }
    }

    /// Sends a group's credentials to its links if they have changed.
    pub(super) fn sync_credentials(&mut self, ledger: &Ledger, group: &str, actions: &mut Vec<Action>) {
        let auth = self.credentials.auth_of(ledger, group);
        let before = self.credentials.last_sent.insert(group.to_owned(), auth.clone());
        if before.unwrap_or_default() == auth {
            return;
        }
        let of = |(_, instance): &(&Address, &Instance)| instance.group == group;
        for (address, _) in self.registry.iter().filter(of) {
            actions.push(Action::Watch { instance: address.clone(), auth: auth.clone() });
        }
    }
}
