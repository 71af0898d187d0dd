//! Reads a text file at a user-supplied path. The size limit keeps a wrong path, such as a dump or a device,
//! from exhausting memory.

use crate::config::limits;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

pub(crate) fn read(path: &Path, bytes_max: usize) -> io::Result<String> {
    read_from(File::open(path)?, bytes_max)
}

pub(crate) fn read_from(source: impl Read, bytes_max: usize) -> io::Result<String> {
    let mut bytes = Vec::new();
    source.take(bytes_max as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > bytes_max {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, limits::file_too_large(bytes_max)));
    }
    String::from_utf8(bytes).map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "it is not valid UTF-8"))
}
