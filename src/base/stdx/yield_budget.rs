//! Limits how much CPU time a background job yields to the threads that serve clients.

use crate::base::stdx::time::Duration;

/// The time that one job has spent yielding.
#[derive(Debug, Default)]
pub(crate) struct YieldBudget {
    yielded: Duration,
}

impl YieldBudget {
    /// The nice value of background threads. It still leaves them about 25% of a contended core.
    pub(crate) const NICE: i32 = 5;

    /// Whether a job that started `elapsed` ago may yield again. On a fully loaded machine, yielding at most
    /// doubles its duration.
    pub(crate) fn allows_yield(&self, elapsed: Duration) -> bool {
        self.yielded * 2 <= elapsed
    }

    pub(crate) fn record_yield(&mut self, duration: Duration) {
        self.yielded += duration;
    }
}
