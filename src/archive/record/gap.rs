//! A gap in one archiver's recording, and the part of it that is a problem of the archive.

use super::inventory::Inventory;
use crate::archive::format::SegmentName;

/// A stock master under load can leave polls unanswered for this long after a planned switchover.
const UNDATED_MS_MAX: u64 = 3000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GapCause {
    /// All writes of a stock master were recorded, but no poll gave their times.
    UndatedWrites,
    /// Writes may not have been recorded.
    MissedWrites,
    /// A write cannot be replayed, which the names of segments need not show, or stored objects are missing.
    Failure,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Gap {
    pub(crate) from_ms: u64,
    pub(crate) to_ms: u64,
    pub(crate) cause: GapCause,
}

impl Gap {
    /// Whether the next moment that can be restored follows so soon that nobody needs to act.
    pub(crate) fn is_tolerable(self) -> bool {
        self.to_ms <= self.from_ms + self.tolerance_ms()
    }

    /// The gap from the first time that these stored segments do not cover either, unless that is tolerable.
    pub(crate) fn remainder(self, inventory: &Inventory, segments: &[SegmentName]) -> Option<Gap> {
        let mut periods = Vec::from_iter(segments.iter().filter_map(|it| restorable_period(inventory, it)));
        periods.sort_unstable();
        let mut rest = self;
        for (from_ms, to_ms) in periods {
            if from_ms <= rest.from_ms + self.tolerance_ms() {
                rest.from_ms = rest.from_ms.max(to_ms);
            }
        }
        (!rest.is_tolerable()).then_some(rest)
    }

    fn tolerance_ms(self) -> u64 {
        if self.cause == GapCause::UndatedWrites { UNDATED_MS_MAX } else { 0 }
    }
}

fn restorable_period(inventory: &Inventory, segment: &SegmentName) -> Option<(u64, u64)> {
    let snapshots = inventory.usable_snapshots(&segment.replid, segment.start);
    let (created_ms, _) = snapshots.into_iter().filter(|(_, offset)| *offset <= segment.resume).min()?;
    let from_ms = segment.from_ms.max(created_ms);
    (from_ms <= segment.to_ms).then_some((from_ms, segment.to_ms))
}

#[cfg(test)]
mod tests {
    use super::GapCause::{MissedWrites, UndatedWrites};
    use super::{Gap, GapCause, Inventory, SegmentName};
    use crate::archive::format::{ObjectKind, SnapshotName};
    use crate::base::model::ReplId;

    /// The start of the remainder of a gap from 10 s to 20 s. A segment is `[start, end, from_ms, to_ms]`.
    fn remainder_from(cause: GapCause, stored: &[[u64; 4]]) -> Option<u64> {
        let replid = ReplId::parse("id").unwrap();
        let mut inventory = Inventory::default();
        inventory.add(1000, ObjectKind::Snapshot(SnapshotName { replid: replid.clone(), offset: 0 }));
        let mut segments = Vec::new();
        for &[start, end, from_ms, to_ms] in stored.iter().chain(&[[0, 100, 1000, 10_000]]) {
            let segment = SegmentName {
                replid: replid.clone(),
                start,
                end,
                resume: end,
                from_ms,
                to_ms,
                has_flush: false,
                has_slots: false,
                begins: None,
            };
            inventory.add(to_ms, ObjectKind::Segment(segment.clone()));
            segments.push(segment);
        }
        let gap = Gap { from_ms: 10_000, to_ms: 20_000, cause };
        gap.remainder(&inventory, &segments).map(|rest| rest.from_ms)
    }

    #[test]
    fn only_the_time_that_no_other_archiver_has_covered_is_a_gap() {
        let first = [100, 200, 10_000, 14_000];
        for cause in [UndatedWrites, MissedWrites] {
            assert_eq!(remainder_from(cause, &[[200, 300, 14_000, 20_000], first]), None);
            assert_eq!(remainder_from(cause, &[[100, 300, 20_000, 21_000]]), Some(10_000));
            assert_eq!(remainder_from(cause, &[first]), Some(14_000));
            assert_eq!(remainder_from(cause, &[first, [200, 300, 18_000, 21_000]]), Some(14_000));
            let after_missing_bytes = [250, 300, 14_000, 21_000];
            assert_eq!(remainder_from(cause, &[first, after_missing_bytes]), Some(14_000));
        }
    }

    #[test]
    fn a_short_gap_is_tolerable_only_if_its_writes_were_recorded() {
        let is_tolerable = |cause, ms: u64| Gap { from_ms: 1000, to_ms: 1000 + ms, cause }.is_tolerable();
        assert!(is_tolerable(UndatedWrites, 3000));
        assert!(!is_tolerable(UndatedWrites, 3001));
        assert!(!is_tolerable(MissedWrites, 1));
        assert!(!is_tolerable(GapCause::Failure, 1));
        let with_short_gap = [[100, 200, 10_000, 14_000], [200, 300, 15_500, 21_000]];
        assert_eq!(remainder_from(UndatedWrites, &with_short_gap), None);
        assert_eq!(remainder_from(MissedWrites, &with_short_gap), Some(14_000));
    }
}
