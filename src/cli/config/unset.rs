//! `vedette config unset`: returns settings to the values of the files, or to their defaults.

use super::change::{AUTH_PASS, FLEET_KEYS, canonical_key};
use super::{data, set};
use crate::base::model::settings::{OVERRIDES, RENAME_COMMAND, Scope};
use crate::client::Failure;
use crate::client::dataset::resolve_name;
use crate::client::fleet::FleetClient;
use crate::deploy::comparison::Comparison;
use crate::sentinel::io::default_values;
use std::collections::BTreeSet;

/// `words` are keys, after an optional name.
pub(super) fn run(session: &mut FleetClient, words: &[String], json: bool) -> Result<(), Failure> {
    let status = session.status()?;
    let (name, keys) = match words {
        [name, keys @ ..] if !keys.is_empty() && !data::is_key_and_no_name(&status, name) => {
            (Some(name.as_str()), keys)
        }
        keys => (None, keys),
    };
    if !keys.iter().all(|key| data::is_sentinel_key(key)) {
        return data::unset(session, name, keys, json);
    }
    let keys = Vec::from_iter(keys.iter().map(|key| canonical_key(key)));
    let comparison = Comparison::fetch(session.target())?;
    let (scope, name) = match name {
        None if keys.iter().all(|key| FLEET_KEYS.contains(&key.as_str())) => (Scope::Fleet, ""),
        name => {
            let name = name.map_or_else(|| resolve_name(&status, None), Ok)?;
            let is_cluster = comparison.settings.replicated.clusters.contains_key(name);
            (if is_cluster { Scope::Cluster } else { Scope::Group }, name)
        }
    };
    let mut words = Vec::from_iter((scope != Scope::Fleet).then(|| name.to_owned()));
    for key in keys {
        let value = original_value(&comparison, scope, name, &key)?;
        words.extend([key, value]);
    }
    set::run(session, &words, None, set::Options { json, ..Default::default() })
}

fn original_value(comparison: &Comparison, scope: Scope, name: &str, key: &str) -> Result<String, Failure> {
    // An empty login returns to that of the files, but an empty script path means no script.
    if key == RENAME_COMMAND || (OVERRIDES.contains(&key) && !["auth-user", AUTH_PASS].contains(&key)) {
        return Err(data::unchanged(format!(
            "{key} cannot be unset; give it a value with vedette config set"
        )));
    }
    let in_files = comparison.files.iter().filter_map(|file| {
        let group = file.values.groups.get(name).filter(|_| scope == Scope::Group);
        file.values.of(scope, name)?.get(key).or_else(|| group?.defaults.get(key))
    });
    let mut in_files = BTreeSet::from_iter(in_files.cloned());
    if in_files.len() > 1 {
        return Err(data::unchanged(format!("the sentinels' files have different values for {key}")));
    }
    // `config set` explains a key of another scope.
    let default = || [scope, Scope::Group].into_iter().find_map(|scope| default_values(scope).remove(key));
    Ok(in_files.pop_first().or_else(default).unwrap_or_default())
}
