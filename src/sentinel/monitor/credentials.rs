//! Credentials for the data servers of each group. They come from password files, and are overridden by
//! passwords set at run time, which are stored encrypted in the log ([`Vault`]).

use super::instances::Instance;
use super::seal::{self, Vault};
use crate::config::Secret;
use crate::model::Address;
use crate::sentinel::fleet::command::Command;
use crate::sentinel::node::Sentinel;
use crate::sentinel::{Action, Auth};
use std::collections::BTreeMap;

pub(crate) const NO_KEY: &str = "ERR storing a password requires a cluster secret: set cluster-secret-file on every sentinel, or put \
     the password in a file (auth-pass-file of the group, sentinel-pass-file)";
const TOO_LONG: &str = "ERR auth-pass is too long";

/// Credentials by group, from files and from the log.
#[derive(Debug, Default)]
pub struct Credentials {
    by_file: BTreeMap<String, Auth>,
    vault: Option<Vault>,
    /// The credentials last sent to each group's links.
    last_sent: BTreeMap<String, Option<Auth>>,
}

impl Credentials {
    pub fn new(by_file: BTreeMap<String, Auth>) -> Self {
        Credentials { by_file, ..Credentials::default() }
    }
}

impl Sentinel {
    /// Loads the current secrets from the files. They apply to new logins; established links stay open.
    pub fn take_credentials(
        &mut self,
        by_group: BTreeMap<String, Auth>,
        cluster: Option<&Secret>,
        actions: &mut Vec<Action>,
    ) {
        self.credentials.by_file = by_group;
        self.credentials.vault = cluster.map(Vault::new);
        let groups: Vec<String> = self.ledger.groups.keys().cloned().collect();
        for group in groups {
            self.sync_credentials(&group, actions);
        }
    }

    /// Groups whose stored password cannot be decrypted because it was encrypted with another cluster secret.
    pub fn unreadable_passwords(&self) -> Vec<&str> {
        let closed = |(name, group): &(&String, &crate::sentinel::ledger::Group)| {
            group.settings.sealed_pass.as_ref().is_some_and(|sealed| self.open(name, sealed).is_none())
        };
        self.ledger.groups.iter().filter(closed).map(|(name, _)| name.as_str()).collect()
    }

    /// One log message, with its remedy, for each stored password that this sentinel cannot use.
    pub(crate) fn password_problems(&self) -> Vec<String> {
        let of_group = |name: &str| {
            let sealed = self.ledger.group(name).and_then(|group| group.settings.sealed_pass.as_deref());
            match sealed.and_then(seal::newer_version) {
                Some(error) => format!("the password that was set for '{name}' {error}"),
                None => format!(
                    "the password that was set for '{name}' cannot be decrypted with this cluster secret: \
                     set it again with SENTINEL SET {name} auth-pass"
                ),
            }
        };
        let own = self.ledger.own.get(&self.config.id).and_then(|own| own.sealed_pass.as_deref());
        let own = own.and_then(seal::newer_version).map(|error| format!("sentinel-pass {error}"));
        self.unreadable_passwords().into_iter().map(of_group).chain(own).collect()
    }

    pub(crate) fn seal(&self, name: &str, text: &str) -> Option<String> {
        Some(self.credentials.vault.as_ref()?.seal(self.ledger.feature_level(), name, text))
    }

    pub(crate) fn open(&self, group: &str, sealed: &str) -> Option<String> {
        self.credentials.vault.as_ref()?.open(group, sealed)
    }

    /// The credentials that this sentinel uses for the servers of a group.
    pub fn auth_of(&self, group: &str) -> Option<Auth> {
        let by_file = self.credentials.by_file.get(group);
        let settings = self.ledger.group(group).map(|group| &group.settings);
        let sealed = settings.and_then(|settings| settings.sealed_pass.as_deref());
        let password = sealed.and_then(|sealed| self.open(group, sealed));
        let password = password.or_else(|| by_file.map(|auth| auth.password.clone()))?;
        let user = settings.and_then(|settings| settings.auth_user.clone());
        let command = settings.map(|settings| settings.renames.of("AUTH")).filter(|word| *word != "AUTH");
        let user = user.or_else(|| by_file.and_then(|auth| auth.user.clone()));
        Some(Auth { user, password, command: command.map(str::to_owned) })
    }

    /// Drops the cached credentials of a removed group.
    pub(crate) fn forget_credentials(&mut self, group: &str) {
        self.credentials.last_sent.remove(group);
    }

    /// Sends a group's credentials to its links if they have changed.
    pub(crate) fn sync_credentials(&mut self, group: &str, actions: &mut Vec<Action>) {
        let auth = self.auth_of(group);
        let before = self.credentials.last_sent.insert(group.to_owned(), auth.clone());
        if before.unwrap_or_default() == auth {
            return;
        }
        let of = |(_, instance): &(&Address, &Instance)| instance.group == group;
        for (address, _) in self.registry.iter().filter(of) {
            actions.push(Action::Watch { instance: address.clone(), auth: auth.clone() });
        }
    }

    /// Returns the command with its passwords encrypted, so that it may leave this process.
    pub(crate) fn sealed(&self, command: &Command) -> Result<Command, &'static str> {
        if let Command::Own { options, .. } = command {
            return self.own_command(options);
        }
        let Command::Set { name, options } = command else { return Ok(command.clone()) };
        let mut options = options.clone();
        for (option, value) in &mut options {
            if option != "auth-pass" || value.is_empty() {
                continue;
            }
            if value.len() > seal::BYTES_MAX {
                return Err(TOO_LONG);
            }
            let key = self.credentials.vault.as_ref().ok_or(NO_KEY)?;
            *value = key.seal(self.ledger.feature_level(), name, value);
        }
        Ok(Command::Set { name: name.clone(), options })
    }
}
