//! The objects of one shard, indexed by replication ID and offset.

use crate::archive::format::{Begins, CLOCK_SKEW_MS, ObjectKind, ObjectName, SegmentName, ShardPath};
use crate::base::model::{Offset, ReplId};
use std::collections::BTreeMap;

/// A parent that is recorded for this much longer than its child remained the master: the promotion was undone.
const UNDONE_PROMOTION_MS: u64 = 30_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    /// An index of [`Shard::histories`].
    pub(crate) history: usize,
    pub(crate) offset: Offset,
}

/// A segment's name without its strings, because a shard stores 600,000 in a week.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SegmentEntry {
    pub(crate) history: usize,
    pub(crate) start: Offset,
    pub(crate) end: Offset,
    pub(crate) resume: Offset,
    pub(crate) from_ms: u64,
    pub(crate) to_ms: u64,
    pub(crate) created_ms: u64,
    pub(crate) size: u64,
    pub(crate) has_flush: bool,
    pub(crate) has_slots: bool,
    pub(crate) begins: Option<Begins>,
    writer: u32,
    is_encrypted: bool,
}

impl SegmentEntry {
    pub(crate) fn has_marks(&self) -> bool {
        self.to_ms != 0
    }

    /// About when its last byte was written.
    pub(crate) fn time_ms(&self) -> u64 {
        if self.has_marks() { self.to_ms } else { self.created_ms }
    }
}

pub(crate) struct SnapshotEntry {
    pub(crate) position: Position,
    pub(crate) name: ObjectName,
    pub(crate) size: u64,
}

pub(crate) struct BranchEntry {
    pub(crate) child: usize,
    pub(crate) parent: Position,
    pub(crate) name: ObjectName,
}

/// Offsets whose bytes are all stored.
#[derive(Clone, Copy)]
pub(super) struct StoredRange {
    pub(super) start: Offset,
    pub(super) end: Offset,
    pub(super) begins: Option<Begins>,
}

/// The stream of one replication ID.
pub(crate) struct History {
    pub(super) replid: ReplId,
    pub(super) parent: Option<Position>,
    /// The history that took over as master.
    pub(super) successor: Option<usize>,
    /// Both ascend by offset.
    pub(crate) segments: Vec<SegmentEntry>,
    pub(crate) snapshots: Vec<SnapshotEntry>,
    /// For each segment, the index of the one up to it that ends last.
    furthest: Vec<usize>,
    pub(super) ranges: Vec<StoredRange>,
    pub(super) first_created_ms: u64,
    /// Leaves out objects that are dated in the future.
    pub(super) last_created_ms: u64,
}

impl History {
    fn index(&mut self) {
        self.snapshots.sort_by_key(|snapshot| (snapshot.position.offset, snapshot.name.created_ms));
        self.segments
            .sort_unstable_by_key(|segment| (segment.start, segment.end, segment.time_ms(), segment.writer));
        let mut furthest = 0;
        for (index, &SegmentEntry { start, end, begins, .. }) in self.segments.iter().enumerate() {
            if end >= self.segments[furthest].end {
                furthest = index;
            }
            self.furthest.push(furthest);
            match self.ranges.last_mut() {
                Some(range) if start <= range.end => {
                    range.end = range.end.max(end);
                    range.begins = range.begins.or(begins.filter(|_| start == range.start));
                }
                _ => self.ranges.push(StoredRange { start, end, begins }),
            }
        }
    }

    /// Of the segments that start at or before `offset`, the one that ends last.
    pub(crate) fn furthest_segment(&self, offset: Offset) -> Option<&SegmentEntry> {
        let index = self.segments.partition_point(|segment| segment.start <= offset).checked_sub(1)?;
        Some(&self.segments[self.furthest[index]])
    }

    pub(super) fn range_at(&self, offset: Offset) -> Option<&StoredRange> {
        let index = self.ranges.partition_point(|range| range.end < offset);
        self.ranges.get(index).filter(|range| range.start <= offset)
    }

    pub(super) fn last_snapshot(&self, offset: Offset) -> Option<&SnapshotEntry> {
        self.snapshots[..self.snapshots.partition_point(|snapshot| snapshot.position.offset <= offset)].last()
    }
}

pub(crate) struct Shard {
    pub(crate) path: ShardPath,
    pub(crate) histories: Vec<History>,
    pub(crate) branches: Vec<BranchEntry>,
    /// Snapshots that cannot be replayed, with their sizes.
    pub(crate) raw_snapshots: Vec<(ObjectName, u64)>,
    /// Segments that were created earlier may be absent only because they were not listed.
    pub(crate) listed_from_ms: u64,
    /// When its objects were listed.
    pub(crate) now_ms: u64,
}

impl Shard {
    /// `position`, and then each ancestor with the offset up to which its bytes lead to `position`.
    pub(crate) fn lineage(&self, position: Position) -> impl Iterator<Item = Position> + '_ {
        let parent = |child: &Position| {
            let parent = self.histories[child.history].parent?;
            Some(Position { offset: parent.offset.min(child.offset), ..parent })
        };
        // Wrong names could form a cycle.
        std::iter::successors(Some(position), parent).take(self.histories.len())
    }

    /// The oldest known ancestor, or the history itself.
    pub(crate) fn root(&self, history: usize) -> usize {
        self.lineage(Position { history, offset: 0 }).last().map_or(history, |at| at.history)
    }

    /// Whether it is the first segment after a branch, whose marks reach back to the last one of the parent.
    pub(super) fn follows_branch(&self, segment: &SegmentEntry) -> bool {
        self.histories[segment.history].parent.is_some_and(|parent| segment.start <= parent.offset)
    }

    /// The first mark of the last unrelated master that ran between a branch and the end of its parent. That time was
    /// no outage, so the branch says nothing about it. Later objects do not count, because they must change no moment.
    pub(super) fn unrelated_master_ms(&self, segment: &SegmentEntry) -> Option<u64> {
        let root = self.follows_branch(segment).then(|| self.root(segment.history))?;
        let created_ms = self.corrected_creation_ms(segment);
        let firsts =
            self.histories.iter().filter_map(|history| history.segments.iter().find(|it| it.has_marks()));
        let is_between = |first: &&SegmentEntry| {
            segment.from_ms < first.from_ms && first.from_ms < segment.to_ms && first.created_ms < created_ms
        };
        firsts
            .filter(is_between)
            .filter(|first| self.root(first.history) != root)
            .map(|first| first.from_ms)
            .max()
    }

    /// The time by which a segment existed. Those that continue it show whether the archiver's clock was ahead.
    fn corrected_creation_ms(&self, segment: &SegmentEntry) -> u64 {
        let later = self.segments_after(segment).map(|it| it.created_ms);
        let corrected = later.filter(|&ms| ms > segment.from_ms && is_future(segment.created_ms, ms));
        corrected.min().unwrap_or(segment.created_ms)
    }

    /// The segments that continue the stream of this one, also under later masters.
    pub(crate) fn segments_after(&self, segment: &SegmentEntry) -> impl Iterator<Item = &SegmentEntry> {
        let SegmentEntry { history, resume, .. } = *segment;
        let successors = (0..self.histories.len()).filter(move |&it| self.has_replaced(it, history));
        let own = self.histories[history].segments.iter().filter(move |it| it.resume > resume);
        own.chain(successors.flat_map(|it| &self.histories[it].segments))
    }

    /// Whether `later` became the master after `earlier`, and descends from it.
    pub(super) fn has_replaced(&self, later: usize, earlier: usize) -> bool {
        self.histories[earlier].successor.is_some() && self.descends_from(later, earlier)
    }

    pub(super) fn descends_from(&self, history: usize, ancestor: usize) -> bool {
        self.lineage(Position { history, offset: 0 }).skip(1).any(|at| at.history == ancestor)
    }

    /// The snapshot from which a replay up to `position` starts.
    pub(crate) fn base(&self, position: Position) -> Option<&SnapshotEntry> {
        self.lineage(position).find_map(|at| self.histories[at.history].last_snapshot(at.offset))
    }

    pub(crate) fn newest_history(&self) -> Option<usize> {
        let times =
            |&index: &usize| (self.histories[index].last_created_ms, self.histories[index].first_created_ms);
        let written_last = (0..self.histories.len()).max_by_key(times);
        let successor = |&index: &usize| self.histories[index].successor;
        std::iter::successors(written_last, successor).take(self.histories.len()).last()
    }

    pub(crate) fn segments(&self) -> impl Iterator<Item = &SegmentEntry> {
        self.histories.iter().flat_map(|history| &history.segments)
    }

    pub(crate) fn snapshots(&self) -> impl Iterator<Item = &SnapshotEntry> {
        self.histories.iter().flat_map(|history| &history.snapshots)
    }

    pub(super) fn objects(&self) -> impl Iterator<Item = (ObjectName, u64)> + '_ {
        let snapshots = self.snapshots().map(|snapshot| (snapshot.name.clone(), snapshot.size));
        let segments = self.segments().map(|segment| (self.name_of(segment), segment.size));
        snapshots.chain(self.raw_snapshots.iter().cloned()).chain(segments)
    }

    pub(crate) fn name_of(&self, segment: &SegmentEntry) -> ObjectName {
        let SegmentEntry { start, end, resume, from_ms, to_ms, has_flush, has_slots, begins, .. } = *segment;
        let replid = self.histories[segment.history].replid.clone();
        let name = SegmentName { replid, start, end, resume, from_ms, to_ms, has_flush, has_slots, begins };
        ObjectName {
            shard: self.path.clone(),
            created_ms: segment.created_ms,
            writer: segment.writer,
            is_encrypted: segment.is_encrypted,
            kind: ObjectKind::Segment(name),
        }
    }
}

pub(crate) struct ShardBuilder {
    shard: Shard,
    indexes: BTreeMap<ReplId, usize>,
}

/// Whether only a wrong clock can have given this time.
pub(crate) fn is_future(unix_ms: u64, now_ms: u64) -> bool {
    unix_ms > now_ms.saturating_add(CLOCK_SKEW_MS)
}

impl ShardBuilder {
    pub(crate) fn new(path: &ShardPath, now_ms: u64) -> Self {
        let shard = Shard {
            path: path.clone(),
            histories: Vec::new(),
            branches: Vec::new(),
            raw_snapshots: Vec::new(),
            listed_from_ms: 0,
            now_ms,
        };
        ShardBuilder { shard, indexes: BTreeMap::new() }
    }

    fn history(&mut self, replid: &ReplId) -> usize {
        *self.indexes.entry(replid.clone()).or_insert_with(|| {
            self.shard.histories.push(History {
                replid: replid.clone(),
                parent: None,
                successor: None,
                segments: Vec::new(),
                snapshots: Vec::new(),
                furthest: Vec::new(),
                ranges: Vec::new(),
                first_created_ms: u64::MAX,
                last_created_ms: 0,
            });
            self.shard.histories.len() - 1
        })
    }

    /// Records that a history was written to at this time, and returns its index.
    pub(crate) fn note(&mut self, replid: &ReplId, created_ms: u64) -> usize {
        let (index, now_ms) = (self.history(replid), self.shard.now_ms);
        let history = &mut self.shard.histories[index];
        history.first_created_ms = history.first_created_ms.min(created_ms);
        if !is_future(created_ms, now_ms) {
            history.last_created_ms = history.last_created_ms.max(created_ms);
        }
        index
    }

    pub(crate) fn add(&mut self, name: ObjectName, size: u64) {
        let ObjectName { created_ms, writer, is_encrypted, .. } = name;
        match &name.kind {
            ObjectKind::Snapshot(snapshot) => {
                let position =
                    Position { history: self.note(&snapshot.replid, created_ms), offset: snapshot.offset };
                self.shard.histories[position.history].snapshots.push(SnapshotEntry { position, name, size });
            }
            ObjectKind::Branch(branch) => {
                let parent = Position { history: self.history(&branch.parent), offset: branch.offset };
                let child = self.note(&branch.replid, created_ms);
                self.shard.branches.push(BranchEntry { child, parent, name });
            }
            ObjectKind::Segment(segment) => {
                let SegmentName { start, end, resume, from_ms, to_ms, has_flush, has_slots, begins, .. } =
                    *segment;
                let history = self.note(&segment.replid, created_ms);
                let entry = SegmentEntry {
                    history,
                    start,
                    end,
                    resume,
                    from_ms,
                    to_ms,
                    created_ms,
                    size,
                    has_flush,
                    has_slots,
                    begins,
                    writer,
                    is_encrypted,
                };
                self.shard.histories[history].segments.push(entry);
            }
        }
    }

    pub(crate) fn finish(mut self) -> Shard {
        let Shard { histories, branches, .. } = &mut self.shard;
        histories.iter_mut().for_each(History::index);
        branches.sort_by_key(|branch| branch.name.created_ms);
        for &BranchEntry { child, parent, .. } in &*branches {
            histories[child].parent = Some(parent);
            let child_ms = histories[child].last_created_ms.max(histories[child].first_created_ms);
            let outlived_ms = histories[parent.history].last_created_ms.saturating_sub(child_ms);
            if outlived_ms < UNDONE_PROMOTION_MS || branches.iter().any(|next| next.parent.history == child) {
                histories[parent.history].successor = Some(child);
            }
        }
        self.shard
    }
}
