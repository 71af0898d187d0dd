//! The periods that can be restored, and the reasons for the gaps between them.

use super::chain::{RESTORED, UNSUPPORTED};
use super::shard::{Position, SegmentEntry, Shard};
use super::{Headers, Timeline};
use crate::archive::format::Begins;
use crate::base::stdx::calendar::rfc3339;
use crate::base::stdx::time::Wall;
use std::collections::BTreeSet;
use std::fmt;

/// Includes both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Period {
    pub(crate) from_ms: u64,
    pub(crate) to_ms: u64,
}

impl Period {
    pub(crate) fn contains(self, unix_ms: u64) -> bool {
        (self.from_ms..=self.to_ms).contains(&unix_ms)
    }
}

impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {}", rfc3339(Wall(self.from_ms)), rfc3339(Wall(self.to_ms)))
    }
}

fn merge(mut periods: Vec<Period>) -> Vec<Period> {
    periods.sort_unstable();
    periods.dedup_by(|next, kept| {
        let touches = next.from_ms <= kept.to_ms + 1;
        if touches {
            kept.to_ms = kept.to_ms.max(next.to_ms);
        }
        touches
    });
    periods
}

impl Shard {
    /// Names do not give the time of a snapshot's offset, so a period may begin up to one segment late.
    fn periods(&self) -> Vec<Period> {
        let mut periods = Vec::new();
        for (index, history) in self.histories.iter().enumerate() {
            let is_restorable = |offset| self.hole_before(Position { history: index, offset }).is_none();
            let mut previous: Option<&SegmentEntry> = None;
            for segment in history.segments.iter().filter(|segment| segment.has_marks()) {
                let SegmentEntry { from_ms, to_ms, .. } = *segment;
                // A segment begins with the last mark of the one before it.
                let first = previous.filter(|it| it.to_ms == from_ms).map_or(segment.start, |it| it.resume);
                if is_restorable(segment.resume) {
                    let is_whole = is_restorable(first) && self.unrelated_master_ms(segment).is_none();
                    periods.push(Period { from_ms: if is_whole { from_ms } else { to_ms }, to_ms });
                }
                previous = Some(segment);
            }
        }
        merge(periods)
    }

    /// Whether it had slots in the last segment before this time, and in the first one after it.
    pub(super) fn has_slots_around(&self, unix_ms: u64) -> [bool; 2] {
        // A new master records segments without marks until it knows its slots.
        let marked = || self.segments().filter(|it| it.has_marks());
        let before = marked().filter(|it| it.time_ms() < unix_ms).max_by_key(|it| it.time_ms());
        let after = marked().filter(|it| it.time_ms() >= unix_ms).min_by_key(|it| it.time_ms());
        [before, after].map(|segment| segment.is_some_and(|segment| segment.has_slots))
    }

    /// Why this time cannot be restored.
    pub(super) fn describe_gap(&self, unix_ms: u64) -> String {
        let next = self.segments().filter(|it| it.to_ms >= unix_ms).min_by_key(|it| it.to_ms);
        let unrecorded = || {
            format!(
                "the position of {} was not recorded: its master did not answer, or no archiver was recording",
                self.path.shard
            )
        };
        let Some(next) = next else { return unrecorded() };
        if let Some(first) = self.hole_before(Position { history: next.history, offset: next.start }) {
            return self.describe_hole(first);
        }
        // A snapshot directly after a skipped write leaves no hole.
        let history = &self.histories[next.history];
        let range = history.range_at(next.start).filter(|range| {
            !history.segments.iter().any(|it| it.has_marks() && (range.start..next.start).contains(&it.start))
        });
        match range.and_then(|range| range.begins) {
            Some(Begins::Restore) => RESTORED.to_owned(),
            Some(Begins::Unsupported) => UNSUPPORTED.to_owned(),
            Some(Begins::Lost) | None => unrecorded(),
        }
    }
}

impl Timeline {
    /// In ascending order. If headers cannot be read, the names decide which shards had slots.
    pub(crate) fn periods(&self, headers: &mut Headers<'_>) -> Vec<Period> {
        let by_shard = Vec::from_iter(self.shards.iter().map(Shard::periods));
        if !self.is_cluster() {
            return merge(by_shard.concat());
        }
        let bounds = BTreeSet::from_iter(by_shard.iter().flatten().flat_map(|it| [it.from_ms, it.to_ms + 1]));
        let mut periods = Vec::new();
        for (&from_ms, &next_ms) in bounds.iter().zip(bounds.iter().skip(1)) {
            let (mut present, mut absent) = (Vec::new(), Vec::new());
            for (shard, periods) in self.shards.iter().zip(&by_shard) {
                match periods.iter().any(|period| period.contains(from_ms)) {
                    true => present.push(shard),
                    false => absent.push(shard.has_slots_around(from_ms)),
                }
            }
            if present.is_empty() || absent.contains(&[true, true]) {
                continue;
            }
            let by_names = absent.iter().all(|&around| around == [false, false]);
            let is_complete = |unix_ms| {
                super::plan::own_all_slots(&present, unix_ms, by_names, headers).unwrap_or(by_names)
            };
            periods.extend(narrow(Period { from_ms, to_ms: next_ms - 1 }, is_complete));
        }
        merge(periods)
    }

    /// The recorded time after the first of `periods` that none of them contains, with reasons.
    pub(crate) fn gaps(&self, periods: &[Period]) -> Vec<(Period, String)> {
        let by_shard = Vec::from_iter(self.shards.iter().map(|shard| (shard, shard.periods())));
        // Shards store their segments at different times, which is not a gap.
        let ends = by_shard.iter().filter_map(|(shard, periods)| {
            let recorded_ms = shard.segments().map(|segment| segment.to_ms).max()?;
            periods.last().is_none_or(|last| last.to_ms < recorded_ms).then_some(recorded_ms)
        });
        let next_starts = periods.iter().skip(1).map(|next| next.from_ms).chain(ends.max());
        let gaps =
            periods.iter().zip(next_starts).map(|(before, to_ms)| Period { from_ms: before.to_ms, to_ms });
        let explain = |gap: Period| {
            let unix_ms = gap.from_ms + 1;
            let absent =
                by_shard.iter().filter(|(_, periods)| !periods.iter().any(|it| it.contains(unix_ms)));
            let cause = absent.max_by_key(|(shard, _)| shard.has_slots_around(unix_ms));
            (
                gap,
                cause.map_or("some slots were not archived".to_owned(), |(shard, _)| {
                    shard.describe_gap(unix_ms)
                }),
            )
        };
        gaps.filter(|gap| gap.from_ms < gap.to_ms).map(explain).collect()
    }
}

/// The part of `period` in which `holds` is true, given that it changes at most once.
fn narrow(period: Period, mut holds: impl FnMut(u64) -> bool) -> Option<Period> {
    let (mut low, mut high) = (period.from_ms, period.to_ms);
    let at_start = holds(low);
    if at_start == holds(high) {
        return at_start.then_some(period);
    }
    while high - low > 1 {
        let middle = low.midpoint(high);
        if holds(middle) == at_start { low = middle } else { high = middle }
    }
    Some(if at_start { Period { to_ms: low, ..period } } else { Period { from_ms: high, ..period } })
}
