//! Keeps a sentinel's memory footprint small, since it shares its host. The allocator reads its options from
//! the environment before `main`, so the process sets them and re-executes itself with the same pid,
//! arguments and files.
//!
//! Does nothing if either variable is already set. A failed `exec` is not an error: the sentinel only uses
//! more memory.

use std::os::unix::process::CommandExt;

/// Purge freed pages immediately, and disable huge pages, which would inflate a heap of a few MB several
/// times over.
const OPTIONS: [(&str, &str); 2] = [("MIMALLOC_PURGE_DELAY", "0"), ("MIMALLOC_ALLOW_THP", "0")];

pub(super) fn ensure() {
    if OPTIONS.iter().any(|(name, _)| std::env::var_os(name).is_some()) {
        return;
    }
    let Ok(program) = std::env::current_exe() else { return };
    let mut args = std::env::args_os();
    let Some(name) = args.next() else { return };
    // Returns only when it failed.
    let _ = std::process::Command::new(program).arg0(name).args(args).envs(OPTIONS).exec();
}
