//! Finds the directives that were edited in the configuration file after the start, and are not in force.

use crate::base::config::server::ServerConfig;
use crate::base::config::server::directives::{DIRECTIVES, Directive};
use crate::base::stdx::digest::digest;
use crate::io::disk::config_files;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The sentinels assign the role, and edited users have rules of their own.
const IGNORED: [&str; 3] = ["replicaof", "initial-master", "user"];

/// Names the file that operators edit, if the server was started with a copy of it, such as a systemd credential.
const SOURCE_VARIABLE: &str = "VEDETTE_CONFIG_SOURCE";

/// The inode, size and change time of a file.
type Version = Option<(u64, u64, i64, i64)>;

/// Values are kept as digests, in the order of [`DIRECTIVES`], because some are passwords.
pub(super) struct EditedFile {
    path: PathBuf,
    /// That file and those that it includes, as they were last read.
    versions: Vec<(PathBuf, Version)>,
    values: Vec<u64>,
    /// The file's values at the start, or when they were last seen in force. A flag or CONFIG SET may differ from them.
    accepted: Vec<u64>,
    invalid_place: Option<String>,
}

impl EditedFile {
    /// `None` without a regular file. A pipe cannot be read twice.
    pub(super) fn new(config: &ServerConfig) -> Option<Self> {
        let source = std::env::var_os(SOURCE_VARIABLE).map(PathBuf::from).or_else(|| config.file.clone());
        let path = std::path::absolute(source.filter(|path| path.is_file())?).ok()?;
        let mut file = EditedFile {
            path,
            versions: Vec::new(),
            values: Vec::new(),
            accepted: Vec::new(),
            invalid_place: None,
        };
        file.read()?;
        Some(EditedFile { accepted: file.values.clone(), invalid_place: None, ..file })
    }

    /// Reads the files again if one has changed. If they are unreadable, the last values stay.
    pub(super) fn refresh(&mut self) {
        if self.versions.iter().any(|(path, known)| version(path) != *known) {
            self.read();
        }
    }

    fn read(&mut self) -> Option<()> {
        let versions = std::cell::RefCell::new(Vec::new());
        let read = |path: &Path| {
            // Taken first, so that an edit during the read is found by the next check.
            versions.borrow_mut().push((path.to_owned(), version(path)));
            let files = config_files::read(path)?;
            let matched = files.iter().map(|file| PathBuf::from(&file.name)).filter(|name| name != path);
            versions.borrow_mut().extend(matched.map(|name| (name.clone(), version(&name))));
            Ok(files)
        };
        let file = read(&self.path).ok()?.into_iter().next()?;
        let config = ServerConfig::said_by(&file.text, &read);
        self.invalid_place = ServerConfig::invalid_place(&file.text, &file.name, &config_files::read);
        self.values = DIRECTIVES.iter().map(|directive| value(directive, &config)).collect();
        self.versions = versions.into_inner();
        Some(())
    }

    pub(super) fn not_in_force(&mut self, running: &ServerConfig) -> Vec<String> {
        if let Some(place) = &self.invalid_place {
            let place = place.rsplit('/').next().unwrap_or(place);
            return vec![format!("{place}, with which a restart would fail")];
        }
        let mut names = Vec::new();
        for ((directive, in_file), accepted) in DIRECTIVES.iter().zip(&self.values).zip(&mut self.accepted) {
            if in_file == accepted
                || IGNORED.contains(&directive.name)
                || *in_file == value(directive, running)
            {
                *accepted = *in_file;
            } else {
                names.push(directive.name.to_owned());
            }
        }
        names
    }
}

fn value(directive: &Directive, config: &ServerConfig) -> u64 {
    digest((directive.get)(config))
}

fn version(path: &Path) -> Version {
    path.metadata().ok().map(|it| (it.ino(), it.len(), it.ctime(), it.ctime_nsec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_edit_that_the_server_lacks_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let (path, included) = (dir.path().join("server.conf"), dir.path().join("more.conf"));
        std::fs::write(&path, format!("hz 20\ninclude {}\n", included.display())).unwrap();
        std::fs::write(&included, "maxmemory 1gb\n").unwrap();
        let running = |text: &str| ServerConfig::said_by(text, &config_files::read);
        let mut file = EditedFile::new(&ServerConfig { file: Some(path), ..running("") }).unwrap();
        for (edited, in_force, expected) in [
            ("# A comment\nmaxmemory 1024mb\nreplicaof a 1\n", "hz 30", &[][..]),
            ("maxmemory 2gb\n", "maxmemory 1gb", &["maxmemory"]),
            ("maxmemory 2gb\n", "maxmemory 2gb", &[]),
            // A later CONFIG SET is no edit of the file.
            ("maxmemory 2gb\n", "maxmemory 3gb", &[]),
            ("maxmemory 2 gb\n", "maxmemory 3gb", &["more.conf line 1, with which a restart would fail"]),
            ("", "maxmemory 3gb", &["maxmemory"]),
        ] {
            std::fs::write(&included, edited).unwrap();
            file.refresh();
            assert_eq!(file.not_in_force(&running(in_force)), expected, "{edited:?} with {in_force}");
        }
    }
}
