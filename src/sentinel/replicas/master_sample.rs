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
}

impl MasterSample {
    pub(crate) fn observe(&mut self, view: &GroupView) {
        let Some(info) = view.master_info() else { return };
        let Some(history) = &info.history else { return };
        let fresh = |sample: &Sample| {
            sample.history == *history && info.asked_at.since(sample.at) <= Duration::from_millis(500)
        };
        if !self.sample.as_ref().is_some_and(fresh) {
            self.sample = Some(Sample { history: history.clone(), at: info.asked_at, offset: info.offset });
        }
    }

    /// Whether a replica at `offset`, read at `asked_at`, has reached a recent earlier sample of the master's
    /// offset.
    pub(crate) fn is_caught_up(&self, view: &GroupView, asked_at: Instant, offset: Offset) -> bool {
        let master = view.master_info();
        // A sample of the previous master does not apply.
        let sample = self.sample.as_ref().filter(|s| Some(&s.history) == view.group.history.as_ref());
        let earlier = [
            master.map(|info| (info.asked_at, info.offset)),
            sample.map(|sample| (sample.at, sample.offset)),
        ];
        let recent = |at: Instant| at <= asked_at && asked_at.since(at) < Duration::from_secs(3);
        earlier.into_iter().flatten().any(|(at, had)| recent(at) && offset >= had)
    }
}
