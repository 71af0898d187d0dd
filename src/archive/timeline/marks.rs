//! Chooses the mark that a time stands for.
//!
//! Several segments can cover a time: after a rollback, after a clock was set back, or with two archivers. The one that
//! was recorded first wins, so that later objects never change a moment.
//!
//! The data for a moment can still change in three cases: an archiver delivers segments late for a time that
//! another has covered less exactly, a second failover brings back writes that the first discarded before they were
//! archived, or a clock is set back to a time during an earlier outage or before a loss of all data.

use super::Headers;
use super::shard::{Position, SegmentEntry, Shard, is_future};
use crate::archive::format::{Header, Mark};
use crate::base::model::Offset;

/// How far the restored state may be from the requested time.
pub(super) const PRECISION_MS: u64 = 1000;

/// A segment, with its last mark at or before some time.
pub(super) struct Marked<'a> {
    segment: &'a SegmentEntry,
    pub(super) header: Header,
    mark: Mark,
    /// The mark only repeats the time at which the previous master's recording ended.
    is_inherited: bool,
}

impl Marked<'_> {
    pub(super) fn position(&self) -> Position {
        Position { history: self.segment.history, offset: self.mark.offset }
    }

    /// The offsets of its first and last mark.
    fn offsets(&self) -> [Offset; 2] {
        [self.header.marks[0].offset, self.segment.resume]
    }

    /// Whether the master may not have run at this time: it had not begun, its clock jumped over it, or its clock was
    /// ahead of the archiver's.
    fn is_doubtful(&self, unix_ms: u64) -> bool {
        self.is_inherited
            || self.mark.time_ms + PRECISION_MS < unix_ms
            || is_future(self.segment.to_ms, self.segment.created_ms)
    }
}

impl Shard {
    fn marked<'a>(
        &self,
        segment: &'a SegmentEntry,
        unix_ms: u64,
        headers: &mut Headers<'_>,
    ) -> Result<Option<Marked<'a>>, String> {
        let header = headers(&self.name_of(segment))?;
        let mark = header.marks.iter().rfind(|mark| mark.time_ms <= unix_ms).copied();
        // If the parent has no mark to repeat, the first one is the new master's own, and can follow its writes.
        let branch = self.histories[segment.history].parent.map(|parent| parent.offset);
        let is_inherited = mark.as_ref() == header.marks.first() && mark.map(|it| it.offset) <= branch;
        Ok(mark.map(|mark| Marked { segment, header, mark, is_inherited }))
    }

    /// Compares places in the stream, which do not depend on any clock.
    fn precedes(&self, one: &Marked<'_>, other: &Marked<'_>, unix_ms: u64) -> bool {
        let (history, other_history) = (one.segment.history, other.segment.history);
        if history == other_history {
            one.offsets() != other.offsets() && one.offsets()[1] <= other.offsets()[0]
        } else if self.has_replaced(other_history, history) {
            !self.is_recorded_after_return(one.segment, other.segment)
        } else {
            // Both ran at this time only if a clock was set back, so these segments' creation times prove nothing.
            let [root, other_root] = [history, other_history].map(|it| &self.histories[self.root(it)]);
            !one.is_doubtful(unix_ms)
                && (self.was_rolled_back(history, other_history)
                    || root.first_created_ms < other_root.first_created_ms)
        }
    }

    /// Whether `later` left a common ancestor before `earlier` did, as servers do that restart with old files.
    fn was_rolled_back(&self, earlier: usize, later: usize) -> bool {
        let ancestors = |history| self.lineage(Position { history, offset: Offset::MAX }).skip(1);
        let forks = |one: Position| {
            ancestors(later).find(|at| at.history == one.history).map(|other| (one.offset, other.offset))
        };
        !self.descends_from(later, earlier)
            && !self.descends_from(earlier, later)
            && ancestors(earlier).find_map(forks).is_some_and(|(one, other)| one > other)
    }

    /// Whether a replaced master returned to its role, and only then supplied a segment for the time of `other`.
    fn is_recorded_after_return(&self, one: &SegmentEntry, other: &SegmentEntry) -> bool {
        let mut lineage = self.lineage(Position { history: other.history, offset: Offset::MAX });
        let Some(fork) = lineage.find(|at| at.history == one.history) else { return false };
        // Only a later branch shows that it went on. An earlier one is a rollback.
        let went_on = self.branches.iter().any(|it| {
            it.parent.history == one.history
                && it.parent.offset > fork.offset
                && it.child != other.history
                && !self.descends_from(other.history, it.child)
        });
        // Marks before the branch are older than `other`, even if a clock that was ahead dated them later.
        went_on && one.created_ms > other.created_ms && one.resume >= fork.offset
    }

    /// The segments that cover this time, best first.
    pub(super) fn covering(
        &self,
        unix_ms: u64,
        headers: &mut Headers<'_>,
    ) -> Result<Vec<Marked<'_>>, String> {
        let mut all = Vec::new();
        for segment in
            self.segments().filter(|it| it.has_marks() && (it.from_ms..=it.to_ms).contains(&unix_ms))
        {
            all.extend(self.marked(segment, unix_ms, headers)?);
        }
        let ranks = Vec::from_iter(all.iter().map(|one| {
            let is_doubtful = one.is_doubtful(unix_ms);
            let peers = all.iter().filter(|other| other.is_doubtful(unix_ms) == is_doubtful);
            (
                is_doubtful,
                peers.filter(|other| self.precedes(other, one, unix_ms)).count(),
                one.segment.created_ms,
            )
        }));
        let mut ranked = Vec::from_iter(ranks.into_iter().zip(all));
        ranked.sort_by_key(|(rank, _)| *rank);
        Ok(ranked.into_iter().map(|(_, marked)| marked).collect())
    }

    /// Also returns the offset of a later mark with this time, if the clock was set back over it.
    pub(super) fn mark_at(
        &self,
        unix_ms: u64,
        headers: &mut Headers<'_>,
    ) -> Result<Option<(Marked<'_>, Option<Offset>)>, String> {
        let mut covering = self.covering(unix_ms, headers)?.into_iter();
        let Some(best) = covering.next() else { return Ok(None) };
        let is_outdated = self.unrelated_master_ms(best.segment).is_some_and(|ms| best.mark.time_ms < ms);
        if is_outdated || (best.is_doubtful(unix_ms) && self.was_set_back(&best, unix_ms)) {
            return Ok(None);
        }
        // A new master's first segment reaches back to the old one's last mark, but with the data after the rollback.
        let history = best.segment.history;
        let may_reach_back = best.header.marks.first() == Some(&best.mark);
        let former = self.segments().filter(|it| {
            (best.mark.time_ms.max(1)..unix_ms).contains(&it.to_ms)
                && it.history != history
                && !self.has_replaced(it.history, history)
        });
        if let Some(former) = former.max_by_key(|it| (it.to_ms, it.resume)).filter(|_| may_reach_back) {
            return Ok(self.marked(former, unix_ms, headers)?.map(|marked| (marked, None)));
        }
        let repeat =
            covering.find(|other| !other.is_doubtful(unix_ms) && self.repeats(&best, other, unix_ms));
        Ok(Some((best, repeat.map(|other| other.mark.offset))))
    }

    /// Whether the clock jumped over this time and was then corrected, so that the state of this time is still to come.
    fn was_set_back(&self, marked: &Marked<'_>, unix_ms: u64) -> bool {
        self.segments_after(marked.segment).any(|it| it.from_ms > marked.mark.time_ms && it.to_ms < unix_ms)
    }

    /// Whether the clock went well past this time between the two marks.
    fn repeats(&self, first: &Marked<'_>, second: &Marked<'_>, unix_ms: u64) -> bool {
        let history = &self.histories[second.segment.history];
        let end = match second.segment.history == first.segment.history {
            true => second.mark.offset,
            false if history.parent.is_some_and(|parent| second.mark.offset <= parent.offset) => {
                return false;
            }
            false => Offset::MAX,
        };
        let mut segments = self.histories[first.segment.history].segments.iter();
        segments.any(|it| it.to_ms > unix_ms + PRECISION_MS && (first.mark.offset..end).contains(&it.resume))
    }
}
