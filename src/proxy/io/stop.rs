//! The stages of a graceful stop, in both modes.
//!
//! A job worker takes a job on one connection, and records it on another, which it may first have to open. So the proxy
//! first stops handing out jobs by cancelling blocking commands, and keeps serving everything else for a moment. Only
//! then does it close the port, and drain the connections.

use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// Limits the wait for a master that does not react to a cancellation.
const CANCEL_WAIT_MAX: Duration = Duration::from_secs(2);
/// How long a client that got the last job is still served.
const LAST_JOB_GRACE: Duration = Duration::from_millis(500);

/// Held for as long as a blocking command may still return an element.
#[derive(Clone)]
pub(super) struct PendingCancel {
    _receiver: watch::Receiver<()>,
}

#[derive(Default)]
pub(super) struct Cancellations(watch::Sender<()>);

impl Cancellations {
    pub(super) fn add(&self) -> PendingCancel {
        PendingCancel { _receiver: self.0.subscribe() }
    }

    /// Returns when the port may close, within half of `drain`. Without `has_clients`, no job can be in progress.
    pub(super) async fn finish(&self, drain: Duration, has_clients: bool) {
        let stage = async {
            let _ = timeout(CANCEL_WAIT_MAX, self.0.closed()).await;
            sleep(LAST_JOB_GRACE).await;
        };
        if has_clients {
            let _ = timeout(drain / 2, stage).await;
        }
    }
}
