//! Pacing of the scan for `vedette verify`. Nothing waits for it, so it runs far slower than a snapshot.

use super::FILE_TICK_SLICE;
use crate::base::stdx::time::{Duration, Instant};
use crate::data::store::SliceSize;

/// Some tens of microseconds of work.
const SLICE: SliceSize = SliceSize::of_entries(256);
const INTERVAL: Duration = Duration::from_millis(1);
/// Ticks take over when there has been no idle period for this long.
const TICK_DELAY: Duration = Duration::from_millis(3);

#[derive(Debug, Default)]
pub(crate) struct ScanPacer {
    next_tick: Instant,
    next_idle_slice: Instant,
    /// Other work waits for the scan, so ticks take slices without a pause.
    pub(crate) is_urgent: bool,
}

impl ScanPacer {
    pub(crate) fn next_tick(&self) -> Instant {
        self.next_tick
    }

    pub(crate) fn take_tick_slice(&mut self, now: Instant) -> Option<SliceSize> {
        if self.is_urgent {
            return Some(FILE_TICK_SLICE);
        }
        (self.next_tick <= now).then(|| {
            self.next_tick = now + INTERVAL;
            SLICE
        })
    }

    pub(crate) fn take_idle_slice(&mut self, now: Instant) -> Option<SliceSize> {
        (!self.is_urgent && self.next_idle_slice <= now).then(|| {
            (self.next_idle_slice, self.next_tick) = (now + INTERVAL, now + TICK_DELAY);
            SLICE
        })
    }
}
