//! `vedette-PORT.slots`: the last slot map of a server in cluster mode. After a restart it lets the server refuse
//! older maps and those of other clusters. Sentinels send the map again, so losing the file loses no data.

use crate::base::model::cluster::{BadMap, ClusterMap};
use crate::io::disk::atomic_file;
use crate::server::cluster::MAP_BYTES_MAX;
use std::path::{Path, PathBuf};

#[derive(Clone, Debug)]
pub(crate) struct MapFile {
    path: PathBuf,
}

#[derive(Debug)]
pub(crate) enum MapFileError {
    /// The server can start without the file.
    Damaged(String),
    /// A newer version wrote the file, so this one may misread the data files too.
    Newer(String),
}

impl MapFile {
    pub(super) fn beside(state_file: &Path) -> MapFile {
        MapFile { path: state_file.with_extension("slots") }
    }

    /// Takes over the file of another port, if it exists.
    pub(super) fn take_over(&self, other: &MapFile) -> Result<(), String> {
        match std::fs::rename(&other.path, &self.path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(format!("{} cannot be renamed: {error}", other.path.display()))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn read(&self) -> Result<Option<ClusterMap>, MapFileError> {
        let path = self.path.display();
        let bytes = atomic_file::read(&self.path, MAP_BYTES_MAX as u64)
            .map_err(|error| MapFileError::Damaged(format!("{path} cannot be read: {error}")))?;
        bytes.map(|bytes| ClusterMap::decode(&bytes)).transpose().map_err(|error| match error {
            BadMap::Newer(_) => MapFileError::Newer(format!("{path}: {error}")),
            BadMap::Invalid(_) => MapFileError::Damaged(format!("{path} is damaged: {error}")),
        })
    }

    /// Replaces the file with an encoded map, or removes it.
    pub(crate) fn store(&self, map: Option<&[u8]>) -> Result<(), String> {
        let result = match map {
            Some(bytes) => atomic_file::replace(&self.path, bytes),
            None => atomic_file::remove(&self.path),
        };
        result.map_err(|error| format!("{} cannot be updated: {error}", self.path.display()))
    }
}
