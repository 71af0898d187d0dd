//! Reads a secret or a list of passwords from a file. A file that every user can read, or whose content looks
//! like a mistake, is accepted with a warning.
//!
//! Errors name the setting and the path, and never include the file's content.

use crate::base::config::Secret;
use crate::base::config::secret_warnings::{self, Layout};
use crate::io::disk::text_file;
use slog::{Logger, warn};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

pub(crate) const FILE_BYTES_MAX: usize = 4096;

/// The content of `requirepass-extra-file`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PasswordList {
    pub(crate) passwords: Vec<Secret>,
    /// Set if the last line has no line end. That line is not in `passwords`, because it may be the first
    /// characters of a password, which would be easy to guess.
    pub(crate) incomplete: Option<String>,
}

/// Fails if `password` is only the beginning of one of the `extra` passwords. During a rotation that means
/// that its file is half-written.
pub(crate) fn check_complete(key: &str, password: &Secret, extra: &[Secret]) -> Result<(), String> {
    let is_prefix = extra.iter().any(|known| known.expose_bytes().starts_with(&password.expose_bytes()));
    if is_prefix && !extra.contains(password) {
        return Err(format!(
            "{key}: the file holds only the beginning of a password in requirepass-extra-file; write the whole \
             password into it. If it is complete, add it to requirepass-extra-file too"
        ));
    }
    Ok(())
}

/// Reads a secret that must be UTF-8. `key` is the setting that names the file.
pub(crate) fn read(key: &str, path: &Path, logger: &Logger) -> Result<Secret, String> {
    let secret = read_password(key, path, logger)?;
    if !secret.is_utf8() {
        return Err(format!("{key}: {} is not valid UTF-8; write the secret as text", path.display()));
    }
    Ok(secret)
}

/// Reads a password for AUTH, which may hold any bytes.
pub(crate) fn read_password(key: &str, path: &Path, logger: &Logger) -> Result<Secret, String> {
    Secret::from_file_text(&read_text(key, path, Layout::Single, logger)?)
        .ok_or_else(|| format!("{key}: {} is empty; write the secret into it", path.display()))
}

/// Reads one password per line. Blank lines are skipped.
pub(crate) fn read_password_list(key: &str, path: &Path, logger: &Logger) -> Result<PasswordList, String> {
    let mut text = read_text(key, path, Layout::OnePerLine, logger)?;
    // A variable cannot be half written.
    if crate::io::disk::variable::read(path).is_some() {
        text.push('\n');
    }
    let (lines, rest) = text.rsplit_once('\n').unwrap_or(("", &text));
    let incomplete = Secret::from_file_text(rest)
        .map(|_| format!("{key}: the last line of {} is incomplete; end it with a newline", path.display()));
    Ok(PasswordList { passwords: lines.split('\n').filter_map(Secret::from_file_text).collect(), incomplete })
}

fn read_text(key: &str, path: &Path, layout: Layout, logger: &Logger) -> Result<String, String> {
    let shown = path.display();
    let text = text_file::read_file_or_variable(path, FILE_BYTES_MAX)
        .map_err(|error| format!("{key}: cannot read {shown}: {error}"))?;
    let mode = std::fs::metadata(path).map_or(0, |metadata| metadata.permissions().mode());
    // Group read access is deliberate: it is how a systemd unit with a dynamic user reads the file.
    if mode & 0o027 != 0 {
        warn!(logger, "{key}: {shown} can be read by others (mode {:o}); make it 0600", mode & 0o777);
    }
    for warning in secret_warnings::of_file(path, &text, layout) {
        warn!(logger, "{key}: {warning}");
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_secret_files_are_reported() {
        let logger = Logger::root(slog::Discard, slog::o!());
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("secret");
        assert!(read("k", &path, &logger).unwrap_err().contains("k: cannot read"));
        std::fs::write(&path, "\n").unwrap();
        assert!(read("k", &path, &logger).unwrap_err().contains("is empty"));
        std::fs::write(&path, "x".repeat(5000)).unwrap();
        assert!(read("k", &path, &logger).unwrap_err().contains("limit of 4096 bytes"));
        std::fs::write(&path, "hunter2\n").unwrap();
        assert_eq!(read("k", &path, &logger).unwrap().expose(), "hunter2");
    }
}
