//! Cooperative yielding for long-running background threads. The kernel lets a running thread keep its core
//! for milliseconds, even against a higher-priority thread, and client requests wait that long.
//!
//! On a fully loaded machine, yielding at most doubles the duration of the work. `SCHED_IDLE` is not used,
//! because such a thread can be descheduled while it holds a kernel lock that blocks writes or page faults in
//! other threads.

use std::time::{Duration, Instant};

/// This nice value still leaves the thread about 25% of a contended core.
const NICE: i32 = 5;

/// Permanently lowers the calling thread's priority below that of threads that serve clients.
pub fn lower_priority() {
    // On Linux this affects only the calling thread. A failure is harmless: the priority stays unchanged.
    let _ = rustix::process::setpriority_process(None, NICE);
}

/// Tracks how long one background job has spent yielding.
pub struct Yielder {
    began: Instant,
    waited: Duration,
}

impl Yielder {
    pub fn begin() -> Self {
        Yielder { began: Instant::now(), waited: Duration::ZERO }
    }

    /// Yields the core to any waiting thread. Call about every 100 µs, with no lock held.
    pub fn step_aside(&mut self) {
        let asked = Instant::now();
        if self.waited * 2 <= asked - self.began {
            std::thread::yield_now();
            self.waited += asked.elapsed();
        }
    }
}
