//! `vedette-PORT.position`: written at a clean shutdown and removed at the next start. Without it, a server starts
//! as after a crash. `vedette-PORT.saved` is written with it if the data files have every write.

use crate::io::disk::atomic_file;
use crate::server::persistence::integrity::ShutdownPosition;
use std::io;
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
        let position = position.ok_or_else(|| format!("{path} is damaged or from a newer version"))?;
        // Without the proof, the sentinels only wait for more servers.
        let proof = atomic_file::read(&self.proof_path(), BYTES_MAX).ok().flatten().unwrap_or_default();
        Ok(Some(position.with_saved_by(&String::from_utf8_lossy(&proof))))
    }

    pub(crate) fn store(&self, position: &ShutdownPosition) -> Result<(), String> {
        let write = |path: &Path, text: String| {
            atomic_file::replace(path, text.as_bytes())
                .map_err(|error| format!("{} cannot be written: {error}", path.display()))
        };
        write(&self.path, position.encode())?;
        position.encode_saved_by().map_or(Ok(()), |proof| write(&self.proof_path(), proof))
    }

    pub(crate) fn remove(&self) -> Result<(), String> {
        [self.proof_path(), self.path.clone()].iter().filter(|path| path.exists()).try_for_each(|path| {
            atomic_file::remove(path)
                .map_err(|error| format!("{} cannot be removed: {error}", path.display()))
        })
    }

    /// Makes the next start in this directory like one after a crash.
    pub(crate) fn remove_all(dir: &Path) -> io::Result<()> {
        for entry in Path::new(".").join(dir).read_dir()? {
            let path = entry?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            if name.starts_with("vedette") && name.ends_with(".position") {
                PositionFile { path }.remove().map_err(io::Error::other)?;
            }
        }
        Ok(())
    }

    fn proof_path(&self) -> PathBuf {
        self.path.with_extension("saved")
    }
}
