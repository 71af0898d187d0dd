//! The machine's clocks, read here and nowhere else.

use crate::base::stdx::time::{Instant, Now, Wall};
use rustix::time::{ClockId, clock_gettime};
use std::cell::Cell;
use std::time::{SystemTime, UNIX_EPOCH};

/// Microseconds since boot, counting suspension.
#[inline]
pub fn mono() -> Instant {
    let time = clock_gettime(ClockId::Boottime);
    Instant::from_micros(time.tv_sec as u64 * 1_000_000 + time.tv_nsec as u64 / 1000)
}

/// Microseconds since the Unix epoch, for timestamps that operators compare with other logs.
pub(crate) fn wall_micros() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros() as u64
}

/// Milliseconds since the Unix epoch.
pub(crate) fn now_ms() -> u64 {
    wall_micros() / 1000
}

/// Reads both clocks. The wall clock is read through libc so that the chaos tests can override it for one
/// process, which the kernel cannot do. It is cached until its millisecond ends, so a clock step is noticed
/// at most 1 ms late.
pub fn now() -> Now {
    thread_local! {
        /// The last wall clock reading and the monotonic time at which it expires.
        static CACHED_WALL: Cell<(Wall, Instant)> = const { Cell::new((Wall(0), Instant::ZERO)) };
    }
    let (mono, (wall, until)) = (mono(), CACHED_WALL.get());
    if mono < until {
        return Now { mono, wall };
    }
    let wall_us = wall_micros();
    let wall = Wall(wall_us / 1000);
    // 999, not 1000: both clocks truncate the current microsecond.
    CACHED_WALL.set((wall, Instant::from_micros(mono.as_micros() + 999 - wall_us % 1000)));
    Now { mono, wall }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cached_wall_clock_is_accurate() {
        for _ in 0..100_000 {
            let (before_ms, cached, after_ms) = (wall_micros() / 1000, now().wall, wall_micros() / 1000);
            assert!(
                (before_ms..=after_ms).contains(&cached.as_millis()),
                "{before_ms} {cached:?} {after_ms}"
            );
        }
    }
}
