//! As leader, decides which groups get the data password of the configuration file.

use super::Sentinel;
use crate::base::model::Address;
use crate::sentinel::fleet::command::Command;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::seal;

const DEFAULT_USER: &str = "default";

impl Sentinel {
    /// Keeps the files' login from a group that a command adds on a host for which it was not given.
    pub(super) fn withhold_file_login(&self, decisions: &mut [Decision]) {
        let credentials = self.monitor.credentials();
        if let [Decision::Monitor { group, address, settings, .. }] = decisions
            && let Some(login) = credentials.in_files(group)
            && !credentials.is_fleet_host(&self.ledger, group, address)
            && !self.addresses_in_file(group).any(|named| named.is_on_host_of(address))
        {
            settings.sealed_pass = Some(credentials.no_password(group));
            // Otherwise the files' user would be sent with the group's own password.
            settings.auth_user = login.user.as_ref().map(|_| DEFAULT_USER.to_owned());
        }
    }

    /// The command that replaces one which would return a group outside the fleet to the files' password.
    pub(super) fn without_file_password(&self, command: &Command) -> Option<Command> {
        let Command::Set { name, options } = command else { return None };
        let credentials = self.monitor.credentials();
        let group = self.ledger.group(name).filter(|_| credentials.in_files(name).is_some())?;
        if group.settings.sealed_pass.is_none()
            || self.file.has_group(name)
            || credentials.is_fleet_host(&self.ledger, name, &group.master)
        {
            return None;
        }
        let mut options = options.clone();
        for (option, value) in &mut options {
            if option.eq_ignore_ascii_case("auth-pass") && value.is_empty() {
                *value = credentials.no_password(name);
            }
        }
        Some(Command::Set { name: name.clone(), options })
    }

    /// Gives the files' login to the groups that were added before the file named their servers, as the chart adds
    /// new shards.
    pub(super) fn grant_file_logins(&self) -> impl Iterator<Item = Decision> {
        let groups = self.ledger.groups.values().filter(|group| {
            group.settings.sealed_pass.as_deref().is_some_and(seal::is_empty)
                && self.addresses_in_file(&group.name).any(|named| group.knows(named))
        });
        groups.map(|group| {
            let user = (group.settings.auth_user.as_deref() == Some(DEFAULT_USER)).then_some("auth-user");
            let options = user.into_iter().chain(["auth-pass"]).map(|key| (key.to_owned(), String::new()));
            Decision::Set { group: group.name.clone(), options: options.collect() }
        })
    }

    fn addresses_in_file(&self, group: &str) -> impl Iterator<Item = &Address> {
        let at_start = self.config.masters.iter().find(|master| master.name == group);
        self.file
            .address_of(group)
            .into_iter()
            .chain(at_start.into_iter().flat_map(|master| &master.replicas))
    }
}
