//! When an I/O thread does work that no client waits for. Requests come in bursts, and that nobody waits at one instant
//! does not mean that the burst is over, nor that a client on the same core has taken its replies: a lull begins with a
//! short silence.
//!
//! Promise: traffic without silences only delays a lull. Has never heard of sockets, or of what the work is.

use std::time::{Duration, Instant};

/// The kernel's timer slack makes about twice as much of it.
pub(super) const SILENCE: Duration = Duration::from_micros(50);
/// A burst that lasts longer is steady traffic, in which one gap is as good as the next.
const BURST_MAX: Duration = Duration::from_micros(600);
/// Most steps of work in one lull.
pub(super) const STEPS: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lull {
    Unwanted,
    Awaited { since: Instant },
    Begun { steps_left: usize },
}

impl Lull {
    /// Clients were answered, and there is work for a lull.
    pub(super) fn want(&mut self, now: Instant) {
        if !matches!(self, Lull::Awaited { .. }) {
            *self = Lull::Awaited { since: now };
        }
    }

    /// Nobody waits; whether that is a lull. `stays_silent` listens for [`SILENCE`].
    pub(super) fn begins(&mut self, now: Instant, stays_silent: impl FnOnce() -> bool) -> bool {
        let begins = matches!(*self, Lull::Awaited { since } if now >= since + BURST_MAX || stays_silent());
        if begins {
            *self = Lull::Begun { steps_left: STEPS };
        }
        begins
    }

    /// Does a step of `work` if this is a lull; `work` says whether there was any.
    pub(super) fn step(&mut self, work: impl FnOnce() -> bool) {
        if let Lull::Begun { steps_left } = *self {
            let goes_on = work() && steps_left > 1;
            *self = if goes_on { Lull::Begun { steps_left: steps_left - 1 } } else { Lull::Unwanted };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_waits_for_a_silence_and_a_request_ends_it() {
        let (mut lull, now) = (Lull::Unwanted, Instant::now());
        lull.want(now);
        assert!(!lull.begins(now, || false));
        lull.step(|| panic!("the burst is not over"));
        assert!(lull.begins(now, || true));
        lull.want(now);
        lull.step(|| panic!("the next burst has begun"));
    }

    #[test]
    fn steady_traffic_has_lulls_too() {
        let (mut lull, now) = (Lull::Unwanted, Instant::now());
        lull.want(now);
        lull.want(now + BURST_MAX);
        assert!(lull.begins(now + BURST_MAX, || false));
    }
}
