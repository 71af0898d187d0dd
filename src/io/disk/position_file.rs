//! `vedette-PORT.position`: written at a clean shutdown and removed at the next start. Without it, a server starts
//! as after a crash.

use super::atomic_file;
use crate::server::persistence::integrity::ShutdownPosition;
use std::path::{Path, PathBuf};

const BYTES_MAX: u64 = 4096;

#[derive(Clone, Debug)]
pub(crate) struct PositionFile {
    path: PathBuf,
}

impl PositionFile {
    pub(super) fn beside(state_file: &Path) -> PositionFile {
        PositionFile { path: state_file.with_extension("position") }
    }

    pub(crate) fn read(&self) -> Result<Option<ShutdownPosition>, String> {
        let path = self.path.display();
        let bytes = atomic_file::read(&self.path, BYTES_MAX)
            .map_err(|error| format!("{path} cannot be read: {error}"))?;
        let Some(bytes) = bytes else { return Ok(None) };
        let position = ShutdownPosition::decode(&String::from_utf8_lossy(&bytes));
        position.map(Some).ok_or_else(|| format!("{path} is damaged or from a newer version"))
    }

    pub(crate) fn store(&self, position: &ShutdownPosition) -> Result<(), String> {
        atomic_file::replace(&self.path, position.encode().as_bytes())
            .map_err(|error| format!("{} cannot be written: {error}", self.path.display()))
    }

    pub(crate) fn remove(&self) -> Result<(), String> {
        atomic_file::remove(&self.path)
            .map_err(|error| format!("{} cannot be removed: {error}", self.path.display()))
    }
}
