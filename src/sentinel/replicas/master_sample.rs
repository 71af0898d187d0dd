//! An earlier sample of the master's offset. Under continuous writes a replica never shows the master's latest
//! offset, so it counts as caught up when it has reached a recent earlier one.

use crate::base::model::{Offset, ReplId};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::rule::GroupView;

#[derive(Debug)]
struct Sample {
    history: ReplId,
    at: Instant,
    offset: Offset,
}

#[derive(Debug, Default)]
pub(crate) struct MasterSample {
    sample: Option<Sample>,
    /// In a large fleet, a replica may always be polled just before its master. Only this sample then precedes it.
    previous: Option<Sample>,
}

impl MasterSample {
    pub(crate) fn observe(&mut self, view: &GroupView) {
        let Some(info) = view.master_info() else { return };
        let Some(history) = &info.history else { return };
        let fresh = |sample: &Sample| {
            sample.history == *history && info.asked_at.since(sample.at) <= Duration::from_millis(500)
        };
        if !self.sample.as_ref().is_some_and(fresh) {
            let sample = Sample { history: history.clone(), at: info.asked_at, offset: info.offset };
            self.previous = self.sample.replace(sample);
        }
    }

    /// Whether a replica at `offset`, read at `asked_at`, has reached a recent earlier sample of the master's
    /// offset.
    pub(crate) fn is_caught_up(&self, view: &GroupView, asked_at: Instant, offset: Offset) -> bool {
        let master = view.master_info();
        let sample = self.sample.iter().chain(&self.previous).find(|sample| sample.at <= asked_at);
        // A sample of the previous master does not apply.
        let sample = sample.filter(|s| Some(&s.history) == view.group.history.as_ref());
        let earlier = [
            master.map(|info| (info.asked_at, info.offset)),
            sample.map(|sample| (sample.at, sample.offset)),
        ];
        let recent = |at: Instant| at <= asked_at && asked_at.since(at) < Duration::from_secs(3);
        earlier.into_iter().flatten().any(|(at, had)| recent(at) && offset >= had)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sentinel::rule::fixture::{Fixture, MASTER};

    #[test]
    fn replica_that_is_polled_before_its_master_is_compared_with_the_previous_poll() {
        let (mut fixture, mut samples) = (Fixture::new(), MasterSample::default());
        let start = fixture.now;
        for (after_ms, offset) in [(0, 10), (2000, 20)] {
            fixture.now = start + Duration::from_millis(after_ms);
            fixture.show(MASTER, &format!("role:master\nmaster_repl_offset:{offset}"));
            fixture.with_view(|view| samples.observe(view));
        }
        for (after_ms, offset, expected) in
            [(1900, 10, true), (1900, 9, false), (2100, 10, false), (2100, 20, true)]
        {
            let asked_at = start + Duration::from_millis(after_ms);
            let is_caught_up = fixture.with_view(|view| samples.is_caught_up(view, asked_at, offset));
            assert_eq!(is_caught_up, expected, "{after_ms} {offset}");
        }
    }
}
