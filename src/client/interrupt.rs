//! Ctrl-C and termination signals for commands that run without an async runtime.

use super::Failure;
use crate::io::process::shutdown::Shutdown;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Records whether SIGTERM, SIGINT or SIGHUP has arrived. The default value is never set.
#[derive(Clone, Debug, Default)]
pub(crate) struct Interrupt(Arc<AtomicBool>);

impl Interrupt {
    /// Replaces the default action of the signals. A second signal still ends the process.
    pub(crate) fn listen() -> Result<Self, Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let mut shutdown = {
            let _inside = runtime.enter();
            Shutdown::on_signals_and_hangup()?
        };
        let interrupt = Interrupt::default();
        let flag = interrupt.0.clone();
        std::thread::spawn(move || {
            runtime.block_on(async {
                shutdown.requested().await;
                flag.store(true, Ordering::Relaxed);
                // Keep the runtime alive so that a second signal exits immediately.
                std::future::pending::<()>().await;
            });
        });
        Ok(interrupt)
    }

    pub(crate) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}
