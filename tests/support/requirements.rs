//! Programs and rights that a test needs. `tests/support/requirements` knows how to check and install each one, and
//! the runner counts a test that lacks one as not run.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Whether all requirements are met, for a test that can do the rest of its work without them.
pub(crate) fn available(names: &[&str]) -> bool {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/support/requirements");
    let status = Command::new(script).arg("check").args(names).status().unwrap();
    assert!(matches!(status.code(), Some(0 | 1)), "{script} ended with {status}");
    status.success()
}

/// Ends the test unless all requirements are met.
pub(crate) fn require(names: &[&str]) {
    if !available(names) {
        std::panic::resume_unwind(Box::new("a requirement is missing"));
    }
}

/// Like `Command::new`, but a program without a path is a requirement.
pub(crate) fn external(program: impl AsRef<OsStr>) -> Command {
    match program.as_ref().to_str().unwrap() {
        "unshare" => require(&["unshare", "namespaces"]),
        name if !name.contains('/') => require(&[name]),
        _ => {}
    }
    Command::new(program)
}

/// The Python interpreter that has redis-py, RQ and Celery.
pub(crate) fn python_with_clients() -> PathBuf {
    require(&["python-clients"]);
    Path::new(env!("CARGO_MANIFEST_DIR")).join("target/venv/bin/python")
}
