//! Time types. The current time is always passed in.
//!
//! Only the daemon's clock and the simulator create a [`Now`]. `mono` includes suspension (`CLOCK_BOOTTIME`)
//! and never goes backwards, so all timeouts and leases use it. `wall` may jump, so it is used for key expiry
//! and display but never for decisions.

use std::ops::{Add, Sub};
pub use std::time::Duration;

/// Microseconds on a monotonic clock that counts suspension. Only differences mean anything.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(u64);

impl Instant {
    pub const ZERO: Instant = Instant(0);

    pub const fn from_micros(us: u64) -> Self {
        Instant(us)
    }

    pub const fn from_millis(ms: u64) -> Self {
        Instant(ms.saturating_mul(1000))
    }

    pub const fn as_micros(self) -> u64 {
        self.0
    }

    pub(crate) const fn as_millis(self) -> u64 {
        self.0 / 1000
    }

    /// Rounds down to a multiple of `grid`. Timers aligned this way fire together, so a thousand of them cost
    /// one wakeup.
    pub(crate) fn down_to(self, grid: Duration) -> Instant {
        let us = u64::try_from(grid.as_micros()).unwrap_or(u64::MAX).max(1);
        Instant(self.0 - self.0 % us)
    }

    /// Subtracts `duration`, saturating at zero.
    pub(crate) fn earlier_by(self, duration: Duration) -> Instant {
        Instant(self.0.saturating_sub(u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)))
    }

    /// Time since `earlier`; zero when `earlier` is not earlier.
    pub fn since(self, earlier: Instant) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Instant {
    type Output = Instant;
    fn add(self, rhs: Duration) -> Instant {
        let us = u64::try_from(rhs.as_micros()).unwrap_or(u64::MAX);
        Instant(self.0.saturating_add(us))
    }
}

impl Sub<Instant> for Instant {
    type Output = Duration;
    fn sub(self, rhs: Instant) -> Duration {
        self.since(rhs)
    }
}

/// Milliseconds since the Unix epoch on the machine's wall clock. May jump either way.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Wall(pub u64);

impl Wall {
    pub const fn as_millis(self) -> u64 {
        self.0
    }
}

/// One moment on both clocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    pub mono: Instant,
    pub wall: Wall,
}

impl Now {
    /// For tests and the simulator: both clocks from one count of milliseconds since its start.
    pub const fn at_millis(ms: u64) -> Self {
        Now { mono: Instant::from_millis(ms), wall: Wall(1_700_000_000_000 + ms) }
    }

    /// The moment at which the monotonic clock shows `mono`, unless that is earlier. The wall time is rounded down, so
    /// that it is never ahead of the next real reading.
    #[inline]
    pub(crate) fn advanced_to(self, mono: Instant) -> Now {
        let mono = mono.max(self.mono);
        Now { mono, wall: Wall(self.wall.0.saturating_add((mono.0 - self.mono.0) / 1000)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn down_to_rounds_to_the_grid() {
        let grid = Duration::from_millis(25);
        let on_grid = |ms| Instant::from_millis(ms).down_to(grid).as_millis();
        assert_eq!([0, 24, 25, 49, 1000].map(on_grid), [0, 0, 25, 25, 1000]);
    }

    #[test]
    fn differences_saturate_instead_of_wrapping() {
        let early = Instant::from_millis(5);
        let late = early + Duration::from_millis(7);
        assert_eq!(late - early, Duration::from_millis(7));
        assert_eq!(early - late, Duration::ZERO);
    }
}
