//! Samples the resident memory and the CPU time of the process. Reading them from `/proc` costs an idle server more
//! than its other periodic work, and they hardly change while it is idle, so it reads them less often.

use crate::base::stdx::time::{Duration, Instant};
use crate::io::process::machine;
use crate::server::Input;

const PERIOD_MIN: Duration = Duration::from_millis(100);
const PERIOD_MAX: Duration = Duration::from_secs(1);
/// A process that has used less CPU time since the last sample counts as idle. `/proc` counts in steps of 10 ms.
const BUSY_CPU_TIME: Duration = Duration::from_millis(5);

#[derive(Default)]
pub(super) struct UsageSampler {
    /// The time of the last sample, and the CPU time of the process then.
    last: Option<(Instant, Duration)>,
}

impl UsageSampler {
    pub(super) fn sample_if_due(&mut self, now: Instant) -> Option<[Input; 2]> {
        self.is_due(now, machine::cpu_time).then(|| {
            let [seconds, first_thread] = machine::cpu_seconds();
            [
                Input::Memory { resident_bytes: machine::resident_bytes() },
                Input::Cpu { seconds, first_thread },
            ]
        })
    }

    fn is_due(&mut self, now: Instant, cpu_time: impl FnOnce() -> Duration) -> bool {
        if self.last.is_some_and(|(at, _)| now.since(at) < PERIOD_MIN) {
            return false;
        }
        let used = cpu_time();
        let is_due = self
            .last
            .is_none_or(|(at, before)| now.since(at) >= PERIOD_MAX || used >= before + BUSY_CPU_TIME);
        if is_due {
            self.last = Some((now, used));
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_process_is_sampled_less_often_than_a_busy_one() {
        let sampled_at_ms = |cpu_percent: u64| {
            let mut sampler = UsageSampler::default();
            let is_due = |&ms: &u64| {
                sampler.is_due(Instant::from_millis(ms), || Duration::from_millis(ms * cpu_percent / 100))
            };
            (0..=2000).step_by(50).filter(is_due).collect::<Vec<_>>()
        };
        assert_eq!(sampled_at_ms(0), [0, 1000, 2000]);
        assert_eq!(sampled_at_ms(1), [0, 500, 1000, 1500, 2000]);
        assert_eq!(sampled_at_ms(100), Vec::from_iter((0..=2000).step_by(100)));
    }
}
