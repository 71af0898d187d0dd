//! Shows the server which lines its files have for users at this moment. It needs them to tell whether an edit that it
//! has not loaded came before or after a change of the group. Also compares those files with `requirepass-file`.

use crate::base::config::Secret;
use crate::base::config::server::ServerConfig;
use crate::base::session::acl::{self, Acl};
use crate::io::disk::config_files;
use crate::io::secrets::{acl_file, secret_file};
use crate::server::{Lines, OnDisk, ReadOnDisk};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// `None` if the users come from flags or variables.
pub(super) fn reader(config: &ServerConfig) -> Option<ReadOnDisk> {
    if let Some(path) = &config.aclfile {
        let path = config.dir.join(path);
        return Some(when_changed(vec![path.clone()], move || {
            Some(Lines::of(acl::definitions_in(&acl_file::read(&path).ok()?)))
        }));
    }
    let path = std::path::absolute(config.file.as_ref()?).ok()?;
    let (users, paths) = read_configuration(&path)?;
    (users == config.users).then(|| {
        when_changed(paths, move || Some(Lines::of(read_configuration(&path)?.0.iter().map(Secret::expose))))
    })
}

/// `None` without a password file or such a line, and if a file is unusable, which other checks report.
pub(crate) fn default_line_lacks_password(config: &ServerConfig) -> Option<bool> {
    let logger = slog::Logger::root(slog::Discard, slog::o!());
    let password = secret_file::read_password("", config.requirepass_file.as_ref()?, &logger).ok()?;
    let users = match &config.aclfile {
        Some(path) => Acl::default().parse_file(&acl_file::read(path).ok()?, ""),
        None => Acl::default().parse_definitions(config.users.iter().map(Secret::expose)),
    };
    Some(!users.ok()?.get("default")?.lists_password(&password.expose_bytes()))
}

/// The `user` lines of a configuration file, and the paths of that file and those that it includes.
fn read_configuration(path: &Path) -> Option<(Vec<Secret>, Vec<PathBuf>)> {
    let paths = std::cell::RefCell::new(Vec::new());
    let read = |path: &Path| {
        let files = config_files::read(path)?;
        paths.borrow_mut().extend(files.iter().map(|file| PathBuf::from(&file.name)));
        Ok(files)
    };
    let users = ServerConfig::said_by(&read(path).ok()?.first()?.text, &read).users;
    Some((users, paths.into_inner()))
}

fn when_changed(paths: Vec<PathBuf>, read: impl Fn() -> Option<Lines> + Send + Sync + 'static) -> ReadOnDisk {
    let version =
        |path: &PathBuf| path.metadata().ok().map(|it| (it.ino(), it.len(), it.ctime(), it.ctime_nsec()));
    let mut known = Vec::new();
    Box::new(move || {
        let versions = Vec::from_iter(paths.iter().map(version));
        if versions == known {
            return OnDisk::AsBefore;
        }
        let lines = read();
        known = if lines.is_some() { versions } else { Vec::new() };
        lines.map_or(OnDisk::Unknown, OnDisk::Lines)
    })
}
