//! Builds a daemon's configuration from its file and the environment. Startup, `check`, `recover` and `health`
//! all use it, so that they agree.

use super::{files_on_disk, is_conf};
use crate::base::config::agent::{self, AgentConfig};
use crate::base::config::environment::Environment;
use crate::base::config::sentinel::SentinelConfig;
use crate::base::config::sentinel_conf::{self, Flags, Fleet};
use crate::base::config::{ConfigError, Origins};
use crate::base::stdx::byte_text;
use crate::sentinel::io::PasswordConflict;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

pub(crate) struct Loaded<T> {
    pub(crate) config: T,
    /// Directives of a sentinel.conf that were skipped.
    pub(crate) left_out: Vec<String>,
    pub(crate) notes: Vec<String>,
    /// Locates errors that are found later.
    pub(crate) origins: Origins,
    /// It is a sentinel.conf with `sentinel known-sentinel` lines.
    pub(crate) lists_sentinels: bool,
}

impl<T> Loaded<T> {
    fn new((config, origins): (T, Origins)) -> Self {
        Loaded {
            config,
            left_out: Vec::new(),
            notes: origins.warnings.clone(),
            origins,
            lists_sentinels: false,
        }
    }
}

pub(crate) fn process_environment() -> Environment {
    let text = |bytes: OsString| byte_text::encode(bytes.as_bytes());
    Environment {
        variables: std::env::vars_os().map(|(name, value)| (text(name), text(value))).collect(),
        host_name: crate::io::process::machine::host_name(),
        path_exists: Path::exists,
    }
}

/// Reads a sentinel.yaml or sentinel.conf. `file` and `text` are empty if there is no file.
pub(crate) fn sentinel(
    file: &Path,
    text: &str,
    fleet: &Fleet,
    cluster_secret_file: Option<&Path>,
    environment: &Environment,
) -> Result<Loaded<SentinelConfig>, Vec<ConfigError>> {
    sentinel_with_flags(file, text, Flags { fleet, cluster_secret_file, observe: false }, environment)
}

pub(crate) fn sentinel_with_flags(
    file: &Path,
    text: &str,
    flags: Flags<'_>,
    environment: &Environment,
) -> Result<Loaded<SentinelConfig>, Vec<ConfigError>> {
    if !is_conf(file, text) {
        return SentinelConfig::read_in(text, environment, |config| flags.apply(config)).map(Loaded::new);
    }
    let (config, remarks, origins) = sentinel_conf::read_in(text, flags, &files_on_disk(), environment)?;
    let mut loaded = Loaded::new((config, origins));
    loaded.left_out = remarks.left_out;
    loaded.lists_sentinels = remarks.lists_sentinels;
    loaded.notes.extend(remarks.notes);
    if let Some(conflict) = PasswordConflict::find(&loaded.config) {
        loaded.notes.extend(conflict.note());
        // The observed Redis Sentinel owns the file, and would write a deleted line again.
        if loaded.config.observe {
            conflict.resolve(&mut loaded.config.inline, &mut loaded.left_out);
        }
    }
    Ok(loaded)
}

/// Reads an agent.yaml. `text` is empty if there is no file.
pub(crate) fn agent(text: &str, environment: &Environment) -> Result<Loaded<AgentConfig>, Vec<ConfigError>> {
    agent::parse_in(text, environment).map(Loaded::new)
}
