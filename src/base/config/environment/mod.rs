//! The environment as a source of settings. The caller collects the variables; this module selects those of
//! one daemon and splits their names into key paths.

pub(super) mod references;
mod service_links;

pub use references::escape;

use crate::base::model::NodeId;
use std::collections::BTreeMap;
use std::path::Path;

pub(crate) const SERVER_PREFIX: &str = "VEDETTE_SERVER_";
pub(crate) const SENTINEL_PREFIX: &str = "VEDETTE_SENTINEL_";
pub(crate) const AGENT_PREFIX: &str = "VEDETTE_AGENT_";
/// A path with this prefix names a variable that holds the file's content.
pub(crate) const PATH_PREFIX: &str = "env:";

/// The only variable that counts when it is empty, because `save ""` is the usual way to disable snapshots.
const SAVE: &str = "VEDETTE_SERVER_SAVE";
/// Stands for an empty value. An empty variable usually comes from an unset shell variable, and must not
/// remove a password.
const EMPTY_VALUE: &str = "\"\"";

/// What a configuration may take from its surroundings. It has no `Debug`, because variables hold secrets.
#[derive(Clone)]
pub struct Environment {
    /// Bytes that are not UTF-8 appear as private-use characters.
    pub variables: BTreeMap<String, String>,
    pub host_name: String,
    pub path_exists: fn(&Path) -> bool,
}

impl Default for Environment {
    fn default() -> Self {
        Environment { variables: BTreeMap::new(), host_name: String::new(), path_exists: |_| false }
    }
}

/// One part of a key path. Positions sort as numbers, so that list items are applied in order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    Key(String),
    Position(usize),
}

/// A variable that is meant for a daemon.
pub(super) struct Setting<'a> {
    pub(super) variable: &'a str,
    /// Never empty.
    pub(super) path: Vec<Step>,
    pub(super) value: &'a str,
}

impl Environment {
    /// Whether any variable could be a setting of the daemon with this prefix.
    pub(crate) fn has_settings(&self, prefix: &str) -> bool {
        !self.settings(prefix, &mut Vec::new()).is_empty()
    }

    /// The variables with this prefix, each parent before its children.
    pub(super) fn settings(&self, prefix: &str, warnings: &mut Vec<String>) -> Vec<Setting<'_>> {
        let mut settings = Vec::new();
        for (variable, value) in &self.variables {
            let Some(name) = variable.strip_prefix(prefix) else { continue };
            if service_links::is_injected(name, value) {
                continue;
            }
            if value.is_empty() && variable != SAVE {
                let shown = variable.escape_debug();
                warnings.push(format!("{shown} is empty and is ignored; an empty value is written as \"\""));
                continue;
            }
            let value = if value == EMPTY_VALUE { "" } else { value.as_str() };
            settings.push(Setting { variable, path: name.split("__").map(step).collect(), value });
        }
        settings.sort_by(|a, b| a.path.cmp(&b.path));
        settings
    }
}

fn step(part: &str) -> Step {
    match part.parse() {
        Ok(position) => Step::Position(position),
        Err(_) => Step::Key(part.to_ascii_lowercase().replace('_', "-")),
    }
}

/// Whether a daemon would read this variable as a setting.
pub(crate) fn is_setting(variable: &str) -> bool {
    [SERVER_PREFIX, SENTINEL_PREFIX, AGENT_PREFIX].iter().any(|prefix| variable.starts_with(prefix))
}

/// The variable for a key path such as `masters[0].name`.
pub(super) fn variable_name(prefix: &str, key: &str) -> String {
    let name = key.replace(']', "").replace(['.', '['], "__").replace('-', "_");
    format!("{prefix}{}", name.to_ascii_uppercase())
}

/// The most similar of `known`, if it is close enough to be a likely typing error.
pub(super) fn nearest<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    const ALIKE: f64 = 0.85;
    let scored = known.map(|candidate| (strsim::jaro_winkler(candidate, name), candidate));
    scored.filter(|(score, _)| *score >= ALIKE).max_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, name)| name)
}

/// An unknown name is only a warning, because the variable may belong to another program.
pub(super) fn unknown_warning(variable: &str, suggestion: Option<String>) -> String {
    let hint = suggestion.map_or(String::new(), |name| format!("; did you mean {name}?"));
    format!("{} is not a known setting and is ignored{hint}", variable.escape_debug())
}

/// The value of `id: ordinal`: the number that ends the host name, plus 1, because StatefulSets count from 0.
pub(crate) fn ordinal_id(host_name: &str) -> Result<NodeId, String> {
    let label = host_name.split('.').next().unwrap_or_default();
    let digits = &label[label.trim_end_matches(|c: char| c.is_ascii_digit()).len()..];
    digits.parse::<NodeId>().ok().and_then(|number| number.checked_add(1)).ok_or_else(|| {
        format!(
            "`ordinal` needs a host name that ends in a number, such as sentinel-0, but it is '{}'; set the id \
             to a number",
            label.escape_debug()
        )
    })
}
