//! Finds and reads `cli.yaml`, which holds this host's defaults for the connection options.

use crate::base::config::cli::CliConfig;
use crate::base::config::limits::FILE_BYTES_MAX;
use crate::base::model::Address;
use crate::client::Failure;
use crate::io::disk::text_file;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

const DEFAULT_PATH: &str = "/etc/vedette/cli.yaml";
const PATH_VARIABLE: &str = "VEDETTE_CLI_CONFIG";

pub(super) enum Defaults {
    Absent,
    Found(Box<CliConfig>),
    /// There is a file, but it does not apply. The text says why, in case the connection then fails.
    Skipped(String),
}

/// Returns the defaults for a command that names the sentinels `requested`, which may be none.
pub(super) fn load(requested: &[Address]) -> Result<Defaults, Failure> {
    let chosen = std::env::var_os(PATH_VARIABLE).map(PathBuf::from);
    let path = chosen.as_deref().unwrap_or(Path::new(DEFAULT_PATH));
    if path.as_os_str().is_empty() {
        return Ok(Defaults::Absent);
    }
    let text = match text_file::read(path, FILE_BYTES_MAX) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound && chosen.is_none() => return Ok(Defaults::Absent),
        // Users without access to this host's fleet can still reach another one.
        Err(error) if error.kind() == ErrorKind::PermissionDenied && !requested.is_empty() => {
            return Ok(Defaults::Skipped(unreadable(path, &error)));
        }
        Err(error) => return Err(Failure::usage(unreadable(path, &error))),
    };
    let mut config = CliConfig::parse(&text).map_err(|errors| {
        let lines: Vec<String> = errors.iter().map(|error| format!("{}: {error}", path.display())).collect();
        Failure::usage(lines.join("\n"))
    })?;
    if let Some(other) = requested.iter().find(|address| !config.sentinels.contains(address)) {
        let reason = format!("{} was not used, because it does not list {other}", path.display());
        return Ok(Defaults::Skipped(reason));
    }
    let CliConfig { password_file, cacert, cert, key, server_password_file, .. } = &mut config;
    for file in [password_file, cacert, cert, key, server_password_file].into_iter().flatten() {
        *file = path.parent().unwrap_or(Path::new("")).join(&*file);
    }
    Ok(Defaults::Found(Box::new(config)))
}

/// Whether `cli.yaml` supplies the credentials for a command that names this sentinel.
pub(crate) fn apply_to(sentinel: &Address) -> bool {
    matches!(load(std::slice::from_ref(sentinel)), Ok(Defaults::Found(_)))
}

/// Checks that a file named by `cli.yaml` can be opened, so that the error has the right remedy.
pub(crate) fn readable(file: &Option<PathBuf>) -> Result<Option<PathBuf>, Failure> {
    if let Some(path) = file {
        std::fs::File::open(path).map_err(|error| Failure::usage(unreadable(path, &error)))?;
    }
    Ok(file.clone())
}

fn unreadable(path: &Path, error: &std::io::Error) -> String {
    let remedy = match error.kind() {
        ErrorKind::PermissionDenied => "; use sudo or join the group vedette",
        _ => "",
    };
    format!("cannot read {}: {error}{remedy}", path.display())
}
