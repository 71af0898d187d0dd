//! Reads and writes the `aclfile` of a server or sentinel. Does not parse the rules.

use crate::base::config::conf_line::BYTE_ORDER_MARK;
use crate::base::config::secret_warnings::{self, Layout};
use crate::base::session::acl::Order;
use crate::base::stdx::byte_text;
use crate::io::disk::{atomic_file, text_file};
use slog::{Logger, warn};
use std::path::Path;

const FILE_BYTES_MAX: u64 = 16 << 20;

pub(crate) fn read(path: &Path) -> Result<String, String> {
    let shown = path.display();
    let bytes = atomic_file::read(path, FILE_BYTES_MAX)
        .map_err(|error| format!("cannot read {shown}: {error}"))?
        .ok_or_else(|| {
            format!(
                "{shown} does not exist; create it, empty or with a line 'user default on nopass ~* &* +@all'"
            )
        })?;
    text_file::check_encoding(&bytes).map_err(|error| format!("{shown}: {error}"))?;
    Ok(byte_text::encode(&bytes).trim_start_matches(BYTE_ORDER_MARK).to_owned())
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
