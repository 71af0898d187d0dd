//! Decides when an I/O thread may do background work. Requests come in bursts, and an empty queue does not
//! mean that the burst is over or that a client on the same core has read its replies. An idle period
//! therefore starts only after a short time without events.
//!
//! Continuous traffic delays an idle period but does not prevent it.

use crate::base::stdx::time::{Duration, Instant};

/// Time without events before an idle period starts. The kernel's timer slack roughly doubles it.
const SILENCE: Duration = Duration::from_micros(50);
/// A longer burst counts as steady traffic, and an idle period starts as soon as no request is waiting.
const BURST_MAX: Duration = Duration::from_micros(600);
/// Maximum number of work steps per idle period.
const STEPS: usize = 2;

/// Finds the idle periods of one I/O thread.
#[derive(Debug, Default)]
pub(crate) struct IdleDetector(State);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Unwanted,
    Awaited {
        since: Instant,
    },
    Begun {
        steps_left: usize,
    },
}

impl IdleDetector {
    /// Requests an idle period: clients were served and background work is pending.
    pub(crate) fn want(&mut self, now: Instant) {
        if !matches!(self.0, State::Awaited { .. }) {
            self.0 = State::Awaited { since: now };
        }
    }

    /// Whether an idle period is awaited or running, in which case the thread must not block.
    pub(crate) fn is_active(&self) -> bool {
        self.0 != State::Unwanted
    }

    /// Called when no request is waiting. Returns whether an idle period starts. `stays_silent` waits for the
    /// given time and reports whether no event arrived.
    pub(crate) fn begins(&mut self, now: Instant, stays_silent: impl FnOnce(Duration) -> bool) -> bool {
        let begins =
            matches!(self.0, State::Awaited { since } if now >= since + BURST_MAX || stays_silent(SILENCE));
        if begins {
            self.0 = State::Begun { steps_left: STEPS };
        }
        begins
    }

    /// Runs one step of `work` during an idle period. `work` returns whether it had anything to do.
    pub(crate) fn step(&mut self, work: impl FnOnce() -> bool) {
        if let State::Begun { steps_left } = self.0 {
            let continues = work() && steps_left > 1;
            self.0 = if continues { State::Begun { steps_left: steps_left - 1 } } else { State::Unwanted };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_period_needs_silence_and_ends_on_a_request() {
        let (mut idle, now) = (IdleDetector::default(), Instant::ZERO);
        idle.want(now);
        assert!(!idle.begins(now, |_| false));
        idle.step(|| panic!("the burst is not over"));
        assert!(idle.begins(now, |_| true));
        idle.want(now);
        idle.step(|| panic!("the next burst has begun"));
    }

    #[test]
    fn steady_traffic_still_gets_idle_periods() {
        let (mut idle, now) = (IdleDetector::default(), Instant::ZERO);
        idle.want(now);
        idle.want(now + BURST_MAX);
        assert!(idle.begins(now + BURST_MAX, |_| false));
    }
}
