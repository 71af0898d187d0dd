//! Follows the paths in a host's files, which name `/etc/vedette` even while they are in another directory.

use crate::base::config::server::Reader;
use crate::io::disk::config_files;
use std::path::Path;
use std::rc::Rc;

pub(in crate::deploy) const INSTALLED: &str = "/etc/vedette";

/// Reads the files that a server's file in `dir` includes. Other paths mean nothing unless the host is this machine.
pub(in crate::deploy) fn include_reader(dir: &Path, is_this_machine: bool) -> Rc<Reader<'static>> {
    let dir = dir.to_owned();
    Rc::new(move |path: &Path| match path.strip_prefix(INSTALLED) {
        Ok(name) => config_files::read(&dir.join(name)),
        Err(_) if is_this_machine => config_files::read(path),
        Err(_) => Ok(Vec::new()),
    })
}
