//! Converts time to Raft ticks and generates election timeouts from a seed.
//!
//! One tick is a quarter of a heartbeat interval, which is fine enough that two nodes rarely pick the same
//! timeout. Ticks with no effect are run later in a batch, so an idle node does not wake for each one.

use super::Settings;
use crate::base::stdx::Rng;
use crate::base::stdx::time::{Duration, Instant};

/// Ticks per heartbeat interval.
pub(super) const HEARTBEAT_TICKS: usize = 4;

/// Maximum number of ticks to catch up after a process pause. A resumed follower must read the leader's
/// queued messages before it starts an election.
const MAX_TICKS_AT_ONCE: u64 = FOLLOWER_TICKS as u64;

/// Longest sleep of a follower. A healthy leader's next heartbeat arrives sooner, so the timer rarely fires.
pub(super) const FOLLOWER_TICKS: usize = HEARTBEAT_TICKS * 3 / 2;

/// The longest election timeout that the raft crate is configured to accept.
pub(super) const TICKS_MAX: usize = 1 << 30;

pub(super) struct Pace {
    tick: Duration,
    next: Instant,
    rng: Rng,
    min_ticks: usize,
    max_ticks: usize,
}

impl Pace {
    /// `settings` must have passed `start::check`.
    pub(super) fn new(settings: &Settings, seed: u64, now: Instant) -> Self {
        let tick_us = (settings.heartbeat_ms * 1000 / HEARTBEAT_TICKS as u64).max(1);
        let ticks = |ms: u64| usize::try_from((ms * 1000).div_ceil(tick_us)).unwrap_or(usize::MAX);
        let tick = Duration::from_micros(tick_us);
        Pace {
            tick,
            next: now + tick,
            rng: Rng::with_seed(seed),
            min_ticks: ticks(settings.election_ms_min).max(HEARTBEAT_TICKS + 1),
            max_ticks: ticks(settings.election_ms_max).max(HEARTBEAT_TICKS + 1),
        }
    }

    pub(super) fn min_ticks(&self) -> usize {
        self.min_ticks
    }

    pub(super) fn max_ticks(&self) -> usize {
        self.max_ticks
    }

    /// `ticks` scaled by the ratio of `timeout` to the configured minimum.
    pub(super) fn scale(&self, ticks: usize, timeout: Duration) -> usize {
        // The usual case. It is computed for every input, and a 128-bit division is slow.
        if timeout <= self.min_timeout() {
            return ticks;
        }
        let scaled = ticks as u128 * timeout.as_micros() / self.min_timeout().as_micros();
        usize::try_from(scaled).unwrap_or(usize::MAX).clamp(ticks, TICKS_MAX.max(ticks))
    }

    pub(super) fn min_timeout(&self) -> Duration {
        self.tick * u32::try_from(self.min_ticks).unwrap_or(u32::MAX)
    }

    /// The time at which `ticks` more ticks (at least 1) will have passed.
    pub(super) fn after(&self, ticks: usize) -> Instant {
        self.next + self.tick * u32::try_from(ticks.saturating_sub(1)).unwrap_or(u32::MAX)
    }

    /// Number of ticks that became due since the last call.
    pub(super) fn due(&mut self, now: Instant) -> u64 {
        if now < self.next {
            return 0;
        }
        let tick_us = self.tick.as_micros() as u64;
        let late = (now - self.next).as_micros() as u64;
        let ticks = 1 + late / tick_us;
        if ticks > MAX_TICKS_AT_ONCE {
            self.next = now + self.tick;
            return MAX_TICKS_AT_ONCE;
        }
        self.next = self.next + Duration::from_micros(ticks * tick_us);
        ticks
    }

    /// A random election timeout in ticks. Both bounds are inclusive.
    pub(super) fn draw(&mut self) -> usize {
        self.rng.usize(self.min_ticks..=self.max_ticks)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pace(now: u64) -> Pace {
        let settings = Settings {
            id: 1,
            voters: vec![1],
            heartbeat_ms: 40,
            election_ms_min: 300,
            election_ms_max: 600,
            compact_after_entries: 10,
        };
        Pace::new(&settings, 7, Instant::from_millis(now))
    }

    #[test]
    fn ticks_follow_the_clock_and_keep_its_phase() {
        let mut pace = pace(1000);
        assert_eq!(pace.due(Instant::from_millis(1009)), 0);
        assert_eq!(pace.due(Instant::from_millis(1025)), 2);
        assert_eq!(pace.after(1), Instant::from_millis(1030));
        assert_eq!(pace.after(3), Instant::from_millis(1050));
    }

    #[test]
    fn a_long_pause_counts_as_little_more_than_one_heartbeat() {
        let mut pace = pace(0);
        assert_eq!(pace.due(Instant::from_millis(3_600_000)), 6);
        assert_eq!(pace.due(Instant::from_millis(3_600_000)), 0);
    }

    #[test]
    fn draws_depend_on_the_seed_alone_and_stay_in_range() {
        let (mut one, mut two) = (pace(0), pace(500));
        for _ in 0..1000 {
            let ticks = one.draw();
            assert_eq!(ticks, two.draw());
            assert!((30..=60).contains(&ticks));
        }
    }
}
