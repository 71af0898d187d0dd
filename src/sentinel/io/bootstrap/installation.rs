//! Checks at startup that the sentinel's directory belongs to the configured installation.
//!
//! The Raft log of another installation is full of that installation's addresses, so a restore moves it aside.
//! The sentinels then bootstrap from their configuration, and learn roles and slots from the servers.

use super::Fatal;
use super::file::Directory;
use crate::base::config::sentinel::SentinelConfig;
use crate::io::disk::installation_file::InstallationFile;
use crate::sentinel::fleet::bootstrap;
use crate::sentinel::io::raft_log;
use slog::Logger;
use std::path::Path;

const FILE: &str = "vedette.installation";
const STATE_FILES: [&str; 2] = [raft_log::FILE, bootstrap::FILE];

/// Whether a sentinel has stored its state in `dir`.
pub(crate) fn has_state(dir: &Path) -> bool {
    STATE_FILES.iter().any(|name| dir.join(name).exists())
}

pub(crate) fn verify(config: &SentinelConfig, logger: &Logger) -> Result<(), Fatal> {
    // Only a configured name leads to writes, which need the directory and its lock.
    let directory = config.installation.as_ref().map(|_| Directory::open(&config.dir));
    let _lock = directory.transpose().map_err(Fatal::Failed)?;
    verify_with(config, logger, || move_state_aside(&config.dir))
}

/// Like [`verify`] for `vedette recover`, which needs the log and so cannot restore.
pub(crate) fn verify_for_recovery(config: &SentinelConfig) -> Result<(), Fatal> {
    let refusal = "this directory is a copy from another installation; start the sentinel to restore it";
    // Adopting the name is left to the sentinel, which may be unable to read a file of this user.
    if config.restore_from_installation.is_none() && !config.dir.join(FILE).exists() {
        return Ok(());
    }
    verify_with(config, &Logger::root(slog::Discard, slog::o!()), || Err(refusal.to_owned()))
}

fn verify_with(
    config: &SentinelConfig,
    logger: &Logger,
    restore: impl FnOnce() -> Result<(), String>,
) -> Result<(), Fatal> {
    InstallationFile { path: config.dir.join(FILE), has_state: has_state(&config.dir) }
        .verify(config.installation.as_ref(), config.restore_from_installation.as_ref(), logger, |_| {
            restore()
        })
        .map_err(Fatal::Unfit)
}

fn move_state_aside(dir: &Path) -> Result<(), String> {
    let failed = |error| format!("cannot move the state in {} aside: {error}", dir.display());
    for name in STATE_FILES.iter().filter(|name| dir.join(name).exists()) {
        let aside = raft_log::free_name(dir, &format!("{name}.before-restore"));
        std::fs::rename(dir.join(name), aside).map_err(failed)?;
    }
    // The new name must not reach the disk first.
    std::fs::File::open(dir).and_then(|dir| dir.sync_all()).map_err(failed)
}
