//! Decides which objects of a shard no kept moment needs.
//!
//! An object is deleted only if it is older than the retention time and precedes the snapshot from which the oldest kept
//! moment is replayed. That snapshot only moves forward, so archivers that prune at the same time, or from an outdated
//! listing, never delete each other's base.

use super::format::{ObjectKind, ObjectName, ShardPath};
use super::timeline::HANDOVER_MS_MAX;
use super::timeline::shard::{Position, Shard, ShardBuilder};
use crate::model::Offset;
use std::collections::BTreeMap;

/// The lowest offset that matters, by the index of a history.
#[derive(Default)]
struct LowestOffsets(BTreeMap<usize, Offset>);

impl LowestOffsets {
    fn include(&mut self, position: Position) {
        let lowest = self.0.entry(position.history).or_insert(position.offset);
        *lowest = position.offset.min(*lowest);
    }

    fn contains(&self, history: usize, offset: Offset) -> bool {
        self.0.get(&history).is_some_and(|&lowest| offset >= lowest)
    }
}

pub(crate) struct Retention {
    cutoff_ms: u64,
    /// Has no kept segments, so that memory does not grow with the retention time.
    builder: ShardBuilder,
    kept: LowestOffsets,
}

pub(crate) struct Expired {
    shard: Shard,
    cutoff_ms: u64,
    needed: LowestOffsets,
}

impl Retention {
    pub(crate) fn new(path: &ShardPath, retain_ms: u64, now_ms: u64) -> Self {
        // A moment during a slot move can need a slightly earlier state of the source.
        let cutoff_ms = now_ms.saturating_sub(retain_ms).saturating_sub(HANDOVER_MS_MAX.min(retain_ms / 2));
        Retention { cutoff_ms, builder: ShardBuilder::new(path), kept: LowestOffsets::default() }
    }

    pub(crate) fn add(&mut self, name: ObjectName, size: u64) {
        match &name.kind {
            ObjectKind::Segment(segment) if name.created_ms.max(segment.to_ms) >= self.cutoff_ms => {
                let history = self.builder.note(&segment.replid, name.created_ms);
                self.kept.include(Position { history, offset: segment.start.min(segment.resume) });
            }
            _ => self.builder.add(name, size),
        }
    }

    pub(crate) fn finish(self) -> Expired {
        let Retention { cutoff_ms, builder, mut kept } = self;
        let shard = builder.finish();
        let last = shard.segments().max_by_key(|segment| segment.time_ms());
        let was_removed =
            shard.path.is_cluster && kept.0.is_empty() && last.is_some_and(|last| !last.has_slots);
        if !was_removed {
            // The latest state stays however old it is, and so does the last one that has a snapshot.
            let snapshot = shard.snapshots().max_by_key(|snapshot| snapshot.name.created_ms);
            let latest = shard.newest_history().map(|history| Position { history, offset: Offset::MAX });
            snapshot
                .map(|it| it.position)
                .into_iter()
                .chain(latest)
                .for_each(|position| kept.include(position));
        }
        let mut needed = LowestOffsets::default();
        for (history, offset) in kept.0 {
            // The first kept segment begins with the last mark of an expired one.
            let marks =
                shard.histories[history].segments.iter().filter(|it| it.has_marks() && it.end <= offset);
            let oldest = shard.surviving(history, marks.map(|it| it.resume).max().unwrap_or(offset));
            // Without a base everything stays, because its upload may still be running.
            let base = shard.base(oldest).map(|snapshot| snapshot.position);
            for at in shard.lineage(oldest) {
                needed.include(Position { offset: base.map_or(0, |base| base.offset), ..at });
                if base.is_some_and(|base| base.history == at.history) {
                    break;
                }
            }
        }
        Expired { shard, cutoff_ms, needed }
    }
}

impl Expired {
    /// Delete these first. Segments that outlast them are merely useless, but the reverse looks like missing objects.
    pub(crate) fn snapshots(&self) -> impl Iterator<Item = (ObjectName, u64)> + '_ {
        let old = self.shard.snapshots().filter(|it| it.name.created_ms < self.cutoff_ms);
        let expired = old.filter(|it| !self.needed.contains(it.position.history, it.position.offset));
        expired.map(|it| (it.name.clone(), it.size))
    }

    pub(crate) fn segments_and_branches(&self) -> impl Iterator<Item = (ObjectName, u64)> + '_ {
        let segments = self.shard.segments().filter(|it| !self.needed.contains(it.history, it.end));
        let old_branches = self.shard.branches.iter().filter(|it| it.name.created_ms < self.cutoff_ms);
        let branches = old_branches.filter(|it| !self.needed.contains(it.parent.history, Offset::MAX));
        segments.map(|it| (self.shard.name_of(it), it.size)).chain(branches.map(|it| (it.name.clone(), 0)))
    }
}
