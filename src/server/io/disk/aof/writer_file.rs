//! The file that names the process whose fsynced writes are all in the AOF. After a power cut, the sentinels count a
//! disk only with this proof, because a repaired or replaced AOF is as valid as a complete one.
//!
//! Whatever can shorten or replace the AOF while no server runs removes the file first. Without the file, the
//! sentinels wait for the other servers.

use super::Folder;
use crate::base::model::RunId;
use crate::io::disk::atomic_file;
use std::io;
use std::path::PathBuf;

const HEADER: &str = "vedette-aof-writer 1\n";
const BYTES_MAX: u64 = 128;

#[derive(Clone)]
pub(crate) struct WriterFile(PathBuf);

impl WriterFile {
    /// It is outside the directory, so that a restored copy of the directory does not bring it back.
    pub(crate) fn of(folder: &Folder) -> Self {
        WriterFile(folder.lock_path().with_extension("writer"))
    }

    /// `None` also for a file that is unreadable or of another version.
    pub(crate) fn read(&self) -> Option<RunId> {
        let text = String::from_utf8(atomic_file::read(&self.0, BYTES_MAX).ok()??).ok()?;
        RunId::parse(text.strip_prefix(HEADER)?.strip_suffix('\n')?)
    }

    pub(crate) fn write(&self, run_id: &RunId) -> io::Result<()> {
        atomic_file::replace(&self.0, format!("{HEADER}{run_id}\n").as_bytes())
    }

    pub(crate) fn remove(&self) -> io::Result<()> {
        // On a read-only file system, even a missing file cannot be removed.
        if self.0.exists() { atomic_file::remove(&self.0) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_whole_file_of_version_1_names_a_process() {
        let dir = tempfile::tempdir().unwrap();
        let file = WriterFile::of(&Folder::new(dir.path().join("appendonlydir"), "appendonly.aof"));
        let path = dir.path().join("appendonlydir.appendonly.aof.writer");
        let fixture = include_bytes!("../../../../../tests/released/level-9/appendonly.writer");
        for length in 0..=fixture.len() {
            std::fs::write(&path, &fixture[..length]).unwrap();
            assert_eq!(file.read().is_some(), length == fixture.len());
        }
        file.write(&file.read().unwrap()).unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), fixture);
        file.remove().unwrap();
        assert_eq!(file.read(), None);
    }
}
