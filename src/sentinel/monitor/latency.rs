//! An estimate of a path's latency, from which timeouts are derived.
//!
//! It is the minimum of recent samples. A pause or a healed partition delivers a burst of very late answers, and these must
//! not slow down the failover that follows. So the estimate falls at once and rises only when every sample of a whole window
//! is high.

use crate::base::stdx::time::{Duration, Instant};

const WINDOW: Duration = Duration::from_millis(900);
/// Bounds every timeout that is derived from an estimate.
const LATENCY_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, Default)]
pub struct Latency {
    estimate: Option<Duration>,
    /// When the current window began, and its lowest sample.
    window: Option<(Instant, Duration)>,
}

impl Latency {
    pub(crate) fn record(&mut self, now: Instant, sample: Duration) {
        let sample = sample.min(LATENCY_MAX);
        let (began, lowest) =
            self.window.map_or((now, sample), |(began, lowest)| (began, lowest.min(sample)));
        if now.since(began) >= WINDOW {
            (self.estimate, self.window) = (Some(lowest), None);
        } else {
            self.estimate = Some(self.estimate.map_or(sample, |estimate| estimate.min(sample)));
            self.window = Some((began, lowest));
        }
    }

    pub(crate) fn is_measured(&self) -> bool {
        self.estimate.is_some()
    }

    /// Zero before the first sample, which leaves every timeout at its floor.
    pub(crate) fn get(&self) -> Duration {
        self.estimate.unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(samples: &[(u64, u64)]) -> u128 {
        let mut latency = Latency::default();
        for &(at, sample) in samples {
            latency.record(Instant::from_millis(at), Duration::from_millis(sample));
        }
        latency.get().as_millis()
    }

    #[test]
    fn a_burst_of_late_answers_does_not_raise_the_estimate() {
        assert_eq!(after(&[(0, 1), (1000, 1), (9000, 8000), (9001, 7000), (9002, 6000)]), 1);
    }

    #[test]
    fn a_lasting_change_is_followed_in_both_directions() {
        assert_eq!(after(&[(0, 1), (1000, 1), (2000, 400), (3000, 410)]), 400);
        assert_eq!(after(&[(0, 400), (10, 2)]), 2);
        assert_eq!(after(&[(0, 60_000)]), 1000);
    }
}
