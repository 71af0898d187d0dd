//! Replaces `${NAME}` references and `id: ordinal` in the values of a parsed file.

use super::Sources;
use super::origins::Origins;
use super::size::EXPANDED_BYTES_MAX;
use super::tree::{Node, Scalar};
use super::watch::child_path;
use crate::base::config::ConfigError;
use crate::base::config::environment::references::{self, ReferenceError, Syntax};
use crate::base::config::environment::{Environment, ordinal_id};
use std::path::Path;

pub(super) const ORDINAL: &str = "ordinal";
/// Keys whose values are arbitrary text, in which `${NAME}` was valid before references existed.
const FREE_TEXT: [&str; 4] = ["users", "template", "headers", "rename-commands"];
/// Keys that may contain `${NAME}` literally, but are also the most useful place for a reference.
const URLS: [&str; 2] = ["url", "proxy"];

pub(super) fn apply(root: &mut Node, sources: Sources<'_>, origins: &mut Origins) -> Vec<ConfigError> {
    let environment = sources.environment;
    let mut walk = Walk { environment, origins, errors: Vec::new(), bytes: 0 };
    if sources.has_references {
        walk.node(root, "", Syntax::Any);
    }
    let mut errors = walk.errors;
    let Node::Map(entries) = root else { return errors };
    for (_, id) in
        entries.iter_mut().filter(|(key, id)| key.text() == Some("id") && id.text() == Some(ORDINAL))
    {
        match ordinal_id(&environment.host_name) {
            Ok(number) => *id = Node::value(number.to_string()),
            Err(message) => errors.push(ConfigError::key("id", message)),
        }
    }
    errors
}

struct Walk<'a> {
    environment: &'a Environment,
    origins: &'a mut Origins,
    errors: Vec<ConfigError>,
    /// Total length of the values with references, after replacement.
    bytes: usize,
}

impl Walk<'_> {
    fn node(&mut self, node: &mut Node, path: &str, syntax: Syntax) {
        match node {
            Node::Scalar(scalar) => self.scalar(scalar, path, syntax),
            Node::List(items) => {
                for (position, item) in items.iter_mut().enumerate() {
                    self.node(item, &format!("{path}[{position}]"), syntax);
                }
            }
            Node::Map(entries) => {
                for (key, value) in entries {
                    // Bounds the paths of a hostile file. No valid key is this long.
                    let Some(key) = key.text().filter(|key| key.len() <= 512) else { continue };
                    let syntax = if FREE_TEXT.contains(&key) { Syntax::ExplicitOnly } else { syntax };
                    self.node(value, &child_path(path, key), syntax);
                }
            }
        }
    }

    fn scalar(&mut self, scalar: &mut Scalar, path: &str, syntax: Syntax) {
        if scalar.is_final || !scalar.text.contains("${") || self.bytes > EXPANDED_BYTES_MAX {
            return;
        }
        let key = path.rsplit('.').next().unwrap_or(path);
        let is_path = key == "dir" || scalar.text.contains('/');
        if is_path && (self.environment.path_exists)(Path::new(&scalar.text)) {
            self.origins
                .warnings
                .push(format!("{path}: the path exists as written, so no variable is replaced"));
            return;
        }
        self.bytes += path.len();
        match references::replace(&scalar.text, syntax, self.environment) {
            Ok(replaced) if replaced.text == scalar.text => {}
            Ok(replaced) => {
                self.bytes += replaced.text.len();
                self.origins.add_references(path, &replaced.variables, &replaced.text);
                *scalar = Scalar::from_variable(replaced.text);
            }
            Err(ReferenceError::Unset(name)) if URLS.contains(&key) && !scalar.text.contains("${env:") => {
                self.origins
                    .warnings
                    .push(format!("{path}: {name} is not set, so the value is used as written"));
            }
            Err(error) => self.errors.push(ConfigError::key(path, error.to_string())),
        }
        if self.bytes > EXPANDED_BYTES_MAX {
            let message =
                format!("variables expand the file past the limit of {} MiB", EXPANDED_BYTES_MAX >> 20);
            self.errors.push(ConfigError::key(path, message));
        }
    }
}
