//! This host's files, in the layout that `vedette init` installs. Every file is replaced atomically, so a
//! daemon never reads half of one.

use super::installed::include_reader;
use crate::base::config::edit::{ConfigText, Syntax};
use crate::base::config::limits::FILE_BYTES_MAX;
use crate::base::stdx::byte_text;
use crate::client::Failure;
use crate::io::disk::{atomic_file, text_file};
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

pub(in crate::deploy) struct Host {
    dir: PathBuf,
    /// Names of the `server-*.conf` files.
    pub(in crate::deploy) servers: Vec<String>,
    /// Names of the `sentinel-*.yaml` files.
    pub(in crate::deploy) sentinels: Vec<String>,
    /// Names of the `proxy-*.env` files.
    pub(in crate::deploy) proxies: Vec<String>,
    /// Names of the `archive-*.env` files.
    pub(in crate::deploy) archivers: Vec<String>,
}

impl Host {
    pub(in crate::deploy) fn open(dir: &Path) -> Result<Self, Failure> {
        let failed = |error: io::Error| failure("read", dir, &error);
        let mut names = Vec::new();
        for entry in fs::read_dir(dir).map_err(failed)? {
            names.extend(entry.map_err(failed)?.file_name().into_string());
        }
        names.sort();
        let matching = |start: &str, end: &str| -> Vec<String> {
            names.iter().filter(|name| name.starts_with(start) && name.ends_with(end)).cloned().collect()
        };
        let (servers, sentinels) = (matching("server-", ".conf"), matching("sentinel-", ".yaml"));
        if servers.is_empty() && sentinels.is_empty() {
            return Err(Failure::usage(format!(
                "{} has no server-PORT.conf or sentinel-N.yaml; run this on a host that `vedette init` installed",
                dir.display()
            )));
        }
        let (proxies, archivers) = (matching("proxy-", ".env"), matching("archive-", ".env"));
        Ok(Host { dir: std::path::absolute(dir).map_err(failed)?, servers, sentinels, proxies, archivers })
    }

    /// The unit that reads a daemon's file, such as `vedette-server@6379` for `server-6379.conf`.
    pub(in crate::deploy) fn unit_of(file: &str) -> Option<String> {
        Some(format!("vedette-{}", file.rsplit_once('.')?.0.replacen('-', "@", 1)))
    }

    pub(in crate::deploy) fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// The text, in the form of `base::stdx::byte_text`.
    pub(in crate::deploy) fn read(&self, name: &str) -> Result<String, Failure> {
        read(&self.path(name))
    }

    /// The files of the servers and sentinels, with their names.
    pub(in crate::deploy) fn daemon_files(&self) -> Result<Vec<(&String, ConfigText)>, Failure> {
        let servers = self.servers.iter().map(|name| Ok((name, self.server_file(name)?)));
        let sentinels =
            self.sentinels.iter().map(|name| Ok((name, ConfigText::new(Syntax::Yaml, self.read(name)?))));
        servers.chain(sentinels).collect()
    }

    pub(in crate::deploy) fn server_file(&self, name: &str) -> Result<ConfigText, Failure> {
        Ok(ConfigText::new(Syntax::RedisConf(include_reader(&self.dir, true)), self.read(name)?))
    }

    pub(in crate::deploy) fn write(&self, name: &str, text: &str) -> Result<(), Failure> {
        let (path, bytes) = (self.path(name), byte_text::decode(text));
        let written = match path.exists() {
            true => atomic_file::replace_preserving_metadata(&path, &bytes),
            false => self.create(&path, &bytes),
        };
        written.map_err(|error| failure("write", &path, &error))
    }

    /// Lets a step fail before it has changed a running server.
    pub(in crate::deploy) fn check_writable(&self) -> Result<(), Failure> {
        rustix::fs::access(&self.dir, rustix::fs::Access::WRITE_OK)
            .map_err(|errno| failure("write", &self.dir, &errno.into()))
    }

    /// The daemons read the file through the group that owns `secrets/`.
    fn create(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let group = fs::metadata(self.path("secrets"))?.gid();
        let share = |path: &Path, mode: u32| {
            chown(path, None, Some(group))?;
            fs::set_permissions(path, fs::Permissions::from_mode(mode))
        };
        if let Some(parent) = path.parent().filter(|parent| !parent.exists()) {
            fs::create_dir(parent)?;
            share(parent, 0o750)?;
        }
        atomic_file::replace(path, bytes)?;
        share(path, 0o640)
    }
}

pub(in crate::deploy) fn read(path: &Path) -> Result<String, Failure> {
    text_file::read_file_or_variable(path, FILE_BYTES_MAX).map_err(|error| failure("read", path, &error))
}

fn failure(verb: &str, path: &Path, error: &io::Error) -> Failure {
    let remedy = if error.kind() == ErrorKind::PermissionDenied { "; use sudo" } else { "" };
    Failure::usage(format!("cannot {verb} {}: {error}{remedy}", path.display()))
}
