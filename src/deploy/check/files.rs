//! Checks the files and directories that a configuration refers to, before a start or a failover needs them.
//!
//! Without a unit the daemon's user is unknown, so two cases are not errors: a file that this user may not
//! read, and a missing systemd credential, which exists only while its unit runs.

use super::report::Report;
use super::unit::{Source, Unit};
use crate::base::config::Secret;
use crate::base::config::secret_warnings::{self, Layout};
use crate::io::disk::{text_file, variable};
use crate::io::secrets::{acl_file, secret_file, tls_files};
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

const SYSTEMD_CREDENTIALS_DIR: &str = "/run/credentials/";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A text file, with its size limit in bytes.
    Text(usize),
    Secret,
    PasswordList,
    Acl,
    /// A file, or a directory of them.
    Ca,
    Program,
}

impl Kind {
    pub(super) const PEM: Kind = Kind::Text(tls_files::FILE_BYTES_MAX);

    /// The same limits as the daemon's readers have.
    fn bytes_max(self) -> usize {
        match self {
            Kind::Text(bytes) => bytes,
            Kind::Secret | Kind::PasswordList => secret_file::FILE_BYTES_MAX,
            Kind::Acl => acl_file::FILE_BYTES_MAX,
            Kind::Ca => tls_files::FILE_BYTES_MAX,
            Kind::Program => usize::MAX,
        }
    }
}

/// Checks the file that `key` names, if any, and returns false if its content is not available. A
/// credential's path is replaced with that of its source, so that later checks can read it.
pub(super) fn check(
    report: &mut Report,
    unit: Option<&Unit>,
    key: &str,
    path: Option<&mut PathBuf>,
    kind: Kind,
) -> bool {
    let Some(path) = path else { return true };
    if variable::read(path).is_some() {
        let why = match text_file::read_file_or_variable(path, kind.bytes_max()) {
            Ok(text) if kind != Kind::Secret || is_secret(&text) => {
                warn_about_secrets(report, key, path, kind, &text);
                return true;
            }
            Err(error) if error.kind() != ErrorKind::NotFound => format!("cannot be read: {error}"),
            _ => "names a variable that is not set or is empty; set it".to_owned(),
        };
        report.error(key, format!("{} {why}", path.display()));
        return false;
    }
    match unit.map(|unit| unit.locate(path, kind == Kind::Program)) {
        Some(Ok(Source::File(source))) => *path = source,
        Some(Err(why)) => {
            report.error(key, format!("{} {why}", path.display()));
            return false;
        }
        Some(Ok(Source::Unknown)) => {
            report.notes.push(format!("{key}: the content of {} was not checked", path.display()));
            return false;
        }
        None if path.starts_with(SYSTEMD_CREDENTIALS_DIR) && !path.exists() => return false,
        None => {}
    }
    let shown = path.display();
    match inspect(report, key, path, kind) {
        Ok(None) => return true,
        Ok(Some(why)) => report.error(key, format!("{shown} {why}")),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            report.error(key, format!("{shown} does not exist; create it, or correct the path"));
        }
        Err(error) if error.kind() != ErrorKind::PermissionDenied => {
            report.error(key, format!("{shown} cannot be read: {error}"));
        }
        Err(_) if unit.is_some() => {
            report.notes.push(format!("{key}: the content of {shown} was not checked; run this as root"));
        }
        Err(_) => report.warning(
            key,
            format!("{shown} cannot be read by this user; run the check as the user that starts the daemon"),
        ),
    }
    false
}

/// Describes why the file is unusable. The text is printed after its path.
fn inspect(report: &mut Report, key: &str, path: &Path, kind: Kind) -> std::io::Result<Option<String>> {
    let metadata = fs::metadata(path)?;
    if metadata.is_dir() {
        return Ok((kind != Kind::Ca).then(|| "is a directory; specify a file".to_owned()));
    }
    if kind == Kind::Program {
        let is_executable = metadata.permissions().mode() & 0o111 != 0;
        return Ok((!is_executable).then(|| "cannot be executed; chmod +x it".to_owned()));
    }
    let text = text_file::read(path, kind.bytes_max())?;
    warn_about_secrets(report, key, path, kind, &text);
    let is_empty = kind == Kind::Secret && !is_secret(&text);
    Ok(is_empty.then(|| "is empty; write the secret into it".to_owned()))
}

fn warn_about_secrets(report: &mut Report, key: &str, path: &Path, kind: Kind, text: &str) {
    let layout = match kind {
        Kind::Secret => Layout::Single,
        Kind::PasswordList => Layout::OnePerLine,
        Kind::Acl => Layout::Acl,
        Kind::Text(_) | Kind::Ca | Kind::Program => return,
    };
    for warning in secret_warnings::of_file(path, text, layout) {
        report.warning(key, warning);
    }
}

fn is_secret(text: &str) -> bool {
    Secret::from_file_text(text).is_some()
}

/// Checks a directory in which the daemon creates files. `is_created`: the daemon creates it if necessary.
pub(super) fn check_dir(report: &mut Report, unit: Option<&Unit>, key: &str, dir: &Path, is_created: bool) {
    let shown = dir.display();
    if let Some(unit) = unit {
        if let Some(why) = unit.write_error(dir) {
            return report.error(key, format!("{shown} {why}"));
        }
        if unit.is_temporary(dir) && !unit.is_remounted(dir) {
            let name = unit.name();
            let why = "is emptied whenever the unit stops (PrivateTmp); use the unit's StateDirectory";
            return report.warning(key, format!("{shown} of {name} {why}"));
        }
        if unit.is_managed(dir) || unit.is_remounted(dir) {
            return;
        }
    }
    // A relative path depends on the daemon's working directory, which may not be that of this check.
    let Some(existing) = dir.ancestors().find(|path| path.exists()).filter(|_| dir.is_absolute()) else {
        return;
    };
    if !existing.is_dir() {
        report.error(key, format!("{} is not a directory; correct the path", existing.display()));
    } else if !is_created && matches!(dir.try_exists(), Ok(false)) {
        report.error(key, format!("{shown} does not exist; create it, or correct the path"));
    } else if unit.is_none() && rustix::fs::access(existing, rustix::fs::Access::WRITE_OK).is_err() {
        let why = "give the daemon's user write access, or correct the path";
        report.warning(key, format!("{shown} cannot be written by this user; {why}"));
    }
}
