//! Keeps the heap of a sentinel or archiver small, since it shares its host. The process sets the allocator's environment
//! variables and re-executes itself with the same pid, arguments and files. `mi_option_set` would come too
//! late: mimalloc decides on huge pages and maps its first arena before `main` runs.
//!
//! Does nothing if either variable is already set. A failed `exec` is not an error: the process only uses
//! more memory.

use crate::io::process::memory_meter::SMALL_HEAP_ENV;
use std::os::unix::process::CommandExt;

pub(super) fn ensure() {
    if SMALL_HEAP_ENV.iter().any(|(name, _)| std::env::var_os(name).is_some()) {
        return;
    }
    let Ok(program) = std::env::current_exe() else { return };
    let mut args = std::env::args_os();
    let Some(name) = args.next() else { return };
    // Returns only when it failed.
    let _ = std::process::Command::new(program).arg0(name).args(args).envs(SMALL_HEAP_ENV).exec();
}
