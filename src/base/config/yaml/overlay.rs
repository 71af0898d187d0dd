//! Writes the values of `VEDETTE_SENTINEL_*` or `VEDETTE_AGENT_*` variables into a parsed file.

use super::origins::Origins;
use super::shape::{self, Shape};
use super::tree::{self, Node};
use super::watch::child_path;
use crate::base::config::ConfigError;
use crate::base::config::environment::{self, PATH_PREFIX, Setting, Step};
use crate::base::stdx::byte_text;
use serde::de::DeserializeOwned;

pub(super) fn apply<T: DeserializeOwned>(
    root: &mut Node,
    settings: &[Setting<'_>],
    prefix: &str,
    origins: &mut Origins,
) -> Vec<ConfigError> {
    let mut errors = Vec::new();
    for setting in settings {
        let Some((path, value)) = resolve::<T>(setting) else {
            let suggestion = suggest::<T>(&setting.path).map(|key| environment::variable_name(prefix, &key));
            origins.warnings.push(environment::unknown_warning(setting.variable, suggestion));
            continue;
        };
        let written = value.and_then(|mut value| {
            let mut texts = Vec::new();
            value.for_each_value(&mut |scalar| {
                scalar.is_final = true;
                texts.push(scalar.text.clone());
            });
            *slot(root, &path)? = value;
            Ok(texts)
        });
        match written {
            Ok(texts) => origins.add_variable(key_path(&path), setting.variable, texts),
            Err(message) => errors.push(ConfigError::key(setting.variable, message)),
        }
    }
    errors
}

/// The key that a variable sets, and its value. `None` if there is no such key.
fn resolve<T: DeserializeOwned>(setting: &Setting<'_>) -> Option<(Vec<Step>, Result<Node, String>)> {
    let mut path = setting.path.clone();
    if let Some(shape) = shape::at::<T>(&path) {
        let has_scalar_items =
            shape::at::<T>(&[&path[..], &[Step::Position(0)]].concat()) == Some(Shape::Scalar);
        let value = parse_value(setting.value, &key_path(&path), shape, has_scalar_items);
        return Some((path, value));
    }
    // A variable named after a `*-file` key, without that suffix, holds the content of the file.
    let Some(Step::Key(key)) = path.last_mut() else { return None };
    key.push_str("-file");
    shape::at::<T>(&path)?;
    let file =
        if setting.value.is_empty() { String::new() } else { format!("{PATH_PREFIX}{}", setting.variable) };
    Some((path, Ok(Node::value(file))))
}

fn parse_value(value: &str, key: &str, shape: Shape, has_scalar_items: bool) -> Result<Node, String> {
    if !byte_text::is_plain(value) {
        return Err("the value is not valid UTF-8".to_owned());
    }
    let items = |separator| value.split(separator).map(str::trim).filter(|item| !item.is_empty());
    match shape {
        Shape::ScalarOrList | Shape::List if super::is_flow_list(value) => tree::parse(value),
        Shape::Scalar | Shape::ScalarOrList => Ok(Node::value(value)),
        // ACL rules may contain commas.
        Shape::List if key == "users" => Ok(Node::List(items('\n').map(Node::value).collect())),
        Shape::List if has_scalar_items => Ok(Node::List(items(',').map(Node::value).collect())),
        Shape::List if key == "peers" && !value.trim_start().starts_with(['-', '[']) => {
            items(',').map(peer).collect::<Result<_, _>>().map(Node::List)
        }
        Shape::List | Shape::Map | Shape::Keys(_) => tree::parse(value),
    }
}

/// One peer in the form of the `--peers` flag.
fn peer(text: &str) -> Result<Node, String> {
    let (id, address) = text.split_once('=').ok_or("expected N=HOST:PORT,... or a YAML list")?;
    Ok(Node::Map(vec![(Node::value("id"), Node::value(id)), (Node::value("address"), Node::value(address))]))
}

/// The node at `path`, which is created if it is missing.
fn slot<'a>(node: &'a mut Node, path: &[Step]) -> Result<&'a mut Node, String> {
    let Some((step, rest)) = path.split_first() else { return Ok(node) };
    if node.text().is_some() {
        *node = if matches!(step, Step::Key(_)) { Node::Map(Vec::new()) } else { Node::List(Vec::new()) };
    }
    let child = match (node, step) {
        (Node::Map(entries), Step::Key(key)) => {
            // Variable names have no case, and neither do the keys of `headers` and `rename-commands`.
            let is_same =
                |(other, _): &(Node, Node)| other.text().is_some_and(|text| text.eq_ignore_ascii_case(key));
            let at = entries.iter().position(is_same).unwrap_or(entries.len());
            if at == entries.len() {
                entries.push((Node::value(key.as_str()), Node::value("")));
            }
            &mut entries[at].1
        }
        (Node::List(items), Step::Position(position)) => {
            let length = items.len();
            if *position == length {
                items.push(Node::value(""));
            }
            items.get_mut(*position).ok_or_else(|| {
                format!("the list has no item {length}; positions start at 0 and have no gaps")
            })?
        }
        (_, Step::Key(_)) => return Err("the file has a list where keys are expected".to_owned()),
        (_, Step::Position(_)) => return Err("the file has keys where a list is expected".to_owned()),
    };
    slot(child, rest)
}

/// The path with its unknown keys replaced by similar known ones.
fn suggest<T: DeserializeOwned>(path: &[Step]) -> Option<String> {
    let mut corrected = Vec::new();
    for step in path {
        match (shape::at::<T>(&corrected)?, step) {
            (Shape::Keys(keys), Step::Key(key)) => {
                // The names without `-file` are included, so that a secret is not moved into a path by mistake.
                let contents = keys.iter().filter_map(|key| key.strip_suffix("-file"));
                let nearest = environment::nearest(key, keys.iter().copied().chain(contents))?;
                corrected.push(Step::Key(nearest.to_owned()));
            }
            _ => corrected.push(step.clone()),
        }
    }
    (corrected != path).then(|| key_path(&corrected))
}

/// The path as errors show it: `masters[0].name`.
fn key_path(path: &[Step]) -> String {
    path.iter().fold(String::new(), |above, step| match step {
        Step::Key(key) => child_path(&above, key),
        Step::Position(position) => format!("{above}[{position}]"),
    })
}
