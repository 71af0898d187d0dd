//! Measures how long a position has not advanced while work was pending.

use crate::base::stdx::time::{Duration, Instant};

/// Maximum time counted between two checks. The engine itself may have been blocked by a script or a
/// suspended machine.
const STEP_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct StallTimer {
    at: u64,
    last_check: Option<Instant>,
    stalled_for: Duration,
}

impl StallTimer {
    /// Records position `at` and returns the stall duration. `is_due` is set if work is pending.
    pub(super) fn update(&mut self, now: Instant, at: u64, is_due: bool) -> Duration {
        let step = self.last_check.replace(now).map_or(Duration::ZERO, |last| now.since(last).min(STEP_MAX));
        let moves = std::mem::replace(&mut self.at, at) != at;
        self.stalled_for = if moves || !is_due { Duration::ZERO } else { self.stalled_for + step };
        self.stalled_for
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_gaps_between_checks_are_capped() {
        let mut timer = StallTimer::default();
        let mut update = |s: u64, at, is_due| timer.update(Instant::from_millis(s * 1000), at, is_due);
        assert_eq!(update(1, 5, true), Duration::ZERO);
        assert_eq!(update(2, 5, true), Duration::from_secs(1));
        assert_eq!(update(60, 5, true), Duration::from_secs(2), "the machine slept");
        assert_eq!(update(61, 6, true), Duration::ZERO);
        assert_eq!(update(62, 6, false), Duration::ZERO);
        assert_eq!(update(63, 6, true), Duration::from_secs(1));
    }
}
