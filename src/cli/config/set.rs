//! `vedette config set`: changes replicated settings, and says which files now differ from them.

use super::change::{self, Assignment, CLUSTER_KEYS, Change, FLEET_KEYS};
use super::data;
use crate::base::config::clusters::parse_rate;
use crate::base::config::server::group_settings;
use crate::base::model::settings::{Difference, Scope, SettingValues, displayed};
use crate::client::fleet::{FleetClient, list};
use crate::client::{Failure, print_result};
use crate::daemon::sentinel::group_setting_keys;
use crate::deploy::comparison::{Comparison, File};
use std::path::Path;

#[derive(clap::ValueEnum, Clone, Copy, Debug)]
pub(in crate::cli) enum NamedScope {
    Group,
    Cluster,
}

pub(in crate::cli) fn run(
    session: &mut FleetClient,
    words: &[String],
    named_scope: Option<NamedScope>,
    password_file: Option<&Path>,
    yes: bool,
    json: bool,
) -> Result<(), Failure> {
    if let [name, pairs @ ..] = words
        && pairs.len() % 2 == 0
        && pairs.iter().step_by(2).any(|key| data::is_data_key(key))
    {
        return match password_file {
            Some(_) => Err(data::needs_own_command("--auth-pass-file")),
            None => data::set(session, name, pairs, named_scope, yes, json),
        };
    }
    let (mut scope, name, mut assignments) = parse(words, named_scope)?;
    match password_file {
        Some(file) if scope == Scope::Group => assignments.push(change::password_assignment(file)?),
        Some(_) => return Err(Failure::usage("--auth-pass-file applies only to a group")),
        None if assignments.is_empty() => return Err(incomplete()),
        None => {}
    }
    let before = Comparison::fetch(session.target())?.settings;
    let fits_a_cluster = assignments.iter().all(|(key, _)| CLUSTER_KEYS.contains(&key.as_str()));
    if named_scope.is_none()
        && scope == Scope::Group
        && fits_a_cluster
        && before.replicated.clusters.contains_key(name)
    {
        if before.replicated.groups.contains_key(name) {
            return Err(Failure::usage(format!(
                "both a group and a cluster are named '{name}'; add --scope group or --scope cluster"
            )));
        }
        scope = Scope::Cluster;
    }
    if before.replicated.of(scope, name).is_none() {
        let known = before.replicated.sections().filter(|(other, ..)| *other == scope);
        let kind = if scope == Scope::Group { "group" } else { "cluster" };
        let known = list(known.map(|(_, name, _)| name));
        return Err(Failure::usage(format!("no {kind} is named '{name}' ({kind}s: {known})")));
    }
    change::check_quorum(&assignments, before.voters)?;
    change::commit(session, scope, name, &assignments)?;

    let value = |settings: &SettingValues, key: &str| {
        let value = settings.of(scope, name).and_then(|values| values.get(key));
        displayed(key, value.map_or("", String::as_str))
    };
    // The leader has applied the change, but it may be among the sentinels that do not answer.
    let is_current = |settings: &SettingValues| {
        let is_set = |(key, new): &Assignment| key == change::AUTH_PASS || value(settings, key) == *new;
        *settings != before.replicated || assignments.iter().all(is_set)
    };
    let after = Comparison::fetch_until(session.target(), is_current)
        .map_err(|failure| Failure::new(format!("the change is committed, but {}", failure.message)))?;
    let changes = assignments.iter().map(|(key, _)| Change {
        scope,
        name: name.to_owned(),
        key: key.clone(),
        old: value(&before.replicated, key),
        new: value(&after.settings.replicated, key),
    });
    let changes: Vec<Change> = changes.collect();
    let is_ours = |difference: &Difference| {
        (difference.scope, difference.name.as_str()) == (scope, name)
            && changes.iter().any(|change| change.key == difference.key)
    };
    let differs = |file: &File| file.report.differences.iter().any(is_ours);
    let mut text: String = changes.iter().map(Change::line).collect();
    if let Some(files) = after.labels(differs) {
        text.push_str(&format!(
            "This now differs from {files}.\nMake the same change there, or vedette config apply will undo it. \
             No restart is needed.\n"
        ));
    }
    if password_file.is_some() {
        text.push_str(&format!(
            "The stored password overrides auth-pass-file. To remove it: vedette config set {name} auth-pass \"\"\n"
        ));
    }
    let files: Vec<_> = after.files.iter().filter(|file| differs(file)).map(|file| &file.report).collect();
    print_result(json, &serde_json::json!({ "changes": changes, "differing_files": files }), text)?;
    match assignments
        .iter()
        .rfind(|(key, _)| key == change::DURABILITY)
        .and_then(|(_, mode)| mode.parse().ok())
    {
        Some(mode) => super::durability::wait_until_in_force(session, scope, name, mode),
        None => Ok(()),
    }
}

/// An odd number of words starts with a name. It is taken as a group unless a key exists only for clusters.
fn parse(
    words: &[String],
    named_scope: Option<NamedScope>,
) -> Result<(Scope, &str, Vec<Assignment>), Failure> {
    let (name, rest) = words.split_at(words.len() % 2);
    let pairs = rest.chunks_exact(2).map(|pair| (pair[0].to_ascii_lowercase(), pair[1].as_str()));
    let is_cluster_only =
        |key: &str| CLUSTER_KEYS.contains(&key) && group_setting_keys().all(|known| known != key);
    let is_cluster = match named_scope {
        Some(scope) => matches!(scope, NamedScope::Cluster),
        None => pairs.clone().any(|(key, _)| is_cluster_only(&key)),
    };
    let (scope, name) = match name.first() {
        None => (Scope::Fleet, ""),
        Some(name) if is_cluster => (Scope::Cluster, name.as_str()),
        Some(name) => (Scope::Group, name.as_str()),
    };
    let assignments = pairs.map(|(key, value)| match scope {
        Scope::Group => change::group_assignment(&key, value),
        _ => other_assignment(scope, key, &value.to_ascii_lowercase()),
    });
    Ok((scope, name, assignments.collect::<Result<_, _>>()?))
}

fn other_assignment(scope: Scope, key: String, value: &str) -> Result<Assignment, Failure> {
    let one_of = |words: [&str; 2]| {
        words
            .contains(&value)
            .then(|| value.to_owned())
            .ok_or_else(|| format!("expected {}", words.join(" or ")))
    };
    let checked = match (scope, key.as_str()) {
        (Scope::Fleet, "resolve-hostnames") => one_of(["yes", "no"]),
        (Scope::Fleet, "blast-radius-percent") => match value.parse::<u8>() {
            Ok(percent @ 0..=100) => Ok(percent.to_string()),
            _ => Err("expected a number from 0 (off) to 100".to_owned()),
        },
        (Scope::Cluster, "rebalance") => one_of(["auto", "manual"]),
        (Scope::Cluster, "move-rate") => parse_rate(value).map(|rate| rate.to_string()),
        (Scope::Cluster, change::DURABILITY | "when-degraded") => {
            return change::group_assignment(&key, value);
        }
        (_, key) => {
            let is_replicated = |key: &str| {
                let mut keys = group_setting_keys().chain(CLUSTER_KEYS).chain(FLEET_KEYS);
                keys.any(|known| known == key) || group_settings::find(key).is_ok()
            };
            let is_misplaced = is_replicated(key) || is_replicated(value);
            return Err(if is_misplaced {
                incomplete()
            } else {
                Failure::usage(change::not_replicated(key))
            });
        }
    };
    let value = checked.map_err(|expected| Failure::usage(format!("invalid value for {key}: {expected}")))?;
    Ok((key, value))
}

fn incomplete() -> Failure {
    Failure::usage(
        "give the group or cluster, then each of its keys with a value, as in: vedette config set mymaster quorum 2",
    )
}
