//! Commands that validate and convert configuration files.

pub(super) mod check;
mod check_certificates;
mod check_files;
pub(super) mod check_startup;
pub(super) mod fleet_options;
pub(super) mod import;

use crate::config::sentinel_conf;
use std::path::Path;

/// Whether this is a Redis sentinel.conf, judged by its extension or else by its content.
pub(super) fn is_conf(file: &Path, text: &str) -> bool {
    let named = |wanted: &str| file.extension().is_some_and(|extension| extension == wanted);
    named("conf") || (!named("yaml") && !named("yml") && sentinel_conf::is_sentinel_conf(text))
}
