//! Timestamps in the replication stream. They stay in the backlog, so an archiver that was stopped or reads from a
//! lagging replica still learns when each write happened.

use super::{Replicator, divergent};
use crate::base::model::Offset;
use crate::base::model::cluster::SlotSet;
use crate::base::model::timestamp::Timestamp;
use crate::base::stdx::time::{Duration, Instant, Now, Wall};
use crate::server::context::Context;

/// Just below the period of GETACK, whose wakeups also serve an idle master's timestamps.
const PERIOD: Duration = Duration::from_millis(90);

pub(super) struct Timestamps {
    next: Instant,
    /// The end of the stream and of its last write, after the previous engine turn.
    offset: Offset,
    wrote: Offset,
    wrote_at: Wall,
}

impl Replicator {
    pub(super) fn enable_timestamps(&mut self, now: Now) {
        let (offset, wrote) = (self.stream.offset(), self.stream.wrote());
        self.timestamps.get_or_insert(Timestamps { next: now.mono, offset, wrote, wrote_at: now.wall });
    }

    #[inline]
    pub(crate) fn has_timestamps(&self) -> bool {
        self.timestamps.is_some()
    }

    /// Call it between transactions, also on a replica, whose first timestamp as master covers the failover.
    /// With `is_held`, nothing is appended to the stream.
    pub(crate) fn end_timestamp_turn(
        &mut self,
        cx: &Context,
        now: Now,
        is_held: bool,
        ownership: impl FnOnce(&Self) -> Option<(u64, SlotSet)>,
    ) {
        let Some(mut state) = self.timestamps.take() else { return };
        // Without a lease or a map, another master may already have newer data. Expiry and the deletion of moved slots
        // need only one of the two, and a write without a timestamp would be a gap.
        // Messages, such as the sentinels' hello, also reach a master that has been replaced, so they do not count then.
        let lacks_lease = self.lacks_lease(now.mono);
        let has_written = self.stream.wrote() != state.wrote
            && (!lacks_lease || self.may_have_changed_data_after(state.offset));
        if now.mono >= state.next && self.is_master() && !is_held && (has_written || !lacks_lease) {
            let timestamp = Timestamp {
                time_ms: now.wall.as_millis(),
                unchanged_since_ms: state.wrote_at.as_millis(),
                turn_bytes: self.stream.offset().saturating_sub(state.offset),
                ownership: ownership(self),
            };
            if has_written || timestamp.ownership.is_some() == cx.config.cluster.enabled {
                self.feed_control(&[b"PING", timestamp.to_string().as_bytes()]);
                state.next = now.mono + PERIOD;
            }
        }
        let stream = &self.stream;
        if has_written {
            state.wrote_at = now.wall;
        }
        (state.offset, state.wrote) = (stream.offset(), stream.wrote());
        self.timestamps = Some(state);
    }

    /// Bytes that have left the backlog count as a change.
    #[cold]
    fn may_have_changed_data_after(&self, offset: Offset) -> bool {
        let tail = self.stream.backlog().and_then(|backlog| backlog.copy_after(offset));
        tail.as_deref().and_then(divergent::writes).is_none_or(|(_, count)| count > 0)
    }
}
