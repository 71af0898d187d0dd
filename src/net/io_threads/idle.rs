//! Decides when an I/O thread may do background work. Requests come in bursts, and an empty queue does not
//! mean that the burst is over or that a client on the same core has read its replies. An idle period
//! therefore starts only after a short time without events.
//!
//! Continuous traffic only delays an idle period. Does not depend on sockets or on the work.

use std::time::{Duration, Instant};

/// The kernel's timer slack roughly doubles this.
pub(super) const SILENCE: Duration = Duration::from_micros(50);
/// A longer burst counts as steady traffic, where any gap will do.
const BURST_MAX: Duration = Duration::from_micros(600);
/// Maximum number of work steps per idle period.
pub(super) const STEPS: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IdleState {
    Unwanted,
    Awaited { since: Instant },
    Begun { steps_left: usize },
}

impl IdleState {
    /// Requests an idle period: clients were served and background work is pending.
    pub(super) fn want(&mut self, now: Instant) {
        if !matches!(self, IdleState::Awaited { .. }) {
            *self = IdleState::Awaited { since: now };
        }
    }

    /// Called when no request is waiting. Returns whether an idle period starts. `stays_silent` waits for
    /// [`SILENCE`] and reports whether no event arrived.
    pub(super) fn begins(&mut self, now: Instant, stays_silent: impl FnOnce() -> bool) -> bool {
        let begins =
            matches!(*self, IdleState::Awaited { since } if now >= since + BURST_MAX || stays_silent());
        if begins {
            *self = IdleState::Begun { steps_left: STEPS };
        }
        begins
    }

    /// Runs one step of `work` during an idle period. `work` returns whether it had anything to do.
    pub(super) fn step(&mut self, work: impl FnOnce() -> bool) {
        if let IdleState::Begun { steps_left } = *self {
            let goes_on = work() && steps_left > 1;
            *self =
                if goes_on { IdleState::Begun { steps_left: steps_left - 1 } } else { IdleState::Unwanted };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_period_needs_silence_and_ends_on_a_request() {
        let (mut idle, now) = (IdleState::Unwanted, Instant::now());
        idle.want(now);
        assert!(!idle.begins(now, || false));
        idle.step(|| panic!("the burst is not over"));
        assert!(idle.begins(now, || true));
        idle.want(now);
        idle.step(|| panic!("the next burst has begun"));
    }

    #[test]
    fn steady_traffic_still_gets_idle_periods() {
        let (mut idle, now) = (IdleState::Unwanted, Instant::now());
        idle.want(now);
        idle.want(now + BURST_MAX);
        assert!(idle.begins(now + BURST_MAX, || false));
    }
}
