//! Notices at once that a stock master has lost the replicas that `min-replicas-to-write` requires, as when a burst of
//! writes exceeds their output buffer limit. No sentinel's connection shows that, and the master refuses writes until
//! the value is lowered.
//!
//! Only a master that takes writes is polled, and only for the smallest section of INFO.

use crate::base::resp::Reply;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::MinReplicas;
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::rule::{GroupView, Output};

const INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Bounds the leader's request rate in a large fleet.
const INTERVAL_PER_SERVER: Duration = Duration::from_millis(2);

#[derive(Debug, Default)]
pub(crate) struct ReplicaCount {
    /// The start of the interval in which the master was last asked, and what it required then.
    asked: Option<(Instant, MinReplicas)>,
    is_short: bool,
}

impl ReplicaCount {
    pub(crate) fn tick(&mut self, view: &GroupView, out: &mut Output, required: MinReplicas) {
        let address = &view.group.master;
        if std::mem::take(&mut self.is_short) {
            out.ensure_info_requested(view, address);
        }
        let Some(master) = view.master().filter(|it| it.write_errors.has_recent_write(view.now)) else {
            return;
        };
        let servers = u32::try_from(view.registry.len()).unwrap_or(u32::MAX);
        let backoff = view.registry.overload().interval_min(view.now, view.group.settings.down_after());
        let interval = INTERVAL_MIN.max(INTERVAL_PER_SERVER * servers).max(backoff);
        // All groups share one wakeup.
        let start = view.now.down_to(interval);
        if self.asked.is_none_or(|(at, _)| at < start)
            && !master.awaits(|request| *request == Request::CountReplicas)
            && out.send(view, address, Request::CountReplicas)
        {
            self.asked = Some((start, required));
        }
        out.check_again_at(start + interval);
    }

    /// Returns whether the master has too few replicas.
    pub(crate) fn on_reply(&mut self, now: Instant, reply: &Reply) -> bool {
        let info = reply.as_str().and_then(|text| InstanceInfo::read(text, now, 0));
        self.is_short = info.zip(self.asked).is_some_and(|(info, (_, required))| {
            info.replicas_with_lag_up_to(required.lag_s) < required.count
        });
        self.is_short
    }
}
