//! Decides which objects of a shard no kept moment needs.
//!
//! An object is deleted only if it is older than the retention time and precedes the snapshot from which the oldest kept
//! moment is replayed. That snapshot only moves forward, so archivers that prune at the same time, or from an outdated
//! listing, never delete each other's base. The newest state at or before the cutoff counts as kept, because it may be
//! all that remains from before an outage.

use super::format::{ObjectKind, ObjectName, ShardPath};
use super::timeline::HANDOVER_MS_MAX;
use super::timeline::shard::{Position, SegmentEntry, Shard, ShardBuilder, is_future};
use crate::base::model::Offset;
use std::collections::{BTreeMap, BTreeSet};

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

#[derive(Clone, Copy)]
struct Ages {
    cutoff_ms: u64,
    now_ms: u64,
}

impl Ages {
    /// The later of the archiver's and the master's time, unless it is in the future. `None` if both are.
    fn time_ms(self, created_ms: u64, mark_ms: u64) -> Option<u64> {
        [created_ms, mark_ms].into_iter().filter(|&ms| ms != 0 && !is_future(ms, self.now_ms)).max()
    }

    fn is_old(self, segment: &SegmentEntry) -> bool {
        self.time_ms(segment.created_ms, segment.to_ms).is_some_and(|ms| ms < self.cutoff_ms)
    }
}

pub(crate) struct Retention {
    ages: Ages,
    /// Has no kept segments, so that memory does not grow with the retention time.
    builder: ShardBuilder,
    kept: LowestOffsets,
    /// For a shard that the fleet no longer has: no kept moment precedes this time. Otherwise 0.
    others_from_ms: u64,
}

pub(crate) struct Expired {
    shard: Shard,
    ages: Ages,
    needed: LowestOffsets,
    /// For each history, the end of its last old segment. What precedes that is old, whatever its date.
    old_until: Vec<Offset>,
}

impl Retention {
    pub(crate) fn new(path: &ShardPath, retain_ms: u64, now_ms: u64) -> Self {
        let cutoff_ms = Self::cutoff_ms(retain_ms, now_ms);
        let builder = ShardBuilder::new(path, now_ms);
        Retention {
            ages: Ages { cutoff_ms, now_ms },
            builder,
            kept: LowestOffsets::default(),
            others_from_ms: 0,
        }
    }

    /// The fleet no longer has this shard, and the others keep nothing from before `others_from_ms`. Its segments
    /// cannot show the removal if no archiver ran when it gave up its last slot.
    pub(crate) fn set_removed(&mut self, others_from_ms: u64) {
        self.others_from_ms = others_from_ms;
    }

    pub(crate) fn cutoff_ms(retain_ms: u64, now_ms: u64) -> u64 {
        // A moment during a slot move can need a slightly earlier state of the source.
        now_ms.saturating_sub(retain_ms).saturating_sub(HANDOVER_MS_MAX.min(retain_ms / 2))
    }

    pub(crate) fn add(&mut self, name: ObjectName, size: u64) {
        let is_kept = |mark_ms| self.ages.time_ms(name.created_ms, mark_ms) >= Some(self.ages.cutoff_ms);
        match &name.kind {
            ObjectKind::Segment(segment) if is_kept(segment.to_ms) => {
                let history = self.builder.note(&segment.replid, name.created_ms);
                self.kept.include(Position { history, offset: segment.start.min(segment.resume) });
            }
            _ => self.builder.add(name, size),
        }
    }

    pub(crate) fn finish(self) -> Expired {
        let Retention { ages, builder, mut kept, others_from_ms } = self;
        let shard = builder.finish();
        // A segment without marks does not show the slots.
        let last = shard.segments().filter(|it| it.has_marks()).max_by_key(|segment| segment.time_ms());
        let has_no_slots = last.is_some_and(|last| !last.has_slots && ages.is_old(last));
        let precedes_others = shard.snapshots().all(|it| it.name.created_ms < others_from_ms)
            && shard.segments().all(|it| it.created_ms < others_from_ms);
        let was_removed = shard.path.is_cluster
            && kept.0.is_empty()
            && (has_no_slots || (others_from_ms > 0 && precedes_others));
        if !was_removed {
            // A segment in which the clock jumped ahead answers for the time until a later one is dated correctly.
            let jumps =
                shard.segments().filter(|it| it.from_ms <= ages.now_ms && is_future(it.to_ms, ages.now_ms));
            for it in jumps.filter(|it| !shard.segments_after(it).any(|later| ages.is_old(later))) {
                kept.include(Position { history: it.history, offset: it.start.min(it.resume) });
            }
            // The latest state stays however old it is, and so does the last one that has a snapshot.
            let dated = shard.snapshots().filter(|it| !is_future(it.name.created_ms, ages.now_ms));
            let snapshot = dated.max_by_key(|it| it.name.created_ms).map(|it| it.position);
            let latest = shard.newest_history().map(|history| Position { history, offset: Offset::MAX });
            for position in [snapshot, latest, state_at_cutoff(&shard, ages)].into_iter().flatten() {
                kept.include(position);
            }
        }
        let mut needed = LowestOffsets::default();
        for (history, offset) in kept.0 {
            // The first kept segment begins with the last mark of an expired one.
            let marks =
                shard.histories[history].segments.iter().filter(|it| it.has_marks() && it.end <= offset);
            let oldest = Position { history, offset: marks.map(|it| it.resume).max().unwrap_or(offset) };
            // Without a base everything stays, because its upload may still be running.
            let base = shard.base(oldest).map(|snapshot| snapshot.position);
            for at in shard.lineage(oldest) {
                needed.include(Position { offset: base.map_or(0, |base| base.offset), ..at });
                if base.is_some_and(|base| base.history == at.history) {
                    break;
                }
            }
        }
        let old_until = Vec::from_iter(shard.histories.iter().map(|history| {
            history.segments.iter().filter(|it| ages.is_old(it)).map(|it| it.end).max().unwrap_or(0)
        }));
        Expired { shard, ages, needed, old_until }
    }
}

/// The newest restorable position that is older than the cutoff, in any history.
fn state_at_cutoff(shard: &Shard, ages: Ages) -> Option<Position> {
    let old = shard.segments().filter(|it| it.has_marks() && ages.is_old(it));
    let marks = old.map(|it| {
        (ages.time_ms(it.created_ms, it.to_ms), Position { history: it.history, offset: it.resume })
    });
    let snapshots = shard.snapshots().filter(|it| it.name.created_ms < ages.cutoff_ms);
    let states = marks.chain(snapshots.map(|it| (Some(it.name.created_ms), it.position)));
    let restorable = states.filter(|(_, position)| shard.hole_before(*position).is_none());
    restorable.max_by_key(|(time_ms, position)| (*time_ms, position.offset)).map(|(_, position)| position)
}

impl Expired {
    fn is_expired(&self, Position { history, offset }: Position, is_old: bool) -> bool {
        (is_old || offset < self.old_until[history]) && !self.needed.contains(history, offset)
    }

    /// Delete these first. Segments that outlast them are merely useless, but the reverse looks like missing objects.
    pub(crate) fn snapshots(&self) -> impl Iterator<Item = (ObjectName, u64)> + '_ {
        let all = self.shard.snapshots();
        let expired = all.filter(|it| self.is_expired(it.position, it.name.created_ms < self.ages.cutoff_ms));
        expired.map(|it| (it.name.clone(), it.size))
    }

    pub(crate) fn segments_and_branches(&self) -> impl Iterator<Item = (ObjectName, u64)> + '_ {
        let segments = (self.shard.segments()).filter(|it| {
            self.is_expired(Position { history: it.history, offset: it.end }, self.ages.is_old(it))
        });
        let old_branches = self.shard.branches.iter().filter(|it| it.name.created_ms < self.ages.cutoff_ms);
        let linked = self.linked_histories();
        let branches = old_branches.filter(move |it| {
            !self.needed.contains(it.parent.history, Offset::MAX) && !linked.contains(&it.child)
        });
        segments.map(|it| (self.shard.name_of(it), it.size)).chain(branches.map(|it| (it.name.clone(), 0)))
    }

    /// The histories whose branch lies between two needed ones. Without it those would look unrelated, which turns the
    /// outage between them into a gap.
    fn linked_histories(&self) -> BTreeSet<usize> {
        let ancestors = |history| self.shard.lineage(Position { history, offset: 0 }).map(|at| at.history);
        let mut descendants = vec![0_usize; self.shard.histories.len()];
        self.needed.0.keys().flat_map(|&history| ancestors(history)).for_each(|at| descendants[at] += 1);
        let mut linked = BTreeSet::new();
        for &history in self.needed.0.keys() {
            let related = descendants[self.shard.root(history)];
            linked.extend(ancestors(history).take_while(|&at| descendants[at] < related));
        }
        linked
    }
}

/// The objects to delete, of those of one shard.
pub fn expired(objects: &[ObjectName], retain_ms: u64, now_ms: u64) -> Vec<ObjectName> {
    let Some(first) = objects.first() else { return Vec::new() };
    let mut retention = Retention::new(&first.shard, retain_ms, now_ms);
    objects.iter().for_each(|name| retention.add(name.clone(), 0));
    let expired = retention.finish();
    expired.snapshots().chain(expired.segments_and_branches()).map(|(name, _)| name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_expire_although_the_masters_clock_stays_ahead() {
        let names = [
            "snapshots/0000000001000-aa-0-00000000.v1.rdb.zst",
            "segments/0000000/0000000002000-aa-0-50-50-1000-9002000-l-00000000.v1.seg.zst",
            "segments/0000000/0000000003000-aa-50-60-60-9002000-9003000-c-00000000.v1.seg.zst",
            "snapshots/0000000003000-aa-60-00000000.v1.rdb.zst",
            "segments/0000000/0000000004000-aa-60-70-70-9003000-9004000-c-00000000.v1.seg.zst",
        ]
        .map(|name| ObjectName::parse(&format!("g/group-1/g/{name}")).unwrap());
        assert_eq!(expired(&names, 10_000, 100_000), names[..2]);
    }

    #[test]
    fn a_removed_shard_that_still_had_slots_expires_once_the_others_have_a_later_base() {
        let names = [
            "c/cluster-1/s/snapshots/0000000001000-aa-0-00000000.v1.rdb.zst",
            "c/cluster-1/s/segments/0000000/0000000002000-aa-0-50-50-1000-2000-ls-00000000.v1.seg.zst",
        ]
        .map(|name| ObjectName::parse(name).unwrap());
        for (others_from_ms, expected) in [(0, 0), (1500, 0), (3000, 2)] {
            let mut retention = Retention::new(&names[0].shard, 10_000, 100_000);
            names.iter().for_each(|name| retention.add(name.clone(), 0));
            retention.set_removed(others_from_ms);
            let expired = retention.finish();
            assert_eq!(expired.snapshots().chain(expired.segments_and_branches()).count(), expected);
        }
    }
}
