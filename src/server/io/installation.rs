//! Checks at startup that the server's state belongs to the configured installation, or restores it.

use super::ServerError;
use crate::base::config::server::ServerConfig;
use crate::base::model::installation::InstallationName;
use crate::server::io::disk::map_file::MapFileError;
use crate::server::io::disk::state_file::StateFile;
use crate::server::supervision::state::{Record, restore};
use slog::Logger;

pub(super) fn verify(
    config: &ServerConfig,
    state: &mut StateFile,
    record: Option<&mut Record>,
    logger: &Logger,
) -> Result<(), ServerError> {
    let (configured, restore_from) =
        (config.installation.as_ref(), config.restore_from_installation.as_ref());
    state.set_configured_role(config.replicaof.clone());
    let file = state.installation_file();
    file.verify(configured, restore_from, logger, |name| reset_files(state, record, name))
        .map_err(ServerError)
}

fn reset_files(
    state: &mut StateFile,
    record: Option<&mut Record>,
    name: &InstallationName,
) -> Result<(), String> {
    let map_file = state.map_file();
    match map_file.read() {
        Ok(None) => {}
        Ok(Some(mut map)) => {
            restore::reset_map(&mut map, name);
            map_file.store(Some(&map.encode()))?;
        }
        // The other servers have the map too.
        Err(MapFileError::Damaged(_)) => map_file.store(None)?,
        Err(MapFileError::Newer(why)) => return Err(why),
    }
    // A released server's stored master is in the original. In its configured role, it could instead be
    // overwritten by an older copy, so it starts as a master.
    let Some(record) = record else { return state.release(None) };
    let seed = getrandom::u64().map_err(|error| format!("the system has no entropy: {error}"))?;
    state.set_group_id(Some(restore::reset_record(record, name, seed)));
    state.keep(record)
}
