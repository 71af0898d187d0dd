//! Finds the snapshot and the segments that lead to a position, or explains which are absent.

use super::shard::{Position, Shard};
use crate::archive::format::{Begins, ObjectName};
use crate::base::model::{Offset, ReplId};
use std::collections::BTreeMap;
use std::ops::Range;

pub(super) const RESTORED: &str = "a restore replaced the data";
pub(super) const UNSUPPORTED: &str = "a write used an unsupported type or command";

/// The objects to replay, in order.
#[derive(Clone, Debug)]
pub struct Chain {
    pub snapshot: ObjectName,
    pub steps: Vec<Step>,
    /// The position at which the replay ends.
    pub replid: ReplId,
    pub offset: Offset,
    /// The stored size of all its objects.
    pub bytes: u64,
}

#[derive(Clone, Debug)]
pub struct Step {
    pub segment: ObjectName,
    /// The part of the segment to apply, as replication offsets.
    pub range: Range<Offset>,
}

impl Shard {
    /// Follows the stored bytes back from `position`. Returns where they begin, unless a snapshot comes first.
    pub(crate) fn hole_before(&self, position: Position) -> Option<Position> {
        let mut first = position;
        for at in self.lineage(position) {
            let history = &self.histories[at.history];
            if at.offset < first.offset {
                break;
            }
            if let Some(range) = history.range_at(first.offset) {
                first = Position { history: at.history, offset: range.start };
            }
            if history
                .last_snapshot(at.offset)
                .is_some_and(|snapshot| snapshot.position.offset >= first.offset)
            {
                return None;
            }
        }
        Some(first)
    }

    pub(super) fn chain(&self, position: Position) -> Result<Chain, String> {
        let absent = || self.describe_hole(self.hole_before(position).unwrap_or(position));
        let base = self.base(position).filter(|base| base.name.created_ms >= self.listed_from_ms);
        let base = base.ok_or_else(absent)?;
        let (mut offset, mut bytes, mut steps) = (base.position.offset, base.size, Vec::new());
        let lineage =
            Vec::from_iter(self.lineage(position).take_while(|at| at.offset > base.position.offset));
        while offset < position.offset {
            let candidates = lineage.iter().filter_map(|at| {
                let segment = self.histories[at.history].furthest_segment(offset)?;
                Some((segment, segment.end.min(at.offset)))
            });
            let best = candidates.max_by_key(|&(_, end)| end).filter(|&(_, end)| end > offset);
            let (segment, end) = best.ok_or_else(absent)?;
            steps.push(Step { segment: self.name_of(segment), range: offset..end });
            (offset, bytes) = (end, bytes + segment.size);
        }
        let replid = self.histories[position.history].replid.clone();
        Ok(Chain { snapshot: base.name.clone(), steps, replid, offset, bytes })
    }

    /// `first` is the position after the hole.
    pub(super) fn describe_hole(&self, first: Position) -> String {
        let no_snapshot = || format!("{} has no snapshot for that time", self.path.shard);
        match self.histories[first.history].range_at(first.offset).and_then(|range| range.begins) {
            Some(Begins::Restore) => RESTORED.to_owned(),
            Some(Begins::Unsupported) => UNSUPPORTED.to_owned(),
            Some(Begins::Lost) => format!("the recording began anew, and {}", no_snapshot()),
            None => self.describe_missing(first).unwrap_or_else(no_snapshot),
        }
    }

    /// Describes what must have preceded `first`, unless it is stored or retention may have deleted it.
    fn describe_missing(&self, first: Position) -> Option<String> {
        let (path, history) = (&self.path, &self.histories[first.history]);
        let before = Position { offset: first.offset.checked_sub(1)?, ..first };
        let Some(base) = self.base(before) else {
            let follows_another = history.parent.is_none()
                && history.last_snapshot(first.offset).is_none()
                && self.snapshots().any(|snapshot| snapshot.name.created_ms < history.first_created_ms);
            return follows_another.then(|| {
                format!("the object {path}/branches/*-{}-* or its first segment is missing", history.replid)
            });
        };
        let ends = self.lineage(first).filter_map(|at| {
            Some(self.histories[at.history].furthest_segment(before.offset)?.end.min(at.offset))
        });
        let start = ends.max().unwrap_or(base.position.offset);
        let owner = self.lineage(first).take_while(|at| at.offset > start).last()?;
        Some(format!(
            "the segment {path}/segments/*/*-{}-{start}-* is missing (offsets {start} to {})",
            self.histories[owner.history].replid, first.offset
        ))
    }

    /// After a rollback, retention keeps an ancestor's snapshot for the new master, but not the segments that lead
    /// from there to the discarded history's own snapshot.
    fn may_have_expired_start(&self, index: usize) -> bool {
        let history = &self.histories[index];
        let is_discarded = |newest| newest != index && !self.descends_from(newest, index);
        let first = history.ranges.first().zip(history.snapshots.first());
        first.is_some_and(|(range, snapshot)| (range.start..=range.end).contains(&snapshot.position.offset))
            && self.newest_history().is_some_and(is_discarded)
    }

    pub(super) fn missing_objects(&self) -> Vec<String> {
        let mut missing = Vec::new();
        for (index, history) in self.histories.iter().enumerate() {
            let ranges = history.ranges.iter().skip(usize::from(self.may_have_expired_start(index)));
            for range in ranges.filter(|range| range.begins.is_none()) {
                missing.extend(self.describe_missing(Position { history: index, offset: range.start }));
            }
        }
        missing
    }

    pub(super) fn longest_chains(&self) -> impl Iterator<Item = Chain> + '_ {
        let mut ends: BTreeMap<(usize, Offset), Position> = BTreeMap::new();
        for (index, history) in self.histories.iter().enumerate() {
            let snapshots = history.snapshots.iter().map(|snapshot| snapshot.position.offset);
            let offsets = snapshots.flat_map(|offset| [offset.saturating_sub(1), offset]);
            for offset in offsets.chain(history.ranges.iter().map(|range| range.end)) {
                let end = Position { history: index, offset };
                if let Some(base) = self.base(end).filter(|_| self.hole_before(end).is_none()) {
                    let longest = ends.entry((base.position.history, base.position.offset)).or_insert(end);
                    if end.offset > longest.offset {
                        *longest = end;
                    }
                }
            }
        }
        ends.into_values().filter_map(|end| self.chain(end).ok())
    }
}
