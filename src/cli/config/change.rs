//! Validates and commits changes of replicated settings. Each of these commands is safe to repeat.

use crate::base::model::Address;
use crate::base::model::settings::{RENAME_COMMAND, Scope};
use crate::client::Failure;
use crate::client::fleet::FleetClient;
use crate::client::sentinel::read_password;
use crate::daemon::sentinel::{check_group_setting, group_setting_keys};
use std::path::Path;

pub(crate) const FLEET_KEYS: [&str; 2] = ["blast-radius-percent", "resolve-hostnames"];
pub(crate) const CLUSTER_KEYS: [&str; 4] = ["rebalance", "move-rate", DURABILITY, "when-degraded"];
pub(crate) const DURABILITY: &str = "durability";
pub(crate) const AUTH_PASS: &str = "auth-pass";
/// A sentinel accepts 64 options in one command.
const OPTIONS_PER_COMMAND: usize = 60;

/// A key and its new value.
pub(in crate::cli) type Assignment = (String, String);

/// One changed value, for output.
#[derive(serde::Serialize)]
pub(crate) struct Change {
    pub(crate) scope: Scope,
    pub(crate) name: String,
    pub(crate) key: String,
    pub(crate) old: String,
    pub(crate) new: String,
}

impl Change {
    pub(crate) fn line(&self) -> String {
        let Change { name, key, old, new, .. } = self;
        let name = if name.is_empty() { "fleet" } else { name };
        match old == new && key != RENAME_COMMAND && key != AUTH_PASS {
            true => format!("{name}: {key} is already {}\n", or_none(new)),
            false => format!("{name}: {key} {} -> {}\n", or_none(old), or_none(new)),
        }
    }
}

pub(crate) fn or_none(value: &str) -> &str {
    if value.is_empty() { "(none)" } else { value }
}

/// Checks a group setting from the command line. Errors do not repeat the value, which may be a secret.
pub(in crate::cli) fn group_assignment(key: &str, value: &str) -> Result<Assignment, Failure> {
    let key = match key.to_ascii_lowercase().as_str() {
        "primary-reboot-down-after-period" => "master-reboot-down-after-period".to_owned(),
        "rename-commands" => RENAME_COMMAND.to_owned(),
        other => other.to_owned(),
    };
    let problem = match (key.as_str(), check_group_setting(&key, value)) {
        (AUTH_PASS, _) if !value.is_empty() => {
            "a password is never taken from the command line; use --auth-pass-file FILE".to_owned()
        }
        (RENAME_COMMAND, _) if value.split_ascii_whitespace().count() != 2 => {
            "rename-command takes the command and its new name as one argument, such as \"CONFIG b840fc02\""
                .to_owned()
        }
        (_, Ok(())) => return Ok((key, value.to_owned())),
        (_, Err(Some(expected))) => format!("invalid value for {key}: expected {expected}"),
        ("address", _) => {
            "the address of a master changes only by a failover; see vedette failover".to_owned()
        }
        _ if FLEET_KEYS.contains(&key.as_str()) => {
            format!("{key} applies to the whole fleet; use: vedette config set {key} VALUE")
        }
        _ => not_replicated(&key),
    };
    Err(Failure::usage(problem))
}

pub(crate) fn not_replicated(key: &str) -> String {
    format!(
        "{key} is not a replicated setting. The other keys of sentinel.yaml are per sentinel: edit each \
         sentinel's file, and restart the sentinels one at a time. The replicated settings are\n  \
         of a group: {}\n  of a cluster: {}\n  of the fleet: {}\n  \
         of the data servers, with vedette config set NAME: those of CONFIG SET, such as maxmemory",
        group_setting_keys().collect::<Vec<_>>().join(", "),
        CLUSTER_KEYS.join(", "),
        FLEET_KEYS.join(", ")
    )
}

pub(in crate::cli) fn password_assignment(file: &Path) -> Result<Assignment, Failure> {
    match read_password(file)? {
        password if password.is_empty() => Err(Failure::usage(format!("{} is empty", file.display()))),
        password => Ok((AUTH_PASS.to_owned(), password)),
    }
}

/// SENTINEL SET accepts any quorum, but one above the number of voters would prevent every automatic failover.
pub(in crate::cli) fn check_quorum(assignments: &[Assignment], voters: usize) -> Result<(), Failure> {
    let mut quorums = assignments.iter().filter(|(key, _)| key == "quorum");
    match quorums.find(|(_, value)| value.parse::<usize>().is_ok_and(|quorum| quorum > voters)) {
        Some((_, quorum)) => Err(Failure::usage(format!(
            "quorum {quorum} can never be reached with {voters} voting sentinel(s); add sentinels first"
        ))),
        None => Ok(()),
    }
}

pub(in crate::cli) fn monitor(
    session: &mut FleetClient,
    name: &str,
    master: &Address,
    quorum: &str,
) -> Result<(), Failure> {
    session.request(&["SENTINEL", "MONITOR", name, &master.host, &master.port.to_string(), quorum])
}

pub(in crate::cli) fn commit(
    session: &mut FleetClient,
    scope: Scope,
    name: &str,
    assignments: &[Assignment],
) -> Result<(), Failure> {
    let (start, per_command): (&[&str], usize) = match scope {
        Scope::Fleet => (&["SENTINEL", "CONFIG", "SET"], OPTIONS_PER_COMMAND),
        Scope::Group => (&["SENTINEL", "SET", name], OPTIONS_PER_COMMAND),
        Scope::Cluster => (&["SENTINEL", "CLUSTER", "SET", name], 1),
    };
    for chunk in assignments.chunks(per_command) {
        let mut command = start.to_vec();
        for (key, value) in chunk {
            command.push(key);
            match key.as_str() {
                RENAME_COMMAND => command.extend(value.split_ascii_whitespace()),
                _ => command.push(value),
            }
        }
        session.request(&command)?;
    }
    Ok(())
}
