//! The existing host whose settings and secrets a command uses: this machine, or else one in the fleet's folder.
//! Rotations and edits change only the installed files, so those are preferred.

use super::server_settings::ZONE;
use crate::base::config::cli::CliConfig;
use crate::base::config::edit::{ConfigText, Syntax};
use crate::base::config::limits::FILE_BYTES_MAX;
use crate::base::config::policy::is_zone;
use crate::base::config::server::{Reader, ServerConfig};
use crate::base::model::NodeId;
use crate::base::stdx::text::shell_word;
use crate::client::Failure;
pub(super) use crate::deploy::config_files::installed::INSTALLED;
use crate::deploy::config_files::installed::include_reader;
use crate::deploy::init::authority;
use crate::deploy::init::host::Host;
use crate::deploy::init::layout;
use crate::io::disk::text_file;
use crate::io::net::tls::dates;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

/// The files of one host.
pub(super) struct Source {
    dir: PathBuf,
    names: Vec<String>,
    pub(super) id: NodeId,
    pub(super) is_installed: bool,
}

impl Source {
    pub(super) fn find(config_dir: &Path, fleet_dir: &Path) -> Result<Self, Failure> {
        if let Some(installed) = Source::open(config_dir, true)? {
            return Ok(installed);
        }
        let ca = read(&fleet_dir.join(authority::CERTIFICATE_FILE)).unwrap_or_default();
        // The folder with the highest id was written last. That of a removed host misses later renewals.
        let rank =
            |host: &Source| (host.has_valid_certificate(&ca), host.servers().next().is_some(), host.id);
        Source::all_in(fleet_dir)?.into_iter().max_by_key(rank).ok_or_else(|| {
            Failure::usage(format!(
                "{} is not a folder that `vedette init` wrote; name that folder with --dir",
                fleet_dir.display()
            ))
        })
    }

    /// The host folders in the fleet's folder.
    pub(super) fn all_in(fleet_dir: &Path) -> Result<Vec<Self>, Failure> {
        let hosts = list(fleet_dir)?.into_iter().filter(|name| name.parse::<Host>().is_ok());
        hosts.filter_map(|name| Source::open(&fleet_dir.join(name), false).transpose()).collect()
    }

    /// Returns `None` unless `dir` has a sentinel's file.
    pub(super) fn open(dir: &Path, is_installed: bool) -> Result<Option<Self>, Failure> {
        let names = list(dir)?;
        let id = between(&names, "sentinel-", ".yaml").find_map(|id| id.parse::<u32>().ok());
        Ok(id.map(|id| Source { dir: dir.to_owned(), names, id: id.into(), is_installed }))
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    pub(super) fn read(&self, name: &str) -> Result<String, Failure> {
        read(&self.path(name))
    }

    pub(super) fn include_reader(&self) -> Rc<Reader<'static>> {
        include_reader(&self.dir, self.is_installed)
    }

    /// Parses a server's file of this host, with the files that it includes.
    pub(super) fn server_config(&self, text: &str) -> ServerConfig {
        ServerConfig::said_by(text, &*self.include_reader())
    }

    /// The ports that have a `server-PORT.conf`.
    pub(super) fn servers(&self) -> impl Iterator<Item = u16> {
        between(&self.names, "server-", ".conf").filter_map(|port| port.parse().ok())
    }

    /// The groups and clusters that have an `archive-NAME.env`.
    pub(super) fn archives(&self) -> impl Iterator<Item = &str> {
        between(&self.names, "archive-", ".env")
    }

    /// The groups and clusters that have a `proxy-NAME.env`.
    pub(super) fn proxies(&self) -> impl Iterator<Item = &str> {
        between(&self.names, "proxy-", ".env")
    }

    pub(super) fn has_only_sentinel(&self) -> bool {
        self.servers().next().is_none() && self.archives().chain(self.proxies()).next().is_none()
    }

    /// The zone in the sentinel's file.
    pub(super) fn zone(&self) -> Option<String> {
        let text = self.read(&format!("sentinel-{}.yaml", self.id)).ok()?;
        ConfigText::new(Syntax::Yaml, text).get(ZONE).filter(|zone| is_zone(zone))
    }

    pub(super) fn sentinel_port(&self) -> Result<u16, Failure> {
        let text = self.read(&format!("sentinel-{}.yaml", self.id))?;
        Ok(layout::sentinel_port(&ConfigText::new(Syntax::Yaml, text)))
    }

    pub(super) fn cluster_secret(&self) -> Result<String, Failure> {
        match self.is_installed {
            true => read(&self.credential("cluster-secret")),
            false => self.read("secrets/cluster.secret"),
        }
    }

    pub(super) fn archive_credentials(&self, name: &str) -> Result<Option<String>, Failure> {
        let paths = match self.is_installed {
            true => vec![self.credential(&format!("archive-{name}"))],
            false => vec![
                self.path(&format!("secrets/archive-{name}.credentials")),
                self.path("secrets/archive.credentials"),
            ],
        };
        paths.iter().find(|path| path.exists()).map(|path| read(path)).transpose()
    }

    /// The content of `cli.yaml`, with the paths that its files have here.
    pub(super) fn cli_config(&self) -> Result<CliConfig, Failure> {
        let mut config = CliConfig::parse(&self.read("cli.yaml")?).map_err(|_| self.invalid("cli.yaml"))?;
        let CliConfig { password_file, cacert, cert, key, server_password_file, .. } = &mut config;
        for file in [password_file, cacert, cert, key, server_password_file].into_iter().flatten() {
            *file = self.dir.join(file.strip_prefix(INSTALLED).unwrap_or(file));
        }
        Ok(config)
    }

    pub(super) fn invalid(&self, name: &str) -> Failure {
        Failure::usage(format!(
            "{name} is invalid; see the errors with: vedette check {}",
            shell_word(&self.path(name).to_string_lossy())
        ))
    }

    /// Adds the remedy to a failure that an outdated folder can cause.
    pub(super) fn explain(&self, mut failure: Failure) -> Failure {
        if !self.is_installed {
            failure.message += &format!(
                "\nThis used the addresses and secrets in {}. If those have changed, or this machine cannot reach \
                 the fleet, copy the fleet's folder to a host and run the command there with sudo",
                self.dir.display()
            );
        }
        failure
    }

    fn credential(&self, name: &str) -> PathBuf {
        self.dir.with_file_name("credstore").join(format!("vedette.{name}"))
    }

    fn has_valid_certificate(&self, ca: &str) -> bool {
        let end_ms = self.read("tls/host.crt").ok().and_then(|pem| dates::first_end_ms(pem.as_bytes()));
        end_ms.is_some_and(|end_ms| Duration::from_millis(end_ms) > authority::in_days(0))
            && self.read("tls/ca.crt").is_ok_and(|trusted| trusted.contains(ca.trim()))
    }
}

fn between<'a>(names: &'a [String], start: &'a str, end: &'a str) -> impl Iterator<Item = &'a str> {
    names.iter().filter_map(move |name| name.strip_prefix(start)?.strip_suffix(end))
}

/// Sorted, and empty if `dir` is no directory.
fn list(dir: &Path) -> Result<Vec<String>, Failure> {
    let entries = match std::fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(Vec::new());
        }
        Err(error) => return Err(unreadable(dir, &error)),
    };
    let mut names = Vec::new();
    for entry in entries {
        names.extend(entry.map_err(|error| unreadable(dir, &error))?.file_name().into_string());
    }
    names.sort();
    Ok(names)
}

/// The text, in the form of `base::stdx::byte_text`.
pub(super) fn read(path: &Path) -> Result<String, Failure> {
    text_file::read_file_or_variable(path, FILE_BYTES_MAX).map_err(|error| unreadable(path, &error))
}

fn unreadable(path: &Path, error: &io::Error) -> Failure {
    let remedy = if error.kind() == ErrorKind::PermissionDenied { "; use sudo" } else { "" };
    Failure::usage(format!("cannot read {}: {error}{remedy}", path.display()))
}
