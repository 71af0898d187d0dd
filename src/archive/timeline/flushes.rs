//! Finds FLUSHALL and FLUSHDB. A client sends a cluster's flush to each shard in turn, so the flushes of different
//! shards that are close in time are one event.

use super::shard::{Position, SegmentEntry};
use super::{Headers, Plan, Timeline};
use crate::archive::format::{Flush, Header, ObjectName};
use crate::archive::moment::FlushId;
use std::collections::BTreeMap;

/// The longest pause between two shards' flushes of one event.
const PAUSE_MS_MAX: u64 = 10_000;
/// How far from a flush the other flushes of its event are searched.
const SEARCH_MS: u64 = 600_000;

#[derive(Clone, Copy)]
pub(super) struct ShardFlush {
    pub(super) shard: usize,
    pub(super) position: Position,
    pub(super) flush: Flush,
}

pub(crate) struct FlushEvent {
    /// Ascending by time, and never empty.
    pub(super) members: Vec<ShardFlush>,
    pub(crate) shards: Vec<String>,
    /// Whether each of these shards has the objects for the position before its flush.
    pub(crate) is_restorable: bool,
}

impl FlushEvent {
    pub(crate) fn id(&self) -> FlushId {
        let Flush { time_ms, offset, .. } = self.members[0].flush;
        FlushId { time_ms, offset }
    }

    pub(crate) fn command(&self) -> &'static str {
        if self.members[0].flush.all { "FLUSHALL" } else { "FLUSHDB" }
    }

    pub(crate) fn db(&self) -> Option<u32> {
        self.members[0].flush.db.filter(|_| !self.members[0].flush.all)
    }
}

impl Timeline {
    /// The flushes of the newest `limit` segments that have any, and the number of older such segments. A segment
    /// without a header is skipped.
    pub(crate) fn flushes(
        &self,
        limit: usize,
        headers: &mut dyn FnMut(&ObjectName) -> Option<Header>,
    ) -> (Vec<FlushEvent>, usize) {
        let segments = self.flush_segments();
        let omitted = segments.len().saturating_sub(limit);
        let events =
            self.flush_events(&segments[omitted..], &mut |name| Ok(headers(name).unwrap_or_default()));
        (events.unwrap_or_default(), omitted)
    }

    /// The last flush from `since_ms` on whose effect `plan` restores.
    pub(crate) fn last_flush(
        &self,
        plan: &Plan,
        since_ms: u64,
        headers: &mut Headers<'_>,
    ) -> Option<FlushEvent> {
        let is_included = |shard: usize, offset: u64| {
            let path = &self.shards[shard].path;
            plan.parts.iter().any(|part| part.chain.snapshot.shard == *path && offset < part.chain.offset)
        };
        let mut segments = self.flush_segments();
        let times = since_ms..=plan.unix_ms + PAUSE_MS_MAX;
        segments.retain(|(shard, it)| times.contains(&it.time_ms()) && is_included(*shard, it.start));
        // The flushes of a shard's last segment may all follow the moment.
        let omitted = segments.len().saturating_sub(2 * self.shards.len());
        let events = self.flush_events(&segments[omitted..], headers).ok()?;
        events
            .into_iter()
            .rfind(|event| event.members.iter().any(|it| is_included(it.shard, it.flush.offset)))
    }

    pub(super) fn find_flush(
        &self,
        id: FlushId,
        headers: &mut Headers<'_>,
    ) -> Result<Option<FlushEvent>, String> {
        let mut segments = self.flush_segments();
        segments.retain(|(_, it)| {
            it.time_ms().abs_diff(id.time_ms) <= SEARCH_MS || (it.start..=it.end).contains(&id.offset)
        });
        // Two archivers of stock servers give one flush slightly different times.
        let distance = |event: &FlushEvent| {
            let same = event.members.iter().filter(|member| member.flush.offset == id.offset);
            same.map(|member| member.flush.time_ms.abs_diff(id.time_ms)).min().unwrap_or(u64::MAX)
        };
        let nearest = self.flush_events(&segments, headers)?.into_iter().min_by_key(distance);
        Ok(nearest.filter(|event| distance(event) <= PAUSE_MS_MAX))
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
    ) -> Result<Vec<FlushEvent>, String> {
        let mut distinct = BTreeMap::new();
        for &(index, segment) in segments {
            let shard = &self.shards[index];
            for flush in headers(&shard.name_of(segment))?.flushes {
                if flush.offset < shard.surviving(segment.history, u64::MAX).offset {
                    let position = Position { history: segment.history, offset: flush.offset };
                    let key = (index, position.history, position.offset);
                    distinct.entry(key).or_insert(ShardFlush { shard: index, position, flush });
                }
            }
        }
        let event = |members: Vec<ShardFlush>| FlushEvent {
            shards: members.iter().map(|it| self.shards[it.shard].path.shard.clone()).collect(),
            is_restorable: members.iter().all(|it| self.shards[it.shard].hole_before(it.position).is_none()),
            members,
        };
        Ok(group(distinct.into_values().collect()).map(event).collect())
    }
}

/// Joins the closest neighbors first, so that an earlier flush of one shard does not split a flush of all.
fn group(mut flushes: Vec<ShardFlush>) -> impl Iterator<Item = Vec<ShardFlush>> {
    flushes.sort_by_key(|it| it.flush.time_ms);
    let pause = |index: usize| (flushes[index].flush.time_ms - flushes[index - 1].flush.time_ms, index);
    let mut pauses = Vec::from_iter((1..flushes.len()).map(pause).filter(|&(ms, _)| ms <= PAUSE_MS_MAX));
    pauses.sort_unstable();
    let mut events = BTreeMap::from_iter(flushes.into_iter().map(|flush| vec![flush]).enumerate());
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
