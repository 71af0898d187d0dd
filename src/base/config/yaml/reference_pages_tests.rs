//! Compares `docs/reference/configuration.md` with the keys and defaults of the parser.

use super::shape::{self, Shape};
use crate::base::config::agent::AgentConfig;
use crate::base::config::environment::Step;
use crate::base::config::sentinel::SentinelConfig;
use serde::de::DeserializeOwned;
use serde_yaml::Value;
use std::collections::BTreeSet;

const PAGE: &str = include_str!("../../../../docs/reference/configuration.md");

/// The first cell of each header of a table of keys, and the path of those keys.
const SENTINEL_TABLES: &[(&str, &str)] = &[
    ("Key", ""),
    ("Key of a group", "masters[]."),
    ("Hook", "hooks."),
    ("Key of a hook", "hooks.pre-failover."),
    ("Key of a webhook", "webhooks[]."),
    ("Key of a cluster", "clusters[]."),
    ("Key of a drill", "drills[]."),
    ("Key of a verification", "verify[]."),
];
const AGENT_TABLES: &[(&str, &str)] = &[("Key of the agent", "")];

/// One item of each list, with only the required keys.
const SENTINEL: &str = "
dir: d
http-users: [{ name: u, secret-file: f }]
raft: {}
masters: [{ name: m, address: 'h:1' }]
hooks: { pre-failover: {} }
webhooks: [{ name: w }]
clusters: [{ name: c, shards: [m] }]
drills: [{ name: d, group: m, scenario: planned, schedule: '* * * * *' }]
verify: [{ name: m, schedule: '* * * * *' }]
";
const AGENT: &str = "{ group: m, server: 'h:1', sentinels: ['h:2'] }";

/// The steps of a path such as `masters[].name`.
fn steps(path: &str) -> Vec<Step> {
    let parts = path.split('.').filter(|part| !part.is_empty());
    let parts = parts.flat_map(|part| match part.strip_suffix("[]") {
        Some(list) => vec![Step::Key(list.to_owned()), Step::Position(0)],
        None => vec![Step::Key(part.to_owned())],
    });
    parts.collect()
}

/// The paths of all keys below `path` that have a value and no keys of their own.
fn parsed_keys<T: DeserializeOwned>(path: &str) -> BTreeSet<String> {
    let keys_at = |path: &str| match shape::at::<T>(&steps(path)) {
        Some(Shape::Keys(keys)) => Some((path.to_owned(), keys)),
        _ => None,
    };
    match keys_at(path).or_else(|| keys_at(&format!("{path}[]"))) {
        Some((parent, keys)) => keys
            .iter()
            .flat_map(|key| parsed_keys::<T>(format!("{parent}.{key}").trim_start_matches('.')))
            .collect(),
        None => BTreeSet::from([path.to_owned()]),
    }
}

/// The path of each documented key, and its default if the cell begins with a literal value.
fn documented_keys(tables: &[(&str, &str)]) -> Vec<(String, Option<&'static str>)> {
    let mut found = Vec::new();
    for paragraph in PAGE.split("\n\n").filter(|paragraph| paragraph.starts_with("| ")) {
        let rows =
            Vec::from_iter(paragraph.lines().map(|line| Vec::from_iter(line.split('|').map(str::trim))));
        let Some((_, prefix)) = tables.iter().find(|(header, _)| *header == rows[0][1]) else { continue };
        for row in &rows[2..] {
            let default = row[2].strip_prefix('`').filter(|_| rows[0][2] == "Default");
            let default = default.and_then(|cell| cell.split('`').next());
            found.extend(row[1].split('`').skip(1).step_by(2).map(|key| (format!("{prefix}{key}"), default)));
        }
    }
    found
}

fn check<T: DeserializeOwned + PartialEq>(tables: &[(&str, &str)], base: &str) {
    let documented = documented_keys(tables);
    // All hooks, also those of a group, have the same keys, which the page lists once.
    let mut listed = BTreeSet::from_iter(documented.iter().map(|(path, _)| path.clone()));
    let hook_keys =
        Vec::from_iter(documented.iter().filter_map(|(path, _)| path.strip_prefix("hooks.pre-failover.")));
    for (hook, _) in
        documented.iter().filter(|(path, _)| path.starts_with("hooks.") && path.matches('.').count() == 1)
    {
        listed.remove(hook);
        listed.extend(
            hook_keys.iter().flat_map(|key| [format!("{hook}.{key}"), format!("masters[].{hook}.{key}")]),
        );
    }
    listed.remove("masters[].hooks");
    let parsed = parsed_keys::<T>("");
    let (missing, unknown) = (&parsed - &listed, &listed - &parsed);
    assert!(
        missing.is_empty() && unknown.is_empty(),
        "not on the page: {missing:?}; not parsed: {unknown:?}"
    );

    let read = |value: &Value| super::read::<T>(&serde_yaml::to_string(value).unwrap(), "file").unwrap();
    let base: Value = serde_yaml::from_str(base).unwrap();
    let defaults = Vec::from_iter(documented.iter().filter_map(|(path, default)| Some((path, (*default)?))));
    assert!(!defaults.is_empty());
    for (path, default) in defaults {
        let mut explicit = base.clone();
        let place = steps(path).into_iter().fold(&mut explicit, |value, step| match step {
            Step::Key(key) => &mut value[key],
            Step::Position(position) => &mut value[position],
        });
        *place = serde_yaml::from_str(default).unwrap();
        assert!(read(&explicit) == read(&base), "{default} is not the default of {path}");
    }
}

#[test]
fn every_sentinel_key_is_documented_with_its_default() {
    check::<SentinelConfig>(SENTINEL_TABLES, SENTINEL);
}

fn check_quotes<T: DeserializeOwned + PartialEq>(base: &str) {
    let mut accepted = 0;
    for path in parsed_keys::<T>("") {
        let mut file: Value = serde_yaml::from_str(base).unwrap();
        let place = steps(&path).into_iter().try_fold(&mut file, |value, step| match step {
            Step::Key(key) => Some(&mut value[key]),
            Step::Position(position) => {
                if value.is_null() {
                    *value = serde_yaml::from_str("[{ address: 'h:1' }]").unwrap();
                }
                value.get_mut(position)
            }
        });
        *place.unwrap() = "VALUE".into();
        let text = serde_yaml::to_string(&file).unwrap();
        let read = |value: &str| super::read::<T>(&text.replace("VALUE", value), "file").ok();
        for value in ["7", "0.5", "true", "false", "yes"] {
            if let Some(plain) = read(value) {
                assert!(read(&format!("\"{value}\"")) == Some(plain), "{path}: {value}");
                accepted += 1;
            }
        }
    }
    assert!(accepted > 0);
}

#[test]
fn quotes_change_no_number_or_boolean() {
    check_quotes::<SentinelConfig>(SENTINEL);
    check_quotes::<AgentConfig>(AGENT);
}

#[test]
fn every_agent_key_is_documented_with_its_default() {
    check::<AgentConfig>(AGENT_TABLES, AGENT);
}
