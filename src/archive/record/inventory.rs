//! What the archive of one shard holds, as far as object names tell: where to resume, and which snapshots lead there.

use crate::archive::format::{Begins, BranchName, Mark, ObjectKind, SegmentName, SnapshotName};
use crate::base::model::{Offset, ReplId};
use std::collections::{BTreeMap, VecDeque};

const SNAPSHOTS_MAX: usize = 16;

#[derive(Default)]
pub struct Inventory {
    histories: BTreeMap<ReplId, History>,
    branches: BTreeMap<ReplId, BranchName>,
    /// The newest snapshots, each with its creation time.
    snapshots: VecDeque<(u64, SnapshotName)>,
    needs_snapshot: bool,
}

#[derive(Default)]
struct History {
    /// The start and end of each contiguous run of segments.
    ranges: Vec<(Offset, Offset)>,
    /// The highest resume offset, and the time of the mark there or 0.
    last: (Offset, u64),
}

/// Where the recording of a link begins.
pub(super) struct Start {
    pub(super) replid: ReplId,
    pub(super) offset: Offset,
    pub(super) mark: Option<Mark>,
    pub(super) begins: Option<Begins>,
    /// The branches between this position and the master, the next one last.
    pub(super) branches: Vec<BranchName>,
}

impl Inventory {
    /// Snapshots must be added oldest first.
    pub fn add(&mut self, created_ms: u64, kind: ObjectKind) {
        match kind {
            ObjectKind::Segment(segment) => self.add_segment(segment),
            ObjectKind::Branch(branch) => drop(self.branches.insert(branch.replid.clone(), branch)),
            ObjectKind::Snapshot(snapshot) => {
                self.snapshots.push_front((created_ms, snapshot));
                self.snapshots.truncate(SNAPSHOTS_MAX);
                self.needs_snapshot = false;
            }
        }
    }

    fn add_segment(&mut self, segment: SegmentName) {
        let SegmentName { mut start, mut end, .. } = segment;
        let history = self.histories.entry(segment.replid).or_default();
        history.last = history.last.max((segment.resume, segment.to_ms));
        history.ranges.retain(|&(first, last)| {
            let touches = first <= end && start <= last;
            if touches {
                (start, end) = (start.min(first), end.max(last));
            }
            !touches
        });
        history.ranges.push((start, end));
    }

    /// Makes a snapshot due, whatever the age of those added so far.
    pub(crate) fn require_snapshot(&mut self) {
        self.needs_snapshot = true;
    }

    pub(super) fn needs_snapshot(&self) -> bool {
        self.needs_snapshot
    }

    pub(crate) fn newest_snapshot_ms(&self) -> Option<u64> {
        self.snapshots.front().map(|(created_ms, _)| *created_ms)
    }

    pub(super) fn last_mark_ms(&self) -> u64 {
        self.histories.values().map(|history| history.last.1).max().unwrap_or(0)
    }

    pub(super) fn forget_snapshots(&mut self) {
        self.snapshots.clear();
    }

    pub(super) fn forget_snapshots_before(&mut self, replid: &ReplId, offset: Offset) {
        self.snapshots.retain(|(_, it)| it.replid == *replid && it.offset >= offset);
    }

    pub(crate) fn has_snapshot_for(&self, replid: &ReplId, offset: Offset) -> bool {
        !self.usable_snapshots(replid, offset).is_empty()
    }

    pub(super) fn has_snapshot_for_last_mark(&self) -> bool {
        let newest = self.histories.iter().max_by_key(|(_, history)| history.last.1);
        newest.is_none_or(|(replid, history)| self.has_snapshot_for(replid, history.last.0))
    }

    pub(super) fn has_branch(&self, replid: &ReplId) -> bool {
        self.branches.contains_key(replid)
    }

    /// The branches that lead to `replid`, newest first. The limit guards against a cycle in foreign names.
    fn lineage(&self, replid: &ReplId) -> Vec<&BranchName> {
        let branches = std::iter::successors(self.branches.get(replid), |it| self.branches.get(&it.parent));
        branches.take(self.branches.len()).collect()
    }

    fn range_start(&self, replid: &ReplId, offset: Offset) -> Option<Offset> {
        let mut ranges = self.histories.get(replid)?.ranges.iter();
        ranges.find(|(start, end)| (*start..=*end).contains(&offset)).map(|(start, _)| *start)
    }

    /// The last recorded position that is part of the stream of `master`.
    pub(super) fn resume_point(&self, master: &ReplId) -> Option<Start> {
        let (mut replid, mut limit, mut branches) = (master, Offset::MAX, Vec::new());
        let mut last = self.histories.get(master).map(|history| history.last);
        for branch in self.lineage(master) {
            // Until a branch has a mark of its own, the period continues from the last mark of its parent.
            last.take_if(|(offset, time_ms)| *time_ms == 0 && *offset <= branch.offset);
            if last.is_some_and(|(offset, _)| offset.min(limit) >= branch.offset) {
                break;
            }
            (replid, limit) = (&branch.parent, limit.min(branch.offset));
            branches.push(BranchName { offset: limit, ..branch.clone() });
            last = last.or(self.histories.get(replid).map(|history| history.last));
        }
        let (offset, time_ms) = last.map(|(offset, time_ms)| (offset.min(limit), time_ms))?;
        Some(Start {
            replid: replid.clone(),
            offset,
            mark: (time_ms > 0).then_some(Mark { time_ms, offset }),
            begins: self.range_start(replid, offset).is_none().then_some(Begins::Lost),
            branches,
        })
    }

    /// The creation time and offset of each snapshot that recorded bytes connect to this position, or that is ahead
    /// of it.
    pub(super) fn usable_snapshots(&self, replid: &ReplId, offset: Offset) -> Vec<(u64, Offset)> {
        let mut usable = Vec::new();
        let mut collect = |replid: &ReplId, offset, limit| {
            let start = self.range_start(replid, offset).unwrap_or(offset);
            let fits = |it: &SnapshotName| it.replid == *replid && (start..=limit).contains(&it.offset);
            usable.extend(self.snapshots.iter().filter(|(_, it)| fits(it)).map(|(ms, it)| (*ms, it.offset)));
            start
        };
        let mut start = collect(replid, offset, Offset::MAX);
        for branch in self.lineage(replid) {
            if start > branch.offset {
                break;
            }
            start = collect(&branch.parent, start, start);
        }
        usable
    }
}
