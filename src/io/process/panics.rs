//! Aborts the process on a panic in any thread, because a broken invariant leaves the state unknown.
//!
//! Otherwise only one thread or connection would die, and the server would look alive while serving only some
//! clients. After an abort, the service manager restarts the process and the sentinels see the master as
//! down.

use slog::{Logger, crit};
use std::time::Duration;

/// Time for the log thread to write the panic message.
const LOG_FLUSH_DELAY: Duration = Duration::from_millis(100);

/// Installs the panic hook. The message goes to both stderr and the log, because stderr may be discarded.
pub(crate) fn abort_on_panic(logger: &Logger) {
    let logger = logger.clone();
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        default_hook(panic);
        let what = panic.to_string().replace('\n', " ");
        crit!(logger, "internal error, aborting; please report this bug: {what}");
        std::thread::sleep(LOG_FLUSH_DELAY);
        std::process::abort();
    }));
}
