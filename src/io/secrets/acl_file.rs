//! Reads and writes the `aclfile` of a server or sentinel. Does not parse the rules.

use crate::base::config::conf_line;
use crate::base::config::secret_warnings::{self, Layout};
use crate::base::session::acl::Order;
use crate::io::disk::{atomic_file, text_file};
use slog::{Logger, warn};
use std::io::ErrorKind;
use std::path::Path;

pub(crate) const FILE_BYTES_MAX: usize = 16 << 20;

pub(crate) fn read(path: &Path) -> Result<String, String> {
    let shown = path.display();
    let text = text_file::read(path, FILE_BYTES_MAX).map_err(|error| match error.kind() {
        ErrorKind::NotFound => format!(
            "{shown} does not exist; create it, empty or with a line 'user default on nopass ~* &* +@all'"
        ),
        _ => format!("cannot read {shown}: {error}"),
    })?;
    conf_line::check_line_ends(&text).map_err(|why| format!("{shown}: {why}"))?;
    Ok(text)
}

/// Like [`read`], and logs the passwords that look like mistakes.
pub(crate) fn read_checked(path: &Path, logger: &Logger) -> Result<String, String> {
    let text = read(path)?;
    for warning in secret_warnings::of_file(path, &text, Layout::Acl) {
        warn!(logger, "aclfile: {warning}");
    }
    Ok(text)
}

/// Executes ACL LOAD or ACL SAVE. Blocks on disk I/O, which is acceptable because both are rare and small.
pub(crate) fn execute(path: Option<&Path>, order: &Order, logger: &Logger) -> Result<String, String> {
    let path = path.ok_or("no aclfile is configured")?;
    match order {
        Order::Load => read_checked(path, logger),
        Order::Save { text } => atomic_file::replace_shared(path, text.as_bytes())
            .map(|()| String::new())
            .map_err(|error| format!("cannot write {}: {error}", path.display())),
    }
}
