//! Generates and reads passwords and cluster secrets.

use super::config_files::host;
use crate::base::config::Secret;
use crate::client::Failure;
use crate::client::sentinel::warn_about_password;
use std::path::Path;

/// The daemons read at most 4096 bytes, and the file of extra passwords has to hold several.
const PASSWORD_BYTES_MAX: usize = 512;

/// Hex needs no quoting in URLs, shells or configuration files.
pub(super) fn random_secret() -> Result<String, Failure> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes)
        .map_err(|error| Failure::new(format!("cannot generate a secret: {error}")))?;
    Ok(hex::encode(bytes))
}

pub(super) fn read_password(path: &Path) -> Result<Secret, Failure> {
    let is_valid = |password: &Secret| {
        password.expose_bytes().len() <= PASSWORD_BYTES_MAX && !password.expose().contains(['\r', '\n'])
    };
    let text = host::read(path)?;
    warn_about_password(path, &text);
    Secret::from_file_text(&text).filter(is_valid).ok_or_else(|| {
        Failure::usage(format!(
            "{} must hold one line: a password of 1 to {PASSWORD_BYTES_MAX} bytes",
            path.display()
        ))
    })
}
