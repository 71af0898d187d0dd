//! Handles the switchover of a master that another client has paused, as the stop hooks of container images
//! do.
//!
//! `CLIENT PAUSE ... WRITE` blocks our PUBLISH and everything behind it on that connection. `CLIENT PAUSE ...
//! ALL` blocks every command, so a stock master cannot take part at all.

use crate::base::model::Offset;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::monitor::info::PING_BYTES;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::rule::{GroupView, Output};

/// A PUBLISH that is unanswered for this long plus 2 round trips is assumed to be blocked by a pause.
const PUBLISH_LIMIT: Duration = Duration::from_millis(100);
const PUBLISH_LIMIT_MAX: Duration = Duration::from_millis(900);
/// How long a live master must neither reply nor write before it is assumed to be paused.
const QUIET_MIN: Duration = Duration::from_secs(1);

/// Detects a replication stream that carries only PINGs.
#[derive(Debug, Default)]
pub(super) struct StreamWatch {
    /// The highest replica offset, and the time since which only PINGs have advanced it.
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

    /// A PING shows that the master's event loop is running, which distinguishes a pause from a slow command
    /// that may still write.
    fn is_idle(&self, now: Instant) -> bool {
        self.pinged && self.quiet.is_some_and(|(_, since)| now.since(since) >= QUIET_MIN)
    }

    /// Whether the master is alive but neither replies nor accepts writes, as under `CLIENT PAUSE ... ALL`.
    /// Its replicas then hold all its data, so it can be replaced like a failed master.
    pub(super) fn is_paused_entirely(&mut self, view: &GroupView, began_at: Instant) -> bool {
        let answered = view.master().and_then(|master| master.answered_at);
        // The master may just be unreachable from here. In that case only `min-replicas-to-write` stops its
        // writes once its replicas are repointed.
        let needs_replicas =
            view.group.managed.get(&view.group.master).is_some_and(|set| set.value.count > 0);
        if !needs_replicas || answered.is_some_and(|at| at > began_at) {
            return false;
        }
        let replicas = view.group.replicas.iter().filter_map(|a| view.registry.get(a)?.since(began_at));
        let streaming = replicas.filter(|info| {
            info.link_up && info.follows(&view.group.master) && info.history == view.group.history
        });
        let Some(offset) = streaming.map(|info| info.offset).max() else { return false };
        self.note(view.now, offset);
        self.is_idle(view.now)
    }
}

/// Closes the link to the master if a pause blocks a PUBLISH on it. No PUBLISH is sent during a failover, so
/// the new connection stays usable.
pub(super) fn unblock_master_link(view: &GroupView, out: &mut Output) {
    let Some(master) = view.master() else { return };
    let limit = PUBLISH_LIMIT + Duration::from_micros(master.probe.round_trip_us.unwrap_or(0)) * 2;
    let limit = limit.min(PUBLISH_LIMIT_MAX);
    let is_held = master
        .asked
        .iter()
        .any(|asked| matches!(asked.request, Request::Hello { .. }) && view.now.since(asked.at) > limit);
    if is_held {
        out.hang_up(&view.group.master);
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
