//! Converts the offset of a replica into a lag in time. Every sentinel does this, so that those of a standby site can
//! still say what a takeover loses.

use crate::base::model::Offset;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::frozen::FrozenReplica;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::sdown;
use crate::sentinel::rule::GroupView;

const SAMPLES_MAX: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct LagSamples {
    /// The master's offsets, ascending. Older ones are sparser.
    samples: Vec<(Instant, Offset)>,
}

/// The true lag is between the two bounds, which differ by up to one period of `INFO`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lag {
    pub at_least: Duration,
    pub at_most: Option<Duration>,
}

impl LagSamples {
    pub(crate) fn observe(&mut self, view: &GroupView) {
        if let Some(info) = view.master_info()
            && self.samples.last() != Some(&(info.asked_at, info.offset))
            && view.master_matches_ledger()
        {
            self.note(info.asked_at, info.offset);
        }
    }

    fn note(&mut self, at: Instant, offset: Offset) {
        // A failover may have discarded writes.
        self.samples.retain(|sample| sample.0 < at && sample.1 <= offset);
        if self.samples.len() == SAMPLES_MAX {
            // Drops the sample that leaves the smallest gap in relation to its age.
            let gap = |index: &usize| {
                let (before, after) = (self.samples[index - 1].0, self.samples[index + 1].0);
                after.since(before).as_micros() * 1000 / at.since(after).as_micros().max(1)
            };
            self.samples.remove((1..SAMPLES_MAX - 1).min_by_key(gap).unwrap_or(0));
        }
        self.samples.push((at, offset));
    }

    /// `None` until this sentinel has read both the master and the replica.
    pub(crate) fn of(&self, group: &Group, replica: &Instance, now: Instant) -> Option<Lag> {
        let info = replica.last_known_info.as_ref().filter(|_| !self.samples.is_empty())?;
        let held = FrozenReplica::from_facts(info).and_then(|copy| copy.holds(group));
        let read_at = if sdown::suspect(replica, group, now) { now } else { info.asked_at };
        // A server in a full sync has no position.
        Some(self.lag(held?, read_at, now))
    }

    fn lag(&self, held: Offset, read_at: Instant, now: Instant) -> Lag {
        let (had, lacks) = self.samples.split_at(self.samples.partition_point(|(_, offset)| *offset <= held));
        Lag {
            at_least: lacks.first().map_or(Duration::ZERO, |(at, _)| read_at.since(*at)),
            at_most: had.last().map(|(at, _)| now.since(*at)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_stay_close_after_a_day() {
        let at = |second: u64| Instant::ZERO + Duration::from_secs(second);
        let mut history = LagSamples::default();
        (0..=86_400).step_by(2).for_each(|second| history.note(at(second), second));
        assert_eq!(history.samples.len(), SAMPLES_MAX);
        for behind in [0, 7, 61, 3601] {
            let lag = history.lag(86_400 - behind, at(86_400), at(86_400));
            assert!((behind * 2 / 3..=behind).contains(&lag.at_least.as_secs()), "{behind}: {lag:?}");
            assert!((behind..=behind * 3 / 2).contains(&lag.at_most.unwrap().as_secs()), "{behind}: {lag:?}");
        }
    }
}
