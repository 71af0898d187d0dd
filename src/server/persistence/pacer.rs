//! Advances a snapshot, for a file or for replicas, in the idle periods between client requests. The thread
//! that has just replied serializes the next slice, which postpones the tick-driven slices. No request then
//! waits for another thread, and the work that the slice triggers (the file writer, a replica on the same
//! host) falls into the same idle period.
//!
//! Invariant: progress does not depend on idle periods, because ticks take over when there are too few. The
//! caller detects idle periods.

use crate::server::Server;
use crate::stdx::time::{Duration, Instant, Now};
use crate::store::SliceSize;

/// About 0.1 ms of work. One such slice costs clients less than two of half the size, because each slice
/// wakes other threads.
pub(crate) const SLICE: SliceSize = SliceSize { entries: 1024, bytes: 104 * 1024 };
/// Each slice postpones the next tick by this much, which sets the rate to about 110 MB/s.
const TICK_DELAY_PER_SLICE: Duration = Duration::from_millis(1);
/// Maximum total postponement, so that ticks take over within this time when clients stop sending.
const LEAD_MAX: Duration = Duration::from_millis(10);
/// Minimum average interval between slices; at most two run back to back. The lead lost in a stall is
/// regained slowly, because clients have their own backlog then.
const SLICE_GAP: Duration = Duration::from_micros(800);

/// Schedule for the next snapshot slice.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    pub(crate) next_tick: Instant,
    /// Time of the next idle slice if slices were evenly spaced.
    next_idle_slice: Instant,
}

impl Pace {
    /// Returns whether a slice is due in this idle period, and if so counts it as taken.
    pub(crate) fn take_idle_slice(&mut self, now: Instant) -> bool {
        let put_off = self.next_tick.max(now) + TICK_DELAY_PER_SLICE;
        let is_due = put_off <= now + LEAD_MAX && self.next_idle_slice <= now + SLICE_GAP;
        if is_due {
            *self = Pace { next_tick: put_off, next_idle_slice: self.next_idle_slice.max(now) + SLICE_GAP };
        }
        is_due
    }
}

impl Server {
    /// Serializes a slice of the running snapshot if one is due, and returns whether it did. Call it after
    /// replying to all pending requests, while [`Server::is_walking`].
    pub fn walk_in_lull(&mut self, now: Now) -> bool {
        let may_walk = self.is_walking() && !self.loading && !self.admin.snapshot.is_ending();
        may_walk && (self.save_when_idle(now) || self.advance_full_sync_when_idle(now))
    }
}
