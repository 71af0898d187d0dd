//! Connections from operator commands to a sentinel: the options, the client, TLS and passwords.

pub(super) mod client;
pub(super) mod defaults;
pub(super) mod options;
pub(super) mod transport;

use super::Failure;
use crate::config::limits::FILE_BYTES_MAX;
use crate::disk::text_file;
use std::path::Path;

/// Reads a password from a file, without the line ending that editors add.
pub(super) fn read_password(file: &Path) -> Result<String, Failure> {
    let text = text_file::read_bytes(file, FILE_BYTES_MAX)
        .map_err(|error| Failure::usage(format!("cannot read {}: {error}", file.display())))?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}
