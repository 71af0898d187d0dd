//! Logs a warning when a sentinel stays without quorum contact: once per outage, and not for an ordinary
//! election.

use crate::base::model::recovery::REMEDY;
use crate::base::stdx::time::{Duration, Instant};
use slog::{Logger, warn};

const WARN_AFTER: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(crate) struct MajorityWarning {
    lost_since: Option<Instant>,
    logged: bool,
}

impl MajorityWarning {
    pub(crate) fn check(&mut self, now: Instant, lost: bool, logger: &Logger) {
        if !lost {
            *self = MajorityWarning::default();
            return;
        }
        let since = *self.lost_since.get_or_insert(now);
        if now.since(since) >= WARN_AFTER && !std::mem::replace(&mut self.logged, true) {
            warn!(
                logger,
                "no majority of the sentinels can be reached, so no failover can happen: start the missing ones; {REMEDY}, \
                 or `vedette takeover` in a standby site"
            );
        }
    }
}
