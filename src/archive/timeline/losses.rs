//! Finds the events that lost data: flushes, rollbacks and restarts. They reach a cluster's shards at slightly different
//! times, so those of different shards that are close in time are one event.

use super::shard::{Position, SegmentEntry, Shard};
use super::{Headers, Plan, Step, Timeline};
use crate::archive::format::{Begins, Header, ObjectName};
use crate::archive::moment::{FLUSH_PREFIX, FlushId, ROLLBACK_PREFIX};
use crate::base::model::Offset;
use std::collections::BTreeMap;

/// The longest pause between two shards' flushes of one event.
const FLUSH_PAUSE_MS_MAX: u64 = 10_000;
/// When all shards stop at once, the archive of an idle one ends earlier than that of a busy one.
const ROLLBACK_PAUSE_MS_MAX: u64 = 60_000;
/// How far from a flush the other flushes of its event are searched.
pub(crate) const SEARCH_MS: u64 = 600_000;
/// For each shard. An application may flush a database all day.
const RECENT_FLUSH_SEGMENTS_MAX: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    FlushAll,
    /// With the database, if it is known.
    FlushDb(Option<u32>),
    /// The next master lacked the stream after this offset, or all of this history.
    Rollback(Option<Offset>),
    /// The next master's stream does not continue any earlier one, so its data may be anything.
    Restart,
}

impl Cause {
    pub(crate) fn is_flush(self) -> bool {
        matches!(self, Cause::FlushAll | Cause::FlushDb(_))
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Cause::FlushAll => "FLUSHALL",
            Cause::FlushDb(_) => "FLUSHDB",
            Cause::Rollback(_) => "rollback",
            Cause::Restart => "restart",
        }
    }
}

#[derive(Clone, Copy)]
pub(super) struct ShardLoss {
    pub(super) shard: usize,
    /// The last position before it.
    pub(super) position: Position,
    pub(super) time_ms: u64,
    cause: Cause,
}

pub(crate) struct Loss {
    /// Ascending by time, and never empty.
    pub(super) members: Vec<ShardLoss>,
    pub(crate) shards: Vec<String>,
    /// Whether each of these shards has the objects for the position before it.
    pub(crate) is_restorable: bool,
}

impl Loss {
    /// Other shards are restored as of its time: before the first flush, or as late as possible for a rollback.
    fn main_member(&self) -> &ShardLoss {
        &self.members[if self.members[0].cause.is_flush() { 0 } else { self.members.len() - 1 }]
    }

    pub(crate) fn id(&self) -> FlushId {
        let member = self.main_member();
        FlushId { time_ms: member.time_ms, offset: member.position.offset }
    }

    pub(crate) fn cause(&self) -> Cause {
        self.main_member().cause
    }

    /// The value of `--at` for the state before it.
    pub(crate) fn position(&self) -> String {
        let FlushId { time_ms, offset } = self.id();
        format!("{}{time_ms}-{offset}", if self.cause().is_flush() { FLUSH_PREFIX } else { ROLLBACK_PREFIX })
    }
}

impl Shard {
    /// The ends of the histories that no later master continued.
    fn rollbacks(&self, shard: usize) -> impl Iterator<Item = ShardLoss> + '_ {
        let newest = self.newest_history();
        let ended = self.histories.iter().enumerate().filter(move |(index, _)| Some(*index) != newest);
        ended.filter_map(move |(index, history)| {
            let last = history.furthest_segment(Offset::MAX)?;
            let children = self.branches.iter().filter(|branch| branch.parent.history == index);
            let later = self
                .histories
                .iter()
                .enumerate()
                .filter(|(_, it)| it.first_created_ms > history.first_created_ms);
            let next = later.min_by_key(|(_, it)| it.first_created_ms);
            let cause = match children.map(|branch| branch.parent.offset).max() {
                Some(offset) if offset >= last.end => return None,
                Some(offset) => Cause::Rollback(Some(offset)),
                None if next.is_some_and(|(next, _)| self.root(next) == self.root(index)) => {
                    Cause::Rollback(None)
                }
                None => Cause::Restart,
            };
            let position = Position { history: index, offset: last.end };
            Some(ShardLoss { shard, position, time_ms: last.time_ms(), cause })
        })
    }

    /// Whether the state that `plan` restores shows this loss, and follows it by at most `age_ms`.
    fn is_recent_in(&self, loss: &ShardLoss, plan: &Plan, age_ms: u64) -> bool {
        let Some(chain) = plan.parts.iter().map(|part| &part.chain).find(|it| it.snapshot.shard == self.path)
        else {
            return false;
        };
        let Some(history) = self.histories.iter().position(|it| it.replid == chain.replid) else {
            return false;
        };
        let is_undone = self.segments().any(|it| {
            let began_ms = if it.has_marks() { it.from_ms } else { it.created_ms };
            it.begins == Some(Begins::Restore) && (loss.time_ms..=plan.unix_ms).contains(&began_ms)
        });
        if loss.cause.is_flush() {
            let mut lineage = self.lineage(Position { history, offset: chain.offset });
            return !is_undone
                && loss.time_ms + age_ms >= plan.unix_ms
                && lineage.any(|at| at.history == loss.position.history && at.offset > loss.position.offset);
        }
        // The servers may have been off for a long time, so the age counts from their return.
        let starts = self.histories.iter().map(|it| it.first_created_ms);
        let returned_ms = starts.filter(|&ms| ms >= loss.time_ms).min().unwrap_or(loss.time_ms);
        !is_undone
            && history != loss.position.history
            && loss.time_ms < plan.unix_ms
            && returned_ms.saturating_add(age_ms) >= plan.unix_ms
    }

    /// The stored bytes of one history from `from` on, as far as they are contiguous.
    fn steps_from(&self, from: Position) -> impl Iterator<Item = Step> + '_ {
        let step = move |offset| {
            let segment =
                self.histories[from.history].furthest_segment(offset).filter(|it| it.end > offset)?;
            Some(Step { segment: self.name_of(segment), range: offset..segment.end })
        };
        std::iter::successors(step(from.offset), move |previous| step(previous.range.end))
    }
}

impl Timeline {
    /// The flushes of the newest `limit` segments that have any, and the number of older such segments. A segment
    /// without a header is skipped.
    pub(crate) fn flushes(
        &self,
        limit: usize,
        headers: &mut dyn FnMut(&ObjectName) -> Option<Header>,
    ) -> (Vec<Loss>, usize) {
        let segments = self.flush_segments();
        let omitted = segments.len().saturating_sub(limit);
        let events =
            self.flush_events(&segments[omitted..], &mut |name| Ok(headers(name).unwrap_or_default()));
        (events.unwrap_or_default(), omitted)
    }

    /// Also the restarts. A rollback may have lost nothing but timestamps; see [`Self::lost_bytes`].
    pub(crate) fn rollbacks(&self) -> Vec<Loss> {
        let all = self.shards.iter().enumerate().flat_map(|(index, shard)| shard.rollbacks(index));
        self.events(all.collect(), ROLLBACK_PAUSE_MS_MAX)
    }

    /// For each shard, the stream from the loss on: the flush itself, or what a rollback discarded. It is `None`
    /// unless it is stored and has at most `steps_max` steps.
    pub(crate) fn lost_bytes(&self, loss: &Loss, steps_max: usize) -> Vec<Option<Vec<Step>>> {
        let steps = |member: &ShardLoss| {
            let (shard, position) = (&self.shards[member.shard], member.position);
            match member.cause {
                Cause::Restart | Cause::Rollback(None) => None,
                Cause::Rollback(Some(offset)) => {
                    let steps =
                        Vec::from_iter(shard.steps_from(Position { offset, ..position }).take(steps_max));
                    (steps.last().map_or(offset, |step| step.range.end) == position.offset).then_some(steps)
                }
                Cause::FlushAll | Cause::FlushDb(_) => {
                    shard.steps_from(position).next().map(|step| vec![step])
                }
            }
        };
        loss.members.iter().map(steps).collect()
    }

    /// The losses that `plan` restores, that no restore has undone, and that are at most `age_ms` older. Newest first.
    pub(crate) fn recent_losses(&self, plan: &Plan, age_ms: u64, headers: &mut Headers<'_>) -> Vec<Loss> {
        let mut segments = self.flush_segments();
        segments.retain(|(_, it)| it.time_ms() + age_ms >= plan.unix_ms && it.from_ms <= plan.unix_ms);
        let omitted = segments.len().saturating_sub(RECENT_FLUSH_SEGMENTS_MAX * self.shards.len());
        let mut losses = self.flush_events(&segments[omitted..], headers).unwrap_or_default();
        losses.extend(self.rollbacks());
        losses.retain(|loss| {
            loss.members.iter().any(|it| self.shards[it.shard].is_recent_in(it, plan, age_ms))
        });
        losses.sort_by_key(|loss| std::cmp::Reverse((loss.id().time_ms, loss.id().offset)));
        losses
    }

    pub(super) fn find_loss(&self, id: FlushId, headers: &mut Headers<'_>) -> Result<Option<Loss>, String> {
        let mut segments = self.flush_segments();
        segments.retain(|(_, it)| {
            it.time_ms().abs_diff(id.time_ms) <= SEARCH_MS || (it.start..=it.end).contains(&id.offset)
        });
        // Two archivers of stock servers give one flush slightly different times.
        let distance = |loss: &Loss| {
            let same = loss.members.iter().filter(|member| member.position.offset == id.offset);
            same.map(|member| member.time_ms.abs_diff(id.time_ms)).min().unwrap_or(u64::MAX)
        };
        // Another flush may be encrypted to an earlier key, which matters only if it can be part of this event.
        let mut unreadable = Vec::new();
        for &(shard, segment) in &segments {
            unreadable
                .extend(headers(&self.shards[shard].name_of(segment)).err().map(|it| (shard, segment, it)));
        }
        let flushes = self.flush_events(&segments, &mut |name| Ok(headers(name).unwrap_or_default()))?;
        let all = flushes.into_iter().chain(self.rollbacks());
        let loss = all.min_by_key(distance).filter(|loss| distance(loss) <= FLUSH_PAUSE_MS_MAX);
        let is_needed = |shard: usize, segment: &SegmentEntry| {
            loss.as_ref().is_none_or(|loss| {
                let times = segment.from_ms.saturating_sub(FLUSH_PAUSE_MS_MAX)
                    ..=segment.time_ms().saturating_add(FLUSH_PAUSE_MS_MAX);
                loss.members.iter().all(|it| it.shard != shard)
                    && loss.members.iter().any(|it| times.contains(&it.time_ms))
            })
        };
        match unreadable.into_iter().rfind(|(shard, segment, _)| is_needed(*shard, segment)) {
            Some((_, _, error)) => Err(error),
            None => Ok(loss),
        }
    }

    fn flush_segments(&self) -> Vec<(usize, &SegmentEntry)> {
        let all = self
            .shards
            .iter()
            .enumerate()
            .flat_map(|(index, shard)| shard.segments().map(move |it| (index, it)));
        let mut segments = Vec::from_iter(all.filter(|(_, segment)| segment.has_flush));
        segments.sort_by_key(|(_, segment)| segment.time_ms());
        segments
    }

    fn flush_events(
        &self,
        segments: &[(usize, &SegmentEntry)],
        headers: &mut Headers<'_>,
    ) -> Result<Vec<Loss>, String> {
        let mut distinct = BTreeMap::new();
        // Newest first, because a reader may stop at the first segment that is encrypted to an earlier key.
        for &(shard, segment) in segments.iter().rev() {
            for flush in headers(&self.shards[shard].name_of(segment))?.flushes {
                let position = Position { history: segment.history, offset: flush.offset };
                let cause = if flush.all { Cause::FlushAll } else { Cause::FlushDb(flush.db) };
                let loss = ShardLoss { shard, position, time_ms: flush.time_ms, cause };
                distinct.insert((shard, position.history, position.offset), loss);
            }
        }
        Ok(self.events(distinct.into_values().collect(), FLUSH_PAUSE_MS_MAX))
    }

    fn events(&self, losses: Vec<ShardLoss>, pause_ms_max: u64) -> Vec<Loss> {
        let event = |members: Vec<ShardLoss>| Loss {
            shards: members.iter().map(|it| self.shards[it.shard].path.shard.clone()).collect(),
            is_restorable: members.iter().all(|it| self.shards[it.shard].hole_before(it.position).is_none()),
            members,
        };
        group(losses, pause_ms_max).map(event).collect()
    }
}

/// Joins the closest neighbors first, so that an earlier flush of one shard does not split a flush of all.
fn group(mut losses: Vec<ShardLoss>, pause_ms_max: u64) -> impl Iterator<Item = Vec<ShardLoss>> {
    losses.sort_by_key(|it| it.time_ms);
    let pause = |index: usize| (losses[index].time_ms - losses[index - 1].time_ms, index);
    let mut pauses = Vec::from_iter((1..losses.len()).map(pause).filter(|&(ms, _)| ms <= pause_ms_max));
    pauses.sort_unstable();
    let mut events = BTreeMap::from_iter(losses.into_iter().map(|loss| vec![loss]).enumerate());
    for (_, index) in pauses {
        let mut neighbors = events.range_mut(..=index).map(|(_, members)| members);
        if let (Some(later), Some(earlier)) = (neighbors.next_back(), neighbors.next_back())
            && !later.iter().any(|one| earlier.iter().any(|other| one.shard == other.shard))
        {
            earlier.append(later);
            events.remove(&index);
        }
    }
    events.into_values()
}
