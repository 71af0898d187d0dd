//! Handles the switchover of a master that another client has paused, as the stop hooks of container images
//! do.
//!
//! `CLIENT PAUSE ... WRITE` blocks our PUBLISH and everything behind it on that connection. `CLIENT PAUSE ...
//! ALL` blocks every command, so a stock master cannot take part at all.

use crate::model::Offset;
use crate::sentinel::Action;
use crate::sentinel::failover::FailoverAttempt;
use crate::sentinel::group::Work;
use crate::sentinel::monitor::request::Request;
use crate::stdx::time::{Duration, Instant};

/// A PUBLISH that is unanswered for this long, beyond two round trips, is taken to be held by a pause.
const PUBLISH_LIMIT: Duration = Duration::from_millis(100);
const PUBLISH_LIMIT_MAX: Duration = Duration::from_millis(900);
/// How long a master must have run without answering or writing before it is taken to be paused.
const QUIET_MIN: Duration = Duration::from_secs(1);
/// Bytes of a PING in the replication stream. Every write is longer.
const PING_BYTES: Offset = 14;

/// Whether the replication stream carries nothing but pings.
#[derive(Debug, Default)]
pub(super) struct StreamWatch {
    /// The highest offset of a replica, and since when it has grown by pings only.
    quiet: Option<(Offset, Instant)>,
    pinged: bool,
}

impl StreamWatch {
    fn note(&mut self, now: Instant, offset: Offset) {
        match &mut self.quiet {
            Some((known, _)) if offset <= *known => {}
            Some((known, _)) if offset == *known + PING_BYTES => (*known, self.pinged) = (offset, true),
            _ => *self = StreamWatch { quiet: Some((offset, now)), pinged: false },
        }
    }

    /// A ping shows that the master runs, which tells a pause from a long command that may yet write.
    fn is_idle(&self, now: Instant) -> bool {
        self.pinged && self.quiet.is_some_and(|(_, since)| now.since(since) >= QUIET_MIN)
    }
}

impl Work<'_> {
    /// No PUBLISH is sent during a failover, so a new connection is not held.
    pub(super) fn unblock_master_link(&mut self) {
        let Some(master) = self.master() else { return };
        let limit = PUBLISH_LIMIT + Duration::from_micros(master.probe.round_trip_us.unwrap_or(0)) * 2;
        let limit = limit.min(PUBLISH_LIMIT_MAX);
        let is_held = master
            .asked
            .iter()
            .any(|asked| matches!(asked.request, Request::Hello { .. }) && self.now.since(asked.at) > limit);
        if is_held {
            self.hang_up_master();
        }
    }

    pub(super) fn hang_up_master(&mut self) {
        let address = &self.group.master;
        if let Some(master) =
            self.registry.get_mut(address).filter(|master| master.up() && !master.hanging_up)
        {
            master.hanging_up = true;
            self.actions.push(Action::Hangup { instance: address.clone() });
        }
    }

    /// The master runs, answers nothing and takes no writes. Its replicas then have all that it has, and it can be
    /// replaced like a failed master.
    pub(super) fn is_paused_entirely(&self, attempt: &mut FailoverAttempt) -> bool {
        let answered = self.master().and_then(|master| master.answered_at);
        // It may merely be unreachable. Then only `min-replicas-to-write` stops it when its replicas leave.
        let needs_replicas =
            self.group.managed.get(&self.group.master).is_some_and(|set| set.value.count > 0);
        if !needs_replicas || answered.is_some_and(|at| at > attempt.since) {
            return false;
        }
        let replicas = self.group.replicas.iter().filter_map(|a| self.registry.get(a)?.since(attempt.since));
        let streaming = replicas.filter(|facts| {
            facts.link_up && facts.follows(&self.group.master) && facts.history == self.group.history
        });
        let Some(offset) = streaming.map(|facts| facts.offset).max() else { return false };
        attempt.switchover.stream.note(self.now, offset);
        attempt.switchover.stream.is_idle(self.now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stream_of_pings_is_idle() {
        let idle_after = |offsets: &[Offset]| {
            let mut watch = StreamWatch::default();
            let times = (0..).map(|step| Instant::from_millis(step * 600));
            times.zip(offsets).map(|(now, offset)| (watch.note(now, *offset), watch.is_idle(now)).1).last()
        };
        assert_eq!(idle_after(&[100, 114, 114]), Some(true));
        assert_eq!(idle_after(&[100, 114]), Some(false), "too short");
        assert_eq!(idle_after(&[100, 100, 100]), Some(false), "the master may hang");
        assert_eq!(idle_after(&[100, 114, 141]), Some(false), "a write");
        assert_eq!(idle_after(&[100, 141, 155, 155]), Some(true), "the last write is long past");
    }
}
