//! The file that names the installation to which a sentinel's or server's state belongs. It is separate from
//! that state, so earlier releases neither reject nor drop it.

use super::atomic_file;
use crate::base::model::installation::{self, InstallationName, Startup, StoredState};
use slog::{Logger, warn};
use std::path::PathBuf;

const BYTES_MAX: u64 = 4096;

#[derive(Debug)]
pub(crate) struct InstallationFile {
    pub(crate) path: PathBuf,
    /// Without state, a name that was left behind has no meaning.
    pub(crate) has_state: bool,
}

impl InstallationFile {
    /// Fails if the state belongs to another installation and is not to be restored. The name is stored after
    /// `restore` has run, so a crash in between repeats the restore.
    pub(crate) fn verify(
        &self,
        configured: Option<&InstallationName>,
        restore_from: Option<&InstallationName>,
        logger: &Logger,
        restore: impl FnOnce(&InstallationName) -> Result<(), String>,
    ) -> Result<(), String> {
        let path = self.path.display();
        let name = if self.has_state { self.read()? } else { self.remove().map(|()| None)? };
        let stored = match &name {
            Some(name) => StoredState::Named(name),
            None if self.has_state => StoredState::Unnamed,
            None => StoredState::Empty,
        };
        match installation::check(stored, configured, restore_from).map_err(|why| format!("{path}: {why}"))? {
            Startup::Proceed => {}
            // The next start would take state without a name for a copy.
            Startup::Adopt(name) if restore_from.is_some() => self.store(name)?,
            // A full disk must not stop an upgrade. The next start tries again.
            Startup::Adopt(name) => self.store(name).unwrap_or_else(|why| warn!(logger, "{why}")),
            Startup::Restore(name) => {
                restore(name)?;
                self.store(name)?;
                warn!(
                    logger,
                    "restored as the installation '{name}': the stored ids and addresses were dropped"
                );
            }
        }
        Ok(())
    }

    fn read(&self) -> Result<Option<InstallationName>, String> {
        let path = self.path.display();
        let bytes = atomic_file::read(&self.path, BYTES_MAX)
            .map_err(|error| format!("{path} cannot be read: {error}"))?;
        let name = bytes.map(|bytes| InstallationName::decode(&String::from_utf8_lossy(&bytes)));
        name.transpose().map_err(|why| format!("{path} {why}"))
    }

    fn store(&self, name: &InstallationName) -> Result<(), String> {
        atomic_file::replace(&self.path, name.encode().as_bytes())
            .map_err(|error| format!("{} cannot be written: {error}", self.path.display()))
    }

    fn remove(&self) -> Result<(), String> {
        // On a read-only file system, even the removal of a missing file fails.
        if !self.path.exists() {
            return Ok(());
        }
        atomic_file::remove(&self.path)
            .map_err(|error| format!("{} cannot be removed: {error}", self.path.display()))
    }
}
