//! Decides when an open connection no longer leads to the host name that was dialled.

use crate::base::stdx::time::Duration;

const INTERVAL: Duration = Duration::from_secs(3);
/// Limits a process to 50 routine lookups per second.
const INTERVAL_PER_NAME: Duration = Duration::from_millis(20);
const CONFIRMATION_INTERVAL: Duration = Duration::from_secs(1);
/// DNS caches disagree for a while after a change, so one answer proves little.
const MISMATCHES_MAX: u8 = 3;

/// The state of one connection.
#[derive(Clone, Copy, Debug, Default)]
pub struct NameCheck {
    mismatches: u8,
}

impl NameCheck {
    /// Records whether a new answer has the connection's address, or `None` if DNS gave no answer. Returns whether
    /// the connection must be closed.
    pub fn record(&mut self, is_listed: Option<bool>) -> bool {
        match is_listed {
            Some(true) => self.mismatches = 0,
            Some(false) => self.mismatches = self.mismatches.saturating_add(1),
            None => {}
        }
        self.mismatches >= MISMATCHES_MAX
    }

    /// The time until the next lookup, in a process that knows this many names.
    pub fn interval(self, names: usize) -> Duration {
        match self.mismatches {
            0 => INTERVAL.max(INTERVAL_PER_NAME.saturating_mul(u32::try_from(names).unwrap_or(u32::MAX))),
            _ => CONFIRMATION_INTERVAL,
        }
    }
}
