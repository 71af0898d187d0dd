//! The reader of every file that people write. It removes a byte order mark, decodes UTF-16 that has one, and
//! passes all other bytes on. The size limit keeps a wrong path, such as a dump or a device, from exhausting memory.
//!
//! Text is in the form of `base::stdx::byte_text`: its parser decides where bytes that are not UTF-8 may occur.

use super::{atomic_file, variable};
use crate::base::config::limits;
use crate::base::stdx::byte_text;
use encoding_rs_io::DecodeReaderBytesBuilder;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

pub(crate) fn read(path: &Path, bytes_max: usize) -> io::Result<String> {
    read_from(File::open(path)?, bytes_max)
}

/// Like [`read`], for a secret, whose path may be `env:NAME`.
pub(crate) fn read_file_or_variable(path: &Path, bytes_max: usize) -> io::Result<String> {
    read_from(variable::open(path)?, bytes_max)
}

pub(crate) fn read_from(source: impl Read, bytes_max: usize) -> io::Result<String> {
    Ok(byte_text::encode(&read_bytes(source, bytes_max)?))
}

/// Like [`read_from`], for a parser that takes bytes.
pub(crate) fn read_bytes(source: impl Read, bytes_max: usize) -> io::Result<Vec<u8>> {
    let decoded = DecodeReaderBytesBuilder::new().strip_bom(true).utf8_passthru(true).build(source);
    let mut bytes = Vec::new();
    decoded.take((bytes_max as u64).saturating_add(1)).read_to_end(&mut bytes)?;
    if bytes.len() > bytes_max {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, limits::file_too_large(bytes_max)));
    }
    Ok(bytes)
}

/// Replaces a file with an edit of its text, without a byte order mark.
pub(crate) fn replace(path: &Path, text: &str) -> io::Result<()> {
    atomic_file::replace_preserving_metadata(path, &byte_text::decode(text))
}
