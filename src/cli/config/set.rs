//! `vedette config set`: changes replicated settings, and says which files now differ from them.

use super::change::{self, Assignment, CLUSTER_KEYS, Change, FLEET_KEYS};
use super::data;
use crate::base::config::clusters::parse_rate;
use crate::base::config::server::group_settings;
use crate::base::model::settings::{Difference, Scope, SettingValues, displayed};
use crate::client::dataset::resolve_name;
use crate::client::fleet::{FleetClient, list};
use crate::client::progress::warn;
use crate::client::{Failure, print_result};
use crate::deploy::comparison::{Comparison, File};
use crate::sentinel::io::group_setting_keys;
use std::path::Path;

#[derive(clap::ValueEnum, Clone, Copy, Debug)]
pub(in crate::cli) enum NamedScope {
    Group,
    Cluster,
}

#[derive(Clone, Copy, Default)]
pub(in crate::cli) struct Options {
    pub(in crate::cli) scope: Option<NamedScope>,
    pub(in crate::cli) dry_run: bool,
    pub(in crate::cli) json: bool,
}

pub(in crate::cli) fn run(
    session: &mut FleetClient,
    words: &[String],
    password_file: Option<&Path>,
    options: Options,
) -> Result<(), Failure> {
    let Options { scope: named_scope, json, .. } = options;
    let (name, pairs) = split_words(words).ok_or_else(incomplete)?;
    let needs_name = pairs.is_empty() || pairs.iter().any(|(key, _)| is_named_key(key));
    let name = match name {
        None if needs_name => Some(resolve_name(&session.status()?, None)?.to_owned()),
        name => name.map(str::to_owned),
    };
    if let Some(name) = &name
        && pairs.iter().any(|(key, _)| data::is_data_key(key))
    {
        return match password_file {
            Some(_) => Err(data::needs_own_command("--auth-pass-file")),
            None => data::set(session, name, &pairs, options),
        };
    }
    let (mut scope, name, mut assignments) = parse(name.as_deref(), &pairs, named_scope)?;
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
        return Err(Failure::usage(if before.replicated.clusters.contains_key(name) {
            format!("{name} is a cluster, and each shard has its own value; name one of the groups: {known}")
        } else {
            format!("no {kind} is named '{name}' ({kind}s: {known})")
        }));
    }
    change::check_quorum(&assignments, before.voters)?;
    let status = session.status_if_permitted()?;
    let group = status.iter().flat_map(|status| &status.groups).find(|group| group.name == name);
    change::warnings(&assignments, before.replicated.of(scope, name), group)
        .iter()
        .for_each(|text| warn(text));
    let value = |settings: &SettingValues, key: &str| {
        let value = settings.of(scope, name).and_then(|values| values.get(key));
        displayed(key, value.map_or("", String::as_str))
    };
    if options.dry_run {
        let changes = assignments.iter().map(|(key, new)| Change {
            scope,
            name: name.to_owned(),
            key: key.clone(),
            old: value(&before.replicated, key),
            new: if key == change::AUTH_PASS && !new.is_empty() {
                "(password)".to_owned()
            } else {
                displayed(key, new)
            },
        });
        return change::print_dry_run(&Vec::from_iter(changes), Change::line, json);
    }
    change::commit(session, scope, name, &assignments)?;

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
            "This now differs from {files}.\nMake the same change there, or `{}` will undo it. \
             No restart is needed.\n",
            session.command(&["config", "apply"])
        ));
    }
    if password_file.is_some() {
        text.push_str(&format!(
            "The stored password overrides auth-pass-file. To remove it: {}\n",
            session.command(&["config", "set", name, change::AUTH_PASS, ""])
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

/// A key and its value, as they were typed.
pub(super) type Pair<'a> = (&'a str, &'a str);

/// Splits `[NAME] KEY VALUE...`, in which each pair may also be one word, `KEY=VALUE`.
fn split_words(words: &[String]) -> Option<(Option<&str>, Vec<Pair<'_>>)> {
    // An odd number of words starts with a name even if that is also a key, such as a group named `timeout`.
    if let [name, rest @ ..] = words
        && !name.contains('=')
        && (words.len() % 2 == 1 || !is_replicated(name))
        && let Some(pairs) = split_pairs(rest)
    {
        return Some((Some(name.as_str()), pairs));
    }
    Some((None, split_pairs(words)?))
}

fn split_pairs(words: &[String]) -> Option<Vec<Pair<'_>>> {
    let mut words = words.iter().map(String::as_str);
    let mut pairs = Vec::new();
    while let Some(word) = words.next() {
        pairs.push(word.split_once('=').or_else(|| Some((word, words.next()?)))?);
    }
    Some(pairs)
}

fn is_replicated(key: &str) -> bool {
    data::is_sentinel_key(key) || group_settings::find(key).is_ok()
}

/// Whether the setting belongs to a group or cluster, and not to the fleet.
fn is_named_key(key: &str) -> bool {
    is_replicated(key) && !FLEET_KEYS.contains(&change::canonical_key(key).as_str())
}

/// The name is taken as a group unless a key exists only for clusters.
fn parse<'a>(
    name: Option<&'a str>,
    pairs: &[Pair<'_>],
    named_scope: Option<NamedScope>,
) -> Result<(Scope, &'a str, Vec<Assignment>), Failure> {
    let pairs = pairs.iter().map(|&(key, value)| (key.to_ascii_lowercase(), value));
    let is_cluster_only =
        |key: &str| CLUSTER_KEYS.contains(&key) && group_setting_keys().all(|known| known != key);
    let is_cluster = match named_scope {
        Some(scope) => matches!(scope, NamedScope::Cluster),
        None => pairs.clone().any(|(key, _)| is_cluster_only(&key)),
    };
    let (scope, name) = match name {
        None => (Scope::Fleet, ""),
        Some(name) if is_cluster => (Scope::Cluster, name),
        Some(name) => (Scope::Group, name),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_is_optional_and_a_pair_may_be_one_word() {
        for (line, name, pairs) in [
            ("shop quorum 2", Some("shop"), vec![("quorum", "2")]),
            ("shop maxmemory=2gb", Some("shop"), vec![("maxmemory", "2gb")]),
            ("shop", Some("shop"), vec![]),
            ("timeout zones a:1=east", Some("timeout"), vec![("zones", "a:1=east")]),
            ("maxmemory 2gb", None, vec![("maxmemory", "2gb")]),
            ("zones a:1=east", None, vec![("zones", "a:1=east")]),
            ("zones=a:1=east prefer-zone=", None, vec![("zones", "a:1=east"), ("prefer-zone", "")]),
        ] {
            let words = Vec::from_iter(line.split(' ').map(str::to_owned));
            assert_eq!(split_words(&words), Some((name, pairs)), "{line}");
        }
        assert_eq!(split_words(&["quorum=2".to_owned(), "mode".to_owned()]), None);
    }
}
