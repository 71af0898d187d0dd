//! The AOF directory: file names, the manifest, creation of a new AOF, and removal of leftover files.
//!
//! If any step is interrupted, the next start can continue from the files on disk. Does not depend on the
//! contents of the AOF.

use super::manifest::{self, Manifest, Part};
use crate::io::disk::atomic_file::{self, Replaced};
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The first bytes of an RDB file of Redis and of Valkey.
const MAGICS: [&[u8]; 2] = [b"REDIS", b"VALKE"];

/// Why the manifest could not be used. The cases have different remedies.
#[derive(Debug)]
pub(crate) enum ManifestError {
    Newer(String),
    Unreadable(String),
    Damaged(String),
}

/// Same mode as Redis: backups may run as another user in the group, and the umask restricts access.
pub(super) const MODE: u32 = 0o644;

/// The format of a base file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BaseKind {
    Snapshot,
    Commands,
}

impl BaseKind {
    fn suffix(self) -> &'static str {
        match self {
            BaseKind::Snapshot => "rdb",
            BaseKind::Commands => "aof",
        }
    }

    /// Detects the format from the file's first bytes.
    pub(super) fn of(path: &Path) -> io::Result<BaseKind> {
        let mut magic = Vec::new();
        File::open(path)?.take(MAGICS[0].len() as u64).read_to_end(&mut magic)?;
        Ok(if MAGICS.contains(&magic.as_slice()) { BaseKind::Snapshot } else { BaseKind::Commands })
    }
}

/// The AOF directory and the prefix of its file names.
#[derive(Clone, Debug)]
pub struct Folder {
    dir: PathBuf,
    stem: String,
}

impl Folder {
    pub(crate) fn new(dir: PathBuf, stem: &str) -> Self {
        Folder { dir, stem: stem.to_owned() }
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    pub(crate) fn manifest_path(&self) -> PathBuf {
        self.path(&format!("{}.manifest", self.stem))
    }

    /// Temporary path of a new base file until it is installed.
    pub(crate) fn new_base_path(&self) -> PathBuf {
        self.path(&format!("temp-{}.base.rdb", self.stem))
    }

    pub(super) fn new_increment_path(&self) -> PathBuf {
        self.path(&format!("temp-{}.incr.aof", self.stem))
    }

    /// Exists while the first AOF is installed, to distinguish a manifest that was never written from a lost one.
    fn creation_marker_path(&self) -> PathBuf {
        self.path(&format!("temp-{}.creating", self.stem))
    }

    /// Call it before a base file gets its final name.
    pub(super) fn begin_install(&self) -> io::Result<()> {
        if self.has_files() || self.manifest_path().exists() {
            return Ok(());
        }
        create(&self.creation_marker_path())?;
        sync_dir(&self.dir)
    }

    /// Writes the manifest that lists the new base file.
    pub(super) fn finish_install(&self, manifest: &Manifest) -> io::Result<()> {
        self.write_manifest(manifest)??;
        // The AOF is complete, and the next start removes a marker that is left.
        let _ = remove(&self.creation_marker_path());
        Ok(())
    }

    /// Whether the directory has files that a manifest once listed.
    pub(crate) fn needs_manifest(&self) -> bool {
        self.has_files() && !self.creation_marker_path().exists()
    }

    /// Same naming as Redis: the extension gives the format.
    pub(super) fn base_name(&self, seq: u64, kind: BaseKind) -> String {
        format!("{}.{seq}.base.{}", self.stem, kind.suffix())
    }

    pub(super) fn increment_name(&self, seq: u64) -> String {
        format!("{}.{seq}.incr.aof", self.stem)
    }

    pub(crate) fn create(&self) -> io::Result<()> {
        fs::create_dir_all(&self.dir)?;
        sync_dir(self.dir.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new(".")))
    }

    /// Returns `None` if there is no AOF.
    pub(crate) fn manifest(&self) -> Result<Option<Manifest>, String> {
        self.read_manifest().map_err(
            |(ManifestError::Newer(why) | ManifestError::Unreadable(why) | ManifestError::Damaged(why))| why,
        )
    }

    pub(crate) fn read_manifest(&self) -> Result<Option<Manifest>, ManifestError> {
        let path = self.manifest_path();
        let bytes = atomic_file::read(&path, manifest::BYTES_MAX).map_err(|error| {
            ManifestError::Unreadable(format!("{} cannot be read ({error})", path.display()))
        })?;
        let Some(bytes) = bytes else { return Ok(None) };
        let text = String::from_utf8_lossy(&bytes);
        if let Some(found) = manifest::newer_version(&text) {
            return Err(ManifestError::Newer(format!(
                "{} has version {found}, which is newer than this version reads ({}): upgrade Vedette",
                path.display(),
                manifest::VERSION
            )));
        }
        Manifest::parse(&text)
            .map(Some)
            .map_err(|what| ManifestError::Damaged(format!("{} is damaged: {what}", path.display())))
    }

    /// Whether the directory has AOF files, listed in a manifest or not.
    pub(crate) fn has_files(&self) -> bool {
        self.file_names().next().is_some()
    }

    fn file_names(&self) -> impl Iterator<Item = String> {
        let names = fs::read_dir(&self.dir)
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.file_name().to_string_lossy().into_owned());
        names.filter(|name| {
            name.starts_with(&format!("{}.", self.stem)) && (name.ends_with(".aof") || name.ends_with(".rdb"))
        })
    }

    /// Stands in for a lost manifest, so that the next base file replaces all files and reuses no name.
    pub(crate) fn manifest_from_names(&self) -> Manifest {
        let part = |name: String| {
            Some(Part { seq: name.get(self.stem.len() + 1..)?.rsplitn(3, '.').nth(2)?.parse().ok()?, name })
        };
        let mut parts: Vec<Part> = self.file_names().filter_map(part).collect();
        parts.sort_by_key(|part| part.seq);
        let (increments, mut history): (Vec<_>, Vec<_>) =
            parts.into_iter().partition(|part| part.name.ends_with(".incr.aof"));
        Manifest { base: history.pop(), increments, history }
    }

    /// The manifest file and all files that it lists.
    pub(crate) fn paths(&self, manifest: &Manifest) -> Vec<PathBuf> {
        let parts = manifest.parts().chain(&manifest.history);
        parts.map(|part| self.path(&part.name)).chain([self.manifest_path()]).collect()
    }

    /// The lock file is outside the directory, which must contain only files that Redis recognises.
    pub(crate) fn lock_path(&self) -> PathBuf {
        let mut path = self.dir.as_os_str().to_owned();
        path.push(format!(".{}.lock", self.stem));
        path.into()
    }

    pub(super) fn write_manifest(&self, manifest: &Manifest) -> Replaced {
        atomic_file::replace_with_mode(&self.manifest_path(), manifest.text().as_bytes(), MODE)
    }

    /// Creates the first AOF. `base` writes the base file to the given path.
    pub(crate) fn begin(
        &self,
        kind: BaseKind,
        base: impl FnOnce(&Path) -> io::Result<()>,
    ) -> io::Result<Manifest> {
        self.create()?;
        self.remove_temporary_parts()?;
        self.begin_install()?;
        let part = Part { name: self.base_name(1, kind), seq: 1 };
        let path = self.path(&part.name);
        // A base file without a manifest is left over from an interrupted attempt.
        remove(&path)?;
        base(&path)?;
        File::open(&path)?.sync_all()?;
        let first = Part { name: self.increment_name(1), seq: 1 };
        create(&self.path(&first.name))?;
        sync_dir(&self.dir)?;
        let manifest = Manifest { base: Some(part), increments: vec![first], history: Vec::new() };
        self.finish_install(&manifest)?;
        Ok(manifest)
    }

    /// Converts the single-file AOF of Redis before version 7 into the base file of a multi-part AOF.
    pub(crate) fn take_over(&self, old: &Path, name: &str) -> io::Result<Manifest> {
        self.create()?;
        let base = Part { name: name.to_owned(), seq: 1 };
        let manifest = Manifest { base: Some(base), ..Manifest::default() };
        // Write the manifest first: after a crash, the file is found at its old path and the move is
        // repeated.
        self.write_manifest(&manifest)??;
        fs::rename(old, self.path(name))?;
        sync_dir(&self.dir)?;
        Ok(manifest)
    }

    /// Removes the leftovers of an interrupted rewrite and, unless they are kept, the history files.
    pub(crate) fn clean(&self, manifest: &mut Manifest, keeps_history: bool) -> io::Result<()> {
        remove(&self.creation_marker_path())?;
        self.remove_temporary_parts()?;
        if !keeps_history && !manifest.history.is_empty() {
            self.delete_history(manifest)?;
        }
        Ok(())
    }

    fn remove_temporary_parts(&self) -> io::Result<()> {
        remove(&self.new_base_path())?;
        remove(&self.new_increment_path())
    }

    pub(super) fn delete_history(&self, manifest: &mut Manifest) -> io::Result<()> {
        for part in &manifest.history {
            remove(&self.path(&part.name))?;
        }
        let next = Manifest { history: Vec::new(), ..manifest.clone() };
        self.write_manifest(&next)??;
        *manifest = next;
        Ok(())
    }

    /// Total size of the base and incremental files in the manifest.
    pub(crate) fn bytes_of(&self, manifest: &Manifest) -> u64 {
        manifest.parts().map(|part| fs::metadata(self.path(&part.name)).map_or(0, |data| data.len())).sum()
    }
}

pub(super) fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

pub(super) fn create(path: &Path) -> io::Result<File> {
    // A leftover file may have a hard link among the kept damaged files.
    remove(path)?;
    File::options().write(true).create(true).truncate(true).mode(MODE).open(path)
}

pub(super) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}
