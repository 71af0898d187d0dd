//! Reads a text file at a user-supplied path. The size limit keeps a wrong path, such as a dump or a device,
//! from exhausting memory.
//!
//! The text is in the form of `base::stdx::byte_text`: its parser decides where bytes that are not UTF-8 may occur.

use crate::base::config::limits;
use crate::base::stdx::byte_text;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// Reads a configuration file.
pub(crate) fn read(path: &Path, bytes_max: usize) -> io::Result<String> {
    read_from(File::open(path)?, bytes_max)
}

pub(crate) fn read_from(source: impl Read, bytes_max: usize) -> io::Result<String> {
    let bytes = read_bounded(source, bytes_max)?;
    check_encoding(&bytes)?;
    Ok(byte_text::encode(&bytes))
}

/// Reads a file with any content, such as a password.
pub(crate) fn read_bytes(path: &Path, bytes_max: usize) -> io::Result<String> {
    Ok(byte_text::encode(&read_bounded(super::variable::open(path)?, bytes_max)?))
}

/// Refuses files whose lines would not be recognized. With carriage returns alone, a leading comment would
/// hide the whole file, including its password.
pub(crate) fn check_encoding(bytes: &[u8]) -> io::Result<()> {
    let start = &bytes[..bytes.len().min(4)];
    let problem = if matches!(start, [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [_, 0, _, 0] | [0, _, 0, _]) {
        "it is encoded in UTF-16; save it as UTF-8"
    } else if !bytes.trim_ascii().contains(&b'\n') && bytes.trim_ascii().contains(&b'\r') {
        "its lines end in a carriage return alone; save it with LF or CRLF line endings"
    } else {
        return Ok(());
    };
    Err(io::Error::new(io::ErrorKind::InvalidData, problem))
}

fn read_bounded(source: impl Read, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    source.take(bytes_max as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > bytes_max {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, limits::file_too_large(bytes_max)));
    }
    Ok(bytes)
}
