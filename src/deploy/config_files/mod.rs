//! Loads and converts configuration files.

pub(crate) mod check_startup;
pub(crate) mod flags;
pub(crate) mod fleet_options;
pub(in crate::deploy) mod host;
pub(crate) mod import;
pub(super) mod installed;
pub(crate) mod load;
pub(crate) mod state_dir;

use crate::base::config::sentinel_conf::{self, Files, Fleet};
use crate::base::model::Address;
use crate::io::disk::config_files;
use std::path::Path;

/// Whether this is a Redis sentinel.conf, judged by its extension or else by its content.
pub(crate) fn is_conf(file: &Path, text: &str) -> bool {
    let named = |wanted: &str| file.extension().is_some_and(|extension| extension == wanted);
    named("conf") || (!named("yaml") && !named("yml") && sentinel_conf::is_sentinel_conf(text))
}

/// The files that a sentinel.conf names, as they are on disk.
pub(crate) fn files_on_disk() -> Files<'static> {
    let working_dir = std::env::current_dir().unwrap_or_default();
    Files { read: &config_files::read, locate: &config_files::locate, working_dir }
}

/// A sentinel.conf does not define its fleet, so it is validated with this one.
pub(crate) fn placeholder_fleet() -> Fleet {
    Fleet { id: Some(1), join: vec![Address::new("127.0.0.1", 26379)], ..Fleet::default() }
}
