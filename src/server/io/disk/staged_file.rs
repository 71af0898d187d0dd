//! The staged data of a restore: the RDB file `vedette-PORT.restore-ID`, or `vedette-PORT.restore-ID-merge`. It has
//! that name only once it is verified and synced.

use crate::base::model::restore::RestoreId;
use crate::server::restore::job::LinkedBase;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

const MERGE_SUFFIX: &str = "-merge";

pub(crate) struct StagedFiles {
    dir: PathBuf,
    prefix: String,
}

impl StagedFiles {
    pub(super) fn beside(state_file: &Path) -> Self {
        let stem = state_file.file_stem().unwrap_or_default().to_string_lossy();
        StagedFiles { dir: state_file.with_file_name("."), prefix: format!("{stem}.restore-") }
    }

    pub(crate) fn path(&self, id: RestoreId, merges: bool) -> PathBuf {
        let name = format!("{}{id}{}", self.prefix, if merges { MERGE_SUFFIX } else { "" });
        self.dir.join(name).components().collect()
    }

    /// Includes unfinished files.
    fn suffixes(&self) -> impl Iterator<Item = String> {
        let entries = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        entries.filter_map(|entry| Some(entry.file_name().to_str()?.strip_prefix(&self.prefix)?.to_owned()))
    }

    /// The newest complete file, and whether it is merged.
    pub(crate) fn find(&self) -> Option<(RestoreId, bool)> {
        let parse = |suffix: String| {
            let merged = suffix.strip_suffix(MERGE_SUFFIX);
            Some((merged.unwrap_or(&suffix).parse().ok()?, merged.is_some()))
        };
        self.suffixes().filter_map(parse).max()
    }

    /// Links the staged file to `base`, unless it has bytes after the RDB, which would be read as commands.
    pub(crate) fn link_as_base(&self, rdb_bytes: u64, base: &Path) -> io::Result<Option<LinkedBase>> {
        let Some(path) = self.find().map(|(id, merges)| self.path(id, merges)) else { return Ok(None) };
        let (file, mut magic, mut checksum) = (fs::File::open(&path)?, [0; 9], [0; 8]);
        file.read_exact_at(&mut magic, 0)?;
        file.read_exact_at(&mut checksum, rdb_bytes.saturating_sub(8))?;
        if file.metadata()?.len() != rdb_bytes {
            return Ok(None);
        }
        // A discarded rewrite may have left a file.
        let _ = fs::remove_file(base);
        fs::hard_link(path, base)?;
        Ok(Some(if &magic == b"REDIS0010" && checksum != [0; 8] {
            LinkedBase::Portable
        } else {
            LinkedBase::Temporary
        }))
    }

    pub(crate) fn remove_all(&self) -> io::Result<()> {
        self.suffixes()
            .try_for_each(|suffix| fs::remove_file(self.dir.join(format!("{}{suffix}", self.prefix))))
    }

    /// `None` if the file system does not report its size.
    pub(crate) fn free_bytes(&self) -> Option<u64> {
        let stats = rustix::fs::statvfs(&self.dir).ok().filter(|stats| stats.f_blocks > 0)?;
        Some(stats.f_bavail.saturating_mul(stats.f_frsize))
    }
}
