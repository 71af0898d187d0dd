//! State of a replica after it failed to apply its master's data: the reason, whether it needs a full sync,
//! and how long to wait before the next attempt.
//!
//! A full sync costs the master a snapshot, and the same failure is likely to recur. The delay therefore
//! doubles with each failure, and is reset only by a long healthy period or a different master.

use crate::base::model::{Address, Epoch};
use crate::base::stdx::time::{Duration, Instant};

const BACKOFF_FIRST: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// A link that stays up this long resets the backoff.
const HEALTHY_PERIOD: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct Recovery {
    /// The master and epoch that the backoff applies to.
    target: Option<(Address, Epoch)>,
    /// Shown in INFO until the link is up again.
    error: Option<String>,
    /// The last reason that was logged since the backoff was reset.
    logged: Option<String>,
    /// A partial resync from this master would replay the failing command, or keep data that differs.
    needs_full_sync: bool,
    /// Memory holds part of a transaction or script, which the append-only file does not.
    has_partial_write: bool,
    /// Zero until the first failure.
    backoff: Duration,
    retry_at: Instant,
    up_since: Option<Instant>,
}

impl Recovery {
    pub(crate) fn error(&self) -> Option<&str> {
        self.error.as_deref()
    }

    pub(crate) fn backoff(&self) -> Duration {
        self.backoff
    }

    pub(crate) fn needs_full_sync(&self) -> bool {
        self.needs_full_sync
    }

    pub(crate) fn require_full_sync(&mut self) {
        self.needs_full_sync = true;
    }

    pub(crate) fn has_partial_write(&self) -> bool {
        self.has_partial_write
    }

    /// Time left until the next attempt.
    pub(crate) fn delay(&self, now: Instant) -> Duration {
        self.retry_at.since(now)
    }

    /// Records that the server was told to follow `master`. The backoff is kept if the master and epoch are
    /// unchanged.
    pub(crate) fn follow(&mut self, now: Instant, master: &Address, epoch: Epoch) {
        self.link_down(now);
        match self.target.replace((master.clone(), epoch)) {
            Some((old, old_epoch)) if old == *master && old_epoch == epoch => {}
            Some((old, _)) if old == *master => self.retry_at = now,
            // Another master may never have had the command, so a partial resync is worth trying.
            _ => {
                self.needs_full_sync = false;
                self.reset_backoff();
            }
        }
    }

    /// A command of the replication stream failed. Returns whether the reason is new and should be logged.
    pub(crate) fn command_failed(&mut self, now: Instant, reason: String, is_partial: bool) -> bool {
        self.needs_full_sync = true;
        self.has_partial_write |= is_partial;
        self.sync_failed(now, reason)
    }

    /// A snapshot could not be loaded. Returns whether the reason is new and should be logged.
    pub(crate) fn sync_failed(&mut self, now: Instant, reason: String) -> bool {
        self.back_off(now);
        let is_new = self.logged.as_ref() != Some(&reason);
        self.logged = Some(reason.clone());
        self.error = Some(reason);
        is_new
    }

    pub(crate) fn back_off(&mut self, now: Instant) {
        self.link_down(now);
        self.backoff = (self.backoff * 2).clamp(BACKOFF_FIRST, BACKOFF_MAX);
        self.retry_at = now + self.backoff;
    }

    pub(crate) fn link_up(&mut self, now: Instant) {
        self.error = None;
        self.needs_full_sync = false;
        self.has_partial_write = false;
        self.up_since = Some(now);
    }

    pub(crate) fn link_down(&mut self, now: Instant) {
        if self.up_since.take().is_some_and(|since| now.since(since) >= HEALTHY_PERIOD) {
            self.reset_backoff();
        }
    }

    fn reset_backoff(&mut self) {
        self.backoff = Duration::ZERO;
        self.retry_at = Instant::ZERO;
        self.logged = None;
    }
}
