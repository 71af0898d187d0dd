//! Validates and commits changes of replicated settings. Each of these commands is safe to repeat.

use crate::base::config::policy::zones_from_text;
use crate::base::config::validate::check_group_time;
use crate::base::model::Address;
use crate::base::model::settings::{RENAME_COMMAND, Scope, Values};
use crate::base::model::status::GroupStatus;
use crate::client::fleet::{FleetClient, list};
use crate::client::sentinel::read_password;
use crate::client::{Failure, duration, print_result};
use crate::sentinel::io::{check_group_setting, group_setting_keys};
use std::collections::BTreeSet;
use std::path::Path;

pub(crate) const FLEET_KEYS: [&str; 2] = ["blast-radius-percent", "resolve-hostnames"];
pub(crate) const CLUSTER_KEYS: [&str; 4] = ["rebalance", "move-rate", DURABILITY, "when-degraded"];
pub(crate) const DURABILITY: &str = "durability";
pub(crate) const AUTH_PASS: &str = "auth-pass";
const MILLISECOND_KEYS: [&str; 8] = [
    "down-after-milliseconds",
    "host-timeout-milliseconds",
    "crash-grace-milliseconds",
    "failover-timeout",
    "failovers-window",
    "master-reboot-down-after-period",
    "forget-replicas-after",
    "return-to-zone-after",
];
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

pub(super) fn print_dry_run(
    changes: &[Change],
    line: fn(&Change) -> String,
    json: bool,
) -> Result<(), Failure> {
    let text = changes.iter().map(line).collect::<String>() + "Nothing was changed.\n";
    print_result(json, &serde_json::json!({ "changes": changes, "dry_run": true }), text)
}

pub(crate) fn or_none(value: &str) -> &str {
    if value.is_empty() { "(none)" } else { value }
}

/// The name under which the sentinels store a setting.
pub(super) fn canonical_key(key: &str) -> String {
    match key.to_ascii_lowercase().as_str() {
        "primary-reboot-down-after-period" => "master-reboot-down-after-period".to_owned(),
        "rename-commands" => RENAME_COMMAND.to_owned(),
        other => other.to_owned(),
    }
}

/// Converts a time with a unit to the unit of its setting. Other values are unchanged.
fn plain_value(key: &str, value: &str) -> Result<String, String> {
    let has_unit = value.ends_with(char::is_alphabetic);
    let time = duration::parse(value).filter(|_| has_unit);
    if MILLISECOND_KEYS.contains(&key) {
        let ms = time.and_then(|time| u64::try_from(time.as_nanos().div_ceil(1_000_000)).ok());
        let ms = ms
            .or(value.parse().ok())
            .ok_or("expected milliseconds, or a duration such as 500ms, 5s or 2m")?;
        return Ok(ms.to_string());
    }
    Ok(match time {
        // Rounding up would allow more loss than was asked for.
        Some(time) if key == "max-loss-seconds" => time.as_secs().to_string(),
        _ => value.to_owned(),
    })
}

/// Checks a group setting from the command line. Errors do not repeat a value that may be a secret.
pub(in crate::cli) fn group_assignment(key: &str, value: &str) -> Result<Assignment, Failure> {
    let key = canonical_key(key);
    let value =
        plain_value(&key, value).map_err(|why| Failure::usage(format!("invalid value for {key}: {why}")))?;
    let problem = match (key.as_str(), check_group_setting(&key, &value)) {
        (AUTH_PASS, _) if !value.is_empty() => {
            "a password is never taken from the command line; use --auth-pass-file FILE".to_owned()
        }
        (RENAME_COMMAND, _) if value.split_ascii_whitespace().count() != 2 => {
            "rename-command takes the command and its new name as one argument, such as \"CONFIG b840fc02\""
                .to_owned()
        }
        (_, Ok(())) => return Ok((key, value)),
        (_, Err(Some(expected))) => format!("invalid value for {key}: expected {expected}"),
        ("address", _) => {
            "the address of a master changes only by a failover; see vedette failover".to_owned()
        }
        _ if FLEET_KEYS.contains(&key.as_str()) => {
            format!("{key} applies to the whole fleet; set it with a vedette config set that names no group")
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

/// The values that the sentinels accept but that are probably mistakes. `group` is the group, unless it is new.
pub(in crate::cli) fn warnings(
    assignments: &[Assignment],
    current: Option<&Values>,
    group: Option<&GroupStatus>,
) -> Vec<String> {
    let outside_file_range = assignments.iter().filter_map(|(key, value)| {
        let why = check_group_time(key, value.parse().ok()?).err()?;
        Some(format!("{key} is being set, but do not copy this value to sentinel.yaml, where {why}"))
    });
    outside_file_range.chain(zone_warning(assignments, current, group)).collect()
}

/// The servers of a preferred zone may be added later.
fn zone_warning(
    assignments: &[Assignment],
    current: Option<&Values>,
    group: Option<&GroupStatus>,
) -> Option<String> {
    let assigned = |key: &str| assignments.iter().rfind(|(other, _)| other == key).map(|(_, value)| value);
    let wanted = assigned("prefer-zone").filter(|zone| !zone.is_empty())?;
    let zones = assigned("zones").or(current.and_then(|values| values.get("zones")));
    let zones = zones.and_then(|text| zones_from_text(text)).unwrap_or_default();
    let servers =
        group.into_iter().flat_map(GroupStatus::servers).filter(|it| !zones.contains_key(&it.address));
    let known = BTreeSet::from_iter(zones.values().chain(servers.filter_map(|it| it.zone.as_ref())));
    if known.contains(wanted) || (known.is_empty() && group.is_none()) {
        return None;
    }
    Some(format!(
        "no server is in the preferred zone '{wanted}' (zones: {}), so prefer-zone has no effect until one is",
        list(known.into_iter().map(String::as_str))
    ))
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
        // The reply to a change of durability waits until the mode is in force.
        match chunk.iter().any(|(key, _)| key == DURABILITY) {
            true => session.request_slow(&command)?,
            false => session.request(&command)?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_take_units_and_have_the_ranges_of_the_sentinels() {
        for (key, value, stored) in [
            ("down-after-milliseconds", "5s", "5000"),
            ("down-after-milliseconds", "5", "5"),
            ("failover-timeout", "50ms", "50"),
            ("forget-replicas-after", "1d", "86400000"),
            ("max-loss-seconds", "2m", "120"),
            ("max-loss-seconds", "off", "off"),
            ("prefer-zone", "1d", "1d"),
        ] {
            assert_eq!(group_assignment(key, value).unwrap().1, stored, "{key} {value}");
        }
        for (key, value, expected) in [
            ("down-after-milliseconds", "0", "from 1 to 86400000"),
            ("down-after-milliseconds", "1.5", "such as 500ms"),
            ("failovers-window", "8d", "from 1000 to 604800000"),
        ] {
            let message = group_assignment(key, value).unwrap_err().message;
            assert!(message.contains(expected), "{message}");
        }
    }

    fn pair(key: &str, value: &str) -> Assignment {
        (key.to_owned(), value.to_owned())
    }

    #[test]
    fn every_setting_in_milliseconds_takes_a_unit() {
        let is_time = |key: &&str| {
            check_group_setting(key, "?")
                .is_err_and(|expected| expected.is_some_and(|it| it.contains("millisecond")))
        };
        let times = Vec::from_iter(group_setting_keys().filter(is_time));
        assert!(times.contains(&"return-to-zone-after"), "{times:?}");
        for key in times {
            assert_eq!(plain_value(key, "2m").unwrap(), "120000", "{key}");
        }
    }

    #[test]
    fn a_time_outside_the_range_of_the_file_is_a_warning() {
        let warning = |key: &str, value: &str| warnings(&[pair(key, value)], None, None).concat();
        assert!(warning("down-after-milliseconds", "5").contains("from 10 to 86400000"));
        assert!(warning("failover-timeout", "50").contains("from 100 to 86400000"));
        assert_eq!(warning("down-after-milliseconds", "10"), "");
    }

    #[test]
    fn a_preferred_zone_without_a_server_is_a_warning() {
        let current = Values::from([pair("zones", "a:1=east,b:1=west"), pair("prefer-zone", "east")]);
        let check = |assignments: &[Assignment]| warnings(assignments, Some(&current), None).concat();
        assert!(check(&[pair("prefer-zone", "west")]).is_empty());
        assert!(check(&[pair("prefer-zone", "north"), pair("zones", "a:1=north")]).is_empty());
        assert!(check(&[pair("prefer-zone", ""), pair("zones", "")]).is_empty());
        assert!(check(&[pair("zones", "b:1=west")]).is_empty());
        assert!(check(&[pair("prefer-zone", "north")]).contains("(zones: east, west)"));
    }
}
