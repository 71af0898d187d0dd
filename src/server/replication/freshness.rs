//! Maps replication offsets to the times they were produced. An acknowledged offset then proves that the
//! replica was still following at that time.

use crate::base::model::Offset;
use crate::base::stdx::time::{Duration, Instant};
use std::collections::VecDeque;

/// Older timestamps are too old to support a lease.
const KEPT: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct Freshness(VecDeque<(Offset, Instant)>);

impl Freshness {
    /// Records that the last byte of the stream, at `offset`, was produced at `now`. Stamping an older byte
    /// would make acknowledgements look fresher than they are.
    pub(crate) fn stamp(&mut self, now: Instant, offset: Offset) {
        if self.0.back().is_some_and(|&(last, _)| last >= offset) {
            return;
        }
        self.0.push_back((offset, now));
        while self.0.front().is_some_and(|&(_, at)| now - at > KEPT) {
            self.0.pop_front();
        }
    }

    /// The latest time at which a replica that acknowledged `acked` was certainly still following: the time
    /// of the newest stamped offset that `acked` covers.
    pub(crate) fn of(&self, acked: Offset) -> Option<Instant> {
        let covered = self.0.partition_point(|&(offset, _)| offset <= acked);
        covered.checked_sub(1).map(|index| self.0[index].1)
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ack_is_dated_by_production_time_not_arrival() {
        let mut freshness = Freshness::default();
        freshness.stamp(Instant::from_millis(100), 10);
        freshness.stamp(Instant::from_millis(200), 10);
        freshness.stamp(Instant::from_millis(300), 20);
        assert_eq!(freshness.of(9), None);
        assert_eq!(freshness.of(10), Some(Instant::from_millis(100)));
        assert_eq!(freshness.of(19), Some(Instant::from_millis(100)));
        assert_eq!(freshness.of(1000), Some(Instant::from_millis(300)));
    }
}
