//! Paths of the form `env:NAME`, which stand for the value of an environment variable. They let every secret
//! that is read from a file come from a variable instead.

use crate::base::config::environment::PATH_PREFIX;
use std::fs::File;
use std::io::{self, Cursor, Read};
use std::os::unix::ffi::OsStringExt;
use std::path::Path;

/// The variable's value, or `None` for an ordinary path.
pub(crate) fn read(path: &Path) -> Option<io::Result<Vec<u8>>> {
    let name = path.to_str()?.strip_prefix(PATH_PREFIX)?;
    let unset = || io::Error::new(io::ErrorKind::NotFound, "the variable is not set");
    Some(std::env::var_os(name).map(OsStringExt::into_vec).ok_or_else(unset))
}

/// Opens a file or a variable.
pub(crate) fn open(path: &Path) -> io::Result<Box<dyn Read>> {
    Ok(match read(path) {
        Some(value) => Box::new(Cursor::new(value?)),
        None => Box::new(File::open(path)?),
    })
}
