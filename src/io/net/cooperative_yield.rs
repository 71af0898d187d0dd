//! Cooperative yielding for long-running background threads. The kernel lets a running thread keep its core
//! for milliseconds, even against a higher-priority thread, and client requests wait that long.
//!
//! The pacer's `YieldBudget` decides when to yield. `SCHED_IDLE` is not used, because such a thread can be
//! descheduled while it holds a kernel lock that blocks writes or page faults in other threads.

use crate::base::stdx::yield_budget::YieldBudget;
use std::time::Instant;

/// Permanently lowers the calling thread's priority below that of threads that serve clients.
pub(crate) fn lower_priority() {
    // On Linux this affects only the calling thread. A failure is harmless: the priority stays unchanged.
    let _ = rustix::process::setpriority_process(None, YieldBudget::NICE);
}

/// Yields the core on behalf of one background job.
pub(crate) struct Yielder {
    began: Instant,
    budget: YieldBudget,
}

impl Yielder {
    pub(crate) fn begin() -> Self {
        Yielder { began: Instant::now(), budget: YieldBudget::default() }
    }

    /// Yields the core to any waiting thread. Call about every 100 µs, with no lock held.
    pub(crate) fn step_aside(&mut self) {
        let now = Instant::now();
        if self.budget.allows_yield(now - self.began) {
            std::thread::yield_now();
            self.budget.record_yield(now.elapsed());
        }
    }
}
