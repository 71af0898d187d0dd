//! The directory of a local fleet. A lock allows one fleet at a time, and a temporary directory is removed
//! afterwards.

use crate::client::Failure;
use std::fs::File;
use std::path::{Path, PathBuf};

pub(in crate::deploy) struct FleetDir {
    /// Absolute path of the directory.
    pub(in crate::deploy) dir: PathBuf,
    is_temporary: bool,
    /// Held as long as the fleet may run.
    _lock: File,
}

impl FleetDir {
    pub(in crate::deploy) fn open(wanted: Option<&Path>) -> Result<Self, Failure> {
        let dir = wanted.map_or_else(
            || {
                let name = format!("vedette-up-{}-{:08x}", std::process::id(), fastrand::u32(..));
                std::env::temp_dir().join(name)
            },
            Path::to_owned,
        );
        let unusable =
            |error: std::io::Error| Failure::usage(format!("cannot use {}: {error}", dir.display()));
        std::fs::create_dir_all(&dir).map_err(unusable)?;
        let dir = dir.canonicalize().map_err(unusable)?;
        let lock = File::create(dir.join("fleet.lock"))?;
        lock.try_lock().map_err(|_| {
            Failure::new(format!(
                "another `vedette up` runs in {}; stop it or give another --dir",
                dir.display()
            ))
        })?;
        Ok(FleetDir { dir, is_temporary: wanted.is_none(), _lock: lock })
    }

    /// Keeps the directory, because an error message refers to its logs.
    pub(in crate::deploy) fn keep(&mut self) {
        self.is_temporary = false;
    }

    /// Removes a temporary directory. All processes must have exited.
    pub(in crate::deploy) fn clean_up(self) -> Result<(), Failure> {
        if !self.is_temporary {
            return Ok(());
        }
        let dir = self.dir.display();
        std::fs::remove_dir_all(&self.dir)
            .map_err(|error| Failure::new(format!("cannot remove {dir}: {error}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temporary_directory_is_removed_unless_kept() {
        let fleet_dir = FleetDir::open(None).unwrap();
        let dir = fleet_dir.dir.clone();
        assert!(dir.exists());
        fleet_dir.clean_up().unwrap();
        assert!(!dir.exists());
        let mut fleet_dir = FleetDir::open(None).unwrap();
        let dir = fleet_dir.dir.clone();
        fleet_dir.keep();
        fleet_dir.clean_up().unwrap();
        assert!(dir.exists());
        std::fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn named_directory_is_kept_and_locked() {
        let named = tempfile::tempdir().unwrap();
        let fleet_dir = FleetDir::open(Some(named.path())).unwrap();
        let second = FleetDir::open(Some(named.path())).err().unwrap();
        assert!(second.message.contains("another `vedette up`"), "{}", second.message);
        fleet_dir.clean_up().unwrap();
        assert!(named.path().exists());
        FleetDir::open(Some(named.path())).unwrap();
    }
}
