//! How a thread with seconds of work shares a core with those that serve clients. The kernel lets a thread that is
//! at work keep its core for milliseconds, even from one that is worth more, and a request waits as long.
//!
//! Promise: on a machine without idle time the work takes at most twice as long for it. Not `SCHED_IDLE`: such a
//! thread can be left standing with a lock of the kernel's in its hands, which a write or a new page elsewhere then
//! waits for. Has never heard of what the work is.

use std::time::{Duration, Instant};

/// A quarter of a core is left to such a thread in any case.
const NICE: i32 = 5;

/// Puts the calling thread below everything that a client waits for, for good.
pub fn lower_priority() {
    // Of this thread alone, on Linux. Where it may not be, all is as quick as it was.
    let _ = rustix::process::setpriority_process(None, NICE);
}

/// Of one piece of long work.
pub struct Courtesy {
    began: Instant,
    waited: Duration,
}

impl Courtesy {
    pub fn begin() -> Self {
        Courtesy { began: Instant::now(), waited: Duration::ZERO }
    }

    /// Gives the core to whoever waits for it. To be called about every tenth of a millisecond, with no lock held.
    pub fn step_aside(&mut self) {
        let asked = Instant::now();
        if self.waited * 2 <= asked - self.began {
            std::thread::yield_now();
            self.waited += asked.elapsed();
        }
    }
}
