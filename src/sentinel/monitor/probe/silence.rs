//! Finds the start and the end of a server's silence, so that a stall shorter than down-after is never taken for a
//! longer one. A silence starts with the first evidence of it, not with the last reply.

use super::DIAL_ROUND_TRIPS;
use crate::base::model::{Address, lease};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::Monitor;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::monitor::request::Request;
use std::ops::Range;

const LAST_PROBE_LEAD_MIN: Duration = Duration::from_millis(10);

impl Instance {
    /// Whether the last PING on this link got a valid reply, and the next one has not been sent.
    pub(crate) fn is_between_pings(&self) -> bool {
        self.up() && self.served && !self.awaits(|request| *request == Request::Ping)
    }

    /// Call before a PING is sent or the link is closed. If the server has answered every PING, a silence can
    /// have started only with the oldest open request.
    pub(super) fn discount_idle_time(&mut self, now: Instant) {
        if self.is_between_pings() {
            self.presumed_at = self.asked.front().map_or(now, |asked| asked.at);
        }
    }

    /// The end of down-after, long enough to connect and get a reply. A master is probed at its start, because it
    /// may have recovered since the last regular probe.
    pub(super) fn last_probe_window(&self, group: &Group, address: &Address) -> Option<Range<Instant>> {
        let down_after = group.settings.down_after();
        let lead = (self.round_trip() * DIAL_ROUND_TRIPS).max(LAST_PROBE_LEAD_MIN).min(down_after / 4);
        let end = self.valid_at.max(self.presumed_at) + down_after;
        (self.ever_valid && *address == group.master).then(|| end.earlier_by(lead)..end)
    }
}

impl Monitor {
    /// A bundled master sends to its replicas more often than it is probed. The first message that all of them
    /// missed is therefore earlier evidence of a hang than the first unanswered PING.
    pub(super) fn date_silence_by_replicas(&mut self, group: &Group) {
        let is_silent = |master: &&Instance| group.bundled && master.valid_at < master.presumed_at;
        let Some(master) = self.registry.get(&group.master).filter(is_silent) else { return };
        let period = lease::ack_period(group.certain_durability());
        let mut missed_at = None;
        for replica in group.replicas.iter().filter_map(|address| self.registry.get(address)) {
            let Some(info) = replica.current_info().filter(|info| info.follows(&group.master)) else {
                continue;
            };
            let silence = info.bundled.as_ref().and_then(|bundled| bundled.silence);
            let Some(silence) = silence.filter(|silence| *silence > period * 2) else { return };
            missed_at =
                missed_at.max(Some(info.asked_at.earlier_by(silence) + replica.round_trip() + period));
        }
        // If the master answered after that, replication stopped for another reason.
        if let Some(missed_at) =
            missed_at.filter(|at| master.answered_at.is_none_or(|answered| answered <= *at))
            && let Some(master) = self.registry.get_mut(&group.master)
        {
            master.presumed_at = master.presumed_at.min(missed_at);
        }
    }
}
