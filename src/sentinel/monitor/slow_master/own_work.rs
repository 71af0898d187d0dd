//! The time that this sentinel has recently spent on its own work. A request leaves only after its whole batch was
//! prepared, and a reply waits for those before it, so with many servers a round trip includes much of that time.

use crate::base::stdx::time::{Duration, Instant};
use std::collections::VecDeque;

/// Shorter spans cannot make a reply late.
const SPAN_MIN: Duration = Duration::from_millis(1);
const SPANS_MAX: usize = 32;

#[derive(Debug, Default)]
pub(super) struct OwnWork {
    /// The start and the length of each span.
    spans: VecDeque<(Instant, Duration)>,
}

impl OwnWork {
    pub(super) fn record(&mut self, began: Instant, ended: Instant) {
        let length = ended.since(began);
        if length < SPAN_MIN {
            return;
        }
        if self.spans.len() == SPANS_MAX {
            self.spans.pop_front();
        }
        self.spans.push_back((began, length));
    }

    /// The part of the time from `asked_at` to `now` in which this sentinel only waited.
    pub(super) fn wait(&self, asked_at: Instant, now: Instant) -> Duration {
        let own = self.spans.iter().rev().take_while(|(began, _)| *began >= asked_at);
        now.since(asked_at).saturating_sub(own.map(|(_, length)| *length).sum())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_work_since_the_request_is_taken_out_of_its_round_trip() {
        let (at, ms) = (Instant::from_millis, Duration::from_millis);
        let mut work = OwnWork::default();
        for (began, ended) in [(0, 90), (100, 112), (113, 127)] {
            work.record(at(began), at(ended));
        }
        assert_eq!(work.wait(at(100), at(128)), ms(2));
        assert_eq!(work.wait(at(100), at(300)), ms(174));
        assert_eq!(work.wait(at(200), at(230)), ms(30));
    }
}
