//! Imports an unmodified Redis or Valkey `sentinel.conf`.
//!
//! The file is never written. No directive is dropped silently: an unsupported one is rejected with its name
//! and line, and an irrelevant one is skipped with a reason. The result is `sentinel.yaml` text, so both
//! formats pass the same validation. Inline passwords are returned separately and never appear in that text.

mod directives;
mod sentinel_yaml;
mod whole_file;

use super::bind::Bind;
use super::renames::Renames;
use super::sentinel::SentinelConfig;
use super::{ConfigError, Secret, limits};
#[doc(hidden)]
pub use crate::config::compat::in_sentinel_conf::*;
use crate::model::{Address, NodeId};
use crate::stdx::split_args::split_words;
use std::collections::BTreeMap;
use std::path::Path;

/// Passwords given inline in a sentinel.conf.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InlineSecrets {
    pub requirepass: Option<Secret>,
    pub sentinel_pass: Option<Secret>,
    /// By group: the user, if one is named, and the password.
    pub masters: BTreeMap<String, (Option<String>, Secret)>,
}

/// Fleet membership from the command line, because a sentinel.conf does not define it.
#[derive(Clone, Debug, Default)]
pub struct Fleet {
    pub id: Option<NodeId>,
    pub peers: Vec<(NodeId, Address)>,
    pub join: Vec<Address>,
    /// Bootstrap the fleet once this many sentinels have discovered each other.
    pub bootstrap_expect: Option<usize>,
}

#[derive(Debug)]
pub struct Import {
    pub yaml: String,
    pub secrets: InlineSecrets,
    /// One message per skipped directive, with its line, name and the reason.
    pub left_out: Vec<String>,
    /// Notes on imported directives that behave differently in Vedette.
    pub notes: Vec<String>,
}

/// A group's settings parsed so far.
#[derive(Default)]
struct Group {
    address: Option<Address>,
    /// Line number and address of each replica.
    replicas: Vec<(usize, Address)>,
    quorum: u64,
    keys: Vec<(&'static str, String)>,
    user: Option<String>,
    renames: Renames,
}

/// Parser state: the settings from the lines read so far.
#[derive(Default)]
struct ConfParser {
    keys: Vec<(&'static str, String)>,
    dir: Option<String>,
    bind: Option<Bind>,
    port: Option<String>,
    protected: bool,
    groups: Vec<(String, Group)>,
    users: Vec<String>,
    secrets: InlineSecrets,
    left_out: Vec<String>,
    notes: Vec<String>,
    errors: Vec<ConfigError>,
    line: usize,
}

/// Whether `text` is a sentinel.conf rather than YAML, based on its first non-comment line: `port 26379`, not
/// `port: 26379`.
pub fn is_sentinel_conf(text: &str) -> bool {
    let mut lines = text.lines().map(str::trim);
    let first = lines.find(|line| !line.is_empty() && !line.starts_with('#')).unwrap_or_default();
    let (word, rest) = first.split_once(char::is_whitespace).unwrap_or((first, ""));
    let is_word = !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    is_word && !rest.is_empty() && !rest.trim_start().starts_with(':')
}

pub fn import(text: &str, fleet: &Fleet) -> Result<Import, Vec<ConfigError>> {
    let mut parser = ConfParser::default();
    limits::check_file_size(text).map_err(|error| vec![error])?;
    for (at, line) in text.lines().enumerate() {
        parser.line = at + 1;
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let args = split_words(line.as_bytes())
            .and_then(|args| args.into_iter().map(|word| String::from_utf8(word).ok()).collect());
        match args {
            Some(args) => parser.directive(args),
            None => parser.refuse("", "quotes are unbalanced, or the line is not valid UTF-8"),
        }
        // Stop at once: each further line would search the list of groups.
        if let Some(message) = limits::GROUPS.exceeded_by(parser.groups.len()) {
            parser.refuse("sentinel monitor", &message);
            return Err(parser.errors);
        }
        if parser.errors.len() >= limits::ERRORS_MAX {
            parser.errors.push(limits::more_errors());
            return Err(parser.errors);
        }
    }
    parser.finish(fleet)
}

/// Imports and validates a sentinel.conf. Also returns the messages about skipped directives.
pub fn read(
    text: &str,
    fleet: &Fleet,
    cluster_secret_file: Option<&Path>,
) -> Result<(SentinelConfig, Vec<String>), Vec<ConfigError>> {
    let import = import(text, fleet)?;
    let with_secret = |config: &mut SentinelConfig| {
        config.cluster_secret_file = cluster_secret_file.map(Path::to_owned);
    };
    // The user never sees the generated YAML, so its line numbers would mislead.
    let without_positions = |errors: Vec<ConfigError>| {
        errors.into_iter().map(|error| ConfigError { at: None, ..error }).collect::<Vec<_>>()
    };
    let mut config = SentinelConfig::read(&import.yaml, with_secret).map_err(without_positions)?;
    for master in &mut config.masters {
        if let Some((user, _)) = import.secrets.masters.get(&master.name) {
            master.auth_user.clone_from(user);
        }
    }
    config.inline = import.secrets;
    Ok((config, import.left_out))
}

#[cfg(test)]
mod tests;
