//! The walk of a snapshot, for a file or for replicas, while clients ask: whoever has just answered them takes the next
//! slice, and each of these puts the ticks off. Then no request waits for another thread, and what the slice sets going
//! (a writer, a replica on the same host) falls into the same lull.
//!
//! Promise: nothing depends on lulls; ticks take over when there are too few. Has never heard of how a lull is noticed.

use super::Server;
use crate::stdx::time::{Duration, Instant, Now};
use crate::store::SliceSize;

/// About a tenth of a millisecond of work. One of these costs clients less than two of half the size, for each wakes
/// other threads.
pub(super) const SLICE: SliceSize = SliceSize { entries: 1024, bytes: 104 * 1024 };
/// By so much a slice puts the ticks off, which makes the pace: some 110 MB a second.
const SLICE_WORTH: Duration = Duration::from_millis(1);
/// And by no more than this in all: so soon they take over when clients fall silent.
const LEAD_MAX: Duration = Duration::from_millis(10);
/// A lead that a stall has used up is won back slowly, for clients have their own arrears then: slices are so far apart
/// on average, and two at most come together.
const SLICE_GAP: Duration = Duration::from_micros(800);

/// When the next slice of a walk is due.
#[derive(Debug, Default)]
pub(super) struct Pace {
    pub(super) next_tick: Instant,
    /// If none came together.
    next_lull: Instant,
}

impl Pace {
    /// Whether a slice is due in this lull; if so it counts as taken.
    pub(super) fn take_lull(&mut self, now: Instant) -> bool {
        let put_off = self.next_tick.max(now) + SLICE_WORTH;
        let is_due = put_off <= now + LEAD_MAX && self.next_lull <= now + SLICE_GAP;
        if is_due {
            *self = Pace { next_tick: put_off, next_lull: self.next_lull.max(now) + SLICE_GAP };
        }
        is_due
    }
}

impl Server {
    /// Takes a slice of the running snapshot if one is due, and says so; for whoever has just answered all who asked.
    /// Worth a call while [`Server::is_walking`].
    pub fn walk_in_lull(&mut self, now: Now) -> bool {
        let may_walk = self.is_walking() && !self.loading && !self.admin.snapshot.is_ending();
        may_walk && (self.save_in_lull(now) || self.feed_image_in_lull(now))
    }
}
