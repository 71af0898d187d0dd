//! Connections from operator commands to a sentinel: the options, the client, TLS and passwords.

pub(crate) mod client;
pub(crate) mod defaults;
pub(crate) mod forecast;
pub(crate) mod options;
pub(crate) mod peers;
pub(crate) mod transport;

use super::Failure;
use crate::base::config::Secret;
use crate::base::config::limits::FILE_BYTES_MAX;
use crate::base::config::secret_warnings::{self, Layout};
use crate::io::disk::text_file;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::io::Write;
use std::path::Path;

/// Reads a password from a file, as the daemons do. It may be empty.
pub(crate) fn read_password(file: &Path) -> Result<String, Failure> {
    let text = text_file::read_file_or_variable(file, FILE_BYTES_MAX)
        .map_err(|error| Failure::usage(format!("cannot read {}: {error}", file.display())))?;
    warn_about_password(file, &text);
    Ok(Secret::from_file_text(&text).map(|secret| secret.expose().to_owned()).unwrap_or_default())
}

/// Prints each warning only once, because the file is read again for every connection.
pub(crate) fn warn_about_password(file: &Path, text: &str) {
    static PRINTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    for warning in secret_warnings::of_file(file, text, Layout::Single) {
        if PRINTED.lock().insert(warning.clone()) {
            let _ = writeln!(std::io::stderr(), "warning: {warning}");
        }
    }
}
