//! Compares the wall clocks of two servers through this sentinel's monotonic clock, so that its own date plays no part.

use crate::base::model::info::Info;
use crate::base::stdx::time::{Duration, Instant};

/// Bounds on a server's wall clock minus the monotonic clock, in microseconds. They differ by the round trip.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClockReading {
    least: i64,
    most: i64,
}

impl ClockReading {
    pub(crate) fn of(info: &Info<'_>, asked_at: Instant, answered_at: Instant) -> Option<Self> {
        let wall = info.number("server_time_usec")?;
        let minus = |at: Instant| wall.saturating_sub_unsigned(at.as_micros());
        Some(ClockReading { least: minus(answered_at), most: minus(asked_at) })
    }

    /// How far this clock is certainly ahead of the other.
    pub(crate) fn ahead_of(self, other: ClockReading) -> Duration {
        Duration::from_micros(u64::try_from(self.least.saturating_sub(other.most)).unwrap_or(0))
    }
}
