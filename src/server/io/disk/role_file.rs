//! `vedette-PORT.role`: the role of a server that was released from supervision, if it differs from the
//! configured role.

use crate::base::model::Address;
use crate::io::disk::atomic_file;
use crate::server::supervision::state::ReleasedRole;
use std::path::PathBuf;

const BYTES_MAX: u64 = 4096;

#[derive(Debug)]
pub(crate) struct RoleFile {
    path: PathBuf,
    /// The `replicaof` value that the next start will read from the configuration.
    configured: Option<Address>,
}

impl RoleFile {
    pub(crate) fn new(path: PathBuf) -> Self {
        RoleFile { path, configured: None }
    }

    /// Replaces `replicaof` by the stored role. A file that no longer applies is removed.
    pub(crate) fn load(
        &mut self,
        replicaof: &mut Option<Address>,
        is_supervised: bool,
    ) -> Result<(), String> {
        self.configured.clone_from(replicaof);
        let path = self.path.display();
        let bytes = atomic_file::read(&self.path, BYTES_MAX)
            .map_err(|error| format!("{path} cannot be read: {error}"))?;
        let Some(bytes) = bytes else { return Ok(()) };
        let role = ReleasedRole::decode(&String::from_utf8_lossy(&bytes)).map_err(|why| {
            format!(
                "{path} {why}. Set replicaof to the role that this server should have, and remove the file"
            )
        })?;
        if is_supervised || !role.applies_to(replicaof.as_ref()) {
            return self.remove();
        }
        *replicaof = role.into_master();
        Ok(())
    }

    pub(crate) fn set_configured(&mut self, replicaof: Option<Address>) {
        self.configured = replicaof;
    }

    pub(crate) fn store(&self, master: Option<Address>) -> Result<(), String> {
        let Some(role) = ReleasedRole::new(self.configured.clone(), master) else { return self.remove() };
        atomic_file::replace(&self.path, role.encode().as_bytes())
            .map_err(|error| format!("{} cannot be written: {error}", self.path.display()))
    }

    pub(crate) fn remove(&self) -> Result<(), String> {
        atomic_file::remove(&self.path)
            .map_err(|error| format!("{} cannot be removed: {error}", self.path.display()))
    }
}
