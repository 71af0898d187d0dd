//! Detects a disk that cannot keep up with the AOF. A hung disk reports no error, so progress is monitored.

use super::stall::StallTimer;
use crate::base::stdx::time::{Duration, Instant};

/// Limit on queued bytes while the disk is stalled. Above it, a master refuses writes, and a replica abandons
/// its AOF and rewrites it when the disk recovers.
const STALLED_BYTES_MAX: u64 = 64 << 20;
/// Limit on queued bytes while the disk is making progress.
const WAITING_BYTES_MAX: u64 = 1 << 30;
/// Time without progress after which the disk is considered stalled. Allows for writing one large value.
const STALL: Duration = Duration::from_secs(3);
/// Time without a confirmed write after which the disk is considered failed, however few bytes are queued.
/// Otherwise clients would get no replies, or their writes would not survive a power loss.
const UNCONFIRMED_MAX: Duration = Duration::from_secs(5);

/// AOF positions, in bytes since startup.
pub(super) struct Positions {
    /// Queued for the writer.
    pub handed: u64,
    /// Processed by the writer.
    pub taken: u64,
    /// Written or fsynced, as `appendfsync` requires.
    pub confirmed: u64,
    /// The AOF is valid or replies wait for it, so queued bytes must be confirmed.
    pub counts: bool,
}

#[derive(Debug, Default)]
pub(super) struct DiskMonitor {
    taken: StallTimer,
    is_stalled: bool,
    confirmed: StallTimer,
    is_unconfirmed: bool,
    /// Number of times that `UNCONFIRMED_MAX` was exceeded.
    pub delays: u64,
}

/// State change since the previous check.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum DiskTransition {
    Stalled,
    Recovered,
}

impl DiskMonitor {
    /// Updates the state. Called several times per second.
    pub(super) fn check(&mut self, now: Instant, at: &Positions) -> Option<DiskTransition> {
        self.is_stalled = self.taken.update(now, at.taken, at.taken < at.handed) >= STALL;
        let is_due = at.counts && at.confirmed < at.handed;
        let is_unconfirmed = self.confirmed.update(now, at.confirmed, is_due) >= UNCONFIRMED_MAX;
        match (std::mem::replace(&mut self.is_unconfirmed, is_unconfirmed), is_unconfirmed) {
            (false, true) => {
                self.delays += 1;
                Some(DiskTransition::Stalled)
            }
            (true, false) => Some(DiskTransition::Recovered),
            _ => None,
        }
    }

    pub(super) fn is_unresponsive(&self) -> bool {
        self.is_unconfirmed
    }

    /// Whether `waiting` bytes exceed the current queue limit.
    pub(super) fn exceeds_queue_limit(&self, waiting: u64) -> bool {
        waiting > if self.is_stalled { STALLED_BYTES_MAX } else { WAITING_BYTES_MAX }
    }

    /// The reason to refuse writes, if any.
    #[inline]
    pub(super) fn refusal_reason(&self, waiting: u64) -> Option<String> {
        if self.is_unconfirmed {
            let seconds = UNCONFIRMED_MAX.as_secs();
            return Some(format!("the disk has not confirmed a write for more than {seconds} seconds"));
        }
        self.exceeds_queue_limit(waiting)
            .then(|| format!("{waiting} bytes are already waiting to be written to disk"))
    }
}
